"""What happens to a kept folder between two runs: an operator, a cleaner, a backup, a stray process."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random

LONG_AGO_S = 10**9
NAMES = ("a", "left", ".hidden", "__pycache__")


def damage_kept_folders(jobs: Path, chance: Random) -> None:
    """Do some damage, or none, to each folder that a peer keeps in a directory."""
    for root in jobs.glob("kept-*/files"):
        for _ in range(chance.choice((0, 1, 1, 2, 4))):
            path = chance.choice([root, *sorted(root.rglob("*"))])
            damage = chance.choice(_OF_FILES if path.is_file() else _OF_FOLDERS)
            name = chance.choice(NAMES)
            with suppress(OSError):  # earlier damage is in its way
                if not path.is_symlink():
                    damage(path, name)


class Stray:
    """A process that a call has left behind in one of the folders of its working folder."""

    def __init__(self, root: Path, chance: Random) -> None:
        folders = [
            root,
            *(path for path in sorted(root.rglob("*")) if path.is_dir() and not path.is_symlink()),
        ]
        self._directory = os.open(chance.choice(folders), os.O_RDONLY)

    def write(self) -> None:
        """Leave a file there, if the folder still exists."""
        with suppress(OSError):
            os.close(os.open("stray", os.O_WRONLY | os.O_CREAT, dir_fd=self._directory))

    def end(self) -> None:
        """Let the folder go."""
        os.close(self._directory)


def _overwrite_unseen(path: Path, _name: str) -> None:
    status = path.stat()
    path.write_bytes(b"?" * status.st_size)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def _exchange_unseen(path: Path, _name: str) -> None:
    other = path.with_name("exchanged")
    shutil.copy2(path, other)
    _overwrite_unseen(other, "")
    other.replace(path)


def _turn_into_link(path: Path, name: str) -> None:
    path.rename(path.with_name(f"{name}.moved"))
    path.symlink_to(f"{name}.moved")


def _turn_into_folder(path: Path, _name: str) -> None:
    path.unlink()
    path.mkdir()


def _turn_into_file(path: Path, _name: str) -> None:
    shutil.rmtree(path)
    path.touch()


_Damage = Callable[[Path, str], object]
_OF_FILES: tuple[_Damage, ...] = (
    _overwrite_unseen,
    _overwrite_unseen,
    _exchange_unseen,
    _turn_into_link,
    _turn_into_folder,
    lambda path, _: path.write_bytes(b"damaged"),
    lambda path, _: path.read_bytes(),
    lambda path, _: path.unlink(),
    lambda path, _: path.chmod(0o604),
    lambda path, _: os.utime(path, (LONG_AGO_S, LONG_AGO_S)),
    lambda path, name: path.with_name(name).hardlink_to(path),
    lambda path, name: path.rename(path.with_name(name)),
)
_OF_FOLDERS: tuple[_Damage, ...] = (
    _turn_into_link,
    _turn_into_file,
    lambda path, _: shutil.rmtree(path),
    lambda path, _: path.chmod(0o701),
    lambda path, _: path.chmod(path.stat().st_mode | 0o1000),
    lambda path, name: (path / name).mkdir(),
    lambda path, name: (path / name).touch(exist_ok=False),
    lambda path, name: (path / name).symlink_to("b"),
)
