"""What a job imports, made ready for a ring: named by content in its spec, and archived when a peer asks.

Theory
------
*Own files.* A few small ones are stored in the spec. Otherwise only the job file is, and the others are
grouped into *code archives* by the hashes of their names. So an edit changes one archive, and the spec names
the rest by digests that peers already know.

*Installed packages.* The spec lists those that the job imports and all that they require, each with its
digest. A library may import its optional requirements at run time (pandas reads a workbook with openpyxl), so
the installed ones are listed too, up to `MAX_OPTIONAL_BYTES` each. Each peer decides what it lacks
(`mapreduce.packing.specs.package_choice`). A script block's packages take precedence, and travel as one
archive.

Shell: reads the user's files and installed packages, writes archives.
"""

from __future__ import annotations

import os
import pickle
import re
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, lru_cache
from hashlib import blake2b, file_digest
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, JobDefinitionError
from mapreduce.packing.specs import bundling, environments
from mapreduce.packing.specs.held_back import listing_of
from mapreduce.packing.specs.options import JobOptions
from mapreduce.packing.specs.package_choice import ANY
from mapreduce.packing.specs.spec import MAX_IMPORTS, MAX_PINS, Package
from mapreduce.packing.specs.step_inputs import is_from_memory
from mapreduce.packing.specs.user_code_files import Imports
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.imported_names import in_items, in_pickle
from mapreduce.packing.user_code.versions import PROCESSORS, own_processor, parse_platform
from mapreduce.packing.user_code.whose_code import ENGINE_MODULES
from mapreduce.plan import LAUNCH_STEP
from mapreduce.planned import ARROW_MODULES, PlannedJob
from mapreduce.records.inputs.split_planning import InputSource
from mapreduce.records.outputs.part_workers import EachPart
from mapreduce.system.changes.stamps import Stamp, stamp_of
from mapreduce.system.optional_files import read_in

if TYPE_CHECKING:
    from mapreduce.packing.user_code.installed import Installation, Installed


MAX_OWN_FILES = 10_000
MAX_OWN_BYTES = 512 << 20
INLINE_BYTES = 24 << 10
CODE_ARCHIVE_BYTES = 64 << 10
# Code archives grow where there would be more than about so many of code, or of data:
# each is a file of the ring.
CODE_ARCHIVES = 32
MAX_OPTIONAL_BYTES = 64 << 20

_STEMS = "bench|build|cover|devel|documentation|example|lint|maint|typing"
_FOR_DEVELOPERS = re.compile(rf"test|\b({_STEMS})|\b(all|check|dev|doc|full|type|typecheck)s?\b")

_File = bytes | Path


