"""Where the files of `each` go, and what the end of a run does to earlier results.

Two outputs can only be replaced as a whole: a URL, and a directory that holds inputs of the run. Their files
gather in a temporary directory, which stays if they are not published.

Shell: writes files.
"""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import ExitStack
from functools import partial
from typing import Self

from mapreduce.errors import OutputError, UsageError
from mapreduce.extensions.each_and_launch.command_rows import PIECE_BYTES
from mapreduce.records.inputs.names import is_on_peers, is_ring, is_url, shown
from mapreduce.records.inputs.remarks import Hidden, Remarks
from mapreduce.records.inputs.split_planning import expand
from mapreduce.records.outputs.destinations import destination_of
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.named_files import NamedFiles
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY
from mapreduce.records.outputs.styles import Style
from mapreduce.system.plain_text import counted
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import entries_below


def without_leftovers(
    inputs: Sequence[str], output: str, remarks: Remarks, *, hidden: Hidden
) -> Sequence[str]:
    """Return the inputs without what stopped runs have left in the output, unless nothing else is named.

    So a run whose output is inside its inputs reads the same files again after Ctrl-C.
    """
    path = destination_of(output, Style()).path
    leftovers = set() if is_url(path) else GrowingDirectory(path).leftovers()
    if not leftovers:
        return inputs
    remaining = []
    for given in inputs:
        is_elsewhere = is_ring(given) or is_on_peers(given)
        files = [] if is_elsewhere else expand([given], hidden=hidden, remarks=remarks)
        names = [file.name for file in files if os.path.realpath(file.path) not in leftovers]
        remaining += names if len(names) < len(files) else [given]
    if not remaining or remaining == list(inputs):
        return inputs
    warn(f"the files that a stopped run has left in {shown(path)} are not read as inputs")
    return remaining


class FileDestination:
    """The output of a run. Use it in a `with` statement.

    Args:
        output, overwrite, append, keep: They are the command-line options of these names.
        inputs: They are the real paths of the local files that the run reads.

    Attributes:
        directory: It takes the files as they arrive.
        location: It says where the files are now: in the output, or still in the temporary directory.
    """

    def __init__(
        self,
        output: str,
        inputs: Collection[str],
        *,
        overwrite: bool,
        append: bool,
        keep: bool,
    ) -> None:
        path = destination_of(output, Style()).path
        if append and is_url(path):
            raise UsageError("--append needs a local directory, not a URL")
        self._output = path
        self._append = append
        self._may_remove = overwrite or is_url(path)
        self._whole: NamedFiles | None = None
        self._cleanup = ExitStack()
        replaces = overwrite or keep
        inside = os.path.join(os.path.realpath(path), "")
        replaces_inputs = replaces and not append and any(file.startswith(inside) for file in inputs)
        if is_url(path) or replaces_inputs:
            self._whole = NamedFiles(path, overwrite=replaces)
            path = tempfile.mkdtemp(prefix="each-results-")
            self._cleanup.callback(self._remove_gathered)
        self.directory = GrowingDirectory(path, replaces=replaces, appends=append, inputs=inputs)
        self.location = path

    def __enter__(self) -> Self:
        self._cleanup.enter_context(self.directory)
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def finish(self) -> None:
        """Complete the output after all commands have ended, also if some have failed.

        Raises:
            OutputError: it would remove an old result without `overwrite`.
        """
        if not self._may_remove:
            self._set_leftovers_aside()
            self._refuse_removal()
        if self._whole is None:
            self.directory.finish()
        else:
            self._whole.write_pieces(self._gathered())
            self.location = self._output

    def _refuse_removal(self) -> None:
        if outdated := self._outdated():
            name = shown(min(outdated))
            raise OutputError(
                f"{self._output}: this run has not made {name}; --overwrite removes it, and --append keeps it"
            )

    def _set_leftovers_aside(self) -> None:
        """What only a stopped run has made is no part of this output, but may have taken hours."""
        leftovers = self._outdated() & self.directory.provisional
        if leftovers:
            aside = self.directory.set_aside(leftovers)
            files = counted(len(leftovers), "file")
            warn(f"moved {files} that only a stopped run has made to {shown(aside)}")

    def _outdated(self) -> set[str]:
        """Return the old results that a complete local output would lack."""
        if self._whole is None:
            return set() if self._append else self.directory.old
        names = entries_below(self._output)
        return {name for name in names if not name.startswith(TEMPORARY)} - {SUCCESS} - self.directory.new

    def _gathered(self) -> Iterator[tuple[str, Iterator[bytes], int]]:
        for name in sorted(self.directory.new):
            with open(os.path.join(self.directory.path, name), "rb") as file:
                yield name, iter(partial(file.read, PIECE_BYTES), b""), os.fstat(file.fileno()).st_mode

    def _remove_gathered(self) -> None:
        is_published = self.location == self._output
        if is_published or not self.directory.new:
            shutil.rmtree(self.directory.path, ignore_errors=True)
            self.location = self._output
