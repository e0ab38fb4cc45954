"""Keeps a folder that may have lost names from passing for whole.

Theory
------
A peer that starts with a suspect file of names (`p2p.files.name_files`) cannot tell which names it lacks. Its
*witnesses* are the other voters at that start. They are saved, since a peer that joins later has only learned
what is left. A witness is *sound* if it has no suspect file itself. The peer gossips how it stands:

=========  ==========================================  =====================================================
mark       when                                        listings
=========  ==========================================  =====================================================
"suspect"  it is starting, or a sound witness is here  wait at this peer until it has that witness's names
"lost"     no sound witness is here                    are refused by every peer
=========  ==========================================  =====================================================

Why it is safe
--------------
*No listing omits names in silence*, unless an absent witness alone has them. An acknowledged entry is on a
majority of the voters, so a witness has it if there are any. The peer lists only with the names of all
witnesses that are here, of which one is sound.

*A suspect file outlasts the doubt.* It is deleted once that has held for `SETTLED_S`, by when the witness's
own mark would have come, and no witness is absent that may return. Or the user removes the file, and so
accepts the loss.

*A lost name does not pass for a removed one.* Until it may list again, the peer takes all entries that a
returning peer offers. And no peer drops an entry because one with a mark lacks it.

*The data outlasts it too.* While any member has a mark, no peer drops blocks for lacking a name.

This module reads, writes and removes files.
"""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import Final

from mapreduce.system.durable import write_durably
from mapreduce.system.whole_files import discard, read_bytes
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.files.catalogue import INPUTS
from p2p.files.comparing import Comparisons
from p2p.files.name_files import NameFiles
from p2p.files.roster import Roster
from p2p.files.voters import Voters
from p2p.messages import files as f
from p2p.messages.keys import NAMES_LOST, NAMES_META
from p2p.messages.shortfall import lost_names_text
from p2p.reasons import FileReason

SUSPECT: Final = "suspect"
WITNESSES_FILE: Final = "witnesses"
SETTLED_S: Final = 10.0
PATIENCE_S: Final = 5.0  # a witness may be starting too


@dataclass(eq=False, repr=False)
class LostNames:
    """What one peer knows of suspect names, its own and those of other members.

    Args:
        names: Its entries have been loaded. It is None for a peer that stores nothing on disk.

    Attributes:
        mark: This peer is to gossip it under `NAMES_META`, unless it is "".
        is_restored: This peer has lost no names, or has got those of the witnesses that are here.
    """

    _context: Context
    _names: NameFiles | None
    _comparisons: Comparisons
    _voters: Voters
    _roster: Roster

    def __post_init__(self) -> None:
        self.mark = SUSPECT if self._names is not None and self._names.suspects else ""
        self.is_restored = not self.mark
        self._complete_since = self._lost_since = inf
        self._witnesses = self._load_witnesses()

    @property
    def keeps_unnamed(self) -> bool:
        """Whether a block without a name may have one that cannot be read."""
        return bool(self._marks() or (self._names is not None and self._names.unknown))

    def is_marked(self, node: NodeId) -> bool:
        """Return whether a member may lack names that it once had."""
        return node in self._marks()

    def review(self, now: float, *, has_joined: bool) -> None:
        """Fetch the witnesses' names, and update the mark."""
        if self.mark and self._names is not None:
            self._review_own(self._names, now, has_joined)
        self._lost_since = min(self._lost_since, now) if NAMES_LOST in self._marks().values() else inf

    def refusal(self, question: f.AskFiles, now: float) -> f.FilesAre | None:
        """Return the answer to a listing that might be incomplete; None if it may be given."""
        lost = sorted(node for node, mark in self._marks().items() if mark == NAMES_LOST)
        # Uploads and kept tasks whose names are missing are made again.
        if (self.is_restored and not lost) or question.may_be_stale or question.prefix.startswith(INPUTS):
            return None
        text = lost_names_text(lost[0] if lost else self._context.me)
        may_pass = now - self._lost_since < PATIENCE_S
        reason = FileReason.BUSY if may_pass else FileReason.QUORUM
        return f.FilesAre(
            number=question.number, rows=(), more=False, reason=reason, text=text, is_behind=may_pass
        )

    def _review_own(self, names: NameFiles, now: float, has_joined: bool) -> None:
        # A peer that was never among any voters has acknowledged nothing, so the present ones will do.
        witnesses = (self._witnesses or set(self._voters.own.nodes)) - {self._context.me}
        here = witnesses & self._context.member_ids()
        for node in sorted(here):
            self._comparisons.want(node, now)
        has_sound = bool(here - self._marks().keys())
        self.mark = SUSPECT if has_sound or not has_joined else NAMES_LOST
        self.is_restored = has_sound and all(map(self._comparisons.has_all_of, here))
        is_complete = self.is_restored and (witnesses - here).isdisjoint(self._roster.peers)
        self._complete_since = min(self._complete_since, now) if is_complete else inf
        if now - self._complete_since >= SETTLED_S:
            names.drop_suspects()
            self._context.warn("the names of the suspect files have been restored from other peers")
        names.forget_removed_suspects()
        if not names.suspects:
            discard(os.path.join(names.directory, WITNESSES_FILE))
            self.mark = ""
            self.is_restored = True

    def _marks(self) -> dict[NodeId, str]:
        marks = {one.id: dict(one.meta).get(NAMES_META, "") for one in self._context.view.ring_members}
        marks[self._context.me] = self.mark
        return {node: mark for node, mark in marks.items() if mark}

    def _load_witnesses(self) -> set[NodeId]:
        """Return the voters of the first start with these suspects, and save them if that is this one."""
        if self._names is None:
            return set()
        path = os.path.join(self._names.directory, WITNESSES_FILE)
        if not self.mark:
            discard(path)
            return set()
        with suppress(OSError, UnicodeError):
            return set(map(NodeId, read_bytes(path).decode().split()))
        voters = self._voters.own.nodes or self._voters.former
        with suppress(OSError):
            write_durably(path, "".join(f"{node}\n" for node in voters))
        return set(voters)
