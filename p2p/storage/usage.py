"""Says what takes a store's space, for `ringreduce df`, the dashboard and the metrics."""

from __future__ import annotations

import heapq

from p2p.blobs import is_blob
from p2p.blocks import is_file_id
from p2p.storage.store import Store

MAX_JOBS = 64


def space_counters(store: Store) -> dict[str, int]:
    """Return the bytes of each kind. Results include the inputs and outputs of running jobs."""
    spare_files = (key for key in store.spares.in_store if not is_blob(key) and is_file_id(key))
    file_bytes = max(0, store.file_bytes_held - sum(map(store.job_bytes, spare_files)))
    spare_bytes = store.spare_bytes()
    return {
        "files_bytes": file_bytes,
        "results_bytes": max(0, store.bytes_held - file_bytes - spare_bytes),
        "spare_bytes": spare_bytes + store.spares.outside_bytes,
        "free_bytes": store.room_bytes(),
    }


def largest_jobs(store: Store) -> tuple[tuple[str, int], ...]:
    """Return the largest jobs that are not spare, each with its bytes."""
    jobs = (job for job in store.jobs if not is_file_id(job) and job not in store.spares)
    return tuple((job, store.job_bytes(job)) for job in heapq.nlargest(MAX_JOBS, jobs, key=store.job_bytes))
