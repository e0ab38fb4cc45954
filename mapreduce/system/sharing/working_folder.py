"""Makes a session's working folder look like the project to the user's code in a worker.

A worker begins in the folder's counterpart of the script's directory, which serves relative paths.  Absolute
ones come from three sources:

- *`Path` objects* are translated on their way in and out (`mapreduce.system.sharing.translation`).
- *Modules* are imported from the job's own directory, since another job of the session may bring other
  versions.  But their `__file__` is their path in the folder.  The job's files are copied there, so that
  a package still finds its data.
- *The script* does not run here, so its `__file__` and the globals computed from it are rewritten.

With `same_path` the folder appears at the client's own path, so these translations change nothing
(`mapreduce.system.sharing.same_path`).  Nor do they change a path that a link of the host leads into the
folder.  Where neither is possible, a call must not take or return such a path as text.

Shell: changes the current directory and the import system, and copies files.
"""

from __future__ import annotations

import errno
import fcntl
import filecmp
import os
import posix
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from importlib import machinery
from importlib.machinery import ModuleSpec, PathFinder
from pathlib import PosixPath
from types import ModuleType

from mapreduce.errors import ShareFailed
from mapreduce.system.difference_rule import Difference, report
from mapreduce.system.kept_bytecode import KeptCodeLoader, finder_with
from mapreduce.system.sharing import translation
from mapreduce.system.sharing.host_note import HostNote
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to, with_parents
from mapreduce.system.sharing.same_path import FolderView
from mapreduce.system.sharing.worker_files import NOTES, mark_file, mark_folder

MAX_NESTING = 6  # of the lists and dictionaries that are searched for paths


