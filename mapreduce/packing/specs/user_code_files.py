"""Follows a job's imports through the user's own code, wherever that is, up to the installed packages.

Theory
------
The walk starts from the job file, from the modules that the pickled job names, and from those that loading
the job has left in its modules' globals. It follows every import statement of a module that it reaches, also
inside functions. A module that computes the names of its imports reaches all of its top-level package.
Plugins are reached too: the entry points of a group that is named after a reached module, as
`pygments.lexers` is, or that code names which asks for entry points.

A top-level package of the user's travels whole. But only the modules that are *reached* count for the
installed packages: a project whose training code imports PyTorch does not send it with every job.

Shell: reads the user's modules, looks at the imported ones, and caches the imports of large projects.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, lru_cache
from glob import glob
from hashlib import blake2b
from importlib.machinery import EXTENSION_SUFFIXES
from types import FunctionType, ModuleType

from mapreduce.packing.user_code.code import JOB_MODULE, MAIN, Code
from mapreduce.packing.user_code.imported_names import COMPUTED, in_pickle, in_source
from mapreduce.packing.user_code.whose_code import (
    OUR_PACKAGES,
    is_installed,
    is_users_file,
    names_of,
    places_of,
)
from mapreduce.system.cache_entries import trim_entries
from mapreduce.system.changes.kept_contents import read_once
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.optional_files import bytes_in, names_in, read_in
from mapreduce.system.warning_lines import warn

# Parsing so much takes 5 ms. Beyond it, a cache on disk pays.
UNCACHED_BYTES = 16 << 10
MAX_CACHED_JOBS = 256
MAX_CACHED_BYTES = 64 << 20
MAX_REMEMBERED_SOURCES = 10_000
_EXAMPLES = "mapreduce.examples."
_NEVER_SENT = sys.stdlib_module_names.union(OUR_PACKAGES, (MAIN, JOB_MODULE, "mrjob"))

_of_this_process: dict[str, list[str]] = {}  # imports by digest, for a script with many jobs


class Imports:
    """What a job imports.

    Args:
        code: This process must have loaded the job.
        root: This is the job's own directory.
        more: The tasks need these modules for other reasons.

    Attributes:
        own: It maps each of the user's top-level modules to its file, or to a package's directories.
        files: For each own module that is reached, it maps the path below the module path to the full path.
        installed: It pairs each installed module that is reached with the location of its top-level package.
    """

    def __init__(self, code: Code, root: str, more: Iterable[str] = ()) -> None:
        self.own: dict[str, list[str]] = {}
        self.files: dict[str, str] = {}
        self.installed: set[tuple[str, str]] = set()
        self._root = root
        self._places: dict[str, list[str]] = {}
        self._names_in = cache(lambda folder: set(names_in(folder)))
        self._held = {source.module: source for source in code.sources}
        self._parsed = _Parsed(code.file or root, {source.path: source.content for source in code.sources})
        self._waiting = [""]  # so that plugins are looked for even if nothing is imported
        for name in (*more, *in_pickle(code.job)):
            # What the job needs of the running script is in the pickle; its other imports stay here.
            is_script = sys.modules.get(name) is sys.modules[MAIN]
            self._waiting.append(name.rpartition(".")[0] if is_script else name)
        if code.file is not None:
            self._follow(JOB_MODULE, os.path.basename(code.file), code.file)
        if b"mapreduce.extensions.mrjobs" in code.job and (script := names_of(MAIN).get("__file__")):
            self._follow(MAIN, os.path.basename(script), script)  # its tasks execute all of the script
        seen = {""}
        while self._waiting:  # ends: a name is looked at once, and a file adds names once
            if (name := self._waiting.pop()) not in seen:
                seen.add(name)
                self._reach(name)
            if not self._waiting:
                self._waiting += sorted(set(self._plugins(code.job)) - seen)
        self._parsed.save()

    @property
    def tops(self) -> set[str]:
        """The top-level modules that are reached and exist here, apart from folders without code."""
        without_code = {top for top in self.own if not any(name.startswith(top) for name in self.files)}
        return {top for top, places in self._places.items() if places} - without_code

    def _plugins(self, pickled: bytes) -> Iterator[str]:
        asking = self._parsed.asking + (pickled if b"entry_points" in pickled else b"")
        tops = self.tops
        if not asking and not tops:
            return
        for directory in map(os.path.abspath, sys.path):
            for group, entries in _entry_points(directory, stamp_of(directory).modified_ns):
                if group.partition(".")[0] in tops or group.encode() in asking:
                    yield from re.findall(r"= *([\w.]+)", entries)

    def _reach(self, name: str) -> None:
        if name.endswith("."):  # as in f"plugins.{name}"
            name += COMPUTED
        parts = name.split(".")
        if name.startswith(_EXAMPLES) and (file := names_of(name).get("__file__")):
            self._waiting += [one for one in self._parsed.imports(file) if not one.startswith(".")]
        if "" in parts or (parts[0] in _NEVER_SENT and not (parts[0] == "test" and self._beside("test"))):
            return
        for place in self._places_of(parts[0]):
            if not is_users_file(place):
                self.installed.add((name.removesuffix(f".{COMPUTED}"), place))
                continue
            if place not in self.own.setdefault(parts[0], []):
                self.own[parts[0]].append(place)
            self._waiting.append(".".join(parts[:-1]))
            if parts[-1] == COMPUTED:
                self._waiting += _modules_below(os.path.join(place, *parts[1:-1]), ".".join(parts[:-1]))
                self._waiting += (one for one in self._held if one.startswith(name.removesuffix(COMPUTED)))
            elif (source := self._held.get(name)) is not None:
                self._follow(name, source.name, source.path)
            elif path := _file_of(name, place, self._names_in):
                entry = os.path.basename(path)
                folders = parts if entry.startswith("__init__.") else parts[:-1]
                self._follow(name, "/".join([*folders, entry]), path)

    def _follow(self, module: str, name: str, path: str) -> None:
        if name in self.files:
            return
        self.files[name] = path
        if not path.endswith(".so"):
            self._follow_imports(path, package=name.split("/")[:-1])
        for value in list(names_of(module).values()):
            if issubclass(type(value), ModuleType):
                self._waiting.append(str(object.__getattribute__(value, "__dict__").get("__name__", "")))
            elif type(value) in (type, FunctionType):
                self._waiting.append(str(value.__module__))

    def _follow_imports(self, path: str, package: list[str]) -> None:
        for imported in self._parsed.imports(path):
            level = len(imported) - len(imported.lstrip("."))
            if imported == COMPUTED:
                if package:
                    self._waiting.append(f"{package[0]}.{COMPUTED}")
                self._waiting += _loaded_of_users()
            elif level == 0:
                self._waiting.append(imported)
            elif level <= len(package):
                base = package[: len(package) - level + 1]
                self._waiting.append(".".join([*base, imported[level:]]))

    def _places_of(self, top: str) -> list[str]:
        if top not in self._places:
            held = self._held_places(top)
            places = held if top in self._held else self._beside(top) or places_of(top) or held
            path = names_of(top).get("__path__")  # as `pkgutil.extend_path` has left it
            if places and type(path) is list and places[0] in path:
                places += filter(is_users_file, path)
            present = (place for place in places if place in held or os.path.exists(place))
            self._places[top] = list(dict.fromkeys(map(os.path.abspath, present)))
            if places and os.path.isfile(os.path.dirname(places[0])):
                archive = os.path.dirname(places[0])
                warn(f"not sent with the job: {top}, which is in {archive}; unpack it, unless peers have it")
        return self._places[top]

    def _held_places(self, top: str) -> list[str]:
        """Return where a top-level module was when the job's sources were read. It may be gone."""
        source = next((one for one in self._held.values() if one.module.partition(".")[0] == top), None)
        if source is None:
            return []
        folder = source.path.removesuffix(source.name)
        is_beside = os.path.realpath(folder) == self._root
        return [os.path.join(self._root if is_beside else folder, source.name.partition("/")[0])]

    def _beside(self, top: str) -> list[str]:
        """The job's directory is first on the module path of its tasks."""
        stem = os.path.join(self._root, top)
        if not top.isidentifier() or is_installed(self._root):
            return []
        if os.path.isfile(os.path.join(stem, "__init__.py")):
            return [stem]
        return [stem + ending for ending in (*EXTENSION_SUFFIXES, ".py") if os.path.isfile(stem + ending)][:1]


