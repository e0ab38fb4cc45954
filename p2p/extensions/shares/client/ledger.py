"""Decides what becomes of a change that a peer sends back.

Theory
------
A version leads from its *base* to a new state. Files, links and deletions are judged alike, by the first
matching row:

=======================================================  ============  ======================================
this machine has                                         verdict       the path then holds
=======================================================  ============  ======================================
the new state                                            `SAME`        that state
the base                                                 `REPLACE`     the new state
only versions of attempts that the author repeats        `SUPERSEDE`   the new state
the version of an attempt that repeats the author        `OUTDATED`    the same as before
nothing, and other bytes were written anew               `REPLACE`     the new state
anything else                                            `CONFLICT`    the same, and the action fails
=======================================================  ============  ======================================

*Safety.* `REPLACE` drops only what the author had before it, as a local run would. A retry may be recognised
wrongly, since an unclaimed change has several possible authors. So all that is dropped goes to the trash.

*Doubts.* A verdict can give a tree that no local run gives. These cases fail the action:

- Two authors that do not repeat each other, or one and the script, have used one base and made the same of
  it. One edit is lost.
- One peer has written in a folder that another has removed or renamed.
- A hard link's file was written into or has another mode, or a folder that gets a new mode is gone. The disk
  shows that, whoever has done it (`p2p.extensions.shares.client.storing`).
- A retry has used a version that its lost attempt may have made. The edit may be there twice.
- A lost attempt may have deleted a file or made a link, and its retry may have tripped over that.
- One call has made a path and another has removed it, within one harvest, and only one of them runs again.
- A retry has edited a file without the lock under which other work edits it.
- A lost attempt has left a file, or may have left one of a random name, and its retry has chosen others.

What surely is a lost call's work is taken back before its retry (`p2p.extensions.shares.client.rollback`).
Any other new file that may as well be the work of a finished call beside it can only be pointed out.

A path's history is short, and ends where the script has changed the path. Older versions on which the path is
still built are *buried*: they cannot be taken back, but a retry is still compared with them.

Lines that calls have only appended are merged instead (`p2p.extensions.shares.client.storing`).

Pure: states and attempts go in, verdicts come out.
"""

from __future__ import annotations

import enum
import re
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, replace
from itertools import pairwise

from p2p.extensions.shares.client.attempts import Attempts
from p2p.messages.shares import ABSENT, FOLDER, Author, Writer

MAX_HISTORY = 16  # for each path; a retry from an older base is a conflict
# A UUID of version 4, as pyarrow, Polars and DuckDB draw it. No retry writes such a file again.
_RANDOM_NAME = re.compile(r"[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}")

_Work = int | tuple[str, int, int]  # a batch, or a job's stage and task


class Verdict(enum.Enum):
    """What becomes of a change that a peer sends back; see the module's table."""

    SAME = enum.auto()
    REPLACE = enum.auto()
    SUPERSEDE = enum.auto()
    OUTDATED = enum.auto()
    CONFLICT = enum.auto()


@dataclass(frozen=True, slots=True, kw_only=True)
class Version:
    """A change from `base` to `state`, which one of `authors` has made on the peer of the channel `site`.

    Attributes:
        uses_base, is_edit, base_mode: See `p2p.messages.shares.Origin`.
        round: The version arrived in this `Ledger.round`. After that round, other peers may have it.
        appended_at: It is the size of the base, if the version is a merged tail.
        goes_along: No peer has had its base or state; see `p2p.extensions.shares.client.harvests`.
    """

    base: str
    state: str
    site: int
    authors: frozenset[Author]
    uses_base: bool = False
    is_edit: bool = False
    base_mode: int = 0
    round: int = 0
    appended_at: int | None = None
    goes_along: bool = False

    @property
    def is_claimed(self) -> bool:
        """Whether its authors are known, and not just the attempts that were running."""
        return any(author.call is not None for author in self.authors)