class WorkingFolder:
    """The folder at `path`, which stands for `shared.root`.

    Args:
        code_directory: It holds the job's own files.
        origins: It has the client's directory of each top-level module in `code_directory`, and that of all
            others under "".
        view: It says where this process sees the folder. The default is `path`.
        directory: Work begins in this directory, which is given as the client's path. The default is the
            project.
    """

    def __init__(
        self,
        path: str,
        shared: SharedPaths,
        code_directory: str,
        origins: Mapping[str, str],
        view: FolderView | None = None,
        directory: str = "",
    ) -> None:
        self.path = os.path.realpath(path)
        self.shared = shared
        self.view = view or FolderView(self.path)
        self._notes = os.path.normpath(os.path.join(self.path, NOTES))
        self.times_entered = 0
        self._directory = directory or shared.project
        self._elsewhere = os.path.join(self._notes, "elsewhere")  # stands for a directory without a name
        self.host = HostNote.read(self.path)
        self._ancestors = set(map(shared.location, shared.ancestors))
        if shared.name_of(self._directory) is None:
            self._ancestors.update(
                os.sep + ancestor for ancestor in with_parents(self._directory.lstrip(os.sep))
            )
        unlinked = (place for place in shared.places if not self._is_linked(place))
        ancestors = {
            shared.location(ancestor)
            for place in unlinked
            for ancestor in with_parents(os.path.dirname(place))
        }
        self._translated_ancestors = {ancestor for ancestor in ancestors if not is_system_folder(ancestor)}
        self._code_directory = code_directory
        self._origins = origins
        self._script = ""
        self._importing = ExitStack()
        self._job_files_first = JobFilesFirst(code_directory, self.place_of)
        self._descriptor: int | None = None  # while it is open, no new folder gets the same inode

    @property
    def is_mounted(self) -> bool:
        """Whether the client's absolute paths lead into the folder."""
        return self.view.path != self.path

    def install(self) -> None:
        """Translate paths and `__file__` in this process from now on."""
        translation.stand_ins[PosixPath] = _LikePosixPath("PosixPath", (PosixPath,), {"_folder": self})
        translation.to_client[PosixPath] = lambda path: PosixPath(self.on_client(str(path)))
        sys.path_hooks.insert(0, self._finder_of)
        sys.path_importer_cache.pop(self._code_directory, None)
        sys.meta_path.insert(sys.meta_path.index(machinery.PathFinder), self._job_files_first)

    def import_shared_modules(self) -> None:
        """Also find the shared modules that are beside the script."""
        if self.shared.name_of(beside := self._origins.get("", "")) is not None:
            self._importing.enter_context(importing_from(self.on_peer(beside)))

    def note_change(self, path: str) -> None:
        """Note that this process is about to change a source file, which it may then import."""
        self._job_files_first.written.add(os.path.realpath(path))

    def close(self) -> None:
        """Undo `install` and `import_shared_modules`."""
        self._importing.close()
        translation.stand_ins.clear()
        translation.to_client.clear()
        sys.path_hooks.remove(self._finder_of)
        sys.meta_path.remove(self._job_files_first)
        if self._descriptor is not None:
            os.close(self._descriptor)

    def enter(self) -> None:
        """Move into the folder, if it is new: the peer makes it anew after a crash.  Raises `OSError`."""
        if self._descriptor is not None:
            if os.path.samestat(os.fstat(self._descriptor), os.stat(self.path)):
                return
            os.close(self._descriptor)
            self._descriptor = None
        os.stat(self.path)  # or the next lines would make it
        os.umask(self.shared.umask)
        os.makedirs(self._notes, exist_ok=True)
        copies = list(self._unshared_code())  # before the lock, at which all new workers queue
        with open(os.path.join(self._notes, "lock"), "ab") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # or a second copy could replace one that a task is reading
            self.place_script(self._script)
            for source, target in copies:
                self._copy(source, target)
        start = self.made_start()
        os.chdir(start)
        os.environ["PWD"] = start
        self._descriptor = os.open(self.path, os.O_RDONLY)
        self.times_entered += 1

    def made_start(self) -> str:
        """Return the counterpart of the script's directory. It is empty if that is not shared.

        The mount has left room only for the directory of the worker's first job. On the client's host a later
        one is the client's own folder, from which `..` leads to the shared paths too.
        """
        name = relative_to(self._directory, self.shared.root)
        if (
            name is not None
            and self._is_exempt(name)
            and self.host.originals
            and os.path.isdir(self._directory)
        ):
            return self._directory
        if name is not None and not self._is_exempt(name):
            with suppress(OSError):  # a call has put a file there, or has made its parent read-only
                self._make_folder(name)
                if self._is_linked(name):
                    return self._directory
                return _moved(self._directory, self.shared.root, self.view.path)
        os.makedirs(self._elsewhere, exist_ok=True)
        return self._elsewhere

    def _make_folder(self, name: str) -> None:
        if not os.path.isdir(os.path.join(self.path, name)):
            mark_folder(self.path, name)
            os.makedirs(os.path.join(self.path, name), exist_ok=True)

    def _is_linked(self, name: str) -> bool:
        return any(is_below(name, link) for link in self.host.links)

    def _is_exempt(self, name: str) -> bool:
        return not self.view.exempt.isdisjoint(with_parents(name))

    def on_peer(self, path: str) -> str:
        """Translate an absolute path within `shared.places`, or one of the user's folders above them."""
        if is_below(path, self.path):  # a peer on the client's machine may be in the project
            return path
        name = self.shared.name_of(path)
        is_translated = (
            path.rstrip(os.sep) in self._translated_ancestors if name is None else not self._is_linked(name)
        )
        return _moved(path, self.shared.root, self.view.path) if is_translated else path

    def on_client(self, path: str) -> str:
        """Translate an absolute path below the folder."""
        if is_below(path, self._elsewhere):
            return _moved(path, self._elsewhere, self._directory)
        return _moved(path, self.path if is_below(path, self.path) else self.view.path, self.shared.root)

    def name_of(self, path: str) -> str | None:
        """Return the name of a path of this process; None unless it is within `shared.places`."""
        path = os.path.abspath(path)
        name = relative_to(path, self.path)
        if name is None and self.is_mounted:
            name = relative_to(self.on_peer(path), self.view.path)
            if name is not None and self._is_exempt(name):
                return None
        elif name is None and self.host.links:
            name = relative_to(path, self.shared.root)
            if name is not None and not self._is_linked(name):
                return None
        if name is None:
            return None
        name = self.shared.without_alias(name)
        return name or os.curdir if self.shared.holds(name) else None

    def is_above(self, path: str) -> bool:
        """Whether an absolute path of this process only leads to the folder or to `shared.places`."""
        is_above = path in self._ancestors or any(is_below(top, path) for top in (self.path, self.view.path))
        is_in_folder = self.on_client(path) in self._ancestors
        is_above_link = bool(self.host.links) and is_below(self.shared.root, path)
        # The peer's data may be in the project.
        return (is_above or is_in_folder or is_above_link) and self.name_of(path) is None

    def is_ancestor(self, path: str) -> bool:
        """Whether a path of this process is a folder outside `places` that lacks the client's files."""
        path = os.path.abspath(path)
        location = self.on_client(path)
        if location not in self._ancestors or is_system_folder(location) or not os.path.isdir(path):
            return False
        is_covered = self.is_mounted and self.shared.is_wide and not self._is_exempt(location.lstrip(os.sep))
        return is_covered or not self.host.originals or path != location

    def is_reached_by_text(self, name: str) -> bool:
        """Whether the client's absolute path of a name leads to the client's files here."""
        is_original = any(is_below(name, place) for place in self.host.originals)
        return self.is_mounted or is_original or self._is_linked(name)

    def check_arguments(self, arguments: object) -> None:
        """Raise `ShareFailed` for text that names a shared path, if `same_path` cannot lead it there."""
        if not self.view.obstacle:
            return
        for text in _absolute_texts(arguments):
            name = self.shared.name_of(os.path.normpath(text))
            if name is None or self.is_reached_by_text(name):
                continue
            name = self.shared.without_alias(name)
            if self.shared.copies_back(name) or self.shared.is_readonly(name):
                raise self.refusal(f"the call got {text!r}", "pass")

    def check_result(self, result: object) -> None:
        """Raise `ShareFailed` for text that names the folder, if `same_path` should have hidden its path."""
        if not self.view.obstacle:
            return
        for text in _absolute_texts(result):
            if is_below(text, self.path):
                raise self.refusal(f"the call returned {text!r}", "return")

    def hidden_in(self, output: bytes) -> bytes:
        """Replace the folder's path with the client's, if `same_path` should have hidden it."""
        if not self.view.obstacle:
            return output
        own, root = os.fsencode(self.path), os.fsencode(self.shared.root)
        return output.replace(own + b"/", os.path.join(root, b"")).replace(own, root)

    def refusal(self, finding: str, verb: str) -> ShareFailed:
        """Return the error for absolute text that this host cannot serve."""
        on_host = f", or run there: {self.host.remedy}" if self.host.remedy and verb == "pass" else ""
        return ShareFailed(
            f"{finding} as text, but {os.uname().nodename} cannot show shared files at their paths, since "
            f"{self.view.obstacle}: {verb} a relative path or a Path "
            f"(docs/reference/share-rules.md#absolute-paths){on_host}"
        )

    def remedy_for(self, error: BaseException) -> str:
        """Return what to do about an error that the folder's location has caused; "" for any other."""
        if self.is_missed_by(error):
            remedy = "pass a relative path or a Path"
            if not self.shared.same_path:
                remedy += ", or set same_path=True"
            return f"An absolute path as text names a place on the peer: {remedy}."
        crosses_disks = isinstance(error, OSError) and error.errno == errno.EXDEV
        if crosses_disks and self.shared.readonly:
            return "Read-only paths are other disks on the peer: use os.symlink, shutil.copy or shutil.move."
        if crosses_disks and self.is_mounted:
            return "Shared files are a mount on the peer: use shutil.move, --no-same-path or same_path=False."
        return ""

    def is_missed_by(self, error: BaseException) -> bool:
        """Return whether an error has come from naming a shared path as the client does, in text."""
        if not isinstance(error, FileNotFoundError) or not isinstance(error.filename, str | os.PathLike):
            return False
        path = os.path.normpath(os.fsdecode(error.filename))
        name = self.shared.name_of(path)
        if name is None or not self.shared.covers(self.shared.without_alias(name)):
            return False
        meant = self.on_peer(path)
        pairs = ((path, meant), (os.path.dirname(path), os.path.dirname(meant)))  # to read, or to create
        return any(os.path.exists(inside) and not os.path.exists(given) for given, inside in pairs)

    def place_of(self, file: str) -> str:
        """Return where one of the job's files is in the folder; `file` if it is not of the project."""
        below = relative_to(file, self._code_directory)
        if below is None:
            return file
        top = below.partition(os.sep)[0].partition(".")[0]
        original = os.path.join(self._origins.get(top, self._origins[""]), below)
        return self.on_peer(original) if self.shared.name_of(original) is not None else file

    def place_script(self, file: str) -> None:
        """Make the folder of the script, which itself does not travel, for paths like `scripts/../data`."""
        self._script = file
        if name := self._unshared_name(os.path.dirname(self.on_peer(file))):
            self._make_folder(name)

    def _unshared_code(self) -> Iterator[tuple[str, str]]:
        """Yield each of the job's files that the folder lacks, with its name there."""
        for directory, folders, files in os.walk(self._code_directory):
            folders[:] = [folder for folder in folders if folder != "__pycache__"]
            for source in (os.path.join(directory, file) for file in files if not file.startswith(".")):
                if target := self._unshared_name(self.place_of(source)):
                    yield source, target

    def _copy(self, source: str, target: str) -> None:
        """Give `target` the content of `source` in one step, as other workers may be reading it.

        A hard link would get a new change time when its job's directory is removed.  To a kept task of
        another job, the file would then seem to have changed while it ran.
        """
        location = os.path.join(self.path, target)
        if os.path.exists(location) and filecmp.cmp(source, location):
            return
        unfinished = os.path.join(self._notes, "unfinished")
        shutil.copy2(source, unfinished)
        mark_file(self.path, target, os.stat(unfinished).st_mtime_ns)
        os.makedirs(os.path.dirname(location), exist_ok=True)
        os.replace(unfinished, location)

    def _unshared_name(self, path: str) -> str | None:
        """Code below a shared path is there already, and a copy of ours would be copied back."""
        name = self.name_of(path) if os.path.isabs(path) else None
        return None if name is None or self.shared.covers(name) else name

    def _finder_of(self, directory: str) -> machinery.FileFinder:
        if not is_below(directory, self._code_directory) or not os.path.isdir(directory):
            raise ImportError("not a folder of the job")
        return finder_with(directory, partial(_ProjectLoader, self))


