"""Maps local files to ring names for a put, and fetched files to their paths.

Lists, makes and renames files.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple, Self

from mapreduce.errors import InputError, UsageError
from mapreduce.records.inputs.names import is_ring, ring_name
from mapreduce.records.inputs.remarks import Hidden, Remark, Remarks, is_table_log, refuse_half_published
from mapreduce.records.inputs.split_planning import InputSource, expand
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.incomplete_marks import mark_incomplete, unmark_incomplete
from mapreduce.records.outputs.listed_files import names_listed
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.styles import is_part
from mapreduce.system.drafts import draft_in
from mapreduce.system.output_syncs import sync_output
from mapreduce.system.plain_text import counted, plain, some_of
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import renamed
from p2p.client.file_reading import FileLost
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


# -- fetched files --------------------------------------------------------------------------------------
#
# Writes the files that `get` fetches. Each gets its name only when all of it is on the disk.
#
# Whole files wait under hidden names, so that many are synced together. The next `get` removes those that a
# killed one has left.

# These bound the extra room that replacing takes, and what a killed process leaves behind.
MAX_WAITING_FILES = 1000
MAX_WAITING_BYTES = 64 << 20


class FetchedFiles:
    """Some files. When a `with` block ends, the whole ones are on the disk under their names.

    Args:
        shown: Errors call the files by this name.

    Raises:
        UsageError: a file cannot be made or written.
    """

    def __init__(self, shown: str) -> None:
        self._shown = shown
        self._waiting: list[str] = []
        self._waiting_bytes = 0
        self._renames = ExitStack()
        self._in_folder: dict[str, str] = {}  # one file of each folder that has got any

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._rename_waiting()
        with _writing(self._shown):
            sync_output(self._in_folder.values())

    @contextmanager
    def open(self, path: str) -> Iterator[BinaryIO]:
        """Open a file, of which nothing is left if the block fails.

        A symbolic link is followed, and an existing file keeps its mode. A pipe or device is written
        directly, since a rename would replace it with a file.
        """
        with _writing(path), ExitStack() as rename:
            mode = None
            with suppress(FileNotFoundError):
                mode = os.stat(path).st_mode
            if mode is not None and not stat.S_ISREG(mode):
                with open(path, "wb") as file:
                    yield file
                return
            target = os.path.realpath(path) if os.path.islink(path) else path
            hidden = rename.enter_context(renamed(target, draft_in(os.path.dirname(target), "get")))
            with open(hidden, "wb") as file:
                if mode is not None:
                    with suppress(OSError):  # some file systems have no modes
                        os.fchmod(file.fileno(), stat.S_IMODE(mode))
                yield file
                self._waiting_bytes += file.tell()
            self._waiting.append(hidden)
            self._in_folder[os.path.dirname(target)] = target
            self._renames.push(rename.pop_all())
        if len(self._waiting) >= MAX_WAITING_FILES or self._waiting_bytes >= MAX_WAITING_BYTES:
            self._rename_waiting()

    def _rename_waiting(self) -> None:
        waiting, self._waiting = self._waiting, []
        self._waiting_bytes = 0
        with _writing(self._shown), self._renames:  # a failure removes the files instead
            sync_output(waiting, with_names=False)


@contextmanager
def whole_file(path: str) -> Iterator[BinaryIO]:
    """Open a single one of `FetchedFiles`."""
    with FetchedFiles(path) as files, files.open(path) as file:
        yield file


@contextmanager
def _writing(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise UsageError(f"{path}: it cannot be written: {error.strerror or error}") from None


# -- surplus parts --------------------------------------------------------------------------------------
#
# Clears a directory of an earlier fetch's parts, so that its `_SUCCESS` vouches for one output.
#
# A local file is *surplus* if the ring lacks it, and either it is named like a part in a folder of the
# fetched output, or the earlier `_SUCCESS` lists it. Any other file is the user's. A folder that the ring no
# longer has refuses the fetch: it may be the last copy of a day, yet readers would get its rows.

_SUCCESS = "_SUCCESS"


class Surplus(NamedTuple):
    """The files and the folders that an earlier fetch has left, and the ring lacks.

    Attributes:
        outputs: These folders get the files of an output, or of a table.
    """

    files: list[Path]
    folders: list[Path]
    outputs: set[Path]


def find_surplus(directory: str, prefix: str, paths: Collection[str]) -> Surplus:
    """Look into a directory, before the ring's files below `prefix` are fetched to these paths in it."""
    root = Path(directory)
    fetched = set(map(Path, paths))
    folders = {root / above for path in fetched for above in path.relative_to(root).parents}
    outputs = {path.parent for path in fetched if path.name == _SUCCESS}
    listed = {path for output in outputs for path in _listed_in(output)}
    listed_folders = {above for path in listed for above in path.parents}
    for folder in {path.parent for path in fetched if is_part(path.name)}:
        outputs.update(_levels_of_table(folder, root, prefix))
    surplus = Surplus([], [], outputs)
    for folder in sorted(folders & (outputs | listed_folders)):
        for path in sorted(_entries(folder) - fetched - folders):
            if path.is_dir():
                if is_value_folder(path.name) or path in listed_folders:
                    surplus.folders.append(path)
            elif path in listed or (folder in outputs and (is_part(path.name) or path.name == _SUCCESS)):
                surplus.files.append(path)
    return surplus


