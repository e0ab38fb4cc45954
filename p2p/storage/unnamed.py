"""The folder of a peer, or of a local ring, that was started without `--data`.

Theory
------
Such a peer begins empty, in a new folder. It may come to hold the last copy of a user's data, so the folder
lies where no reboot clears it. A note in it says how to start on it again. The folder's owner locks that note
while it runs. The folder is the peer's data directory, or has one for each peer of `ringreduce swarm`.

==================================================  =========================================================
event                                               action
==================================================  =========================================================
a peer stops, and knows that it holds no last copy  it marks its directory as disposable
a peer starts in a directory                        it removes that mark
the owner ends                                      it removes the folder if each directory is marked or has
                                                    no data; otherwise it says how to use or remove it
another owner starts, and finds a note unlocked     the same, but it speaks only of folders of its port
`--data` names the folder                           the note goes: the folder is the user's from then on
==================================================  =========================================================

A crash leaves no mark, so it can only keep a folder. Names begin with the host's, since machines may share a
home but not its locks.

Makes and removes folders.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from mapreduce.system.durable import sync, sync_directory
from mapreduce.system.optional_files import names_in, read_in, state_directory
from mapreduce.system.shell_words import quoted
from p2p.blobs import is_blob
from p2p.storage.directory import LOCK_FILE, unusable
from p2p.storage.mounts import unmount_below

NOTE = "unnamed"
DISPOSABLE = "disposable"
LASTING_TMP = "/var/tmp"  # for a user without a writable home
MAX_TOLD = 3


@contextlib.contextmanager
def unnamed_folder(port: int, command: str) -> Iterator[Path]:
    """Make a folder, and remove it after the block unless it may hold a last copy.

    Args:
        command: With `--data` and the folder, it starts on that folder again.

    Raises:
        DataDirectoryUnusable: no folder can be made.
    """
    review_earlier(port)
    with contextlib.ExitStack() as stack:
        try:
            folder = _new_folder(port)
            # Other owners look only at folders with a note, so it gets its name once it is locked.
            note = stack.enter_context(open(folder / f"{NOTE}.tmp", "w", encoding="utf-8"))
            fcntl.flock(note, fcntl.LOCK_EX)
            print(command, file=note, flush=True)
            sync(note.fileno())
            os.rename(note.name, folder / NOTE)
            for made in (folder, *folder.parents[:3]):
                with contextlib.suppress(PermissionError):  # then we have not made it
                    sync_directory(made)
        except OSError as error:
            raise unusable(_bases()[0], error) from None
        try:
            yield folder
        finally:
            if not _remove_if_disposable(folder):
                _tell(folder, "this")


def review_earlier(port: int) -> None:
    """Remove the folders that earlier owners have left without data, and tell of the others of this port."""
    kept = []
    for base in _bases():
        for name in names_in(str(base)):
            if name.startswith(_prefix()) and _is_left_with_data(base / name):
                kept.append(base / name)
    of_port = [folder for folder in kept if folder.name.startswith(f"{_prefix()}{port}-")]
    for folder in of_port[:MAX_TOLD]:
        _tell(folder, "an earlier")
    if len(of_port) > MAX_TOLD:
        _say(f"warning: {len(of_port) - MAX_TOLD} more such folders are in {of_port[MAX_TOLD].parent}")


def adopt(folder: Path) -> None:
    """Leave a folder to the user who has named it."""
    if folder.resolve().name.startswith(_prefix()):
        with contextlib.suppress(OSError):
            (folder / NOTE).unlink()


def mark_disposable(directory: Path) -> None:
    """Record that a stopping peer holds no last copy."""
    with contextlib.suppress(OSError):
        (directory / DISPOSABLE).touch()


def unmark(directory: Path) -> None:
    """Undo `mark_disposable` before a peer takes new data. The peer syncs its directory before it does."""
    with contextlib.suppress(OSError):
        (directory / DISPOSABLE).unlink()


def _bases() -> tuple[Path, Path]:
    return Path(state_directory(), "unnamed-peers"), Path(LASTING_TMP)


def _prefix() -> str:
    return f"ringreduce-{os.uname().nodename}@"


def _new_folder(port: int) -> Path:
    own, shared = _bases()
    prefix = f"{_prefix()}{port}-"
    try:
        own.mkdir(mode=0o700, parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(prefix=prefix, dir=own))
    except OSError:
        return Path(tempfile.mkdtemp(prefix=prefix, dir=shared))


def _is_left_with_data(folder: Path) -> bool:
    """Remove a folder of this user if it has neither an owner nor data; return whether it has only data."""
    try:
        if folder.is_symlink() or folder.stat().st_uid != os.geteuid():
            return False
        with contextlib.ExitStack() as stack:
            locks = [one / LOCK_FILE for one in _directories(folder) if (one / LOCK_FILE).exists()]
            for path in (folder / NOTE, *locks):
                fcntl.flock(stack.enter_context(open(path, "rb+")), fcntl.LOCK_EX | fcntl.LOCK_NB)
            return not _remove_if_disposable(folder)
    except OSError:  # it is in use, adopted or gone
        return False


def _directories(folder: Path) -> list[Path]:
    return sorted(folder.glob("peer-*")) or [folder]


def _remove_if_disposable(folder: Path) -> bool:
    if any(_has_data(one) and not (one / DISPOSABLE).exists() for one in _directories(folder)):
        return False
    unmount_below(str(folder))
    shutil.rmtree(folder, ignore_errors=True)
    return True


def _has_data(directory: Path) -> bool:
    """Whether a data directory has a name, a cache's log, or a segment that no client can send again."""
    segments = [name for name in names_in(str(directory / "segments")) if not name.startswith(".")]
    has_names = any(name.endswith((".name", ".suspect")) for name in names_in(str(directory / "names")))
    return has_names or not all(map(is_blob, segments)) or bool(names_in(str(directory / "spools")))


def _tell(folder: Path, which: str) -> None:
    command = read_in(str(folder), NOTE).strip() or "ringreduce peer"
    path = quoted(str(folder))
    _say(
        f"warning: {which} run without --data may have left the last copy of files, caches or unfetched "
        f"results.\n  To use them:     {command} --data {path}\n  To remove them:  rm -r {path}"
    )


def _say(text: str) -> None:
    with contextlib.suppress(OSError):  # the terminal may have closed
        print(text, file=sys.stderr, flush=True)
