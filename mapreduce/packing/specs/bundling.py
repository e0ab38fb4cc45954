"""Bundles a job's source files, so that it can run without the user's disk.

A bundle has the job file and the modules beside it that the job imports: those that were imported when it was
loaded, and those that its source, and theirs in turn, name in an import statement, also inside a function. A
job without a file (by module, or by value) starts from the imports in its pickle
(see "pickled words"). Any other word there sends the single module of that name, which a
library may import. It sends a folder only if the job computes imports.

A package travels with all its Python files, and with its other files as far as they fit, except hidden and
excluded ones, and key files (`mapreduce.packing.specs.held_back`). For a ring,
`mapreduce.packing.specs.shipments` adds the modules that are elsewhere, and the installed packages.

Bundling only imported modules keeps a job file in a home directory from pulling in the whole directory, and
makes the digest change only when the job does.

Shell: reads a job's source files.
"""

from __future__ import annotations

import hashlib
import os
import re
import stat
import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cached_property
from importlib.machinery import EXTENSION_SUFFIXES
from itertools import chain, islice, repeat
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, JobDefinitionError
from mapreduce.packing.specs import environments
from mapreduce.packing.specs.held_back import key_files_among, listing_of, unnamed
from mapreduce.packing.specs.spec import JobCode, JobEnvironment
from mapreduce.packing.user_code.code import Code, own_modules
from mapreduce.packing.user_code.environment import variables_of
from mapreduce.packing.user_code.held_sources import Source, script_content
from mapreduce.packing.user_code.imported_names import COMPUTED, computes_imports, in_pickle, in_source
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES, PROGRAM_HEADS, is_installed, places_of
from mapreduce.system.changes.kept_contents import read_once
from mapreduce.system.exclusions import Exclusions, warn_of_excluded
from mapreduce.system.optional_files import bytes_in, names_in
from mapreduce.system.warning_lines import warn
from mapreduce.system.whole_files import create_private

MAX_FILES = 1000
MAX_BYTES = 16 << 20
ALWAYS_PARSED = 8  # for so few files, listing a large directory would cost more
MAX_HELD_BYTES = 1 << 20  # a larger file of data is read only when it is sent
_ZONE_FILE = ".ringreduce-zone"
MAX_REMEMBERED_SOURCES = 10_000

_imports_by_digest: dict[bytes, list[str]] = {}  # a loop sends the same files again


def bundle(code: Code, imports: Collection[str] = ()) -> JobCode:
    """Collect a job's files, in the process that has loaded it. `imports` are further modules.

    Raises:
        JobDefinitionError: a file cannot be read, or they are more than `MAX_FILES` or `MAX_BYTES`.
    """
    files, named, held_back = collected(code, (), MAX_FILES, MAX_BYTES, imports)
    own = {path.partition("/")[0].partition(".")[0] for path in files}
    contents = {name: content_of(one) for name, one in files.items()}
    return assembled(
        code, contents | listing_of(held_back), environments.described(code.environment, named - own)
    )


def root_of(code: Code) -> str:
    """Return a job's own directory."""
    return os.path.realpath(code.sys_path[0]) if code.sys_path else os.getcwd()