def _levels_of_table(folder: Path, root: Path, prefix: str) -> Iterator[Path]:
    """Yield a folder such as `day=1`, which need not have a `_SUCCESS`, and those around it."""
    while folder != root and is_value_folder(folder.name):
        yield folder
        folder = folder.parent
    if folder == root and is_value_folder(Path(prefix).name):
        yield root


def _listed_in(output: Path) -> list[Path]:
    with suppress(OSError):
        return [output / name for name in names_listed((output / _SUCCESS).read_bytes())]
    return []


def _entries(folder: Path) -> set[Path]:
    """A fetch makes no links, so those are the user's."""
    with suppress(OSError):  # it is new, or writing to it reports the problem
        return {path for path in folder.iterdir() if not path.is_symlink()}
    return set()


def remove_surplus(surplus: Surplus, markers: Collection[str]) -> None:
    """Mark the outputs as incomplete, remove these `_SUCCESS` files, and move the surplus files to the trash.

    Raises:
        UsageError: a folder is surplus or the trash cannot take a file, and nothing has changed; or a file
            cannot be removed.
    """
    if surplus.folders:
        raise UsageError(
            f"the earlier copy has {counted(len(surplus.folders), 'folder')} that the ring no longer has "
            f"({_shown(surplus.folders)}): move those away, or name another directory"
        )
    try:
        undoing = _save(surplus.files) if surplus.files else ""
        mark_incomplete(surplus.outputs)
        for paths in ([*filter(os.path.isfile, markers)], [*map(str, surplus.files)]):
            for path in paths:
                os.unlink(path)
            sync_output(paths)  # or a power cut could bring an old `_SUCCESS` back, beside other parts
    except OSError as error:
        raise UsageError(f"the output cannot be written: {error}; name another directory") from None
    if surplus.files:
        files = f"{counted(len(surplus.files), 'file')} of an earlier fetch ({_shown(surplus.files)})"
        warn(f"moved {files} to the trash; to undo: {undoing}")


def _save(files: list[Path]) -> str:
    """Give files a second name in the trash, and return the command that restores them."""
    from p2p.client.trash.pool_trash import Trash
    from p2p.client.trash.runs import OpenRun
    from p2p.client.user_files.named_paths import AnchoredPath

    run = OpenRun(os.path.realpath("."))
    trash = Trash(run.project, lambda kind, text: warn(text, kind=kind), run=run)
    try:
        for path in files:
            location = AnchoredPath(os.path.realpath(path.parent), (), path.name)
            trash.keep(location, state="", is_from_peer=False, copies=path.stat().st_nlink > 1)
        trash.prune()
        return trash.undoing()
    finally:
        trash.release()
        run.end()


def _shown(paths: list[Path]) -> str:
    return plain(some_of(list(map(str, paths)), 3))
