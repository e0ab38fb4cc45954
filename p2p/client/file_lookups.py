"""The client for listing ring files and looking up their names.

A peer that is behind does not answer questions about names. They go to the next peer, and round again for
up to `BEHIND_LIMIT_S` while any peer is still catching up.

Waits for peers.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Any, TypeVar

from msgspec.structs import replace

from mapreduce.errors import InputError
from mapreduce.system.warning_lines import warn
from p2p.bounds import MAX_NAME_CHARS
from p2p.client.job_client import JobClient
from p2p.errors import FileRefused, NoPeerReached, PeerError
from p2p.files.catalogue import INPUTS, why_no_name
from p2p.messages import files as f
from p2p.messages.entries import Entry, Parting
from p2p.packs import MAX_PACKED_FILES
from p2p.reasons import FileReason

LEAST_BATCH = 8  # fewer names are not worth the question which release the peers run
MAX_PAGES = 10_000
BEHIND_LIMIT_S = 60.0  # the survivor of two may need half of it to be sure that the other is dead
HELD_AT_MOST_S = 2.0
BEHIND_PAUSE_S = 0.05

_AnswerT = TypeVar("_AnswerT", f.PutBegun, f.FileNamed, f.FileIs, f.FilesAre, f.ManyAre, f.ManyNamed)


class FileUnknown(PeerError):
    """No file of that name is on the ring."""


class FileLookups(JobClient):
    """A client that asks about names; see `Client` for its arguments."""

    topics = frozenset({"jobs", "files"})
    behind_limit_s = BEHIND_LIMIT_S

    def _ask_current(self, question: Any, answer_type: type[_AnswerT], more_s: float = 0.0) -> _AnswerT:
        """Ask about names, until a peer answers that is not behind.

        Raises:
            NoPeerReached: none answers, or none has a majority.
        """
        question = replace(question, patience_s=min(HELD_AT_MOST_S, 0.6 * (self._timeout_s + more_s)))
        deadline = time.monotonic() + self.behind_limit_s
        # A naming also lacks its majority if a voter has just died, so it gets a second try.
        extra_tries = 1 if isinstance(question, f.NameFile | f.NameMany) else 0
        tries = min(len(self._addresses), 3) + extra_tries
        while True:
            answer = self.ask(question, answer_type, more_s=more_s)
            if not answer.is_behind and answer.reason != FileReason.QUORUM:
                if isinstance(question, f.AskFile | f.AskFiles) and not _is_internal(question):
                    _warn_if_alone(answer.absent if isinstance(answer, f.FileIs | f.FilesAre) else None)
                return answer
            if not answer.is_behind:
                tries -= 1
            if not tries or time.monotonic() >= deadline:
                raise NoPeerReached(answer.text)
            self._go_round()
            self._let_pass(BEHIND_PAUSE_S)

    def files(self, prefix: str = "", *, is_raw: bool = False) -> list[f.FileRow]:
        """Return the files whose names start with `prefix`, in order of their names; each output whole.

        Args:
            is_raw: If true, the entries are returned as they are stored.
        """
        rows: list[f.FileRow] = []
        opened: tuple[int, ...] = ()
        for _ in range(MAX_PAGES):
            question = f.AskFiles(number=0, prefix=prefix, after=rows[-1].name if rows else "", is_raw=is_raw)
            answer = self._ask_current(question, f.FilesAre)
            if answer.outputs_above != opened:  # an output was replaced between two pages
                rows = []
                opened = ()
                continue
            rows += answer.rows
            opened = answer.outputs_open
            if not answer.more:
                return rows
        raise FileRefused(f"the outputs below {prefix!r} keep changing while they are listed: try again")

    def listed(self, rows: Sequence[f.FileRow]) -> list[Entry]:
        """Return the entries of listed files. Those of an output are all of the listed one.

        Raises:
            FileUnknown: a plain file was removed meanwhile.
            InputError: an output was replaced or removed.
        """
        entries = []
        names = [row.name for row in rows]
        if self.may_batch(len(names)):
            found = [one.entry for one in self.look_up(names)]
        else:
            found = list(map(self._entry, names))
        for row, entry in zip(rows, found, strict=True):
            if row.output and (entry is None or entry.file != row.file):
                output = row.name.rpartition("/")[0]
                raise InputError(f"{output}: this output was replaced while it was listed; try again")
            entries.append(entry or self.file(row.name))
        return entries

    def may_batch(self, count: int) -> bool:
        """Return whether so many names are to share their questions."""
        return count >= LEAST_BATCH

    def look_up(
        self, names: Sequence[str], *, is_raw: bool = False, is_for_put: bool = False
    ) -> list[f.NameIs]:
        """Return what each name stands for, if the client `may_batch`. See `AskMany` for the options."""
        rows: list[f.NameIs] = []
        while some := tuple(names[len(rows) : len(rows) + MAX_PACKED_FILES]):
            question = f.AskMany(number=0, names=some, is_raw=is_raw, is_for_put=is_for_put)
            answer = self._ask_current(question, f.ManyAre)
            if not question.directory.startswith(INPUTS):
                _warn_if_alone(answer.absent)
            rows += answer.rows
        return rows

    def stored(self, name: str) -> Entry | None:
        """Return a name's entry as it is stored: a file, an output or a removal. None if there is none."""
        return self._ask_current(f.AskFile(number=0, name=name, is_raw=True), f.FileIs).entry

    def files_below(self, name: str) -> list[f.FileRow]:
        """Return the files below a name that ends in "/", at least one.

        Raises:
            FileUnknown: there are none.
        """
        _check_sendable(name)
        if rows := self.files(name):
            return rows
        if self._entry(name.rstrip("/")) is not None:
            raise FileUnknown(f"{name}: a file, not a directory: leave the / out")
        raise FileUnknown(f"there are no files below {name} on the ring")

    def refuse_directory(self, name: str) -> None:
        """Raise `FileUnknown` with a hint if there are files below a name."""
        _check_sendable(name)
        if self._is_directory(name):
            raise FileUnknown(f"no file {name} is on the ring: it is a directory, so write {name}/")

    def _is_directory(self, name: str) -> bool:
        question = f.AskFiles(number=0, prefix=f"{name}/", after="", may_be_stale=True)
        return len(name) < MAX_NAME_CHARS and bool(self._ask_current(question, f.FilesAre).rows)

    def _entry(self, name: str) -> Entry | None:
        return self._ask_current(f.AskFile(number=0, name=name), f.FileIs).entry

    def file(self, name: str) -> Entry:
        """Return a name's entry.

        Raises:
            FileUnknown: there is no file of that name.
        """
        _check_sendable(name)
        answer = self._ask_current(f.AskFile(number=0, name=name), f.FileIs)
        if answer.entry is None:
            hint = f"; did you mean {answer.near}?" if answer.near else ""
            raise FileUnknown(f"no file {name} is on the ring{hint}")
        return answer.entry


def _check_sendable(name: str) -> None:
    """Not `why_no_name`: files that earlier releases stored under odd names must stay reachable."""
    if len(name) > MAX_NAME_CHARS or name.encode(errors="replace").decode() != name:
        raise FileUnknown(f"no file of that name can be on the ring: {why_no_name(name)}")


def _is_internal(question: f.AskFile | f.AskFiles) -> bool:
    """Whether a question is about uploads, which no other peer changes, or only prepares a put."""
    if isinstance(question, f.AskFiles):
        return question.may_be_stale or question.prefix.startswith(INPUTS)
    return f"{question.name}/".startswith(INPUTS)


def _warn_if_alone(absent: Parting | None) -> None:
    if absent is not None:
        when = time.strftime(" since %Y-%m-%d %H:%M", time.localtime(absent.heard_at_s))
        warn(
            f"peer {absent.node[:8]} has been out of reach{when if absent.heard_at_s else ''}, so files that "
            "were put or removed there are not seen; if it is lost for good, run 'ringreduce forget-absent'"
        )
