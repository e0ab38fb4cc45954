"""The installed packages, read from their metadata: who provides a module, what it requires, its content.

This runs at every submission, on the client and on each peer. So it reads the few files itself: importing
`importlib.metadata` and `packaging` would take longer than a small job.

A package's digest is that of the hashes in its RECORD, so equal installations agree without reading their
files. Only a file that has changed since its installation is read.

Shell: reads the metadata of installed packages.
"""

from __future__ import annotations

import os
import re
import sys
from base64 import urlsafe_b64encode
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, NamedTuple

from mapreduce.packing.user_code.versions import PROCESSORS, markers_of, own_processor
from mapreduce.packing.user_code.whose_code import places_of
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.optional_files import names_in, read_in

if TYPE_CHECKING:
    from pathlib import Path


ENGINE = ("click", "cloudpickle", "msgpack", "msgspec", "pyzmq", "ringreduce", "xxhash", "zstandard")
"""The processes of the engine have loaded these before any job, so they are never fetched or sent."""
# An installer writes a package's files and its RECORD within this time, in any order.
INSTALLING_S = 5.0

_INFO = (".dist-info", ".egg-info")
_REQUIRES = r"(?m)^Requires-Dist: *([\w.-]+) *(?:\[([^]]*)\])?([^;\n]*)(.*)"
_EXTRA = re.compile(r"extra *== *['\"]([^'\"]+)")
_OF_PLATFORM = re.compile(r"sys_platform|platform_(system|machine)")
# The most common condition. It is alike on all our platforms, so it is not worth importing `packaging`.
_OF_WINDOWS = r"\w+ *[=!]= *['\"](win32|Windows|cygwin|emscripten)['\"]"
_ROW = re.compile(r'(?m)^"?(.+?)"?,([^,\n]*),(\d*)\r?$')
_BINARY = re.compile(r"\.(so|dylib|pyd)(\.[\d.]+)?$")


class Need(NamedTuple):
    """A requirement: of which package and extras, whether of one version, and for which own extra if any.

    `marker` is its condition if that may differ between a Mac and Linux, and else "".
    """

    name: str
    extras: tuple[str, ...]
    is_pinned: bool
    for_extra: str
    marker: str = ""

    def holds_on(self, processor: str) -> bool:
        """Whether a machine needs it; see `mapreduce.packing.user_code.versions.own_processor`."""
        return not self.marker or _holds_on(self.marker, self.for_extra, processor)


