"""Dask as a `mapreduce.extensions.backends.backend.Backend`.

Shell: talks to a Dask scheduler.
"""

from __future__ import annotations

import asyncio
import logging
import sysconfig
from collections.abc import Callable, Mapping
from concurrent.futures import CancelledError, Future
from copy import copy
from typing import Any, Self

from distributed import Client

from mapreduce.errors import ClusterUnavailable, UsageError
from mapreduce.extensions.backends.backend import CONNECT_TIMEOUT_S
from mapreduce.records.inputs.names import one_line


class DaskBackend:
    """A connection to a Dask scheduler.

    Args:
        target: It is an address, a cluster or a client. A given client is left open.
    """

    name = "Dask"
    _needs: Mapping[str, int] | None = None

    def __init__(self, target: Any) -> None:
        self._owns_client = not isinstance(target, Client)
        self._client = _connect(target) if self._owns_client else target
        if self._client.asynchronous:
            raise UsageError("on= needs a Dask client without asynchronous=True")
        if self._client.status != "running":
            raise ClusterUnavailable(f"the Dask client is {self._client.status}")

    def cores(self) -> dict[str, int]:
        """Return the number of threads of each worker."""
        return dict(self._client.nthreads())

    def resources(self) -> list[Mapping[str, float]]:
        """Return the resources that each worker was started with."""
        return list(self._client.run(lambda dask_worker: dict(dask_worker.state.total_resources)).values())

    def needing(self, resources: Mapping[str, int]) -> Self:
        """Return a view of this connection whose tasks take these resources."""
        view = copy(self)
        view._needs = dict(resources)
        return view

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        """Submit a Dask task whose key is `label`."""
        task = self._client.submit(function, *arguments, key=label, pure=False, resources=self._needs)

        # The futures of Dask's own executor never finish if fetching the result fails.
        async def result() -> Any:
            try:
                return await self._client.gather(task, asynchronous=True)
            except CancelledError:
                raise asyncio.CancelledError from None
            finally:
                task.release()

        return asyncio.run_coroutine_threadsafe(result(), self._client.loop.asyncio_loop)

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        """Run a function on every worker."""
        self._check_pythons()

        async def in_thread() -> Any:  # a plain function would block the worker's event loop
            return await asyncio.to_thread(function, *arguments)

        return dict(self._client.run(in_thread, on_error="return"))

    def close(self) -> None:
        """Close the client if it was opened here."""
        if not self._owns_client:
            return
        log = logging.getLogger("distributed.client")
        # A client that has lost its scheduler logs a long traceback when it is closed.
        was_disabled, log.disabled = log.disabled, True
        try:
            self._client.close()
        finally:
            log.disabled = was_disabled

    def _check_pythons(self) -> None:
        """Refuse another Python, which our bytecode could crash. Dask itself only warns."""
        ours = sysconfig.get_python_version()
        for worker, versions in self._client.get_versions()["workers"].items():
            theirs = ".".join(versions["host"]["python"].split(".")[:2])
            if theirs != ours:
                raise UsageError(
                    f"Dask worker {worker} runs Python {theirs}, not {ours}; start the job with that Python"
                )


def _connect(target: Any) -> Any:
    try:
        return Client(target, timeout=CONNECT_TIMEOUT_S, set_as_default=False, name="ringreduce")
    except Exception as error:  # sockets, TLS and the handshake each raise their own
        reason = one_line(error)
        raise ClusterUnavailable(f"cannot connect to a Dask scheduler at {target}: {reason}") from error
