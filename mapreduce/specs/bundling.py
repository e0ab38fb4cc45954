"""Bundles a job's source files, so that it can run without the user's disk.

What travels is the job file and the modules beside it that the job imports: those that were imported when
it was loaded, and those that its source, and theirs in turn, name in an import statement, also inside a
function.  A job without a file (by module, or by value) starts from the modules that its pickle names.
A package travels with all its Python files, and with its other files as far as they fit, except hidden ones.
Of what is installed only a description travels (`mapreduce.specs.environments`).  A module that is only
ever imported by a name made at run time is not found, unless loading the job has imported it.

Bundling only imported modules keeps a job file in a home directory from pulling in the whole directory, and
makes the digest change only when the job does.

Shell: reads a job's source files.
"""

from __future__ import annotations

import ast
import hashlib
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cache, partial
from importlib.machinery import EXTENSION_SUFFIXES
from itertools import islice
from typing import Any

from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, JobDefinitionError
from mapreduce.loading.code import OUR_PACKAGES, Code, is_installed, own_modules
from mapreduce.loading.environment import variables_of
from mapreduce.specs import environments
from mapreduce.specs.spec import JobCode, JobEnvironment

MAX_FILES = 1000
MAX_BYTES = 16 << 20
ALWAYS_PARSED = 8  # for so few files, listing a large directory would cost more
MAX_DATA_FILES_SEEN = 10 * MAX_FILES
DAMAGED = "the job's files were damaged on the way: their digest does not match"  # clients look for this text
_ZONE_FILE = ".ringreduce-zone"


def bundle(code: Code) -> JobCode:
    """Collect a job's files, in the process that has loaded it.

    Raises:
        JobDefinitionError: a file cannot be read, or they are more than `MAX_FILES` or `MAX_BYTES`.
    """
    root = os.path.realpath(code.sys_path[0]) if code.sys_path else os.getcwd()
    files: dict[str, bytes] = {}
    wanted: list[str] = []
    size_bytes = 0
    main = os.path.basename(code.file) if code.file is not None else None
    if main is not None:
        wanted = [main, *sorted({name.partition(".")[0] for name in own_modules()})]
    elif not is_installed(root):
        wanted = _named_in(code.job, root)
    seen = set(OUR_PACKAGES)
    beside = cache(partial(_names_in, root))
    while wanted:  # ends: a name is looked at once, and names come from files within the bounds
        name = wanted.pop()
        if name in seen:
            continue
        seen.add(name)
        for path in [name] if name == main else _sources(root, name):
            files[path] = _read(root, path)
            size_bytes += len(files[path])
            if len(files) > MAX_FILES or size_bytes > MAX_BYTES:
                raise _too_much(root)
            # Parsing a large package takes seconds, and most of its files cannot name anything new.
            if len(files) <= ALWAYS_PARSED or _mentions(files[path], beside().difference(seen, wanted)):
                wanted += _imported(files[path])
    own = {path.partition("/")[0].partition(".")[0] for path in files}
    _add_data(root, files)
    ordered = dict(sorted(files.items()))
    shown = os.path.dirname(code.file) if code.file is not None else root
    if main is None:
        seen.update(_words(code.job).intersection(sys.modules) - {"__main__"})
    environment = environments.described(code.environment, seen - own)
    return with_environment(
        JobCode(job=code.job, files=ordered, file=main, digest="", root=shown), environment
    )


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
        packed: the bundle.
        directory: for its files.
        packages: where the job's packages lie, or will lie.

    Raises:
        JobDefinitionError: the bundle is not what its digest says, or names a path outside the directory.
        EnvironmentFailed: the files cannot be written.
    """
    if digest(packed.job, packed.files, packed.file, packed.environment) != packed.digest:
        raise JobDefinitionError(DAMAGED)
    # The job file is named apart from the files, so its name is looked at as well.
    for path in [*packed.files, *([packed.file] if packed.file is not None else [])]:
        if not all(part.strip() and part not in (".", "..") for part in path.split("/")) or "\0" in path:
            raise JobDefinitionError(f"the job brings a file with the path {path!r}, which is not allowed")
    root = os.path.abspath(directory)
    try:
        for path, content in packed.files.items():
            target = os.path.join(root, *path.split("/"))
            os.makedirs(os.path.dirname(target), exist_ok=True)
            with open(target, "wb") as file:
                file.write(content)
        environment = environments.opened(packed.environment, os.path.join(root, _ZONE_FILE), packages)
    except OSError as error:
        raise EnvironmentFailed(f"cannot write the job's files to {root}: {error.strerror}") from None
    file_path = os.path.join(root, packed.file) if packed.file is not None else None
    return Code(job=packed.job, file=file_path, sys_path=(root,), environment=environment)


def digest(
    job: bytes, files: Mapping[str, bytes], main: str | None, environment: JobEnvironment | None = None
) -> str:
    """Return the digest of a bundle's parts."""
    contents = (part for name in sorted(files) for part in (name.encode(), files[name]))
    more = environments.parts_of(environment) if environment else ()
    return _digest_of((job, (main or "").encode(), *contents, *more))