class Ledger:
    """Where the files of one session have come from.

    Attributes:
        round: It says how often this machine's changes were sent to the peers.
        mode_changes: It maps each path to the latest versions that changed only its mode, each with the new
            mode.
        passed_on: It has the paths that were never copied back, each with those that have made and removed
            it.
    """

    def __init__(self) -> None:
        self.attempts = Attempts()
        self.round = 0
        self.mode_changes: dict[str, list[tuple[Version, int]]] = {}
        self._histories: dict[str, list[Version]] = {}  # each version is based on the one before
        self._taken: set[str] = set()  # deleted, or created by work that needed a free name
        self.passed_on: list[tuple[str, Collection[Author]]] = []
        self._last_created: dict[_Work, tuple[str, Version]] = {}
        self._buried: dict[int, dict[str, Version]] = {}  # of each batch, the latest for each path

    def history(self, path: str) -> list[Version]:
        """Return the latest versions of a path, the oldest first."""
        return self._histories.get(path, [])

    def paths(self) -> list[str]:
        """Return the paths that have a history."""
        return list(self._histories)

    def is_from_peer(self, path: str, state: str) -> bool:
        """Return whether a state is that of a path's latest version."""
        history = self.history(path)
        return bool(history) and history[-1].state == state

    def judge(self, path: str, version: Version, local: str) -> Verdict:
        """Decide on a version, given the state that this machine has at its path."""
        if local == version.state:
            return Verdict.SAME
        if local == version.base:
            return Verdict.REPLACE
        unseen = self._versions_between(path, version.base, local)
        if unseen and all(self._repeats(version, earlier) for earlier in unseen):
            is_file_in_folders_place = local == FOLDER and version.state != ABSENT
            return Verdict.CONFLICT if is_file_in_folders_place else Verdict.SUPERSEDE
        if unseen and self._repeats(unseen[0], version):
            return Verdict.OUTDATED
        if local == ABSENT and not unseen and not version.uses_base and version.state != version.base:
            return Verdict.REPLACE
        return Verdict.CONFLICT

    def record(self, path: str, version: Version) -> None:
        """Note that a version was stored."""
        history = self.history(path)
        is_broken = bool(history) and history[-1].state != version.base
        whole = _joined([*history, replace(version, round=self.round)])
        kept_count = 1 if is_broken else MAX_HISTORY
        for location in range(len(whole) - kept_count):
            if all(later.uses_base for later in whole[location + 1 :]):
                self._bury(path, whole[location])
        self.rewrite(path, whole[-kept_count:])

    def buried(self, batches: Iterable[int]) -> Iterator[tuple[str, Version]]:
        """Yield the buried versions of some batches, with their paths."""
        for batch in batches:
            yield from self._buried.get(batch, {}).items()

    def rewrite(self, path: str, history: list[Version]) -> None:
        """Replace a path's history."""
        self._taken.discard(path)
        if not history:
            self._histories.pop(path, None)
            return
        self._histories[path] = history
        if history[-1].state == ABSENT or _takes_free_name(history[-1]):
            self._taken.add(path)

    def confirm(self, path: str, version: Version) -> None:
        """Take a version that is `SAME`. Unless it is a retry, the state now has two authors, and stays."""
        history = self.history(path)
        if not history or version.base == version.state:
            return
        unseen = self._versions_between(path, version.base, version.state)
        if unseen and all(self._repeats(version, earlier) for earlier in unseen):
            self.rewrite(path, history[: -len(unseen)])
            self.record(path, version)
        else:
            self.rewrite(
                path, [*history[:-1], replace(history[-1], authors=history[-1].authors | version.authors)]
            )

    def note_mode(self, path: str, version: Version, mode: int) -> None:
        """Note that a version has given a path this mode, if that is all that it has changed."""
        if version.base == version.state and mode != version.base_mode:
            earlier = self.mode_changes.get(path, [])
            self.mode_changes[path] = [*earlier[-MAX_HISTORY:], (version, mode)]

    def is_edited_twice(self, path: str, version: Version) -> bool:
        """Return whether other work has used the same base, and made the same of it, as with a counter."""
        if not version.uses_base or version.base == version.state:
            return False
        if version.base == FOLDER and self._is_scratch(path, version):
            return False
        unseen = self._versions_between(path, version.base, version.state)
        if not unseen:  # the script has done it
            return True
        if not unseen[0].uses_base:
            return False
        return not all(self._repeats(version, other) or self._repeats(other, version) for other in unseen)

    def first_change(self, path: str, state: str, local: str) -> Version | None:
        """Return the first version on the way from `state` to `local`, if peers alone have gone that way."""
        return next(iter(self._versions_between(path, state, local)), None)

    def is_edited_again(self, path: str, version: Version, local: str) -> bool:
        """Return whether a retry has used what its lost attempt may have made of a path."""
        if not version.uses_base or version.state in (ABSENT, FOLDER, version.base):
            return False
        history = self.history(path)
        if history and history[-1].state != local and version.appended_at is None:
            history = []
        for earlier in (version, *reversed(history)):
            if self._repeats(version, earlier):
                return True
            if not earlier.uses_base:
                return False
        batches = [writer.batch for writer in _writers(version) if writer.batch is not None]
        buried = self.buried(lost for batch in batches for lost in self.attempts.repeated_by(batch))
        return any(name == path and self._repeats(version, earlier) for name, earlier in buried)

    def is_edited_without_lock(self, path: str, version: Version) -> bool:
        """Return whether a path is edited both by a retry that lacks its lock, and by other work."""
        unlocked = self.attempts.unlocked_batches
        if not unlocked or not version.uses_base:
            return False
        edits = [one for one in (*self.history(path), version) if one.uses_base]
        batches = {writer.batch for edit in edits for writer in _writers(edit)}
        return any(
            batches - {retry, *self.attempts.repeated_by(retry)} for retry in unlocked.intersection(batches)
        )

    def is_sure_retry(self, path: str, version: Version) -> bool:
        """Return whether a version repeats the latest one, whichever of its possible authors made that."""
        latest = self.history(path)[-1]
        return all(
            any(self.attempts.is_retry(retry, first, latest.site) for retry in version.authors)
            for first in latest.authors
        )

    def is_temporary(self, path: str, deletion: Version, local: str) -> bool:
        """Return whether one peer has made all of a path, while the attempt that deletes it was running."""
        versions = self._versions_between(path, ABSENT, local)
        if not versions or any(version.site != deletion.site for version in versions):
            return False
        return not _writers(versions[0]).isdisjoint(_writers(deletion))

    def may_have_been_sent(self, path: str) -> bool:
        """Return whether other peers may have got a path's latest version."""
        history = self.history(path)
        return bool(history) and history[-1].round < self.round

    def was_removed_elsewhere(self, folder: str, version: Version) -> bool:
        """Return whether another peer has removed a folder on which a version could rely."""
        history = self.history(folder)
        if not history or history[-1].state != ABSENT or history[-1].site == version.site:
            return False
        return history[0].base == FOLDER or not self._is_scratch(folder, version)

    def names_in_doubt(self, batch: int | None) -> Iterator[str]:
        """Yield paths that a retry may have missed, or found taken. `batch` is the retry; None: all tasks."""
        for path in sorted(self._taken.copy()):
            history = self.history(path)
            if not history or not self._may_be_lost(history[-1], batch):
                continue
            latest = history[-1]
            first_lost = next(version for version in history if self._may_be_lost(version, batch))
            misleads = first_lost.base not in (ABSENT, FOLDER) or _takes_free_name(latest)
            is_on_a_peer = self.may_have_been_sent(path) or latest.site not in self.attempts.lost_sites
            if misleads and is_on_a_peer:
                yield path
        repeated = () if batch is None else self.attempts.repeated_by(batch)
        for path, authors in self.passed_on if repeated else ():
            is_repeated = any(self.attempts.may_be_lost(author, repeated) for author in authors)
            if is_repeated and not all(map(self.attempts.is_surely_lost, authors)):
                yield path

    def note_passed_on(self, path: str, authors: Collection[Author]) -> None:
        """Note that one of these calls has made a path and another has removed it, within one harvest."""
        self.passed_on.append((path, authors))

    def end_action(self) -> None:
        """Note that all tasks have ended, so a later loss raises no doubt about their deletions."""
        for path in self._taken.copy():
            if all(writer.batch is None for writer in _writers(self.history(path)[-1])):
                self._taken.discard(path)

    def note_new_file(self, path: str, version: Version) -> None:
        """Note that a file has taken a free name."""
        for writer in _writers(version):
            self._last_created[_work_of(writer)] = (path, version)

    def file_of_earlier_attempt(self, version: Version) -> str | None:
        """Return a file that may have been created by an attempt which this version's author repeats."""
        for writer in _writers(version):
            repeated = [_work_of(writer)] if writer.batch is None else self.attempts.repeated_by(writer.batch)
            for work in self._last_created.keys() & repeated:
                path, created = self._last_created[work]
                history = self.history(path)
                is_still_there = bool(history) and history[-1].authors == created.authors
                if is_still_there and history[-1].state != ABSENT and self._repeats(version, created):
                    return path
        return None

    def leftovers(self, retries: Collection[Version]) -> Iterator[tuple[str, bool]]:
        """Yield the new files that may be a lost attempt's, given versions that retries have created.

        With each comes whether that is sure.
        """
        for path, history in list(self._histories.items()):
            latest = history[-1]
            if history[0].base != ABSENT or latest.state in (ABSENT, FOLDER):
                continue
            if latest.authors and all(self._is_repeated(one, latest.site, retries) for one in latest.authors):
                yield path, True
            elif _RANDOM_NAME.search(path.rpartition("/")[2]) and any(
                self._repeats(retry, latest) for retry in retries
            ):
                yield path, False

    def _bury(self, path: str, version: Version) -> None:
        if version.state not in (ABSENT, FOLDER):
            for writer in _writers(version):
                if writer.batch is not None:
                    self._buried.setdefault(writer.batch, {})[path] = version

    def _is_scratch(self, folder: str, version: Version) -> bool:
        """Return whether a removed folder was made by its remover, or by the author of `version`.

        Other peers then had it only by chance.
        """
        history = self.history(folder)
        if len(history) < 2:
            return False
        making, removal = history[-2:]
        return not _writers(making).isdisjoint(_writers(removal) | _writers(version))

    def _may_be_lost(self, version: Version, batch: int | None) -> bool:
        """Return whether a version may be lost work that a batch repeats, or with None a lost task's."""
        attempts = self.attempts
        if batch is not None:
            repeated = attempts.repeated_by(batch)
            return any(attempts.may_be_lost(author, repeated) for author in version.authors)
        tasks = {writer for writer in _writers(version) if writer.batch is None}
        if not tasks:
            return False
        return version.site in attempts.lost_sites or not tasks.isdisjoint(attempts.lost_writers)

    def _is_repeated(self, author: Author, site: int, retries: Collection[Version]) -> bool:
        if author.writer.batch is not None and not self.attempts.is_surely_lost(author):
            return False
        return any(
            retry.writer.job == author.writer.job or author.writer.batch is not None
            for version in retries
            for retry in version.authors
            if self.attempts.is_retry(retry, author, site)
        )

    def _versions_between(self, path: str, base: str, local: str) -> list[Version]:
        """Return the versions that have turned `base` into `local`; none if peers have not done it alone."""
        history = self.history(path)
        if not history or history[-1].state != local:
            return []
        for index in reversed(range(len(history))):
            if history[index].base == base:
                return history[index:]
        return []

    def _repeats(self, later: Version, earlier: Version) -> bool:
        return any(
            self.attempts.is_retry(retry, first, earlier.site)
            for retry in later.authors
            for first in earlier.authors
        )


def _joined(history: list[Version]) -> list[Version]:
    """Join two versions of the same authors, such as checkpoints, before the oldest one is dropped."""
    if len(history) <= MAX_HISTORY:
        return history
    for index, (first, second) in enumerate(pairwise(history)):
        is_of_same_work = (first.site, first.authors) == (second.site, second.authors)
        spoils_tail = first.appended_at is not None and second.appended_at is None
        if is_of_same_work and first.state == second.base and not spoils_tail:
            return [*history[:index], replace(first, state=second.state), *history[index + 2 :]]
    return history


def _takes_free_name(version: Version) -> bool:
    return version.uses_base and version.base == ABSENT


def _writers(version: Version) -> set[Writer]:
    return {author.writer for author in version.authors}


def _work_of(writer: Writer) -> _Work:
    if writer.batch is not None:
        return writer.batch
    return (writer.job, writer.stage, writer.task)
