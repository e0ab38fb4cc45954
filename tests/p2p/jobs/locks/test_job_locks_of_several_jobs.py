"""One peer keeps the locks of several jobs: what one of them waits for does not hold up the others."""

from __future__ import annotations

from msgspec.structs import replace

from mapreduce.engines.protocol.record import born, with_lock_members
from membership.consensus import effects as reg
from membership.consensus.register import Group, GroupPlace
from p2p.jobs.locks import HEAL_PAUSE_S
from p2p.messages.keys import LOCK_KEY
from tests.p2p.jobs.locks.test_job_locks import MEMBERS, FakeDesk, locks_on

JOBS = tuple(f"{number}" * 32 for number in range(3))


def group_of(job: str, epoch: int) -> Group:
    return Group(key=LOCK_KEY + job, place=GroupPlace(0, epoch), members=MEMBERS)


class Desk(FakeDesk):
    """Leads several jobs, each with a lock register; says which of them were named again."""

    def __init__(self) -> None:
        super().__init__()
        self.epoch = 0
        self.jobs_named: list[str] = []
        self.group = lambda key: group_of(key.removeprefix(LOCK_KEY), self.epoch)  # type: ignore[method-assign]

    def propose(self, job: str, change: object, now: float) -> int:
        self.jobs_named.append(job)
        return super().propose(job, change, now)  # type: ignore[arg-type]


def test_all_lock_registers_that_moved_are_named_at_once_but_those_not_founded_yet() -> None:
    desk = Desk()
    locks = locks_on(desk)
    for job in JOBS:
        locks.lead(job, with_lock_members(replace(born(job, "00" * 32, 0.0)), 0, MEMBERS), 0.0)
    for job in JOBS[1:]:  # the first one's register still waits for a majority
        locks.on_register(reg.Founded(group=group_of(job, 0)), 0.0)
    desk.epoch = 1
    locks.heal(HEAL_PAUSE_S)
    assert desk.jobs_named == list(JOBS[1:])