class _ProjectLoader(KeptCodeLoader):
    moves_file = True  # see `mapreduce.packing.user_code.whose_code.source_file`

    def __init__(self, folder: WorkingFolder, name: str, path: str) -> None:
        super().__init__(name, path)
        self._place = folder.place_of(path)

    def exec_module(self, module: ModuleType) -> None:
        module.__file__ = self._place
        super().exec_module(module)


class _LikePosixPath(type):
    """What a pickle calls instead of `PosixPath`.  It is a class, since a pickle may name that as a type."""

    _folder: WorkingFolder

    def __call__(cls, *parts: str) -> PosixPath:
        return PosixPath(cls._folder.on_peer(str(PosixPath(*parts))))

    def __instancecheck__(cls, instance: object) -> bool:
        return isinstance(instance, PosixPath)

    def __subclasscheck__(cls, subclass: type) -> bool:
        return issubclass(subclass, PosixPath)


def _absolute_texts(value: object, depth: int = 0) -> Iterator[str]:
    if isinstance(value, str):
        if value.startswith(os.sep):
            yield value
    elif isinstance(value, list | tuple | set | frozenset | dict) and depth < MAX_NESTING:
        items = [*value, *value.values()] if isinstance(value, dict) else value
        if not set(map(type, items)) <= {int, float}:  # long lists of numbers are common
            for item in items:
                yield from _absolute_texts(item, depth + 1)