def collected(
    code: Code,
    more: Iterable[tuple[str, str, Mapping[str, str]]],
    max_files: int,
    max_bytes: int,
    imports: Collection[str] = (),
) -> tuple[dict[str, bytes | Path], set[str], dict[str, str]]:
    """Return the own files that a job sends, the top-level modules that it may import, and its unsent keys.

    Args:
        more: Each entry has a further top-level name, its file or directory, and the files of it that the job
            certainly needs.
        max_files, max_bytes: They limit all files together. What exceeds them in `more` stays behind, with a
            warning.
        imports: The tasks import these modules, though the job's code does not show it.

    Raises:
        JobDefinitionError: a file cannot be read, the modules beside the job exceed a limit, or the job file
            is excluded.
        UsageError: the setting `exclude` is invalid.
    """
    exclusions = Exclusions()
    packages = list(more)
    reached = {name: path for _, _, files in packages for name, path in files.items()}
    collector = _Collector(root_of(code), max_files, max_bytes, exclusions.covers, code.sources)
    tops = [top for top, _, _ in packages]
    if code.file is None:
        collector.add_pickled_job(code.job, [*tops, *imports], reached.values())
        collector.add_extra_modules(code.extra_modules)
    elif exclusions.covers(code.file):
        raise JobDefinitionError(f"the setting exclude matches the job file {code.file}, which workers need")
    else:
        collector.add_job_file(code.file, tops)
    for package in packages:
        collector.add_package(*package)
    files = collector.with_data()
    held_back = unnamed(collector.key_files(reached, code.job), code.job)
    # If its import is optional, nothing else would show that tasks run without the module.
    warn_of_excluded(path for name, path in reached.items() if exclusions.covers(path, name))
    return (
        {name: one for name, one in files.items() if name not in held_back},
        collector.looked_for,
        held_back,
    )


def files_of_script(script: str) -> list[str]:
    """Return a script and all that it imports from its folder, relative to that. `exclude` is not applied.

    Raises:
        JobDefinitionError: a file cannot be read, or they are more than `MAX_FILES` or `MAX_BYTES`.
    """
    return sorted(_collector_of(script).with_data())


def keys_of_script(script: str) -> list[str]:
    """Return those of the `files_of_script` that travel only if the user names them."""
    collector = _collector_of(script)
    collector.with_data()
    return sorted(collector.key_files())


def _collector_of(script: str) -> _Collector:
    root = os.path.realpath(os.path.dirname(script))
    collector = _Collector(root, MAX_FILES, MAX_BYTES, is_excluded=lambda _path, _name: False)
    collector.add_job_file(script, [])
    return collector