def _digest_of(parts: Iterable[bytes]) -> str:
    """By blake2b; lengths keep one part from leaking into the next."""
    state = hashlib.blake2b(digest_size=32)
    for part in parts:
        state.update(len(part).to_bytes(8, "big"))
        state.update(part)
    return state.hexdigest()


def _named_in(pickled: bytes, root: str) -> list[str]:
    """Return the modules in `root` whose names occur in a pickle: of imported functions, or used by code."""
    return sorted(_words(pickled) & _names_in(root))


def _words(pickled: bytes) -> set[str]:
    return {word.decode() for word in re.findall(rb"[A-Za-z_][A-Za-z0-9_]*", pickled)}


def _add_data(root: str, files: dict[str, bytes]) -> None:
    """Add the other files of the packages among `files`, the smallest first; warn if some do not fit."""
    packages = sorted({path.partition("/")[0] for path in files if "/" in path})
    found = islice((path for name in packages for path in _data_files(root, name)), MAX_DATA_FILES_SEEN)
    sizes = {}
    for path in found:
        with suppress(OSError, UnicodeError):
            if path.encode() and path not in files and os.access(os.path.join(root, path), os.R_OK):
                sizes[path] = os.path.getsize(os.path.join(root, path))
    room_bytes, left_out = MAX_BYTES - sum(map(len, files.values())), []
    for path in sorted(sizes, key=lambda path: (sizes[path], path)):
        room_bytes -= sizes[path]
        if room_bytes < 0 or len(files) >= MAX_FILES:
            left_out.append(path)
        else:
            files[path] = _read(root, path)
    if left_out:
        more = f" and {len(left_out) - 1:,} more files" if len(left_out) > 1 else ""
        print(
            f"warning: not sent with the job: {left_out[-1]}{more}, because its packages have more than "
            f"{MAX_FILES:,} files or {MAX_BYTES >> 20} MiB; send what tasks read as side files",
            file=sys.stderr,
        )


def _data_files(root: str, package: str) -> Iterator[str]:
    for directory, below, names in os.walk(os.path.join(root, package)):
        if "pyvenv.cfg" in names or "_SUCCESS" in names:  # a virtual environment, the output of a job
            below[:] = names[:] = []
        below[:] = sorted(name for name in below if _is_data(name))
        for name in sorted(filter(_is_data, names)):
            if os.path.isfile(path := os.path.join(directory, name)):
                yield os.path.relpath(path, root)


def _is_data(name: str) -> bool:
    return bool(name.strip()) and not name.startswith(".") and not name.endswith(("__pycache__", ".pyc", "~"))


def _names_in(root: str) -> set[str]:
    """Return the names that may be importable from a directory."""
    try:
        return {name for entry in os.listdir(root) if (name := entry.removesuffix(".py")).isidentifier()}
    except OSError:
        return set()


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
    top = os.path.join(root, name)
    for directory, below, names in os.walk(top):
        below[:] = sorted(b for b in below if b.isidentifier() and b != "__pycache__")
        for file in sorted(names):
            if file.endswith(".py"):
                yield os.path.relpath(os.path.join(directory, file), root).replace(os.sep, "/")


def _read(root: str, path: str) -> bytes:
    try:
        with open(os.path.join(root, path), "rb") as file:
            return file.read(MAX_BYTES + 1)
    except OSError as error:
        raise JobDefinitionError(f"cannot read {os.path.join(root, path)}: {error.strerror}") from None


def _too_much(root: str) -> JobDefinitionError:
    return JobDefinitionError(
        f"the modules that the job imports from {root} are too large to send: more than "
        f"{MAX_FILES:,} files or {MAX_BYTES >> 20} MiB; install them on every peer instead"
    )


def _imported(source: bytes) -> list[str]:
    """Return the top-level names that a module's import statements name, outside its own package."""
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError):  # a template, a module for another Python: it travels as it is
        return []
    names = []
    statements: list[ast.AST] = [tree]
    for node in statements:  # grows; expressions are most of the tree, and hold no import
        for block in ("body", "handlers", "orelse", "finalbody", "cases"):
            statements += getattr(node, block, ())
        if isinstance(node, ast.Import):
            names += [alias.name.partition(".")[0] for alias in node.names]
        elif isinstance(node, ast.ImportFrom) and node.level == 0 and node.module:
            names.append(node.module.partition(".")[0])
    return names