def _moved(path: str, source: str, target: str) -> str:
    if path == source:
        return target
    rest = relative_to(path, source)
    return path if rest is None else os.path.join(target, rest)


# -- shared modules -------------------------------------------------------------------------------------
#
# Decides between a module in the shared folder and one that has come with the job.
#
# The job's comes first, since the shared file may have been edited since. A worker also finds a shared module
# that has not come with its job, such as one that a pickle file names.
#
# A worker that has rewritten a module's file means the new one. If its module path leads into the folder, it
# gets that. Otherwise only the script knows whether it has imported the old one, so that is a difference.


@contextmanager
def importing_from(folder: str) -> Iterator[None]:
    """Search a folder after all others. Then forget its modules, since the next job may bring newer ones."""
    finder = _Finder(folder)
    sys.meta_path.append(finder)
    try:
        yield
    finally:
        sys.meta_path.remove(finder)
        for name in list(sys.modules):
            if name.partition(".")[0] in finder.found:
                del sys.modules[name]


class JobFilesFirst:
    """A finder for a module path that leads into the folder, as after `sys.path.insert(0, HERE)`.

    Args:
        directory: It holds the job's files.
        place_of: It returns the path that one of those files has in the shared folder.

    Attributes:
        written: This process has written, moved or removed the sources with these real paths.
    """

    def __init__(self, directory: str, place_of: Callable[[str], str]) -> None:
        self.written: set[str] = set()
        self._directory = directory
        self._place_of = place_of

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the job's module, if Python would take it from its path in the folder."""
        *packages, _ = name.split(".")
        if packages and PathFinder.find_spec(packages[0], [self._directory]) is None:
            return None
        own = PathFinder.find_spec(name, [os.path.join(self._directory, *packages)], target)
        if own is None or own.origin is None:
            return None
        usual = PathFinder.find_spec(name, path, target)
        if self._is_rewritten(own.origin):
            if usual is not None and usual.origin == own.origin:
                finding = f"a call has rewritten the module {name}, but its worker imports the earlier one"
                report(Difference(finding, "load it by its path, as with runpy.run_path"))
            return None
        if usual is None or usual.origin in (None, own.origin):
            return None
        folders = _holder_of(str(usual.origin)), _holder_of(self._place_of(own.origin))
        with suppress(OSError):  # `os.stat` would count as a look of the user's code
            if os.path.samestat(*map(posix.stat, folders)):
                return own
        return None

    def _is_rewritten(self, file: str) -> bool:
        if not self.written:
            return False
        place = os.path.realpath(self._place_of(file))
        try:
            return place in self.written and not filecmp.cmp(file, place, shallow=False)
        except OSError:
            return True


def _holder_of(file: str) -> str:
    """Return the folder in which Python has found a module or package."""
    return os.path.dirname(file.removesuffix("/__init__.py"))


class _Finder:
    def __init__(self, folder: str) -> None:
        self.found: set[str] = set()
        self._folder = folder

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, [self._folder], target) if path is None else None
        if spec is not None:
            self.found.add(name)
        return spec