@lru_cache(64)
def _entry_points(directory: str, _changed_at: int) -> list[tuple[str, str]]:
    """Return each group of entry points with its lines. Installing a package changes the directory."""
    texts = (read_in(directory, f"{one}/entry_points.txt") for one in glob("*-info", root_dir=directory))
    return [found for text in texts for found in re.findall(r"(?m)^\[(.+)\]((?:\s+^[^[\n].*)*)", text)]


def _file_of(module: str, place: str, listing: Callable[[str], set[str]]) -> str:
    """Return a module's file; "" if its top-level package at a location has none such."""
    below = module.split(".")[1:]
    if os.path.isfile(place):
        return "" if below else place
    stem = os.path.join(place, *below)
    paths = [f"{stem}/__init__.py"]
    if below:
        names = listing(stem.rpartition(os.sep)[0])
        paths += [stem + ending for ending in (*EXTENSION_SUFFIXES, ".py") if below[-1] + ending in names]
    loaded = names_of(module)
    if loaded.get("__name__") == module and loaded.get("__file__"):
        paths.append(loaded["__file__"])  # an editable installation may keep compiled modules elsewhere
    return next((path for path in paths if os.path.isfile(path) and is_users_file(path)), "")


def _modules_below(directory: str, package: str) -> Iterator[str]:
    for folder, below, names in os.walk(directory):
        below[:] = [name for name in below if name.isidentifier()]
        prefix = package + folder.removeprefix(directory).replace(os.sep, ".")
        yield from (f"{prefix}.{name[:-3]}" for name in names if name.endswith(".py") and name[0] != "_")


