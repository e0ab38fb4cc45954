"""The working directory of a task's process, which contains the job's files.

The files are stored once per machine, side by side, so that a script finds its neighbouring modules.  Each
task's directory links to them.  Both are inside the engine's work directory and are removed with it.

Shell: creates directories and links.
"""

from __future__ import annotations

import os
import shutil
import tarfile
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress

from mapreduce.context import task
from mapreduce.errors import JobDefinitionError
from mapreduce.records.inputs.streams import first_bytes

# The TMPDIR inside each task's directory.
TEMPORARY = ".tmp"
# What programs find in `mapreduce.task.output.dir`.
OUTPUT = ".output"
# Larger files are not copied but linked to.
MAX_COPIED_BYTES = 16 << 20


@contextmanager
def task_directory(files: Iterable[str], archives: Mapping[str, str]) -> Iterator[str]:
    """Create a task's directory for the duration of a `with` block.

    Args:
        files: They name side files. Each name is also the file's path in a task's directory.
        archives: It maps the name of a side file to the directory into which that is unpacked.

    Raises:
        JobDefinitionError: an archive cannot be unpacked, or the block has left files in `OUTPUT`.
    """
    home = os.path.realpath(task._directory) if task._directory else None
    with tempfile.TemporaryDirectory(prefix="task-", dir=home, ignore_cleanup_errors=True) as directory:
        for name in (TEMPORARY, OUTPUT):
            os.mkdir(os.path.join(directory, name))
        if files or archives:
            shared = os.path.join(home or directory, ".files")
            if not os.path.isdir(shared):
                _fill(shared, files, archives)
            for name in os.listdir(shared):
                os.symlink(os.path.join(shared, name), os.path.join(directory, name))
        yield directory
        _refuse_side_outputs(os.path.join(directory, OUTPUT))


def _refuse_side_outputs(directory: str) -> None:
    """Fail if a task has left files that Hadoop would move into the output; here they would be lost."""
    if left := sorted(name for _, _, names in os.walk(directory) for name in names):
        raise JobDefinitionError(
            f"the task has left the file {left[0]!r} in mapreduce.task.output.dir, but only standard output "
            "reaches the job's output; print the data, write it to a shared directory, or use $TMPDIR for "
            "temporary files"
        )


def _fill(shared: str, files: Iterable[str], archives: Mapping[str, str]) -> None:
    """Create the shared directory of the job's files atomically."""
    begun = tempfile.mkdtemp(prefix="files-", dir=os.path.dirname(shared))
    try:
        for name in files:
            path = os.path.join(begun, name)
            os.makedirs(os.path.dirname(path), exist_ok=True)
            _copy_or_link(task.side_file(name), path)
        for name, directory in archives.items():
            _unpack_for_tasks(task.side_file(name), name, os.path.join(begun, directory))
        with suppress(OSError):  # another process was faster
            os.rename(begun, shared)
    finally:
        shutil.rmtree(begun, ignore_errors=True)


def _copy_or_link(source: str, path: str) -> None:
    is_large = os.path.getsize(source) > MAX_COPIED_BYTES
    # Peers store files without execute permission, so a link to a binary program would not start.
    if is_large and (os.access(source, os.X_OK) or not first_bytes(source).startswith(b"\x7fELF")):
        os.symlink(os.path.realpath(source), path)
        return
    shutil.copyfile(source, path)
    os.chmod(path, 0o755)  # scripts are often sent without execute permission


def unpack(source: str, directory: str) -> None:
    """Unpack a tar or zip archive.  Links may point anywhere, but nothing is written outside the directory.

    Raises:
        OSError, ValueError, tarfile.TarError: it is no archive, is damaged, or would write elsewhere.
    """
    os.makedirs(directory, exist_ok=True)
    if not tarfile.is_tarfile(source):
        shutil.unpack_archive(source, directory, "zip")
        return
    # tarfile's filters refuse a venv's absolute `bin/python`, and Python has none before 3.11.4.
    with tarfile.open(source) as archive:
        for member in archive:
            _extract(archive, member, os.path.realpath(directory))


def _extract(archive: tarfile.TarFile, member: tarfile.TarInfo, root: str) -> None:
    folder, name = os.path.split(member.name)
    path = os.path.join(_below(root, folder), name) if member.issym() else _below(root, member.name)
    os.makedirs(path if member.isdir() else os.path.dirname(path), exist_ok=True)
    if member.isdir() or (member.islnk() and _below(root, member.linkname) == path):
        return
    with suppress(FileNotFoundError):
        os.unlink(path)
    if member.issym():
        os.symlink(member.linkname, path)
    elif member.islnk():
        os.link(_below(root, member.linkname), path)
    elif (content := archive.extractfile(member)) is None:
        raise tarfile.ExtractError(f"{member.name!r} is a device or a pipe")
    else:
        with open(path, "xb") as file:
            shutil.copyfileobj(content, file)
        os.chmod(path, 0o600 | member.mode & 0o755)
        os.utime(path, (member.mtime, member.mtime))


def _below(root: str, name: str) -> str:
    """Return a member's path without links. At a loop of links `realpath` gives up, so it is asked twice."""
    path = os.path.realpath(os.path.join(root, name.lstrip("/")))
    if os.path.commonpath([root, path]) != root or os.path.realpath(path) != path:
        raise tarfile.ExtractError(f"{name!r} leads out of the archive's directory, to {path!r}")
    return path


def _unpack_for_tasks(source: str, name: str, directory: str) -> None:
    try:
        unpack(source, directory)
    except (OSError, ValueError, tarfile.TarError) as error:
        raise JobDefinitionError(f"the archive {name} cannot be unpacked: {error}") from None
    for place, _, names in os.walk(directory):
        for inner in names:
            path = os.path.join(place, inner)
            if not os.path.islink(path):
                os.chmod(path, os.stat(path).st_mode | 0o500)
