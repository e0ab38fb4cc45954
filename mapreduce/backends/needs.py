"""A step's needs on another engine: they become that engine's own resources.

The engine decides where a call runs. On its worker, the call then picks its devices: Ray names them in
`CUDA_VISIBLE_DEVICES`, while the threads of a Dask worker share that variable and divide its devices here.

Shell: asks clusters, and looks for GPUs.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol, runtime_checkable

from mapreduce.backends.backend import Backend
from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.job import Job
from mapreduce.needs import Amounts, amounts_of, amounts_text
from mapreduce.system.resources import find_gpus

__all__ = ["backends_for_needs", "own_devices"]

_busy_devices: set[str] = set()
_lock = threading.Lock()


@runtime_checkable
class HasResources(Protocol):
    """A backend whose engine schedules by resources."""

    def resources(self) -> list[Mapping[str, float]]:
        """Return what each worker has, by the engine's names."""

    def needing(self, resources: Mapping[str, int]) -> Backend:
        """Return a view of this connection whose tasks take these resources."""


def backends_for_needs(job: Job, backend: Backend) -> dict[str, Backend]:
    """Return, by step with needs, the backend for its map tasks. Names match in any case: gpu is GPU.

    Raises:
        UsageError: no worker can meet the needs of a step.
    """
    found: dict[str, Backend] = {}
    for name, step in job.steps.items():
        if not (needs := amounts_of(step.needs)):
            continue
        where = f"step {name!r} needs {amounts_text(needs)}"
        if not isinstance(backend, HasResources):
            raise UsageError(f"{where}, which cannot be passed to {backend.name}: leave needs out")
        named = next(filter(None, (_as_offered(needs, has) for has in backend.resources())), None)
        if named is None:
            raise UsageError(f"{where}, but no {backend.name} worker has that: start one with --resources")
        found[name] = backend.needing(named)
    return found


def _as_offered(needs: Amounts, has: Mapping[str, float]) -> dict[str, int] | None:
    """Return the needs under a worker's names, or None if it has too little."""
    names = {name.lower(): name for name in has}
    named = {name if name in has else names.get(name.lower(), name): count for name, count in needs.items()}
    return named if all(has.get(name, 0) >= count for name, count in named.items()) else None


@contextmanager
def own_devices(count: int) -> Iterator[tuple[str, ...]]:
    """Hold GPUs that no other call in this process holds. Where none is found, they are numbered from 0.

    Raises:
        EnvironmentFailed: the worker has declared more GPUs than it sees.
    """
    visible = find_gpus() if count else ()
    with _lock:
        known = visible or tuple(map(str, range(len(_busy_devices) + count)))
        devices = tuple([device for device in known if device not in _busy_devices][:count])
        if len(devices) < count:
            raise EnvironmentFailed(f"it has declared more GPUs than the {len(visible)} that it sees")
        _busy_devices.update(devices)
    try:
        yield devices
    finally:
        with _lock:
            _busy_devices.difference_update(devices)
