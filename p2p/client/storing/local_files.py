"""Maps local files to ring names for a put, and fetched files to their paths.

Lists, makes and renames files.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from mapreduce.errors import InputError, UsageError
from mapreduce.records.inputs.names import is_ring, ring_name
from mapreduce.records.inputs.remarks import Hidden, Remark, Remarks, is_table_log, refuse_half_published
from mapreduce.records.inputs.split_planning import InputSource, expand
from mapreduce.records.outputs.incomplete_marks import unmark_incomplete
from mapreduce.records.outputs.part_writing import writing
from p2p.client.file_reading import FileLost
from p2p.client.storing.fetched_files import FetchedFiles
from p2p.client.storing.surplus_parts import find_surplus, remove_surplus
from p2p.files.catalogue import why_no_name
from p2p.packs import MAX_PACKED_FILES, is_packed

if TYPE_CHECKING:
    from p2p.client.files import FileClient
    from p2p.messages.files import FileRow


def named_sources(
    given: Sequence[str], name: str, hidden: Hidden = False, remarks: Remarks | None = None
) -> list[tuple[str, str, int]]:
    """Return what is to be put: (path, name on the ring, size) of each file; "-" is standard input, size 0.

    Args:
        given: Each is a file, a directory, a glob or "-".
        name: It names the single file, or the ring directory for all of them.
        hidden, remarks: See `mapreduce.records.inputs.split_planning.expand`.

    Raises:
        InputError: one of them does not exist or matches no file.
        UsageError: two would get the same name, or a name is invalid.
    """
    found: list[tuple[str, str, int]] = []
    is_directory = name.endswith("/") or len(given) > 1
    base = ring_name(name).rstrip("/")
    for path in given:
        if path == "-":
            if is_directory:
                raise UsageError("-: standard input has no name of its own: put it alone, as one NAME")
            found.append(("-", base, 0))
            continue
        if is_ring(path):
            raise InputError(f"{path}: it is on the ring already")
        sources = _with_table_logs(path, hidden, remarks or Remarks())
        root = path if os.path.isdir(path) else None
        for source in sources:
            below = _name_below(source.name, root, is_directory=is_directory, is_alone=len(sources) == 1)
            found.append((source.path, base + below, source.size_bytes))
    _check_names(found)
    return found


def _name_below(file: str, root: str | None, *, is_directory: bool, is_alone: bool) -> str:
    """Return what follows NAME in a file's name on the ring. `root` is the given directory that holds it."""
    if root is not None:
        folder = os.path.basename(os.path.abspath(root)) if is_directory else ""
        return f"/{os.path.join(folder, os.path.relpath(file, root))}"
    if is_alone and not is_directory:  # NAME is the file's own
        return ""
    return f"/{os.path.basename(file)}"


def _check_names(found: Sequence[tuple[str, str, int]]) -> None:
    """Raise `UsageError` unless each file has a valid name of its own."""
    seen: dict[str, str] = {}
    for path, target, _ in found:
        reason = why_no_name(target) or ("a name cannot begin with ring:" if is_ring(target) else "")
        if reason:
            raise UsageError(f"{target!r} is not a valid file name: {reason}")
        if target in seen:
            raise UsageError(f"{seen[target]} and {path} would both be {target}: put them one by one")
        seen[target] = path


def _with_table_logs(path: str, hidden: Hidden, remarks: Remarks) -> list[InputSource]:
    """List the files of a path, and the logs of tables in a directory.

    Without its log a Delta table would pass for plain Parquet files, and jobs would read its deleted rows.
    """
    sources = expand([path], hidden=hidden, remarks=remarks)
    if os.path.isdir(path) and remarks.counts.pop(Remark.TABLE_LOG, 0):
        everything = expand([path], hidden=True)
        sources += [one for one in everything if is_table_log(os.path.relpath(one.name, path))]
    return sources


