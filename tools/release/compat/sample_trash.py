"""The trash of a run that has deleted a folder with a file and a link, and has moved another file.

The run has also replaced a file on another disk, and has ended.

`python tools/release/compat/sample_trash.py DIRECTORY` stores it in `trash.tar.gz`, with the project as the
run has left it. A journal holds absolute paths, so the archive has `PLACEHOLDER` in place of its own folder.
"""

from __future__ import annotations

import os
import sys
import tarfile
import tempfile
import time
from pathlib import Path
from unittest.mock import patch

from mapreduce.system.sharing.copying import digest_of
from p2p.client.trash.pool_trash import Trash
from p2p.client.trash.runs import end_runs
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.messages.shares import Link
from tools.release.compat.opening import archive

ARCHIVE = "trash.tar.gz"
PLACEHOLDER = "/SAMPLE"
ORIGINALS = {"notes/a.txt": "deleted", "notes/link": "deleted", "b.txt": "moved"}
"""What each path of the project reads after a restore."""
FOLDER_MODE = 0o750
DISK = "disk"
ON_DISK = {f"{DISK}/d.txt": "replaced"}
"""The further originals of a sample whose project has the folder `DISK`."""


def write(directory: Path) -> None:
    """Write the archive."""
    with tempfile.TemporaryDirectory() as name:
        top = Path(name).resolve()
        os.environ["XDG_STATE_HOME"] = str(top / "state")
        _displace(top / "project")
        with patch("p2p.client.user_files.disks.TABLE", table_of_mounts(top)):
            _replace_on_disk(top / "project")
        end_runs()
        _rewrite_paths(top, str(top), PLACEHOLDER)
        with tarfile.open(directory / ARCHIVE, "w:gz") as tar:
            for part in ("project", "state"):
                tar.add(top / part, part)


def unpack(samples: Path, top: Path) -> None:
    """Make `project` and `state` in a folder. The second is for `XDG_STATE_HOME`."""
    with archive(samples / ARCHIVE) as tar:
        for member in tar.getmembers():
            member.uid, member.uname = os.geteuid(), ""  # the trash of another user is not listed
            tar.extract(member, top)
    _rewrite_paths(top, PLACEHOLDER, str(top.resolve()))


def table_of_mounts(top: Path) -> str:
    """Write a table by which a disk is mounted at the project's `DISK`; return its path."""
    point = str(top.resolve() / "project" / DISK).replace(" ", r"\040")
    (top / "mounts").write_text(f"2 1 8:1 / {point} rw - ext4 /dev/sdb1 rw\n")
    return str(top / "mounts")


def _replace_on_disk(project: Path) -> None:
    ((name, text),) = ON_DISK.items()
    path = project / name
    path.parent.mkdir()
    path.write_text(text)
    trash = Trash(str(project), lambda _kind, text: sys.exit(text))
    trash.keep(AnchoredPath(str(path.parent), (), path.name), digest_of(str(path)), is_from_peer=False)
    path.unlink()
    path.write_text("left by the run")
    # Only `left` tells so late a file from newer work. An archive keeps whole seconds exactly.
    later_s = int(time.time()) + 60
    os.utime(path, (later_s, later_s))
    trash.release()


def _displace(project: Path) -> None:
    notes = project / "notes"
    notes.mkdir(parents=True)
    notes.chmod(FOLDER_MODE)
    (notes / "a.txt").write_text(ORIGINALS["notes/a.txt"])
    (notes / "link").symlink_to("a.txt")
    (project / "b.txt").write_text(ORIGINALS["b.txt"])

    def place(path: Path) -> AnchoredPath:
        return AnchoredPath(str(path.parent), (), path.name)

    trash = Trash(str(project), lambda _kind, text: sys.exit(text))
    for name, state in (("link", Link(b"a.txt").digest), ("a.txt", digest_of(str(notes / "a.txt")))):
        trash.keep(place(notes / name), state, is_from_peer=False)
        (notes / name).unlink()
    trash.keep_folder(place(notes), is_from_peer=False)
    notes.rmdir()
    source, target = project / "b.txt", project / "c.txt"
    trash.note_move(place(source), digest_of(str(source)), place(target), is_from_peer=False)
    source.rename(target)
    trash.release()


def _rewrite_paths(top: Path, old: str, new: str) -> None:
    for path in (*top.glob("state/**/run"), *top.glob("state/**/journal"), *top.glob("state/**/left")):
        status = path.stat()  # a journal's time counts if `left` is not understood
        path.write_text(path.read_text().replace(old, new))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


if __name__ == "__main__":
    write(Path(sys.argv[1]))
