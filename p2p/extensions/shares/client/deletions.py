"""Removes from this machine what a peer has deleted. It is a step of `storing`."""

from __future__ import annotations

from p2p.client.user_files import writing
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.client.user_files.writing import Occupant
from p2p.extensions.shares.client.arrivals import Arrival, Destination
from p2p.extensions.shares.client.harvest_context import HarvestContext, PathBlocked
from p2p.extensions.shares.client.ledger import Verdict, Version
from p2p.extensions.shares.client.memo_files import is_memo_entry
from p2p.messages.shares import ABSENT, FOLDER


class Deletions:
    """The deletions of one peer's channel.

    Attributes:
        arriving_states: The files of the harvest that is being stored have these states.
        has_deleted_sent_file: A temporary file, such as a lock file, was deleted here after it had been sent
            to other peers. They still have their copies.
    """

    def __init__(self, context: HarvestContext, destination: Destination) -> None:
        self.arriving_states: set[str] = set()
        self.has_deleted_sent_file = False
        self._context = context
        self._destination = destination
        self._ledger = destination.ledger
        self._shown = destination.shared.shown

    def delete(self, deletion: Arrival) -> None:
        """Move a path to the trash, unless the ledger objects."""
        with self._context.reporting("delete", deletion.path):
            location, version, found = self._context.compare(deletion)
            verdict = self._context.judge(deletion.path, version, found)
            # This machine's file was never sent, so the peer has deleted another one of the same name.
            may_be_unsent = found.status is not None and not deletion.goes_along
            if may_be_unsent and self._destination.is_left_out(deletion.path):
                return
            if verdict is Verdict.SAME:
                self._context.confirm(deletion.path, version)
                return
            # The peer has never had this machine's version.
            is_unknown_to_peer = version.base == ABSENT and verdict is Verdict.CONFLICT
            if verdict is Verdict.OUTDATED or is_unknown_to_peer:
                return
            if verdict is Verdict.CONFLICT or self._has_unseen_mode(deletion, location, found):
                raise FileExistsError
            self._remove(deletion.path, location, version, found)

    def _has_unseen_mode(self, deletion: Arrival, location: AnchoredPath, found: Occupant) -> bool:
        """Return whether another machine's `chmod` would be lost, since the peer may have moved the path."""
        base_mode = deletion.origin.base_mode
        return (
            bool(base_mode)
            and not found.has_other_names
            and writing.has_other_mode(location, found, base_mode)
        )

    def _remove(self, path: str, location: AnchoredPath, version: Version, found: Occupant) -> None:
        is_temporary = self._ledger.is_temporary(path, version, found.state)
        if found.state != FOLDER:
            with self._context.displacing(path, location, found) as kept:
                if new_location := self._context.moves.new_location_of(path, found.state):
                    writing.finish_move(location, found, new_location)
                else:
                    writing.unlink(location, found)
            if kept is not None and found.state not in self.arriving_states:  # else it has a new name
                self._destination.trash.note_deleted(kept)
        elif writing.is_bare(location):
            self._destination.trash.keep_folder(
                location, is_from_peer=self._ledger.is_from_peer(path, FOLDER)
            )
            writing.remove_bare_folder(location)
        elif is_temporary or is_memo_entry(self._context.named.location(path)):
            return  # calls on other peers have made the same folder
        else:
            raise PathBlocked("on this machine it holds files that the peer did not have")
        if is_temporary and self._ledger.may_have_been_sent(path):
            self.has_deleted_sent_file = True
        self._ledger.record(path, version)
        self._context.follow_named_link(path, found)