class Shipment:
    """A job with all that it imports.

    Args:
        code: This process must have loaded the job.
        more: The tasks need these modules for other reasons; see `needed_by_engine`.
        with_packages: The installed packages are listed too.

    Attributes:
        code: It goes into the spec.
        own_paths: The job's own files have these paths on this machine.

    Raises:
        JobDefinitionError: one of the user's files cannot be read, or those beside the job are too many.
    """

    def __init__(self, code: Code, more: Iterable[str] = (), *, with_packages: bool = True) -> None:
        self._more = tuple(more)
        self._code_archives: dict[str, Mapping[str, _File]] = {}
        self._installed: dict[str, Installed] = {}
        root = bundling.root_of(code)
        imports = Imports(code, root, self._more)
        files, _, held_back = bundling.collected(
            code, _own(imports), MAX_OWN_FILES, MAX_OWN_BYTES, self._more
        )
        own = {_top(name) for name in files}
        covered = own | {module.partition(".")[0] for module, _ in imports.installed} - ENGINE_MODULES
        environment = environments.described(code.environment, imports.tops - covered)
        places = {
            top: os.path.dirname(found[0])
            for top, found in sorted(imports.own.items())
            if top in own and os.path.dirname(found[0]) != root
        }
        inside = {top: os.path.join(places.get(top, root), "") for top in own}
        self.own_paths = [inside[_top(name)] + name for name in files]
        packages: tuple[Package, ...] = ()
        if imports.installed or imports.own:
            from mapreduce.packing.user_code.installed import Installation

            installation = Installation()
            tops = sorted(own & imports.own.keys())
            projects = [one for top in tops for one in installation.projects(top, imports.own[top][0])]
            files |= _metadata_of(projects)
            if with_packages:
                packages = self._listed(installation, imports, projects, environment.pins)
        main = os.path.basename(code.file) if code.file is not None else None
        is_compiled = any(name.endswith(".so") and _top(name) in places for name in imports.files)
        inline = self._packed(files, main)
        environment = replace(
            environment,
            installed=packages,
            parcels=tuple(self._code_archives),
            places=tuple(places.items())[:MAX_IMPORTS],
            compiled_for=own_processor() if is_compiled else "",
        )
        self.code = bundling.assembled(code, inline | listing_of(held_back), environment)

    def label(self, digest: str) -> str:
        """Return the name of a listed package; "" for a code archive."""
        return self._installed[digest].name if digest in self._installed else ""

    def archive(self, digest: str, platform: str, scratch: str) -> Path:
        """Write a code archive, or a listed package for a platform, as a zip file into a directory.

        Raises:
            EnvironmentFailed: it is not to be had.
            OSError, ValueError: files cannot be read or written; there is no such platform.
        """
        from mapreduce.packing.user_code.distributions import write_zip

        if platform != ANY:
            parse_platform(platform)
        path = Path(scratch, f"{digest}-{platform}.zip")
        if digest in self._installed:
            from mapreduce.packing.user_code.package_locking import files_for

            others = [one.name for one in self._installed.values() if one.version]
            write_zip(files_for(self._installed[digest], platform, others, Path(f"{path}.d")), path)
            return path
        if digest not in self._code_archives:
            raise EnvironmentFailed("a peer asks for files that are not the job's")
        write_zip(self._code_archives[digest], path)
        if _digest(self._code_archives[digest]) != digest:
            raise EnvironmentFailed("the job's files have changed while they were sent")
        return path

    def _packed(self, files: Mapping[str, _File], main: str | None) -> dict[str, bytes]:
        """Make the code archives, and return the files for the spec."""
        sizes = {
            name: len(one) if isinstance(one, bytes) else one.stat().st_size for name, one in files.items()
        }
        groups = _archive_groups(tuple(sizes.items()), main)
        for names in groups:
            code_archive = {name: files[name] for name in names}
            self._code_archives[_digest(code_archive)] = code_archive
        return {name: bundling.content_of(files[name]) for name in set(files).difference(*groups)}

    def _listed(
        self, installation: Installation, imports: Imports, projects: Sequence[Installed], pins: Sequence[str]
    ) -> tuple[Package, ...]:
        from mapreduce.packing.user_code.installed import ENGINE, normal_name

        passed = {*ENGINE, *(one.name for one in projects), *(normal_name(p.split("==")[0]) for p in pins)}
        imported = {one.name: one for one in _imported(installation, imports) if one.name not in passed}
        found = installation.with_requirements(imported.values(), passed)
        optional = set()
        for need in (need for one in (*imported.values(), *projects) for need in one.needs):
            one = installation.get(need.name)
            is_known = need.name in found or need.name in passed
            if one is None or is_known or _FOR_DEVELOPERS.search(need.for_extra):
                continue
            more = installation.with_requirements([one], passed | found.keys())
            is_small = sum(one.size_bytes for one, _ in more.values()) <= MAX_OPTIONAL_BYTES
            # A library that is imported here may have chosen it already, as pandas does pyarrow for text.
            is_in_use = need.name.replace("-", "_") in sys.modules
            if is_small or is_in_use:
                optional.add(need.name)
                found |= installation.with_requirements([one], passed)
        if len(found) > MAX_PINS:
            raise JobDefinitionError(
                f"the job needs more than {MAX_PINS:,} packages: install them on every peer, and pass "
                "--no-send-imports, or in Python send_imports=False"
            )
        self._installed = {one.digest: one for one, _ in found.values()}
        has = passed | found.keys()
        return tuple(
            Package(
                name=name,
                release=one.release,
                digest=one.digest,
                needs=tuple(" ".join([need, *one.needless_on(need)]) for need in sorted(needs)),
                is_imported=name in imported,
                is_optional=name in optional,
                is_pure=one.is_pure and not any(one.needs_more_on(it) - has for it in PROCESSORS),
                is_exact=one.is_pure or one.is_local or one.digest != one.recorded_digest,
            )
            for name, (one, needs) in sorted(found.items())
        )


def needed_by_engine(job: PlannedJob, options: JobOptions, sources: Sequence[InputSource]) -> list[str]:
    """Return the modules that tasks import to read a job's inputs and parameters, and to write its result."""
    steps = job.steps_with_sides.values()
    names = [name for step in steps for name in step.needed_modules]
    if (options["out_format"] or "").startswith("parquet"):
        names += ARROW_MODULES
    reads_records = any(type(step.reader).__name__ == "Records" for step in steps)
    if LAUNCH_STEP in job.steps:
        names += job.steps[LAUNCH_STEP].mapper.imports  # type: ignore[union-attr]
    last = job.steps[job.last_step].mapper
    if isinstance(last, EachPart):
        names += [*last.imports, *_file_systems([last.url])]
    if options["params"]:
        with suppress(Exception):  # `spec_of` refuses parameters that cannot travel
            names += in_pickle(pickle.dumps(options["params"], 5))
    for source in sources:
        if is_from_memory(source) or (source.name == "records" and reads_records):
            with suppress(OSError):  # a step that is reused has not written them
                names += in_items(source.path)
    return names + _file_systems([*(source.path for source in sources), str(options["output"])])


