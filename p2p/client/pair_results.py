"""The result of a job without an `out_format`: its parts are runs of pairs, which the client decodes."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING, BinaryIO

from mapreduce.outputs.part_writing import write_part
from mapreduce.shuffle.run_format import read_blocks, read_payloads
from mapreduce.values.keys import Pair
from p2p.client.results import SwarmResult
from p2p.messages.jobs import PartRow

if TYPE_CHECKING:
    from mapreduce.columns.table import Table

__all__ = ["PairResult"]


class PairResult(SwarmResult):
    """Iterate it for (key, value) pairs, in part and key order. It is saved and printed as text."""

    def __iter__(self) -> Iterator[Pair]:
        for file in self._files():
            yield from _pairs_in(file)

    def to_arrow(self) -> Table:
        """See `SwarmResult.to_arrow`."""
        from mapreduce.columns.table import table_of_result

        return table_of_result(
            block for file in self._files() for block in read_payloads(file, 0, file.seek(0, os.SEEK_END))
        )

    def _save_part(self, row: PartRow, path: str) -> None:
        super()._save_part(row, path)
        with open(path, "rb") as file, open(f"{path}.text", "wb") as target:
            self._print_part(file, target)
        os.replace(f"{path}.text", path)

    def _print_part(self, file: BinaryIO, stream: BinaryIO) -> None:
        write_part("text", stream, _pairs_in(file))


def _pairs_in(file: BinaryIO) -> Iterator[Pair]:
    """Yield the pairs of a file that holds one run, or nothing."""
    if size_bytes := file.seek(0, os.SEEK_END):
        for keys, _, values in read_blocks(file, 0, size_bytes):
            yield from zip(keys, values, strict=True)