class Installed:
    """One installed package.

    Args:
        info: This is the path of the metadata directory, or of the module itself if no package lists it.
    """

    def __init__(self, info: str) -> None:
        self.info = info
        self.directory, self._entry = os.path.split(info)
        self.is_listed = info.endswith(_INFO)
        stem = self._entry.rpartition(".")[0] if self.is_listed else self._entry.partition(".")[0]
        name, _, rest = stem.partition("-")
        self.name = normal_name(name)
        self.version = rest.partition("-")[0]

    @cached_property
    def release(self) -> str:
        """What all builds of its source share: the version without a label such as +cpu, and its commit."""
        commit = re.findall(r'"commit_id": *"(\w+)"', self.origin)
        return " ".join([self.version.partition("+")[0], *commit])

    @cached_property
    def is_condas(self) -> bool:
        """Whether conda installed it. It keeps the libraries of compiled packages outside site-packages."""
        return read_in(self.info, "INSTALLER").startswith("conda")

    @cached_property
    def is_pure(self) -> bool:
        """Whether a copy runs on any platform."""
        tags = re.findall(r"(?m)^Tag: *(\S+)", read_in(self.info, "WHEEL"))
        return all(tag.endswith("-any") for tag in tags) and not any(map(_BINARY.search, self.files))

    @property
    def is_local(self) -> bool:
        """Whether it came from a file or directory, so that its version does not identify its source."""
        return not self.version or '"file:' in self.origin

    @property
    def is_editable(self) -> bool:
        """Whether its modules are in their source tree."""
        return bool(re.search(r'"editable": *true', self.origin))

    @cached_property
    def origin(self) -> str:
        """The JSON text that says from which URL or path it came; "" if from an index or from conda."""
        return "" if self.is_condas else read_in(self.info, "direct_url.json")

    @cached_property
    def needs(self) -> tuple[Need, ...]:
        """Its requirements, for whichever platform."""
        return tuple(
            Need(
                name=normal_name(name),
                extras=tuple(map(normal_name, re.findall(r"[\w.-]+", extras))),
                is_pinned="==" in pin,
                for_extra=own,
                marker=marker.strip("; \r") if _OF_PLATFORM.search(re.sub(_OF_WINDOWS, "", marker)) else "",
            )
            for name, extras, pin, marker in re.findall(_REQUIRES, self._metadata())
            for own in list(map(normal_name, _EXTRA.findall(marker))) or [""]
        )

    def needless_on(self, name: str) -> list[str]:
        """Return those of `PROCESSORS` on which it does without a package that it requires elsewhere."""
        needs = [need for need in self.needs if need.name == name]
        return [one for one in PROCESSORS if not any(need.holds_on(one) for need in needs)]

    def needs_more_on(self, processor: str) -> set[str]:
        """Return the packages that it requires there, and not on this machine."""
        needs = [need for need in self.needs if not need.for_extra]
        there = {need.name for need in needs if need.marker and need.holds_on(processor)}
        return there - {need.name for need in needs if need.name in there and need.holds_on(own_processor())}

    @property
    def head(self) -> str:
        """The fields of its metadata."""
        return (read_in(self.info, "METADATA") or read_in(self.info, "PKG-INFO")).partition("\n\n")[0]

    @cached_property
    def declared_version(self) -> str:
        """Its version as its metadata spells it; the name of its directory may lack or escape that."""
        return next(iter(re.findall(r"(?m)^Version: *(\S+)", self.head)), self.version)

    @property
    def paths(self) -> dict[str, Path]:
        """The paths of those of its `files` that exist."""
        from pathlib import Path

        return {name: path for name in self.files if (path := Path(self.directory, name)).is_file()}

    @property
    def stamp(self) -> str:
        """What changes with its content. Of a package without a RECORD, such as Debian's, no file is read."""
        if self.record:
            return self.recorded_digest
        statuses = [(name, path.stat()) for name, path in self.paths.items()]
        return ascii([(name, status.st_size, status.st_ctime_ns) for name, status in statuses])

    def _metadata(self) -> str:
        if self.info.endswith(".dist-info"):
            return self.head
        always = re.split(r"(?m)^\[", read_in(self.info, "requires.txt"))[0]
        return "".join(f"Requires-Dist: {line}\n" for line in always.splitlines())

    @cached_property
    def record(self) -> str:
        """The text of its RECORD; "" if it has none."""
        return read_in(self.info, "RECORD")

    @cached_property
    def files(self) -> dict[str, tuple[str, str]]:
        """Its files below `directory`, with their recorded hash and size if any. No scripts or bytecode."""
        if self.record:
            rows = {path: (hashed, size) for path, hashed, size in _ROW.findall(self.record)}
        else:
            tops = read_in(self.info, "top_level.txt").split() or [self.name.replace("-", "_")]
            rows = dict.fromkeys(_files_of(self.directory, {self._entry, *tops}), ("", ""))
        return {path: row for path, row in rows.items() if is_portable_file(path)}

    def provides(self, module: str) -> bool:
        """Whether it has files of a module or package."""
        path = module.replace(".", "/")
        if self.record:
            return any(f"\n{path}{end}" in f"\n{self.record}" for end in "/.")
        return module in read_in(self.info, "top_level.txt").split() or self.name == normal_name(module)

    @cached_property
    def recorded_digest(self) -> str:
        """The digest of its content as it was installed."""
        return self._digest(())

    @cached_property
    def digest(self) -> str:
        """The digest of its content as it is."""
        changed = self._on_disk[1]
        return self._digest(changed) if changed else self.recorded_digest

    @property
    def size_bytes(self) -> int:
        """How large its files are."""
        return sum(int(size or 0) for _, size in self.files.values()) or self._on_disk[0]

    @cached_property
    def _on_disk(self) -> tuple[int, frozenset[str]]:
        """The size of its files, and those that may have been edited. Tools strip and relocate binaries."""
        size_bytes = 0
        changed = set()
        installed_at = 0.0
        with suppress(OSError):
            installed_at = os.stat(f"{self.info}/RECORD").st_mtime + INSTALLING_S
        for path, (_, size) in self.files.items():
            with suppress(OSError):
                status = os.stat(f"{self.directory}/{path}")
                size_bytes += status.st_size
                is_touched = status.st_mtime > installed_at or size != str(status.st_size)
                if is_touched and not (self.is_condas or _BINARY.search(path)):
                    changed.add(path)
        return size_bytes, frozenset(changed)

    def _digest(self, changed: Iterable[str]) -> str:
        from hashlib import blake2b, file_digest  # it loads OpenSSL, which a local pool does without

        # A module that no package lists has no hashes, and no metadata to leave out.
        own = (path for path in self.files if not (self.is_listed and path.startswith(self._entry)))
        hashes = {path: self.files[path][0] for path in own}
        for path, recorded in hashes.items():
            if not recorded or path in changed:
                with suppress(OSError), open(f"{self.directory}/{path}", "rb") as file:
                    found = file_digest(file, "sha256").digest()
                    if recorded != f"sha256={found.hex()}":  # some builders write it so
                        hashes[path] = f"sha256={urlsafe_b64encode(found).decode().rstrip('=')}"
        text = ascii(
            [self.name, self.version, sorted(hashes.items()), read_in(self.info, "entry_points.txt")]
        )
        return blake2b(text.encode(), digest_size=16).hexdigest()