def _own(imports: Imports) -> Iterator[tuple[str, str, Mapping[str, str]]]:
    """Yield each own top-level name with a location, and the files of it that are reached."""
    for top, places in sorted(imports.own.items()):
        reached = {name: path for name, path in imports.files.items() if _top(name) == top}
        if not reached:  # a directory of data can be imported, too
            continue
        for place in places:
            yield top, place, reached


def _metadata_of(projects: Iterable[Installed]) -> dict[str, bytes]:
    """Return what `importlib.metadata` reads of the user's projects: their versions and entry points."""
    files: dict[str, bytes] = {}
    for one in projects:
        folder = f"{one.name.replace('-', '_')}-{one.version or 0}.dist-info"
        texts = {"METADATA": one.head, "entry_points.txt": read_in(one.info, "entry_points.txt")}
        files |= {f"{folder}/{name}": f"{text}\n".encode() for name, text in texts.items() if text}
    return files


def _file_systems(urls: Iterable[str]) -> list[str]:
    """Return the modules with which tasks open URLs."""
    protocols = {
        protocol for url in urls if "://" in url for protocol in re.findall(r"(?:^|::)(\w+)://", url)
    } - {"file", "ring"}
    if not protocols:
        return []
    from fsspec.registry import known_implementations

    classes = [known_implementations.get(protocol, {}).get("class", "") for protocol in sorted(protocols)]
    web = ["aiohttp", "requests"] if protocols & {"http", "https"} else []
    return [name for name in (*classes, *web) if not name.startswith("fsspec.")]


def _imported(installation: Installation, imports: Imports) -> list[Installed]:
    """Return the distributions that own the imported modules."""
    is_package = cache(lambda folder: os.path.exists(f"{folder}/__init__.py"))  # then its name is enough
    reached = {(_top(name) if is_package(folder) else name, folder) for name, folder in imports.installed}
    return [owner for pair in sorted(reached) for owner in installation.owners(*pair)]


def _top(name: str) -> str:
    return name.partition("/")[0].partition(".")[0]


@lru_cache(4)  # a loop sends the same files again
def _archive_groups(named_sizes: tuple[tuple[str, int], ...], main: str | None) -> list[list[str]]:
    """Return the names in each code archive. Code and data go into different ones."""
    sizes = {name: size for name, size in sorted(named_sizes) if name != main}
    if sum(sizes.values()) <= INLINE_BYTES:
        return []
    code = [name for name in sizes if name.endswith(".py")]
    data = [name for name in sizes if not name.endswith(".py")]
    groups: list[list[str]] = []
    for kind in (code, data):
        share_bytes = sum(min(sizes[name], 16 * CODE_ARCHIVE_BYTES) for name in kind) // CODE_ARCHIVES
        groups += _grouped(kind, sizes, max(CODE_ARCHIVE_BYTES, 1 << share_bytes.bit_length()), 0)
    return groups


def _grouped(names: list[str], sizes: Mapping[str, int], limit_bytes: int, bit: int) -> Iterator[list[str]]:
    """Halve a group by one bit of its names' hashes until it is small enough, or a single file."""
    if len(names) <= 1 or sum(sizes[name] for name in names) <= limit_bytes:
        if names:
            yield names
        return
    halves: tuple[list[str], list[str]] = ([], [])
    for name in names:
        halves[_hash_of(name) >> bit & 1].append(name)
    for half in halves:
        yield from _grouped(half, sizes, limit_bytes, bit + 1)


@lru_cache(MAX_OWN_FILES)
def _hash_of(name: str) -> int:
    return int.from_bytes(blake2b(name.encode()).digest())


def _digest(files: Mapping[str, _File]) -> str:
    from xxhash import xxh3_128_digest

    state = blake2b(digest_size=16)
    for name, one in files.items():
        content = _file_digest(one, stamp_of(str(one))) if isinstance(one, Path) else xxh3_128_digest(one)
        state.update(name.encode() + b"\0" + content)
    return state.hexdigest()


@lru_cache(MAX_OWN_FILES)
def _file_digest(path: Path, _stamp: Stamp) -> bytes:
    from xxhash import xxh3_128

    with path.open("rb") as file:
        return file_digest(file, xxh3_128).digest()