class _Collector:
    """Gathers own files by their names below the module path: first the sources, then the data.

    Args:
        root: This is the job's own directory.
        max_files, max_bytes: They limit all files together.
        is_excluded: It is called with a file's path and name.
        held: These sources are sent instead of their files, which may have changed or be gone.

    Attributes:
        paths: It maps each file's name to its path on this machine.
        looked_for: The job may import these top-level names.
    """

    def __init__(
        self,
        root: str,
        max_files: int,
        max_bytes: int,
        is_excluded: Callable[[str, str], bool],
        held: Iterable[Source] = (),
    ) -> None:
        self.paths: dict[str, str] = {}
        self.looked_for = set(OUR_PACKAGES)
        self._root = root
        self._inside = os.path.join(root, "")
        self._max_files = max_files
        self._max_bytes = max_bytes
        self._is_excluded = is_excluded
        self._held = {source.name: source for source in held}
        self._sources: dict[str, bytes] = {}
        self._size_bytes = 0
        self._folders: set[tuple[str, str]] = set()  # top-level name and location
        self._regular_packages: set[tuple[str, str]] = set()  # those that tasks reach and have `__init__.py`

    def add_job_file(self, path: str, imports: Iterable[str]) -> None:
        """Add a job file, and the modules beside it that it imports."""
        source = self._add_beside(os.path.basename(path))
        self._follow([*_imported(source), *own_modules(), *imports])

    def add_pickled_job(self, pickled: bytes, imports: Collection[str], reached: Iterable[str]) -> None:
        """Add what a job without a file imports from the root; `reached` are its modules' paths anywhere."""
        beside = () if is_installed(self._root) else self._names_beside
        words = words_in(pickled, [*beside, *sys.modules])
        if not is_installed(self._root):
            mentioned = words & self._names_beside
            self._follow([*imports_among(mentioned, pickled, self._root), *imports])
            only_mentioned = [word for word in mentioned - self.looked_for if any(_sources(self._root, word))]
            elsewhere = set(reached).difference(self.paths.values())
            sources = chain(self._sources.values(), map(bytes_in, elsewhere))
            if only_mentioned and (COMPUTED in imports or computes_imports(pickled, sources)):
                self._follow(only_mentioned)
            else:
                self._follow(word for word in only_mentioned if _is_single_module(self._root, word))
        self.looked_for.update(words.intersection(sys.modules) - {"__main__"})

    def add_extra_modules(self, modules: Collection[str]) -> None:
        """Add those that are in the root, and what they import from there."""
        if modules and not is_installed(self._root):
            self._follow(self._names_beside.intersection(modules))

    def add_package(self, top: str, place: str, reached: Mapping[str, str]) -> None:
        """Add the sources of a top-level module or package that may be anywhere, if all of them fit."""
        paths = dict(islice(self._allowed(_sources_at(top, place)), self._max_files + 1))
        paths.update(self._allowed(reached.items()))
        paths = {name: path for name, path in paths.items() if os.path.isfile(path)}
        paths.update(self._allowed((name, self._held[name].path) for name in self._held_by_top.get(top, ())))
        paths = {name: path for name, path in paths.items() if name not in self.paths}
        size_bytes = self._size_bytes + sum(
            len(self._held[name].content) if name in self._held else os.path.getsize(path)
            for name, path in paths.items()
        )
        if len(self.paths) + len(paths) > self._max_files or size_bytes > self._max_bytes:
            warn(
                f"not sent with the job: {place}, because the modules would exceed {self._max_files:,} files "
                f"or {self._max_bytes >> 20} MiB; install it on every peer"
            )
            return
        for name, path in paths.items():
            self._add_source(name, path)
        if os.path.isdir(place):
            self._folders.add((top, place))
        if os.path.exists(os.path.join(place, "__init__.py")):
            self._regular_packages.add((top, place))

    def with_data(self) -> dict[str, bytes | Path]:
        """Return the sources, and the other files of their folders as far as they fit."""
        files: dict[str, bytes | Path] = dict(self._sources)
        # Any folder with one script can be imported, so only a regular package gets much room for data.
        self._add_data(files, self._folders - self._regular_packages, MAX_FILES, MAX_BYTES)
        self._add_data(files, self._regular_packages, self._max_files, self._max_bytes)
        return files

    def key_files(self, needed: Collection[str] = (), pickled: bytes = b"") -> dict[str, str]:
        """Return the paths of those among the gathered files; see `key_files_among`."""
        return key_files_among(self.paths, self._sources, needed, pickled)

    @cached_property
    def _names_beside(self) -> set[str]:
        return _names_in(self._root).union(filter(self._held_beside, self._held_by_top))

    @cached_property
    def _held_by_top(self) -> dict[str, list[str]]:
        names: dict[str, list[str]] = {}
        for name, source in self._held.items():
            names.setdefault(source.module.partition(".")[0], []).append(name)
        return names

    def _held_beside(self, top: str) -> list[str]:
        folders = {name: self._held[name].path.removesuffix(name) for name in self._held_by_top.get(top, ())}
        beside = {folder for folder in set(folders.values()) if os.path.realpath(folder) == self._root}
        return [name for name, folder in folders.items() if folder in beside]

    def _may_send(self, name: str, path: str) -> bool:
        """A new package must not hide the held module whose name it has taken."""
        hides_module = name.endswith("/__init__.py") and f"{name.rpartition('/')[0]}.py" in self._held
        return not hides_module and not self._is_excluded(path, name)

    def _allowed(self, files: Iterable[tuple[str, str]]) -> Iterator[tuple[str, str]]:
        return ((name, path) for name, path in files if self._may_send(name, path))

    def _follow(self, modules: Iterable[str]) -> None:
        """Add those of these modules that are in the root, and what they import from there in turn."""
        wanted = sorted({module.partition(".")[0] for module in modules})
        while wanted:  # ends: a name is looked at once, and names come from files within the bounds
            top = wanted.pop()
            if top in self.looked_for:
                continue
            self.looked_for.add(top)
            for name in chain(_sources(self._root, top), self._held_beside(top)):
                if name in self.paths or not self._may_send(name, self._inside + name):
                    continue
                source = self._add_beside(name)
                if "/" in name:
                    self._folders.add((top, os.path.join(self._root, top)))
                # Parsing a large package takes seconds, and most of its files cannot name anything new.
                are_few = len(self.paths) <= ALWAYS_PARSED
                if are_few or _mentions(source, self._names_beside.difference(self.looked_for, wanted)):
                    wanted += _imported(source)

    def _add_beside(self, name: str) -> bytes:
        self._add_source(name, self._inside + name)
        if len(self.paths) > self._max_files or self._size_bytes > self._max_bytes:
            raise JobDefinitionError(
                f"the modules that the job imports from {self._root} are too large to send: more than "
                f"{self._max_files:,} files or {self._max_bytes >> 20} MiB; "
                "install them on every peer instead"
            )
        return self._sources[name]

    def _add_source(self, name: str, path: str) -> None:
        self.paths[name] = path
        # The running script travels too. If an edit of it changed the bundle, a pool would lose its workers.
        held = self._held[name].content if name in self._held else script_content(path)
        self._sources[name] = _read(path) if held is None else held
        self._size_bytes += len(self._sources[name])

    def _add_data(
        self, files: dict[str, bytes | Path], folders: set[tuple[str, str]], max_files: int, max_bytes: int
    ) -> None:
        """Add the other files of folders, the smallest first; warn if some do not fit."""
        found = (file for folder in sorted(folders) for file in _data_files(*folder) if file[0] not in files)
        paths = dict(islice(self._allowed(found), 10 * max_files))
        statuses = {name: status for name, path in paths.items() if (status := _sendable(name, path))}
        limit_bytes = min(self._max_bytes, self._size_bytes + max_bytes)
        left_out = []
        for size_bytes, name in sorted((status.st_size, name) for name, status in statuses.items()):
            if self._size_bytes + size_bytes > limit_bytes or len(files) >= max_files:
                left_out.append(name)
                continue
            self._size_bytes += size_bytes
            path = self.paths[name] = paths[name]
            files[name] = Path(path) if size_bytes > MAX_HELD_BYTES else _read(path, statuses[name])
        if left_out:
            more = f" and {len(left_out) - 1:,} more files" if len(left_out) > 1 else ""
            warn(
                f"not sent with the job: {left_out[-1]}{more}, because its packages have more than "
                f"{max_files:,} files or {max_bytes >> 20} MiB; send what tasks read as side files"
            )


