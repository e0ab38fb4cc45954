"""Gives all parts of an output one layout, where each task knows only the columns and types of its own rows.

Theory of operation
-------------------
A task writes its part as if it were the only one, and reports a digest of its layout. Usually all digests are
equal, and the parts are published as they are. Otherwise:

1. *Survey*: read what decides the layout from the parts, such as a header or a footer.
2. The publisher works out the common layout.
3. *Rewrite* the parts that differ from it.

Workers do steps 1 and 3 for the parts that are staged at a URL, so the publisher moves only names and
layouts. It handles parts on its own disk itself, with the same functions.

A rewrite reads a winning attempt's staged file, which never changes, and stages the result under a new random
name. The publisher adopts the one name that it is told. So a late, lost or repeated rewrite only leaves an
unused file in the staging folder. All this precedes the journal of
`mapreduce.records.outputs.remote_outputs`, so a failure leaves an old output as it was.

Shell: reads and rewrites parts, here or at a URL.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, BinaryIO

from mapreduce.context import task
from mapreduce.errors import EnvironmentFailed, JobError
from mapreduce.records.inputs.names import is_url, one_line
from mapreduce.records.outputs.part_layouts import UNFINISHED, columns_in, layout_of
from mapreduce.records.outputs.part_workers import EachPart, Workers
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.publishing import Destination, OutputWrapper
from mapreduce.records.outputs.staging import PROBE, StagedPart, Staging, file_digest
from mapreduce.records.outputs.styles import PARQUET, Style

if TYPE_CHECKING:
    from mapreduce.records.outputs.url_outputs import UrlStorage


# Moving so little takes less time than starting a job, and about as many bytes.
FEW_BYTES = 128 << 10
FEW_PARTS = 32

Survey = Callable[[BinaryIO], bytes]
Rewrite = Callable[[str, BinaryIO], None]
"""Reads the part at a local path, and writes its final form to a file."""


class WaitingParts(OutputWrapper):
    """The base of outputs whose parts wait until the last is there, and are then read or rewritten."""

    def __init__(self, place: Destination, style: Style, workers: Workers | None = None) -> None:
        super().__init__(place)
        self._style = style
        self._workers = workers
        self._staging: Staging | None = None
        self._adopted: dict[tuple[int, int], StagedPart] = {}

    def staging(self) -> Staging | None:
        staging = self._place.staging()
        self._staging = staging and staging._replace(style=str(self._style))
        return self._staging

    def adopt(self, part: int, attempt: int, staged: StagedPart) -> None:
        self._adopted[part, attempt] = staged
        self._place.adopt(part, attempt, staged)

    def commit(self, part: int, attempt: int) -> bool:
        return self._committed.setdefault(part, attempt) == attempt

    @property
    def _scratch(self) -> str:
        return os.path.dirname(self.attempt_path(0, 0))

    def _staged(self, part: int) -> StagedPart | None:
        return self._adopted.get((part, self._committed[part]))

    def _survey(self, survey: Survey, parts: Sequence[int]) -> list[bytes]:
        """Return what the function finds in each part."""
        found = self._at_url(partial(_survey_staged, survey), parts)
        for part in parts:
            if part not in found:
                with open(self._local_path(part), "rb") as file:
                    found[part] = survey(file)
        return [found[part] for part in parts]

    def _rewrite(self, rewrite: Rewrite, parts: Sequence[int]) -> None:
        """Replace each part with what the function makes of it."""
        staged = self._at_url(partial(_rewrite_staged, rewrite), parts)
        for part in parts:
            if part in staged:
                self.adopt(part, self._committed[part], StagedPart(*staged[part]))
            else:
                _rewrite_file(rewrite, self._local_path(part))

    def _at_url(self, function: Callable[..., Any], parts: Sequence[int]) -> dict[int, Any]:
        """Return the function's result for those of the parts that are staged at a URL."""
        staging = self._staging
        if staging is None or not is_url(staging.output):
            return {}
        staged = {part: one for part in parts if (one := self._staged(part))}
        return dict(zip(staged, self._each_staged(function, list(staged.values()), staging), strict=True))

    def _each_staged(
        self, function: Callable[..., Any], files: Sequence[StagedPart], staging: Staging
    ) -> list[Any]:
        """Return the function's result for each file. Workers call it, if that is worth a job."""
        results = None
        is_much = len(files) > FEW_PARTS or sum(file.size_bytes for file in files) > FEW_BYTES
        if self._workers is not None and is_much:
            modules = ("numpy", "pyarrow") if self._style.format == PARQUET else ()
            mapper = EachPart(partial(function, staging, ""), staging.output, modules)
            results = self._workers.map(mapper, files)
        if results is None:
            results = [function(staging, self._scratch, file) for file in files]
        return results

    def _local_path(self, part: int) -> str:
        self._place.fetch(part, self._committed[part])
        return self.attempt_path(part, self._committed[part])


