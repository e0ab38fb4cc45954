"""Removes the variables, secrets and inputs from the spec of a job that ended long ago.

Its result may wait for years, and is read by the plan alone. The new spec is durable before the old one goes,
so a crash leaves one or both. It no longer has the digest that the job's record names, so peers do not
compare these once they have the final record (`p2p.jobs.results.result_records`).

Reads and writes segments.
"""

from __future__ import annotations

from msgspec.structs import replace

from p2p.errors import MalformedFrame, NewerFormat
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.specs import pack_spec, unpack_spec
from p2p.storage.segments import SPEC_STAGE, DamagedSegment
from p2p.storage.store import Store


def strip_spec(store: Store, job: str) -> bool:
    """Replace each copy of a job's spec that has variables or inputs. Return False if that must wait."""
    try:
        while located := store.find(job, SPEC_STAGE, SPEC_ATTEMPT):
            spec = unpack_spec(store.read(located))
            code = replace(spec.code, environment=replace(spec.code.environment, variables=b""))
            stripped = replace(spec, code=code, side_files={}, items=b"", secrets=b"")
            if stripped == spec and _copies(store, job) == 1:
                return True
            if stripped != spec:
                store.put(job, SPEC_STAGE, 0, SPEC_ATTEMPT, pack_spec(stripped))
            store.remove_segment(located.path, is_damaged=False)
    except (DamagedSegment, OSError, MalformedFrame, NewerFormat):
        pass  # a full disk may have room later, and another peer may replace a damaged spec
    return False


def _copies(store: Store, job: str) -> int:
    return sum(stage == SPEC_STAGE and SPEC_ATTEMPT in covers.attempts for stage, covers in store.held(job))
