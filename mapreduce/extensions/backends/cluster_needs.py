"""A step's needs on another engine: they become that engine's own resources.

The engine decides where a call runs. On its worker, the call then picks its devices: Ray tells which it has
assigned, while the threads of a Dask worker share the machine's devices and divide them here.

A Ray cluster may have scaled the nodes that a step needs to zero. Its autoscaler adds one for a pending task,
so the driver submits an empty task with these needs, and waits. It removes a node that is idle for a minute,
so the task is repeated until the nodes for all steps are there.

Spark has no resource for memory, and Dask only if workers declare one. Then the driver runs no more of the
step's tasks at a time than the hosts' memory holds.

Shell: asks clusters, and looks for GPUs.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from itertools import chain
from typing import Any, Protocol, runtime_checkable

from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.extensions.backends.backend import Backend
from mapreduce.extensions.backends.driver_messages import WorkerFacts
from mapreduce.extensions.backends.remote_calls import answer_to
from mapreduce.needs import CPU, GPU, MEMORY, Amounts, amounts_of, amounts_text
from mapreduce.planned import PlannedJob
from mapreduce.system.resources import find_gpus

SCALE_UP_LIMIT_S = 600.0
SCALE_UP_POLL_S = 0.5
_ACCELERATORS = ("TPU", "HPU", "NPU", "MLU", "RBLN", "FURIOSA", "MBLT", "TTNPU", "neuron_cores")
_RAY_ACCELERATORS = {name.lower(): name for name in _ACCELERATORS}

_busy_devices: set[str] = set()
_lock = threading.Lock()


@runtime_checkable
class HasResources(Protocol):
    """A backend whose engine schedules by resources."""

    def resources(self) -> list[Mapping[str, float]]:
        """Return what each worker has, by the engine's names."""

    def needing(self, resources: Mapping[str, int]) -> Backend:
        """Return a view of this connection whose tasks take these resources."""


def await_needs(job: PlannedJob, backend: Backend, tell: Callable[[str], None]) -> None:
    """If the cluster may grow, ask it for what no worker has, and wait up to `SCALE_UP_LIMIT_S` for that."""
    of_steps = (amounts_of(step.needs) for step in job.steps.values())
    wanted = {amounts_text(needs): needs for needs in of_steps if needs}
    if not (wanted and isinstance(backend, HasResources) and getattr(backend, "may_grow", False)):
        return

    def unmet() -> list[str]:
        offers = answer_to(backend.resources, backend)
        return [text for text, needs in wanted.items() if not any(_as_offered(needs, has) for has in offers)]

    def demand(needs: Amounts) -> list[Future[Any]]:
        return [backend.needing(named).submit("ringreduce-wait-0", int) for named in _spellings(needs)]

    deadline = time.monotonic() + SCALE_UP_LIMIT_S
    demands: dict[str, list[Future[Any]]] = {}
    try:
        while (missing := unmet()) and time.monotonic() < deadline:
            for text, needs in wanted.items():
                if text in missing and text not in demands:
                    tell(
                        f"warning: no {backend.name} worker has {text}; waiting up to "
                        f"{SCALE_UP_LIMIT_S:g} s for the autoscaler, or for you to {_remedy(backend, needs)}"
                    )
                if any(one.done() for one in demands[text]) if text in demands else text in missing:
                    for future in demands.get(text, ()):
                        future.cancel()
                    demands[text] = demand(needs)
            time.sleep(SCALE_UP_POLL_S)
    finally:
        for future in chain.from_iterable(demands.values()):
            future.cancel()


def _spellings(needs: Amounts) -> list[Amounts]:
    """Return the needs as written, and with Ray's names of accelerators: the autoscaler minds the case."""
    written = {name.upper() if name in (CPU, GPU) else name: count for name, count in needs.items()}
    usual = {_RAY_ACCELERATORS.get(name.lower(), name): count for name, count in written.items()}
    return [written] if usual == written else [written, usual]


def _remedy(backend: Backend, needs: Amounts) -> str:
    flags = {CPU: "--num-cpus", GPU: "--num-gpus", MEMORY: "--memory"} if backend.name == "Ray" else {}
    return "start one with " + " and ".join(dict.fromkeys(flags.get(name, "--resources") for name in needs))


def backends_for_needs(job: PlannedJob, backend: Backend) -> dict[str, Backend]:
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
            raise UsageError(f"{where}, but no {backend.name} worker has that: {_remedy(backend, needs)}")
        found[name] = backend.needing(named)
    return found


def schedules_memory(backend: Backend) -> bool:
    """Tell whether the engine knows memory as a resource."""
    offers = backend.resources() if isinstance(backend, HasResources) else []
    return any(name.lower() == MEMORY for has in offers for name in has)


def tasks_by_memory(job: PlannedJob, backend: Backend, facts: Mapping[str, WorkerFacts]) -> dict[str, int]:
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
    visible = (_assigned_by_ray() or find_gpus()) if count else ()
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


def _assigned_by_ray() -> tuple[str, ...]:
    """Return the GPUs of the Ray task that runs here. Ray can be told to leave the variable alone."""
    ray = sys.modules.get("ray")
    return tuple(sorted(map(str, ray.get_gpu_ids()))) if ray is not None and ray.is_initialized() else ()