class FinishedParts(WaitingParts):
    """The base of outputs whose parts need one layout."""

    def finish(self) -> None:
        with writing(self.path):
            # An empty file comes from a task without a table to learn the columns from.
            layouts = {part: layout for part in sorted(self._committed) if (layout := self._layout(part))}
            columns = {part: columns_in(layout) for part, layout in layouts.items()}
            different = set(columns.values())
            if len(different) > 1 or UNFINISHED in different:
                self._unify(columns)
            self._publish(layouts)
        self._place.finish()

    def _unify(self, layouts: Mapping[int, bytes]) -> None:
        """Survey and rewrite parts, given with the digests of their layouts."""
        raise NotImplementedError

    def _publish(self, layouts: Mapping[int, bytes]) -> None:
        """Publish parts, given with the layouts that they had before any was rewritten."""
        for part in layouts:
            self._place.commit(part, self._committed[part])

    def _layout(self, part: int) -> bytes:
        if staged := self._staged(part):
            return staged.schema
        return layout_of(self._local_path(part), str(self._style))


def _survey_staged(survey: Survey, staging: Staging, _scratch: str, part: StagedPart) -> bytes:
    from mapreduce.records.inputs.streams import open_stored

    with open_stored(
        f"{staging.output}/{staging.folder}/{part.name}", f"{staging.folder}/{part.name}"
    ) as file:
        return survey(file)


def _rewrite_staged(rewrite: Rewrite, staging: Staging, scratch: str, part: StagedPart) -> tuple[Any, ...]:
    """Stage the final form of a staged part; return the fields of that. A task needs no `scratch`."""
    with staging_work(staging, scratch) as (storage, directory, uploads):
        path = os.path.join(directory, "part")
        storage.download(f"{staging.folder}/{part.name}", path)
        _check_download(path, part)
        _rewrite_file(rewrite, path)
        finished = StagedPart.of(path, f"finished-{os.urandom(16).hex()}", staging)
        uploads[finished.name] = path
    return tuple(finished)


@contextmanager
def staging_work(staging: Staging, scratch: str) -> Iterator[tuple[UrlStorage, str, dict[str, str]]]:
    """Yield the storage, a temporary directory, and a dict for {name: path} of files to stage afterwards."""
    from mapreduce.records.outputs.url_outputs import UrlStorage

    storage = UrlStorage(staging.output)
    uploads: dict[str, str] = {}
    try:
        with TemporaryDirectory(dir=scratch or task._directory) as directory:
            yield storage, directory, uploads
            sources = {f"{staging.folder}/{name}": path for name, path in uploads.items()}
            storage.upload(sources)
        if sources and storage.read(f"{staging.folder}/{PROBE}") is None:  # this attempt has outlived its job
            storage.remove(sources)
            raise FileNotFoundError(staging.folder)
    except (JobError, MemoryError):
        raise
    except Exception as error:  # each service's client library raises its own
        reason = f"{type(error).__name__}: {one_line(error)}"
        raise EnvironmentFailed(f"{storage.shown}: a part cannot be rewritten: {reason}") from error


def _check_download(path: str, part: StagedPart) -> None:
    """A CSV file that is cut short would pass for one with fewer rows."""
    if os.path.getsize(path) != part.size_bytes or (part.digest and file_digest(path) != part.digest):
        raise OSError(f"{part.name} is damaged or cut short")


def _rewrite_file(rewrite: Rewrite, path: str) -> None:
    with writing(path), open(f"{path}.finished", "wb") as file:
        rewrite(path, file)
    os.replace(file.name, path)