class Installation:
    """The packages on a module path now. What it has read of one is cached until that is installed again."""

    def __init__(self, path: Iterable[str] | None = None) -> None:
        self._infos: dict[str, list[str]] = {}
        self._by_name: dict[str, str] = {}
        for entry in map(os.path.abspath, sys.path if path is None else path):
            packages = _packages_among(entry, tuple(names_in(entry)))
            self._infos[entry] = list(packages)
            for info, name in packages.items():
                self._by_name.setdefault(name, info)

    def get(self, name: str) -> Installed | None:
        """Return the package with a normal name."""
        return _installed(self._by_name[name]) if name in self._by_name else None

    def signatures(self) -> set[tuple[str, tuple[int, ...]]]:
        """Return a value for each package that changes when it is installed again. No file is read."""
        # Without the ctime: installers hard-link one RECORD into many environments.
        return {(info, stamp_of(f"{info}/RECORD")[:3]) for info in self._by_name.values()}

    def owners(self, module: str, place: str) -> list[Installed]:
        """Return the packages behind a module whose top-level package or file is at a path."""
        parts = module.split(".")
        infos = self._infos.get(os.path.dirname(place), [])
        is_shared = os.path.isdir(place) and not os.path.exists(os.path.join(place, "__init__.py"))
        same = self.get(normal_name(parts[0]))
        if not is_shared and same is not None and same.info in infos and same.provides(parts[0]):
            return [same]
        for length in range(len(parts) if is_shared else 1, 0, -1):  # google.protobuf is not all of google
            if found := [one for one in map(_installed, infos) if one.provides(".".join(parts[:length]))]:
                return found
        return [Installed(place)]

    def behind(self, top: str) -> list[Installed]:
        """Return the packages of a top-level module, also of one that has replaced itself."""
        found = [one for place in places_of(top) for one in self.owners(top, place)]
        return found or list(filter(None, [self.get(normal_name(top))]))

    def with_requirements(
        self, roots: Iterable[Installed], passed: Container[str] = ()
    ) -> dict[str, tuple[Installed, set[str]]]:
        """Return packages and the installed ones that they require, each with the names that it requires."""
        found: dict[str, tuple[Installed, set[str]]] = {}
        waiting = [(one, "") for one in roots]
        for one, extra in waiting:  # grows
            needs = found.setdefault(one.name, (one, set()))[1]
            for need in (need for need in one.needs if need.for_extra == extra and need.name not in passed):
                if (other := self.get(need.name)) is not None and not other.is_editable:
                    needs.add(other.name)
                    waiting += [(other, it) for it in ("", *need.extras) if (other, it) not in waiting]
        return found

    def projects(self, top: str, place: str) -> list[Installed]:
        """Return the installations of the user's own top-level package or module that is at a path."""
        found = []
        for info in self._by_name.values():
            if info.endswith(".egg-info") or os.path.exists(f"{info}/direct_url.json"):
                one = _installed(info)
                named = read_in(info, "top_level.txt").split() or [one.name.replace("-", "_")]
                # Only a RECORD lists path files. Without one, `files` would walk the whole project.
                recorded = one.files if one.record else {}
                paths = [read_in(one.directory, name).strip() for name in recorded if name.endswith(".pth")]
                if top in named or one.provides(top) or os.path.dirname(place) in paths:
                    found.append(one)
        return found


def is_portable_file(path: str) -> bool:
    """Leave out scripts and bytecode, and the note of a package's origin: all hold local paths."""
    is_note = path.endswith((".dist-info/direct_url.json", ".egg-info/direct_url.json")) or path == ".lock"
    return not (is_note or path.startswith(("../", "/", "bin/")) or "__pycache__" in path)


def normal_name(name: str) -> str:
    """Return a package's name as PEP 503 normalises it."""
    return re.sub(r"[-_.]+", "-", name).lower()


@lru_cache(1024)
def _holds_on(marker: str, extra: str, processor: str) -> bool:
    from packaging.markers import Marker

    system, _, machine = processor.partition("-")
    try:
        return Marker(marker).evaluate(markers_of({"system": system, "machine": machine}) | {"extra": extra})
    except ValueError:  # old packages have such lines
        return True


@lru_cache(64)  # each job of a loop lists the same names
def _packages_among(directory: str, names: tuple[str, ...]) -> dict[str, str]:
    """Map the path of each package's metadata to the package's normal name."""
    return {
        os.path.join(directory, name): normal_name(name.rpartition(".")[0].partition("-")[0])
        for name in names
        if name.endswith(_INFO)
    }


def _installed(info: str) -> Installed:
    return _remembered(info, *stamp_of(f"{info}/RECORD" if os.path.exists(f"{info}/RECORD") else info))


@lru_cache(2048)
def _remembered(info: str, *_stamp: int) -> Installed:
    return Installed(info)


def _files_of(directory: str, tops: set[str]) -> Iterator[str]:
    for entry in names_in(directory):
        path = os.path.join(directory, entry)
        is_module = entry.partition(".")[0] in tops and entry.endswith((".py", ".so"))
        if os.path.isfile(path) and (is_module or entry in tops):
            yield entry
        if entry in tops:
            for below, _, names in os.walk(path):
                yield from (os.path.relpath(os.path.join(below, name), directory) for name in sorted(names))
