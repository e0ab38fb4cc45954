"""The local inputs of one submission, which peers read in place if they have the same bytes.

`mapreduce.records.inputs.identities` says how that is established.

Reads inputs and their metadata.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, TypeVar

from msgspec.structs import replace

from mapreduce.packing.specs.spec import InputFile, InputSplit, JobSpec
from mapreduce.records.inputs.identities import UNPROVEN, Identified, identify, local_file, with_digest
from mapreduce.records.inputs.input_errors import reading
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.system.plain_text import size_text

# A refusal lists about 600 KiB of paths at most. One that is nearly so long may be incomplete.
_LONG_REFUSAL_BYTES = 512 << 10

_Read = TypeVar("_Read", InputFile, InputSplit)


class InPlace:
    """Identifies the sources that are local files, or members of local archives.

    Raises:
        InputError, EnvironmentFailed: one of them cannot be read.
    """

    def __init__(self, sources: Sequence[InputSource]) -> None:
        self._places: dict[str, tuple[str, str]] = {}
        sizes: dict[str, int | None] = {}
        for source in sources:
            prefix, file = local_file(source.path)
            if file == source.path:
                sizes[file] = source.size_bytes
            elif file in sizes or os.path.isfile(file):
                sizes.setdefault(file, None)
            else:
                continue
            self._places[source.path] = prefix, file
        with naming_the_file():
            self._identities = identify(sizes)

    def identified(self, spec: JobSpec) -> JobSpec:
        """Add its identity to each local path of a spec."""
        paths = {
            path: str(Identified(self._identities[file], prefix + file))
            for path, (prefix, file) in self._places.items()
        }

        def of_file(file: _Read) -> _Read:
            return replace(file, path=paths.get(file.path, file.path))

        return spec.with_splits(lambda one: replace(of_file(one), files=tuple(map(of_file, one.files))))

    def sort_out(self, refused: Sequence[str]) -> tuple[list[str], list[str]]:
        """Interpret the paths that peers have refused.

        Returns:
            The paths of the sources to upload, and the files whose digest may settle the matter.
        """
        urls: list[str] = []
        other: set[str] = set()
        unproven: set[str] = set()
        for path in refused:
            known = Identified.parse(path.removeprefix(UNPROVEN))
            if known is None:
                urls.append(path)
            else:
                (unproven if path.startswith(UNPROVEN) else other).add(known.file)
        if sum(len(os.fsencode(path)) + 5 for path in refused) >= _LONG_REFUSAL_BYTES:
            (other if len(other) > len(unproven) else unproven).update(self._identities)
        lacking = [path for path, (_, file) in self._places.items() if file in other]
        for path in lacking:
            del self._places[path]
        left = unproven.intersection(file for _, file in self._places.values())
        return urls + lacking, sorted(file for file in left if not self._identities[file].digest)

    def add_digests(self, files: Sequence[str], tell: Callable[[str], Any]) -> None:
        """Read files, so that peers can compare their copies by content; `tell` takes a line for people."""
        if files:
            size_bytes = sum(self._identities[file].size_bytes for file in files)
            tell(f"peers have their own copies of {size_text(size_bytes)} of input: comparing the content")
        with naming_the_file():
            for file in files:
                self._identities[file] = with_digest(file, self._identities[file])


@contextmanager
def naming_the_file() -> Iterator[None]:
    """Turn an `OSError` into the error of the input that it names."""
    try:
        yield
    except OSError as error:
        with reading(str(error.filename or "an input")):
            raise
