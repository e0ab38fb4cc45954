"""Spark as a `mapreduce.extensions.backends.backend.Backend`.  A "worker" here is an executor.

Each call is a Spark job of one task, with a job tag of its own so that it can be cancelled. `collect` blocks,
so each running call has a thread. PySpark pins a Python thread to a JVM thread, which holds the *local
properties*: job group, tags and scheduler pool. Each call gets a copy of the caller's, so whatever cancels
the caller's Spark jobs cancels these too. A cancelled call ends the job.

Spark cannot address an executor. `broadcast` runs as many tasks as there are executors, which its scheduler
spreads while they have room; workers check what that misses (`mapreduce.extensions.backends.worker_state`).

Shell: talks to a Spark cluster.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import socket
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from pyspark import SparkConf, SparkContext

from mapreduce.errors import ClusterUnavailable, UsageError
from mapreduce.extensions.backends.backend import NO_SPARK_CONNECT, probe
from mapreduce.records.inputs.names import one_line

MAX_THREADS = 4096
MAX_REASON_CHARS = 400
_PYTHON_ERROR = re.compile(r"^[\w.]+(?:Error|Exception): .*", re.MULTILINE)
# Spark raises the same class for a failed job, whose message begins with "Job aborted".
_CANCELLED = re.compile(r"(\[\w+\] )?Job \d+ cancelled")


class SparkFailed(Exception):
    """A Spark job has failed; the text leaves out the JVM's stack."""


class SparkBackend:
    """A Spark application.

    Args:
        target: It is "spark://HOST:PORT", or a session or context, which is left open. None uses this
            process's context, or else makes one as `spark-submit` and Spark's configuration files say.
    """

    name = "Spark"
    connectors = ((SparkContext, "__init__"), (SparkContext, "getOrCreate"))

    def __init__(self, target: Any) -> None:
        active = SparkContext._active_spark_context
        if isinstance(target, str) and active is not None and active.master != target:
            raise UsageError(f"this process is connected to Spark at {active.master}: use on='spark'")
        given = active if target is None or isinstance(target, str) else target
        self._owns_context = given is None
        self._context = _connect(target) if given is None else getattr(given, "sparkContext", given)
        if self._context._jsc is None:
            raise ClusterUnavailable("the Spark session is stopped")
        self._properties = self._context._jsc.sc().getLocalProperties().clone()
        self._one = self._context.parallelize([0], 1)
        # Each new thread opens a connection to the JVM, so they are reused.
        self._threads = ThreadPoolExecutor(MAX_THREADS, thread_name_prefix="ringreduce-spark")
        self._running: set[Future[Any]] = set()

    def cores(self) -> dict[str, int]:
        """Return how many tasks each executor runs at a time."""
        return self._threads.submit(self._executors).result()

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        """Submit a Spark job whose tag is `label`."""
        return self._start(label, lambda: self._one.map(lambda _: function(*arguments)).collect()[0])

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        """Run a function once for each executor, wherever Spark has room."""
        count = max(1, len(self.cores()))

        def ask(number: int) -> tuple[str, Any]:
            return f"{number} on {socket.gethostname()}", function(*arguments)

        label = f"ringreduce-workers-{os.urandom(8).hex()}"
        tasks = self._context.parallelize(range(count), count).map(ask)
        return dict(self._start(label, tasks.collect).result())

    def hand_over(self) -> Callable[[], None] | None:
        """If the application was started here, return what stops it; `close` then leaves it running."""
        was_owner, self._owns_context = self._owns_context, False
        return self._context.stop if was_owner else None

    def close(self) -> None:
        """Cancel what still runs, and stop the application if it was started here."""
        for future in list(self._running):
            future.cancel()
        self._threads.shutdown(wait=False)
        if self._owns_context:
            self._context.stop()

    def _executors(self) -> dict[str, int]:
        if self._context._jsc is None or (context := self._context._jsc.sc()).isStopped():
            raise SparkFailed("the application has stopped")
        # The public `statusTracker` lacks the cores. This store is what Spark's REST API serves.
        found = context.statusStore().executorList(True)
        executors = [found.apply(at) for at in range(found.size())]
        return {one.hostPort(): tasks for one in executors if (tasks := one.maxTasks())}

    def _start(self, label: str, collect: Callable[[], Any]) -> Future[Any]:
        """Return the future of a Spark job. Cancelling it cancels the job, also while it runs."""
        future: Future[Any] = Future()

        def run() -> None:
            with suppress(InvalidStateError):  # cancelled meanwhile
                try:
                    self._context._jsc.sc().setLocalProperties(self._properties.clone())
                    self._context.addJobTag(label)
                    self._context.setInterruptOnCancel(True)
                    if not self._context.getLocalProperty("spark.job.description"):
                        self._context.setJobDescription(label.rpartition("-")[0])
                    future.set_result(None if future.cancelled() else collect())
                except Exception as error:
                    reason = _reason(error)
                    if _CANCELLED.match(reason) and "shut down" not in reason:
                        future.cancel()
                    else:
                        future.set_exception(SparkFailed(reason))

        def end(done: Future[Any]) -> None:
            self._running.discard(done)
            if done.cancelled():
                with suppress(Exception):  # the application has stopped
                    self._context.cancelJobsWithTag(label)

        self._running.add(future)
        future.add_done_callback(end)
        self._threads.submit(run)
        return future


def _reason(error: Exception) -> str:
    """Return the worker's Python error, or else Spark's message."""
    java = getattr(error, "java_exception", None)
    text = str(error)
    if java is not None:
        with suppress(Exception):  # the JVM is gone
            text = str(java.getMessage())
    own = text.partition("\n\tat ")[0]
    return " ".join([own, *_PYTHON_ERROR.findall(own)][-1].split())[:MAX_REASON_CHARS]


def _connect(master: str | None) -> Any:
    if master is None and os.environ.keys() & {"SPARK_REMOTE", "SPARK_CONNECT_MODE_ENABLED"}:
        raise UsageError(NO_SPARK_CONNECT)
    if not (os.environ.keys() & {"JAVA_HOME", "PYSPARK_GATEWAY_PORT", "SPARK_HOME"} or shutil.which("java")):
        raise UsageError("Spark needs Java: install it, or set JAVA_HOME")
    on_sigint = signal.getsignal(signal.SIGINT)
    try:
        if master is not None:
            probe(master)  # Spark retries a closed port for a minute
        SparkContext._ensure_initialized()  # the JVM knows what `spark-submit` has configured
        settings = SparkConf()
        settings.setIfMissing("spark.log.level", "ERROR")
        settings.set("spark.ui.showConsoleProgress", "false")
        is_unnamed = settings.get("spark.app.name", "pyspark-shell") == "pyspark-shell"
        return SparkContext(master, "ringreduce" if is_unnamed else None, conf=settings)
    except Exception as error:  # sockets, the launcher and the JVM each raise their own
        where = f" at {master}" if master else ""
        reason = one_line(error) if isinstance(error, OSError) else _reason(error)
        raise ClusterUnavailable(f"cannot connect to Spark{where}: {reason}") from error
    finally:
        if on_sigint is not None and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGINT, on_sigint)  # a context replaces it