def content_of(file: bytes | Path) -> bytes:
    """Return the content of a file that was `collected`."""
    return file if isinstance(file, bytes) else _read(str(file))


def assembled(code: Code, files: Mapping[str, bytes], environment: JobEnvironment) -> JobCode:
    """Return the bundle of a job with these files."""
    shown, main = os.path.split(code.file) if code.file is not None else (root_of(code), None)
    packed = JobCode(job=code.job, files=dict(sorted(files.items())), file=main, digest="", root=shown)
    return with_environment(packed, environment)


def with_environment(code: JobCode, environment: JobEnvironment) -> JobCode:
    """Return a bundle with another environment, and the digest that goes with it."""
    return replace(code, environment=environment, digest=digest(code.job, code.files, code.file, environment))


def with_variables(code: JobCode, given: Any) -> JobCode:
    """Return a bundle with the variables of the option `env`."""
    if not given:
        return code
    variables = environments.packed_variables(variables_of(given))
    return with_environment(code, replace(code.environment, variables=variables))


def unbundle(packed: JobCode, directory: str, packages: str = "") -> Code:
    """Write a bundle's files below a directory, on the machine where the job is to run.

    Args:
        packages: The job's packages are in this directory, or will be.

    Raises:
        JobDefinitionError: the bundle is not what its digest says, or names a path outside the directory.
        EnvironmentFailed: the files cannot be written.
    """
    if digest(packed.job, packed.files, packed.file, packed.environment) != packed.digest:
        raise JobDefinitionError("the job's files were damaged on the way: their digest does not match")
    # The job file is named apart from the files, so its name is looked at as well.
    for path in [*packed.files, *([packed.file] if packed.file is not None else [])]:
        if not all(part.strip() and part not in (".", "..") for part in path.split("/")) or "\0" in path:
            raise JobDefinitionError(f"the job brings a file with the path {path!r}, which is not allowed")
    root = os.path.abspath(directory)
    try:
        for path, content in packed.files.items():
            target = os.path.join(root, *path.split("/"))
            os.makedirs(os.path.dirname(target), exist_ok=True)
            with create_private(target) as file:
                file.write(content)
            if content.startswith(PROGRAM_HEADS):
                os.chmod(target, 0o700)
        environment = environments.opened(packed.environment, os.path.join(root, _ZONE_FILE), packages)
    except OSError as error:
        raise EnvironmentFailed(f"cannot write the job's files to {root}: {error.strerror}") from None
    file_path = os.path.join(root, packed.file) if packed.file is not None else None
    origins = (("", packed.root), *packed.environment.places)
    return Code(job=packed.job, file=file_path, sys_path=(root,), environment=environment, origins=origins)


