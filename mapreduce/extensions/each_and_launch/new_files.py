"""Puts the files that commands of `each` create without `{out}` among the user's own.

A file is written under a hidden name, and then linked to its own. So it appears whole, and never replaces
another, even one that is created at the same moment. A later run removes what a killed one has left.

Shell: writes files.
"""

from __future__ import annotations

import errno
import filecmp
import os
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import partial

from mapreduce.extensions.each_and_launch.command_rows import is_below
from mapreduce.extensions.each_and_launch.templates import own_path
from mapreduce.records.outputs.part_writing import writing
from mapreduce.system.drafts import draft_in
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.whole_files import link_or_move

# The destination takes no such file, which concerns only its command. A full disk ends the run.
_REFUSALS = (errno.EEXIST, errno.ENOTDIR, errno.EACCES, errno.EPERM, errno.EROFS, errno.ENAMETOOLONG)


class NotStored(Exception):
    """A file could not arrive. The arguments are its name and the reason."""


class NewFiles:
    """The new files of one run.

    Args:
        local_inputs: The inputs of these names are on this machine.
        appends: The command may append to files, so two equal versions of one are not one file.

    Attributes:
        stored: These files have arrived, or were there with the same content.
        count: This many files have arrived.
    """

    def __init__(self, local_inputs: Collection[str], *, appends: bool = False) -> None:
        self.count = 0
        self._local_inputs = local_inputs
        self._appends = appends
        self.stored: set[str] = set()

    def store(self, owner: str, name: str, pieces: Iterable[bytes], mode: int, time_ns: int) -> None:
        """Write the file `name` of the command for the input `owner`, unless an equal one is there.

        Raises:
            NotStored: another file has its name, or its location is not allowed.
            OutputError: the disk has failed.
        """
        target = self._target(owner, os.path.normpath(name))
        if self._appends and os.path.normpath(target) in self.stored:
            raise _not_stored(target, "another command has written it too")
        with writing(target):
            try:
                self._write(target, pieces, mode, time_ns)
            except OSError as error:
                if error.errno not in _REFUSALS:
                    raise
                raise _not_stored(target, os.strerror(error.errno).lower()) from None
        self.stored.add(os.path.normpath(target))

    def sync(self) -> None:
        """Return when the stored files are on the disk, or raise `EnvironmentFailed`."""
        with writing("the commands' new files"):
            sync_output(sorted(self.stored))

    def _target(self, owner: str, name: str) -> str:
        beside_copy = os.path.dirname(os.path.normpath(own_path(owner))) + "/"
        rest = name.removeprefix(beside_copy)
        if not is_below(name) and not (owner in self._local_inputs and is_below(rest)):
            raise _not_stored(name, "it is below neither the current folder nor that of its input")
        if owner in self._local_inputs and rest != name:
            return os.path.join(os.path.dirname(owner), rest)
        return name

    def _write(self, target: str, pieces: Iterable[bytes], mode: int, time_ns: int) -> None:
        folder = os.path.dirname(target) or "."
        os.makedirs(folder, exist_ok=True)
        hidden = draft_in(folder, "each")
        try:
            with open(hidden, "xb", opener=partial(os.open, mode=mode & 0o777)) as file:
                file.writelines(pieces)
            with suppress(OSError):  # some mounted disks keep their own times
                os.utime(hidden, ns=(time_ns, time_ns))
            link_or_move(hidden, target)
            self.count += 1
        except FileExistsError:
            if not (os.path.isfile(target) and filecmp.cmp(hidden, target, shallow=False)):
                raise _not_stored(target, "a different file has that name, and is never replaced") from None
        finally:
            with suppress(FileNotFoundError):
                os.unlink(hidden)


def _not_stored(name: str, reason: str) -> NotStored:
    return NotStored(name, f"{reason}; print the result, or write it into {{out}} and give -o")
