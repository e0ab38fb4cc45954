"""A step's needs on another engine: they become that engine's own resources.

The engine decides where a call runs. On its worker, the call then picks its devices: Ray names them in
`CUDA_VISIBLE_DEVICES`, while the threads of a Dask worker share that variable and divide its devices here.

Spark has no resource for memory, and Dask only if workers declare one. Then the driver runs no more of the
step's tasks at a time than the hosts' memory holds.

Shell: asks clusters, and looks for GPUs.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol, runtime_checkable

from mapreduce.backends.backend import Backend
from mapreduce.backends.messages import WorkerFacts
from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.job import Job
from mapreduce.needs import MEMORY, Amounts, amounts_of, amounts_text
from mapreduce.system.resources import find_gpus

__all__ = ["backends_for_needs", "own_devices", "tasks_by_memory"]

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
        if not schedules_memory(backend):
            needs = {name: count for name, count in needs.items() if name != MEMORY}
        if not needs:
            found[name] = backend
            continue
        if not isinstance(backend, HasResources):
            raise UsageError(f"{where}, which cannot be passed to {backend.name}: leave needs out")
        named = next(filter(None, (_as_offered(needs, has) for has in backend.resources())), None)
        if named is None:
            raise UsageError(f"{where}, but no {backend.name} worker has that: start one with --resources")
        found[name] = backend.needing(named)
    return found


def schedules_memory(backend: Backend) -> bool:
    """Tell whether the engine knows memory as a resource."""
    offers = backend.resources() if isinstance(backend, HasResources) else []
    return any(name.lower() == MEMORY for has in offers for name in has)


def tasks_by_memory(job: Job, backend: Backend, facts: Mapping[str, WorkerFacts]) -> dict[str, int]:
    """Return how many tasks fit at a time, by step that needs memory which the engine does not schedule.

    Raises:
        UsageError: no host has that much.
    """
    hosts = {found.host: found.memory_bytes for found in facts.values()}
    limits = {}
    for name, step in job.steps.items():
        if (size_bytes := amounts_of(step.needs).get(MEMORY)) and not schedules_memory(backend):
            limits[name] = sum(free_bytes // size_bytes for free_bytes in hosts.values())
            if not limits[name]:
                needed = amounts_text({MEMORY: size_bytes})
                raise UsageError(f"step {name!r} needs {needed}, but no {backend.name} worker has that free")
    return limits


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
