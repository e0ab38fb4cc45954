"""Suspends a register whose vote does not fit on the disk, and resumes it when there is room.

Theory
------
A vote that cannot be written for lack of space, descriptors or memory has changed nothing on disk
(`p2p.storage.votes.NoRoomForVote`), and can be written again from the start. Until then the acceptor's memory
is ahead of its disk, so nothing that follows from the vote may be seen. Registers are independent, so only
that key is *suspended*:

==================  ====================================================================================
while suspended     what happens
==================  ====================================================================================
a `Save`            replaces the unsaved state, since a later vote implies the earlier ones
a `SendTo`          is dropped, as the network might do
a `Report`          is held, and delivered in order once the state is durable
incoming messages   are dropped; proposals are refused
==================  ====================================================================================

To other peers this looks like a lost link, which the register tolerates. If the process ends meanwhile, it
restarts with the earlier vote, and no peer has seen the later one. As a suspended register gets no input, its
held reports stay few.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf
from typing import assert_never

from membership.consensus import effects as reg

RETRY_S = 1.0


@dataclass(slots=True)
class _Suspended:
    save: reg.Save
    reports: list[reg.Report] = field(default_factory=list)


class UnsavedVotes:
    """The suspended registers of one peer.

    Attributes:
        retry_at: Saving is tried again at this time. It is infinity if nothing is suspended.
    """

    def __init__(self) -> None:
        self._suspended: dict[str, _Suspended] = {}
        self.retry_at = inf

    def __contains__(self, key: str) -> bool:
        return key in self._suspended

    def __len__(self) -> int:
        return len(self._suspended)

    def suspend(self, save: reg.Save, now: float) -> None:
        """Suspend a register because this save has failed."""
        self._suspended[save.key] = _Suspended(save)
        self.retry_at = min(self.retry_at, now + RETRY_S)

    def intercepts(self, effect: reg.RegisterEffect) -> bool:
        """Take an effect of a suspended register; return False if it is to be performed."""
        suspended = self._suspended.get(key_of(effect)) if self._suspended else None
        if suspended is None:
            return False
        match effect:
            case reg.Save():
                suspended.save = effect
            case reg.Report():
                suspended.reports.append(effect)
            case reg.SendTo():
                pass
            case _:
                assert_never(effect)
        return True

    def due(self, now: float) -> list[reg.Save]:
        """Return the saves to retry now."""
        if now < self.retry_at:
            return []
        self.retry_at = now + RETRY_S
        return [suspended.save for suspended in self._suspended.values()]

    def resume(self, key: str) -> list[reg.Report]:
        """End a suspension after a successful save; return the held reports."""
        reports = self._suspended.pop(key).reports
        if not self._suspended:
            self.retry_at = inf
        return reports


def key_of(effect: reg.RegisterEffect) -> str:
    """Return the key of the register that an effect comes from."""
    match effect:
        case reg.Save(key=key):
            return key
        case reg.SendTo(message=message):
            return message.key
        case reg.Report(event=event):
            return event.group.key if isinstance(event, reg.Founded | reg.GroupChanged) else event.key
        case _:
            assert_never(effect)
