"""A proposer's view of a key's current group and of group changes.

A *group* is the set of acceptors that store a register, and its `place` is its generation and epoch.
`membership.consensus.register` explains sealing and birth.

Theory of operation
-------------------
A key's groups form a chain. The first is *founded*; each later one is born from the sealed record of its
predecessor. Until a majority of the new group holds that record, the predecessor may be its only source. A
proposer therefore remembers the previous group and returns to it if all replies from the current group are
`Unborn`.

Groups are also learnt from acceptors. A later `place` always wins. Two groups share a `place` only if there
were two founders; a founder then switches to the group that it learns of.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.register import Group, GroupPlace, Record, seal, successor


class Succession:
    """The current, previous and requested next group of a key.

    Args:
        before: This group stored the key earlier. None means that none is known.

    Attributes:
        group: It is the register's current group.
        birth: It is the current group's first record, for as long as that may have to be sent.
        is_founder: We are creating this group, which has no predecessor.
        must_open: We sealed the previous epoch and must open this one.
    """

    __slots__ = ("_before", "_seal", "_told_place", "birth", "group", "is_founder", "must_open")

    def __init__(self, group: Group, before: Group | None) -> None:
        self.group = group
        self.birth: Record | None = None
        self.is_founder = False
        self.must_open = False
        self._before = before
        self._seal: tuple[GroupPlace, tuple[AcceptorId, ...]] | None = None
        self._told_place = group.place  # the `place` that the owner knows of

    # ------------------------------------------------------------------ the first group

    def found(self, record: Record) -> None:
        """Begin with a founder's record."""
        self.move_to(Group(key=self.group.key, place=record.place, members=record.members))
        self.is_founder = True
        self.birth = record

    def later_than(self, place: GroupPlace) -> Group | None:
        """Return a group that is known to have been born after this `place`."""
        known = self.group if self.group.settled else self._before
        return known if known is not None and known.place > place else None

    def end_founding(self) -> bool:
        """Mark the founding as complete, by us or another node; return whether we were founding."""
        was_founder, self.is_founder = self.is_founder, False
        return was_founder

    # ------------------------------------------------------------------ the next group

    def wish(self, members: Sequence[AcceptorId]) -> None:
        """Request the next group. The request lapses if the current epoch ends first."""
        self._seal = self.group.place, tuple(members)

    @property
    def is_wished(self) -> bool:
        """Whether the present epoch is to be sealed."""
        return self._seal is not None and self._seal[0] == self.group.place

    def fulfil(self, record: Record) -> Record:
        """Seal a record of the current epoch if requested, and clear the request in any case."""
        if self._seal is not None and self.is_wished:
            record = seal(record, self._seal[1])
        self._seal = None
        return record

    def follow(self, sealed: Record) -> None:
        """The present epoch is sealed: go on with the group that follows."""
        self.birth = successor(sealed)
        self._before = self.group
        self.group = Group(key=self.group.key, place=self.birth.place, members=self.birth.members)
        self.must_open = True

    def opened(self) -> None:
        """A record was chosen in the present epoch: a majority was born."""
        self.birth = None
        self.must_open = False

    def give_up(self) -> None:
        """Cancel any pending seal or opening."""
        self._seal = None
        self.must_open = False

    # ------------------------------------------------------------------ other groups

    def settle(self) -> None:
        """A majority of the present group is known to have been born."""
        self.group = replace(self.group, settled=True)

    def note_place(self, place: GroupPlace) -> bool:
        """Record the `place` reported to the owner; return whether it changed."""
        is_news, self._told_place = place != self._told_place, place
        return is_news

    def supersedes(self, group: Group) -> bool:
        """Whether `group` should replace ours. If it equals ours and is settled, ours becomes settled."""
        mine = self.group
        is_mine = group.place == mine.place and group.members == mine.members
        if is_mine and group.settled:
            self.settle()
        return group.place > mine.place or (group.place == mine.place and self.is_founder and not is_mine)

    def move_to(self, group: Group) -> None:
        """Go on with another group."""
        if group.place != self.group.place:
            self.must_open = False
        if group.place > self.group.place:
            self._before = self.group
        self.group = group
        self.birth = None

    def before(self, heard_of: Group | None) -> Group | None:
        """Return the group that has sealed its epoch in favour of the present one, or one before that.

        None once the current group is settled: the previous one may have retired and would redirect us back.

        Args:
            heard_of: An unborn acceptor has named this earlier group.
        """
        if self.group.settled:
            return None
        place = self.group.place
        earlier = [
            group
            for group in (heard_of, self._before)
            if group is not None and group.place < place and group.place.generation == place.generation
        ]
        return max(earlier, key=lambda group: group.place, default=None)
