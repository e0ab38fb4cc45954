"""Checks a cluster before any task runs, and copies to the store what its workers lack.

Shell: talks to a cluster and copies files.
"""

from __future__ import annotations

import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence

from mapreduce.errors import ClusterUnavailable, EnvironmentFailed, UsageError
from mapreduce.extensions.backends import remote_calls
from mapreduce.extensions.backends.backend import Backend
from mapreduce.extensions.backends.cluster_needs import SCALE_UP_LIMIT_S
from mapreduce.extensions.backends.driver_messages import HEARTBEAT, WorkerFacts
from mapreduce.extensions.backends.store import Store, open_store, unique_name
from mapreduce.extensions.backends.worker_state import fingerprint
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.whose_code import is_installed
from mapreduce.records.inputs.identities import local_file
from mapreduce.records.inputs.names import is_shared_url, shown
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.system.machine import MIN_MEMORY_BYTES

FIRST_WORKER_TIMEOUT_S = 60.0


def create_store(url: str | None, work_dir: str) -> Store:
    """Create the run's store below a URL, or else in its work directory."""
    if url is not None and ("::" in url or "?" in url):
        raise UsageError(f"--temp-dir {shown(url)}: chained URLs and queries are not supported")
    root = f"{url.removesuffix('/')}/ringreduce-{unique_name()}" if url else os.path.join(work_dir, "shared")
    store = open_store(root)
    try:
        store.create()
        store.write(HEARTBEAT, b"0")
    except EnvironmentFailed as error:
        raise UsageError(f"cannot write to --temp-dir: {error}") from error
    return store


def await_workers(backend: Backend, tell: Callable[[str], None]) -> dict[str, int]:
    """Return the cores of each worker, once there is one."""
    if cores := remote_calls.cores(backend):
        return cores
    limit_s = SCALE_UP_LIMIT_S if getattr(backend, "may_grow", False) else FIRST_WORKER_TIMEOUT_S
    tell(f"the {backend.name} cluster has no workers; waiting up to {limit_s:g} s")
    demand = backend.submit(f"ringreduce-wait-{unique_name()}", int)  # makes an autoscaler add a worker
    deadline = time.monotonic() + limit_s
    try:
        while not (cores := remote_calls.cores(backend)):
            if time.monotonic() >= deadline:
                raise ClusterUnavailable(f"the {backend.name} cluster has no workers")
            time.sleep(0.2)
    finally:
        demand.cancel()
    return cores


def local_inputs(sources: Sequence[InputSource]) -> dict[str, tuple[int, ...] | None]:
    """Return the fingerprint of each file of this machine that the job reads."""
    files = {local_file(source.path)[1] for source in sources} - {""}
    return {path: fingerprint(path) for path in files}


def check_workers(
    backend: Backend, store: Store, inputs: Mapping[str, tuple[int, ...] | None]
) -> dict[str, WorkerFacts]:
    """Ask every worker what it sees of the store and of the `local_inputs`.

    Raises:
        UsageError: a worker has another release, or cannot use the store.
    """
    facts: dict[str, WorkerFacts] = remote_calls.broadcast(backend, "inspect", store.root, inputs)
    for worker, found in facts.items():
        if found.store_problem:
            remedy = "set --temp-dir to a directory or an fsspec URL that all workers can read and write"
            if is_shared_url(store.root):
                remedy = f"start the workers with the store's keys (--env reaches only tasks), or {remedy}"
            raise UsageError(
                f"{backend.name} worker {worker} cannot use {shown(store.root)}: {found.store_problem}; "
                f"{remedy}"
            )
    return facts


def look_for_files(backend: Backend, store: Store, paths: Iterable[str]) -> dict[str, WorkerFacts]:
    """Ask every worker whether it sees these very files; `missing_inputs` names those that it does not."""
    return check_workers(backend, store, {path: fingerprint(path) for path in paths})


def task_memory_bytes(facts: Mapping[str, WorkerFacts], cores: Mapping[str, int]) -> int:
    """Return the memory that a task can have on any host while all its cores are busy."""
    host_cores: Counter[str] = Counter()
    for worker, found in facts.items():
        host_cores[found.host] += cores.get(worker) or max(cores.values())  # Spark's answers name none
    shares = [found.memory_bytes // host_cores[found.host] for found in facts.values()]
    return max(MIN_MEMORY_BYTES, min(shares, default=0))


def copy_missing_inputs(
    store: Store, facts: Mapping[str, WorkerFacts], tell: Callable[[str], None]
) -> dict[str, str]:
    """Copy the local inputs that some worker does not see; return {local path: path in the store}."""
    missing = sorted({path for found in facts.values() for path in found.missing_inputs})
    if missing:
        size_bytes = sum(map(os.path.getsize, missing))
        tell(f"copying {size_bytes:,} bytes of input that not all workers see to {shown(store.root)}")
    return {path: store.add_file(path) for path in missing}


def paths_for_workers(sources: Sequence[InputSource], copies: Mapping[str, str]) -> dict[str, str]:
    """Return {the driver's path: the workers' path} of the inputs for which they differ."""
    files = {source.path: local_file(source.path) for source in sources}
    paths = {path: prefix + copies.get(file, file) for path, (prefix, file) in files.items()}
    return {ours: theirs for ours, theirs in paths.items() if ours != theirs}


def own_module_path(code: Code) -> tuple[str, ...]:
    """Return the entries of the driver's module path that do not belong to its Python installation."""
    library = os.path.join(sys.base_prefix, sys.platlibdir, "python")
    return tuple(one for one in code.sys_path if not is_installed(one) and not one.startswith(library))