def digest(
    job: bytes, files: Mapping[str, bytes], main: str | None, environment: JobEnvironment | None = None
) -> str:
    """Return the digest of a bundle's parts."""
    contents = (part for name in sorted(files) for part in (name.encode(), files[name]))
    more = environments.parts_of(environment) if environment else ()
    state = hashlib.blake2b(digest_size=32)
    for part in (job, (main or "").encode(), *contents, *more):  # lengths keep one from leaking into the next
        state.update(len(part).to_bytes(8, "big"))
        state.update(part)
    return state.hexdigest()


def _data_files(package: str, place: str) -> Iterator[tuple[str, str]]:
    for directory, below, names in os.walk(place, followlinks=True):
        is_other = "pyvenv.cfg" in names or "_SUCCESS" in names  # a virtual environment, the output of a job
        if directory != place and os.path.islink(directory):  # only to a package, and not in a circle
            link = Path(directory)
            is_other |= "__init__.py" not in names or any(map(link.samefile, link.parents))
        if is_other:
            below[:] = names[:] = []
        below[:] = sorted(name for name in below if may_travel(name))
        yield from _named_paths(package, place, directory, filter(may_travel, names))


def _sendable(name: str, path: str) -> os.stat_result | None:
    """Return the status of a regular file that can be read, and whose name is valid text."""
    try:
        name.encode()
        status = os.stat(path)
    except (OSError, UnicodeError):
        return None
    return status if stat.S_ISREG(status.st_mode) and os.access(path, os.R_OK) else None


def may_travel(name: str) -> bool:
    """Whether a name in a package is not that of a hidden file, a cache or a backup."""
    return bool(name.strip()) and not name.startswith(".") and not name.endswith(("__pycache__", ".pyc", "~"))


def _names_in(root: str) -> set[str]:
    """Return the names that may be importable from a directory."""
    return {name for entry in names_in(root) if (name := entry.removesuffix(".py")).isidentifier()}


def _mentions(source: bytes, names: set[str]) -> bool:
    """Whether a source may contain one of the names; only ASCII has the same bytes in every encoding."""
    return any(not name.isascii() or name.encode() in source for name in names)


def _sources(root: str, name: str) -> Iterator[str]:
    """Yield the Python files that importing `name` from `root` may need."""
    if not name.isidentifier():
        return
    for ending in (".py", *EXTENSION_SUFFIXES):
        if os.path.isfile(os.path.join(root, name + ending)):
            yield name + ending
    place = os.path.join(root, name)
    if os.path.isdir(place) and not _is_shadowed(name, place):
        yield from (path for path, _ in _sources_at(name, place))


def _is_single_module(root: str, name: str) -> bool:
    return all("/" not in path for path in _sources(root, name))