def _loaded_of_users() -> list[str]:
    """Return the user's modules that have been imported since the job file, if one is loaded."""
    names = list(sys.modules)
    later = names[names.index(JOB_MODULE) :] if JOB_MODULE in sys.modules else []
    files = {name: names_of(name).get("__file__") for name in later}
    return [name for name, file in files.items() if isinstance(file, str) and is_users_file(file)]


class _Parsed:
    """The imports of source files, by the digest of their content. One file on disk holds those of a job."""

    def __init__(self, job: str, held: Mapping[str, bytes]) -> None:
        self._job = job
        self._held = held  # by path
        self._path = ""
        self._stored: dict[str, list[str]] | None = None
        self._used: dict[str, list[str]] = {}
        self._size_bytes = 0
        self.asking = b""  # the sources that ask for entry points

    def imports(self, path: str) -> list[str]:
        try:
            source = self._held[path] if path in self._held else read_once(path)
        except OSError:  # whoever sends it reports that
            source = b""
        self._size_bytes += len(source)
        if b"entry_points" in source:
            self.asking += source
        if self._stored is None and self._size_bytes > UNCACHED_BYTES:
            from mapreduce.system.optional_files import cache_directory

            self._path = os.path.join(cache_directory(), "imports", _digest(os.fsencode(self._job)))
            self._stored = {}
            with suppress(ValueError, TypeError):
                self._stored.update(json.loads(bytes_in(self._path)))
        key = _digest(source)
        known = _of_this_process.get(key, (self._stored or {}).get(key))
        if len(_of_this_process) >= MAX_REMEMBERED_SOURCES:
            _of_this_process.clear()
        self._used[key] = _of_this_process[key] = in_source(source) if known is None else known
        return self._used[key]

    def save(self) -> None:
        if self._stored is not None and self._stored != self._used:
            with suppress(OSError):  # a torn file is no JSON, and so is ignored
                os.makedirs(os.path.dirname(self._path), mode=0o700, exist_ok=True)
                with open(self._path, "w") as file:
                    file.write(json.dumps(self._used))
            trim_entries(os.path.dirname(self._path), MAX_CACHED_JOBS, MAX_CACHED_BYTES)


def _digest(content: bytes) -> str:
    return blake2b(content, digest_size=16, person=b"imports.2").hexdigest()
