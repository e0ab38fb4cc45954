"""Tells the user's own code from installed code and from ours.

It is, unless it belongs to Python, to ringreduce, or to an installed package. So the user's code may be
beside the job, in an editable installation or on `PYTHONPATH`. A pure Python package that was installed from
a directory is the user's too, since it changes without a new version. Packages that `pip install --target`
has put into a directory on the module path are not.

Shell: looks at imported modules, and reads the metadata of installed packages.
"""

from __future__ import annotations

import os
import sys
from functools import lru_cache
from importlib.machinery import PathFinder
from importlib.util import find_spec
from typing import Any

from mapreduce.system.optional_files import names_in, read_in
from mapreduce.system.our_files import OUR_ROOT

OUR_PACKAGES = ("mapreduce", "membership", "p2p", "ringreduce")
OUR_FOLDERS = tuple(os.path.join(OUR_ROOT, name, "") for name in OUR_PACKAGES)
ENGINE_MODULES = frozenset({"click", "msgpack", "msgspec", "xxhash", "zmq", "zstandard"})
PROGRAM_HEADS = (b"#!", b"\x7fELF")  # own files travel without their modes; such ones become executable
_SITES = ("site-packages", "dist-packages")
_LIBRARY = os.path.dirname(os.path.realpath(os.__file__))


def is_users_module(name: str) -> bool:
    """Whether an imported module is the user's. `__main__` always is; one without a location never is."""
    if name == "__main__":
        return True
    if name.partition(".")[0] in OUR_PACKAGES:
        return False
    names = names_of(name)
    if file := names.get("__file__"):
        return isinstance(file, str) and is_users_file(file)
    try:
        places = list(names["__path__"])
    except (KeyError, TypeError):
        return False
    return any(isinstance(place, str) and is_users_file(place) for place in places)


def names_of(module: str) -> dict[str, Any]:
    """Return the globals of a module if it is imported, without making a lazy one load itself."""
    try:  # not `suppress`, which costs thrice as much: all modules are asked, several times a pool
        return object.__getattribute__(sys.modules.get(module), "__dict__")  # type: ignore[no-any-return]
    except AttributeError:
        return {}


def source_file(module: str) -> str | None:
    """Return the file from which a module was loaded. In a working folder, `__file__` names a copy."""
    names = names_of(module)
    loader = names.get("__loader__")
    file = vars(loader)["path"] if hasattr(type(loader), "moves_file") else names.get("__file__")
    return file if isinstance(file, str) else None


def places_of(top: str) -> list[str]:
    """Return the file of a top-level module, or the directories of a package, without importing it."""
    find = PathFinder.find_spec if top == "pip" else find_spec  # else setuptools unloads distutils
    try:
        spec = names_of(top).get("__spec__") or (find(top) if top.isidentifier() else None)
    except (ImportError, ValueError):
        return []
    if spec is not None and spec.origin and spec.has_location:
        # The file's name decides: `six` gives itself search locations, and is among all other packages.
        return [os.path.dirname(spec.origin) if "/__init__." in spec.origin else spec.origin]
    return list((spec and spec.submodule_search_locations) or ())


@lru_cache(16_384)  # asked for every imported module, and resolving links is slow
def is_users_file(path: str) -> bool:
    """Whether a module's file or a package's directory is the user's. Tell ringreduce's apart by name."""
    directory, name = os.path.split(os.path.abspath(path))
    if not name:
        return True
    top = name.partition(".")[0]
    if os.path.basename(directory) in _SITES:
        return top in _tops(directory, from_directory=True)
    if not is_users_file(directory) or _is_library(directory):
        return False
    return directory not in sys.path or top not in _tops(directory, from_directory=False)


@lru_cache(4096)
def is_installed(directory: str) -> bool:
    """Whether a directory is Python's own library, or is in one for installed packages."""
    return any(part in _SITES for part in directory.split(os.sep)) or _is_library(directory)


@lru_cache(4096)
def _is_library(directory: str) -> bool:
    return os.path.realpath(directory or os.sep) == _LIBRARY


@lru_cache(256)
def _tops(directory: str, *, from_directory: bool) -> frozenset[str]:
    """Return the top-level names of the packages here that were installed from a directory, or the others."""
    infos = (os.path.join(directory, name) for name in names_in(directory) if name.endswith(".dist-info"))
    records = (read_in(info, "RECORD") for info in infos if _is_from_directory(info) == from_directory)
    return frozenset(line.partition("/")[0].partition(".")[0] for one in records for line in one.splitlines())


def _is_from_directory(info: str) -> bool:
    # conda's packages name the directory in which they were built.
    return (
        '"dir_info"' in read_in(info, "direct_url.json")
        and "-none-any" in read_in(info, "WHEEL")
        and not read_in(info, "INSTALLER").startswith("conda")
    )
