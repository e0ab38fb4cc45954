"""Which files hold keys, and so travel only if the user names them or their folder.

A *key file* has a name that is usual for one, or is small and holds `PRIVATE KEY`. Git's rules would not
tell: models and data are ignored too.

Shell: reads small files, and prints.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterable
from fnmatch import translate

from mapreduce.system.plain_text import some_of
from mapreduce.system.shell_words import quoted
from mapreduce.system.warning_lines import warn

HELD_BACK_FILE = ".ringreduce-held-back"  # among a job's files, it names the key files of their packages
KEY_ENDINGS = (".key", ".pem")  # certificates have these too, so the content decides
MAX_KEY_BYTES = 32 << 10  # room for the longest key and its certificates
_NAMES = ("*.env", "id_rsa*", "id_ed25519*", "credentials*.json", "secrets.*")
_KEY_NAME = re.compile("|".join(map(translate, _NAMES)), re.IGNORECASE)
_MARK = re.compile(rb"PRIVATE KEY")
_MARK_AND_KEY = re.compile(rb"PRIVATE KEY.{0,200}?[A-Za-z0-9+/]{40}", re.DOTALL)


def is_key_name(name: str) -> bool:
    """Whether a file of this name is a key file, whatever it holds."""
    return _KEY_NAME.match(name) is not None


def is_key_file(path: str, content: bytes | None = None) -> bool:
    """Whether a path is a key file, or is a link to one. With its `content`, it is not opened."""
    target = os.path.realpath(path) if os.path.islink(path) else path
    if any(is_key_name(os.path.basename(one)) for one in {path, target}):
        return True
    return holds_private_key(path) if content is None else _is_key(path, content)


def holds_private_key(path: str, size_bytes: int | None = None) -> bool:
    """Whether a path is a key file by its content. With `size_bytes`, it is known to be a regular file."""
    from mapreduce.system.changes.contents import read_range

    try:
        if size_bytes is None:
            status = os.stat(path)
            size_bytes = status.st_size if stat.S_ISREG(status.st_mode) else 0
        return 0 < size_bytes <= MAX_KEY_BYTES and _is_key(path, read_range(path, 0, size_bytes))
    except OSError:  # then it cannot be sent either
        return False


def _is_key(path: str, content: bytes) -> bool:
    sign = _MARK_AND_KEY if path.endswith(".py") else _MARK  # code that handles keys quotes their mark
    return len(content) <= MAX_KEY_BYTES and sign.search(content) is not None


def warn_of_key_files(paths: Iterable[str], option: str) -> None:
    """Name the key files that a program will lack. Its own error cannot say which option sends them."""
    if names := sorted(map(os.path.relpath, paths)):
        warn(f"key files are not sent: {some_of(names, 5)}; to send one, add {option} {quoted(names[0])}")
