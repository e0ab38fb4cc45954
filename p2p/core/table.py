"""What one peer knows of each job: its plan, its record, its leader, and whether it has expired.

Plans and records are read often and change seldom, so each is unpacked once.  A plan never changes and is
cached as long as its job.  One record is usually read several times in a row, so the last one is cached.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass

from mapreduce.engines.protocol.record import JobRecord
from mapreduce.packing.specs.spec import JobPlan
from mapreduce.packing.specs.spec_secrets import secrets_of
from membership.bounds import NodeId
from membership.consensus.register import Record
from p2p.bounds import Recent
from p2p.errors import MalformedFrame, NewerFormat
from p2p.messages.keys import JOB_KEY, SPEC_ATTEMPT
from p2p.messages.leader_worker import pack_record, unpack_head, unpack_record
from p2p.messages.paged_records import WinnerPages
from p2p.messages.specs import unpack_spec
from p2p.storage.segments import SPEC_STAGE, DamagedSegment
from p2p.storage.store import Store

MAX_GONE = 8_192  # a keeper remembers so many expired ids


@dataclass(slots=True)
class Heard:
    """What a job's leader last announced."""

    leader: NodeId
    members: tuple[NodeId, ...]
    spec_digest: str


class JobTable:
    """The jobs that one peer knows.

    Args:
        store: It holds the specs.

    Attributes:
        unreadable: It gives the reason for each job whose spec is stored here but is not understood.
        heard: It names each job's leader, as that leader has announced itself.
        stalled: It says in words why a job that is led here gets no further, and is "" while the job
            advances.
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._plans: dict[str, JobPlan] = {}
        self.unreadable: dict[str, str] = {}
        self.heard: dict[str, Heard] = {}
        self.stalled: dict[str, str] = {}
        # Expired jobs: late messages about their registers must not create them again.
        self._gone = Recent[str, None](MAX_GONE)
        self._pages = WinnerPages()
        self._last: tuple[bytes, JobRecord] | None = None

    def plan(self, job: str) -> JobPlan | None:
        """Return a job's plan, if its spec is here and can be read; see `unreadable` for why it cannot."""
        plan = self._plans.get(job)
        if plan is None and job not in self.unreadable:
            located = self._store.find(job, SPEC_STAGE, SPEC_ATTEMPT)
            if located is None:
                return None
            try:
                plan = unpack_spec(self._store.read(located)).plan
            except (DamagedSegment, OSError):
                return None  # the store has removed it, or it cannot be opened just now
            except (NewerFormat, MalformedFrame) as error:
                # Its checksum fits, so it is whole: another release may read it.
                self.unreadable[job] = f"{located.path}: {error}"
                return None
            self._plans[job] = plan
        return plan

    def secrets(self, job: str) -> Iterator[str]:
        """Yield the secrets that a job's spec lists, if it is here and can be read."""
        if located := self._store.find(job, SPEC_STAGE, SPEC_ATTEMPT):
            with suppress(DamagedSegment, OSError, NewerFormat, MalformedFrame):
                yield from secrets_of(unpack_spec(self._store.read(located)))

    def stored_jobs(self) -> Iterable[str]:
        """Return the ids under which anything is stored here."""
        return list(self._store.jobs)

    def take_plan(self, job: str, plan: JobPlan) -> None:
        """A job's spec is here, and this is its plan."""
        self._plans[job] = plan
        self.unreadable.pop(job, None)

    def forget_plan(self, job: str) -> None:
        """A job's spec is not here any more."""
        self._plans.pop(job, None)
        self.unreadable.pop(job, None)

    def forget(self, job: str) -> None:
        """A job's time to live is over."""
        self.forget_plan(job)
        self._pages.forget(job)
        self.heard.pop(job, None)
        self.stalled.pop(job, None)

    def is_gone(self, job: str) -> bool:
        """Whether a job was here, and its time to live is over."""
        return job in self._gone

    def are_gone(self, jobs: Iterable[str]) -> None:
        """The time to live of these is over."""
        self._gone.update(dict.fromkeys(jobs))

    def record_in(self, record: Record) -> JobRecord:
        """Return what a register's record holds."""
        return self._unpacked(record.payload)

    def packed(self, record: JobRecord) -> bytes:
        """Return a record as a register holds it; it will soon be asked about."""
        payload = pack_record(record, self._pages)
        self._last = (payload, record)
        return payload

    def is_final(self, key: str, payload: bytes) -> bool:
        """Tell whether what a register holds is the record of a job that is over."""
        return key.startswith(JOB_KEY) and self._unpacked(payload).status.is_final

    def is_queued(self, key: str, payload: bytes) -> bool:
        """Return whether a register's payload is the record of a job that has had no leader yet."""
        if not key.startswith(JOB_KEY) or not payload:
            return False
        try:
            record = unpack_head(payload)  # each vote on each job is looked at
        except (NewerFormat, MalformedFrame):
            return False  # peers that can read it decide
        return not record.token and not record.status.is_final

    def _unpacked(self, payload: bytes) -> JobRecord:
        if self._last is None or self._last[0] is not payload:
            self._last = (payload, unpack_record(payload, self._pages))
        return self._last[1]
