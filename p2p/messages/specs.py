"""Encodes and decodes a job's spec.

A spec is stored in a segment, not sent as a message. A peer validates it as strictly as untrusted network
input and never unpickles any of it.
"""

from __future__ import annotations

from hashlib import blake2b

from msgspec.structs import replace

from mapreduce.packing.specs.spec import InputSplit, JobSpec
from mapreduce.packing.user_code.inherited.preamble import without_setup
from mapreduce.plan import CACHE_TABLES
from p2p.messages.stored import Stored

MAX_SPEC_BYTES = 128 << 20
SPEC_FORMAT = 17
"""Grows with `membership.features.LEVEL`, so that no release misreads a later one's spec."""

_SPECS = Stored(JobSpec, "a job's spec", SPEC_FORMAT, MAX_SPEC_BYTES)


def pack_spec(spec: JobSpec) -> bytes:
    """Encode a spec.

    Raises:
        MalformedFrame: a value that msgpack cannot carry.
    """
    return _SPECS.pack(spec)


def unpack_spec(data: bytes) -> JobSpec:
    """Decode and check a spec.

    Raises:
        NewerFormat: a later release wrote it; it must be left as it is.
        MalformedFrame: for any bytes that are not a valid spec.
    """
    return _SPECS.unpack(data)


def spec_digest(packed: bytes) -> str:
    """Return the digest by which a packed spec is known, 64 hexadecimal digits."""
    return blake2b(packed, digest_size=32, person=b"ringreduce.spec").hexdigest()


def are_alike(one: JobSpec, other: JobSpec) -> bool:
    """Return whether two specs describe the same job, wherever its inputs and its code are."""
    if one.plan.input_contents != other.plan.input_contents:
        return False
    one, other = _without_locations(one), _without_locations(other)
    first = one.plan.reuse
    second = other.plan.reuse
    if first and second and first.input_bytes == second.input_bytes:
        # The later plan reuses what the earlier one has computed, and lacks the items of those tasks.
        items = other.items if len(other.items) == len(one.items) else one.items
        other = replace(other, plan=replace(one.plan, out_format=other.plan.out_format), items=items)
    return one == other


def _without_locations(spec: JobSpec) -> JobSpec:
    def of(split: InputSplit) -> InputSplit:
        files = tuple([replace(file, path="", version="") for file in split.files])
        # The range of a task's items depends on which other tasks are reused.
        return replace(split, path="", key="", start=0, end=-1, files=files, version="", peers=())

    tables = {CACHE_TABLES + cache.name for cache in spec.plan.caches}  # the earlier job has added some
    side_inputs = tuple([replace(one, path="") for one in spec.plan.side_inputs if one.name not in tables])
    code = replace(spec.code, root="", environment=replace(spec.code.environment, places=()))
    # A script that retries may have other arguments, such as the job's id. The digest covers them too.
    code = replace(code, job=without_setup(code.job), digest="")
    # Samples follow from the splits, and each submission takes further turns at the random generators.
    steps = tuple([replace(step, samples=(), spreads_sample=False, turns=b"") for step in spec.plan.steps])
    return replace(spec, code=code, secrets=b"", plan=replace(spec.plan, steps=steps)).with_splits(
        of,
        side_inputs=side_inputs,
        output=None,
        task_folder=None,
        session="",
        share_generation=0,
        reads_blobs=False,
        level=0,
        unfit=(),
        awaits_reader=False,
        cache_versions=(),
        lists_failure=False,
        runs_once=False,
        known_names=b"",
    )
