"""Ray as a `mapreduce.extensions.backends.backend.Backend`.  A "worker" here is a Ray node with CPUs.

Shell: talks to a Ray cluster.
"""

from __future__ import annotations

import logging
import signal
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from copy import copy
from importlib.util import find_spec
from typing import Any, Self

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

from mapreduce.errors import ClusterUnavailable, UsageError
from mapreduce.extensions.backends.backend import probe
from mapreduce.records.inputs.names import one_line

_OPTION_OF = {"CPU": "num_cpus", "GPU": "num_gpus", "memory": "memory"}

# The address of the connection that a job has made, while that is open.
_own_addresses: set[str | None] = set()


class RayBackend:
    """A connection to a Ray cluster.

    Args:
        address: It has the form "ray://HOST:PORT". None uses this process's connection, or whatever
            `ray.init()` finds.
    """

    name = "Ray"
    connectors = ((ray, "init"),)

    def __init__(self, address: str | None) -> None:
        self._owns_connection = not ray.is_initialized()
        if self._owns_connection:
            _own_addresses.clear()
            _connect(address)
            _own_addresses.add(address)
        elif address not in (None, *_own_addresses):
            raise UsageError("this process is connected to Ray already: use on='ray', or call ray.shutdown()")
        self._options: dict[str, Any] = {"num_cpus": 1}
        self._call = ray.remote(lambda function, *arguments: function(*arguments))

    @property
    def may_grow(self) -> bool:
        """False for a Ray that `ray.init()` has started for this process alone: it has no autoscaler."""
        node = getattr(ray._private.worker, "_global_node", None)
        return not getattr(node, "head", False)

    def cores(self) -> dict[str, int]:
        """Return the number of CPUs of each node."""
        return {name: int(node["Resources"]["CPU"]) for name, node in _nodes().items()}

    def resources(self) -> list[Mapping[str, float]]:
        """Return the resources of each node."""
        return [node["Resources"] for node in _nodes().values()]

    def needing(self, resources: Mapping[str, int]) -> Self:
        """Return a view of this connection whose tasks take these resources."""
        view = copy(self)
        known = {_OPTION_OF[name]: count for name, count in resources.items() if name in _OPTION_OF}
        others = {name: count for name, count in resources.items() if name not in _OPTION_OF}
        view._options = {**self._options, **known, "resources": others}
        return view

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        """Submit a Ray task that reserves one CPU, or its step's needs."""
        # Ray keeps metrics for each name, so the unique suffix is left out.
        task = self._call.options(name=label.rpartition("-")[0], **self._options)
        return _cancellable(task.remote(function, *arguments))

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        """Run a function on every node."""
        futures = {}
        for name, node in _nodes().items():
            there = NodeAffinitySchedulingStrategy(node["NodeID"], soft=False)
            task = self._call.options(name="ringreduce-node", num_cpus=0, scheduling_strategy=there)
            futures[name] = _cancellable(task.remote(function, *arguments))
        return {name: future.exception() or future.result() for name, future in futures.items()}

    def hand_over(self) -> Callable[[], None] | None:
        """If the connection was made here, return what closes it; `close` then leaves it open."""
        was_owner, self._owns_connection = self._owns_connection, False
        return _disconnect if was_owner else None

    def close(self) -> None:
        """Disconnect if the connection was made here."""
        if self._owns_connection:
            _disconnect()


def _disconnect() -> None:
    _own_addresses.clear()
    ray.shutdown()


def _nodes() -> dict[str, Any]:
    return {
        f"{node['NodeManagerAddress']}:{node['NodeManagerPort']}": node
        for node in ray.nodes()
        if node["Alive"] and node["Resources"].get("CPU", 0) >= 1
    }


def _cancellable(reference: Any) -> Future[Any]:
    """Return a future of a task; unlike Ray's own, cancelling it cancels the task."""
    future: Future[Any] = Future()

    def forward(done: Future[Any]) -> None:
        with suppress(InvalidStateError):  # cancelled meanwhile
            if (error := done.exception()) is not None:
                future.set_exception(error)
            else:
                future.set_result(done.result())

    future.add_done_callback(lambda done: ray.cancel(reference) if done.cancelled() else None)
    reference.future().add_done_callback(forward)
    return future


def _connect(address: str | None) -> None:
    if address is not None and find_spec("grpc") is None:
        raise UsageError("ray:// needs Ray's client: pip install 'ray[client]'")
    on_sigterm = signal.getsignal(signal.SIGTERM)
    try:
        if address is None:
            ray.init(include_dashboard=False, logging_level=logging.ERROR, log_to_driver=False)
        else:
            probe(address)  # Ray's client retries a closed port for most of a minute
            ray.init(address, logging_level=logging.ERROR, log_to_driver=False)
    except Exception as error:  # sockets, gRPC and version checks each raise their own
        where = f" at {address}" if address else ""
        raise ClusterUnavailable(f"cannot connect to Ray{where}: {one_line(error)}") from error
    finally:
        if on_sigterm is not None and threading.current_thread() is threading.main_thread():
            signal.signal(signal.SIGTERM, on_sigterm)  # ray.init replaces it