def directory_for(path: str) -> None:
    """Create a file's parent directory.

    Raises:
        UsageError: it cannot be made.
    """
    directory = os.path.dirname(path)
    try:
        os.makedirs(directory or ".", exist_ok=True)
    except (FileExistsError, NotADirectoryError):
        raise UsageError(f"{directory}: is a file, or is below one; name a directory") from None
    except OSError as error:
        raise UsageError(f"{directory}: cannot be made: {error.strerror or error}") from None


def fetch_below(
    client: FileClient,
    prefix: str,
    rows: Sequence[FileRow],
    directory: str,
    on_progress: Callable[[int], Any] = lambda _: None,
    *,
    overwrites: bool = True,
) -> None:
    """Fetch ring files into a directory, under their names without the prefix.

    Raises:
        FileUnknown, FileLost: one is not there any more, or none of its holders is.
        UsageError: one cannot be written, see `path_in`; then none was.
    """
    refuse_half_published({row.name for row in rows})
    paths = [path_in(directory, row.name.removeprefix(prefix), overwrites=overwrites) for row in rows]
    # An output's blocks outlast its entry for a while; a plain file is looked up when its turn has come.
    parts = {entry.name: entry for entry in client.listed([row for row in rows if row.output])}
    # `_SUCCESS` vouches for the files beside it, so an old one goes first and the new one comes last.
    markers = {path for path in paths if os.path.basename(path) == "_SUCCESS"}
    surplus = find_surplus(directory, prefix, paths)
    if surplus.files and not overwrites:
        refuse_existing(str(surplus.files[0]))
    for output in surplus.outputs:
        directory_for(str(output / "_SUCCESS"))
    remove_surplus(surplus, markers)
    listed = {row.name: row.file for row in rows}
    is_plain_output = f"{prefix}_SUCCESS" in listed.keys() - parts.keys()
    for are_markers in (False, True):
        some = [pair for pair in zip(rows, paths, strict=True) if (pair[1] in markers) == are_markers]
        contents = _read_ahead(client, [row for row, _ in some])
        with FetchedFiles(directory) as files:
            for (row, path), content in zip(some, contents, strict=True):
                if not os.path.isdir(os.path.dirname(path)):
                    directory_for(path)
                with files.open(path) as file:
                    if content is None:
                        client.get(parts.get(row.name) or client.file(row.name), file.write, on_progress)
                    else:
                        file.write(content)
                        on_progress(len(content))
        if is_plain_output and {row.name: row.file for row in client.files(prefix)} != listed:
            raise InputError(f"{prefix}: this output was replaced while it was fetched; fetch it again")
    with writing(directory):
        unmark_incomplete(surplus.outputs)


def _read_ahead(client: FileClient, rows: Sequence[FileRow]) -> Iterator[bytes | None]:
    """Yield the bytes of each packed file, and None for a file that must be looked up by itself."""
    for start in range(0, len(rows), MAX_PACKED_FILES):
        some = rows[start : start + MAX_PACKED_FILES]
        entries = {one.file: one for one in client.listed([row for row in some if is_packed(row.file)])}
        tiny = client.read_packed(entries.values())
        for row in some:
            content = tiny.get(row.file)
            if content is None and (entry := entries.get(row.file)):
                with contextlib.suppress(FileLost):  # it may have been replaced meanwhile
                    content = b"".join(client.block(entry, number) for number in range(entry.blocks))
            yield content


def path_in(directory: str, name: str, *, overwrites: bool = True) -> str:
    """Return the local path for a ring file under a directory.

    Args:
        directory: It may be a link itself.
        name: Its parts are separated by "/".
        overwrites: A file that is there may be replaced.

    Raises:
        UsageError: it may not, or a link leads out of the directory.
    """
    path = os.path.join(directory, *name.split("/"))
    root = os.path.realpath(directory)
    target = os.path.realpath(path)
    if os.path.commonpath((root, target)) != root:
        raise UsageError(f"{path}: a link leads out of {directory}: remove it, or name another directory")
    if not overwrites:
        refuse_existing(path)
    return path


def refuse_existing(path: str) -> None:
    """Refuse a file that is there.

    Raises:
        UsageError: something has this name.
    """
    if os.path.lexists(path):
        raise UsageError(f"{path}: it exists, and --no-overwrite is given")
