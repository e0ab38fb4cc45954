"""A client's side of a shared folder, on a real disk. The test plays its peers."""

from __future__ import annotations

import os
from hashlib import sha256
from pathlib import Path
from typing import Any

from mapreduce.system.sharing import share_errors
from mapreduce.system.sharing.paths import SharedPaths
from p2p.client.trash.pool_trash import Trash
from p2p.extensions.shares.client.arrivals import Destination
from p2p.extensions.shares.client.folders import Folders
from p2p.extensions.shares.client.ledger import Ledger
from p2p.extensions.shares.client.rollback import Rollback
from p2p.messages import shares as q

A = 1
B = 2

open_trashes: list[Trash] = []


def digest(text: str | None) -> str:
    return "" if text is None else sha256(text.encode()).hexdigest()


def task(number: int, attempt: int = 1, job: str = "aa") -> q.Writer:
    return q.Writer(job, 0, number, attempt)


def batch(number: int) -> q.Writer:
    return q.Writer("aa", 0, 0, 0, number)


def file(path: str, text: str, base: str | None = None, **origin: Any) -> list[q.FromFolder]:
    header = q.FileBegan(os.fsencode(path), q.Origin(digest(base), **origin), len(text), 0o750, 5_000_000_000)
    return [header, q.FileData(text.encode()), q.FileEnded(digest(text))]


def edited(path: str, text: str, base: str, **origin: Any) -> list[q.FromFolder]:
    return file(path, text, base, uses_base=True, is_edit=True, **origin)


def deleted(path: str, base: str, **origin: Any) -> q.PathDeleted:
    state = base if base == q.FOLDER else digest(base)
    return q.PathDeleted(os.fsencode(path), q.Origin(state, uses_base=True, **origin))


def folder(path: str, mode: int = 0o755) -> q.FolderMade:
    return q.FolderMade(os.fsencode(path), q.Origin(), mode)


class Laptop:
    """Shares `out`, or other paths, with two peers."""

    def __init__(self, root: Path, shared: SharedPaths | None = None) -> None:
        self.out = root / "out"
        if not os.path.lexists(self.out):
            self.out.mkdir(parents=True)
        self.lines: list[str] = []
        self.ledger = Ledger()
        self.failures = share_errors.Failures()
        self.warnings: dict[str, str] = {}
        self.sent: list[tuple[int, q.ToFolder]] = []
        warn = self.warnings.__setitem__
        shared = shared or SharedPaths(str(root), ("out",))
        self.trash = Trash(str(root), warn, self.lines.append)
        open_trashes.append(self.trash)
        self.destination = Destination(shared, self.ledger, self.failures, self.trash, warn)
        self.folders = Folders("ab", self.destination, lambda *sent: self.sent.append(sent), lambda: None)
        self.folders.open(A, "a")
        self.folders.open(B, "b")

    def receive(self, site: int, *messages: q.FromFolder) -> None:
        for message in messages:
            self.folders.receive(site, message)

    def harvest(self, site: int, writer: q.Writer, changes: list[q.FromFolder]) -> None:
        self.receive(site, q.HarvestBegan((writer,)), *changes, q.Harvested(1))
        assert self.sent[-1] == (site, q.HarvestStored(1))

    def contents(self) -> list[str]:
        return sorted(path.read_text() for path in self.out.rglob("*") if path.is_file())

    def trashed(self) -> list[str]:
        run = self.trash.run
        items = run.originals.items() + run.later.items() if run else []
        return sorted(Path(item.content).read_text() for item in items if item.kind == "file")

    def retry(self, lost: int, retry: int, finished_calls: int = 0) -> None:
        self.ledger.attempts.note_interruption(lost, finished_calls)
        self.ledger.attempts.note_retry(retry, {lost})
        Rollback(self.destination, {lost}, {retry}).run()

    @property
    def error(self) -> str:
        return str(self.failures.since(0) or "")