def _is_shadowed(name: str, folder: str) -> bool:
    """Whether Python prefers another module to a folder, as `import secrets` does to a plain `secrets/`."""
    if os.path.exists(f"{folder}/__init__.py"):
        return False
    others = [f"{folder}.py", *places_of(name)]
    return any(os.path.isfile(other) or os.path.isfile(f"{other}/__init__.py") for other in others)


def _sources_at(package: str, place: str) -> Iterator[tuple[str, str]]:
    """Yield the Python files in a package's directory, each with its path below the module path."""
    for directory, below, names in os.walk(place):
        below[:] = sorted(b for b in below if b.isidentifier() and b != "__pycache__")
        below[:] = [name for name in below if not os.path.exists(f"{directory}/{name}/pyvenv.cfg")]
        sources = (name for name in names if name.endswith(".py") and not name.startswith("."))
        yield from _named_paths(package, place, directory, sources)


def _named_paths(package: str, place: str, directory: str, names: Iterable[str]) -> Iterator[tuple[str, str]]:
    inside = os.path.join(directory, "")
    in_package = package + inside.removeprefix(place)
    return ((in_package + name, inside + name) for name in sorted(names))


def _read(path: str, status: os.stat_result | None = None) -> bytes:
    try:
        return read_once(path, status)
    except OSError as error:
        raise JobDefinitionError(f"cannot read {path}: {error.strerror}") from None


def _imported(source: bytes) -> list[str]:
    """Return the top-level names that a program's import statements name, outside its own package."""
    key = hashlib.blake2b(source, digest_size=16).digest()
    tops = _imports_by_digest.get(key)
    if tops is None:
        tops = [top for name in in_source(source, as_program=True) if (top := name.partition(".")[0])]
        if len(_imports_by_digest) >= MAX_REMEMBERED_SOURCES:
            _imports_by_digest.clear()
        _imports_by_digest[key] = tops
    return tops


# -- pickled words --------------------------------------------------------------------------------------
#
# Tells which words of a pickled job are imports of the modules beside it.
#
# A pickle holds the names of modules among those of variables and all other strings. A local variable `data`
# must not send the folder `data/`. So a word is an import only in these cases:
#
# - This process has imported the module, as it has every module that the pickle refers to.
# - A pickled function has an import statement for it.
# - It begins a reference to code that exists: "plugins.csv", "tasks:main" or "script.py". Libraries import
#   such names, and the functions of a script name their file in this way.

_ONLY_WORDS = re.sub(rb"\W", b" ", bytes(range(256)))


def words_in(pickled: bytes, names: Iterable[str]) -> set[str]:
    """Return those names that stand in a pickle like an identifier. Its numbers look like many others."""
    words = map(bytes.lstrip, pickled.translate(_ONLY_WORDS).split(), repeat(b"0123456789"))
    wanted = {name.encode() for name in names if name.isascii() and name.isidentifier()}
    return set(map(bytes.decode, wanted.intersection(words)))


def imports_among(words: Iterable[str], pickled: bytes, root: str) -> set[str]:
    """Return those words of a pickle that are imports from the directory `root`."""
    imported = {name.partition(".")[0] for name in in_pickle(pickled)}.union(sys.modules)
    return {word for word in words if word in imported or _begins_reference(word, pickled, root)}


def _begins_reference(word: str, pickled: bytes, root: str) -> bool:
    stem = os.path.join(root, word)
    members = set(re.findall(word.encode() + rb"[.:]([A-Za-z_]\w*)", pickled))
    return any(_has_member(stem, member.decode()) for member in members)


def _has_member(stem: str, member: str) -> bool:
    """Whether the module or package at `stem` has a submodule or a global of this name."""
    if member == "py":
        return os.path.isfile(f"{stem}.py")
    if os.path.isfile(f"{stem}/{member}.py") or os.path.isdir(f"{stem}/{member}"):
        return True
    source = bytes_in(f"{stem}/__init__.py") or bytes_in(f"{stem}.py")
    definition = rf"(?m)^(?:(?:async )?def |class |from \S+ import (?:\([^)]*|.*))?\b{member}\b"
    return re.search(definition.encode(), source) is not None
