"""Unpacks a job's own files where its tasks run: on a peer, or on a worker of another engine.

Shell: writes files.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Iterable
from contextlib import suppress
from pathlib import PurePosixPath
from zipfile import BadZipFile, ZipFile

from mapreduce.packing.user_code.whose_code import PROGRAM_HEADS


def unpack_code_archive(files: ZipFile, code: str) -> None:
    """Unpack a code archive. Each file appears whole: an earlier try may have failed, or tasks may run."""
    for folder in sorted({parent for name in files.namelist() for parent in PurePosixPath(name).parents}):
        if folder.is_absolute() or ".." in folder.parts:
            raise BadZipFile(f"the path {folder}")
        with suppress(FileExistsError):  # not makedirs: the directory of a job that has ended stays removed
            os.mkdir(f"{code}/./{folder}")
    unfinished = f"{code}/.unfinished-{threading.get_ident()}"
    for member in files.infolist():
        with files.open(member) as source, open(unfinished, "wb") as target:
            head = source.read(4)
            target.write(head)
            os.chmod(unfinished, 0o700 if head.startswith(PROGRAM_HEADS) else 0o600)
            shutil.copyfileobj(source, target)
        os.replace(unfinished, f"{code}/{member.filename}")


def with_users_paths(text: str, directory: str, root: str, places: Iterable[tuple[str, str]]) -> str:
    """Replace the paths of unpacked files in a text, such as a traceback, by those that the user knows.

    Args:
        directory: The files were unpacked here.
        root, places: They come from `JobCode.root` and `JobEnvironment.places`.
    """
    prefix = os.path.join(directory, "")
    for top, place in places:
        for end in ("/", ".py"):
            text = text.replace(prefix + top + end, os.path.join(place, top + end))
    return text.replace(prefix, os.path.join(root, ""))
