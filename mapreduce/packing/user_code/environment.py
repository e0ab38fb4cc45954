"""What a job gets besides its code: variables, the time zone, and the packages of its script block.

Theory
------
A child enters the environment just before it loads its job, in every engine, so `run` and `submit` agree. It
serves one job, so nothing has to be undone. The process that submits a job sets the variables only while it
loads the job or runs it inline.

Packages are stored in a directory of their own, in front of the installed ones
(`mapreduce.packing.user_code.package_locking`). Modules that are already imported and that this directory
replaces are forgotten.

A time zone travels as its rules, not only as its name: a machine without that name would silently use UTC.

Shell: changes variables, the time zone and the module path of this process.
"""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import Any, NamedTuple

from mapreduce.errors import JobError, UsageError
from mapreduce.needs import DEVICES_VARIABLE, OWN_DEVICES_VARIABLE
from mapreduce.packing.user_code.held_sources import script_content
from mapreduce.system.machine_variables import peers_own_paths, peers_own_variable
from mapreduce.system.optional_files import bytes_in
from mapreduce.system.own_secrets import hiding, own_mask
from mapreduce.system.warning_lines import warn

MAX_VARIABLES = 256
MAX_VARIABLES_BYTES = 100_000  # Linux starts no program with a variable of more than 128 KiB
MAX_ZONE_BYTES = 64 << 10
_UTC = "UTC0"
# The last end among the comments closes it; an open block is none.
_BLOCK = r"(?m)^# /// script[^\S\n]*\n((?:#(?: .*|[\t\r]*)\n)*)# ///[^\S\n]*$"

packages_in_use: list[str] = []


class Environment(NamedTuple):
    """The environment of a job on one machine.

    Attributes:
        variables: Each is a name and a value. The values are secrets.
        zone: TZ gets this value. With "", the machine's zone stays.
        block: It holds the TOML text of the job file's PEP 723 block, or is "".
        packages: The job's packages are in this directory. It is "" if the installed ones serve.
        is_elsewhere: The job was sent here, perhaps from another machine.
    """

    variables: tuple[tuple[str, str], ...] = ()
    zone: str = ""
    block: str = ""
    packages: str = ""
    is_elsewhere: bool = False

    def __repr__(self) -> str:
        return f"<Environment with {[name for name, _ in self.variables]}, packages={self.packages!r}>"


def variables_of(given: Any) -> dict[str, str]:
    """Return the variables of the option `env`: a dict, or texts of the form NAME or NAME=VALUE.

    A name without a value takes the one of this process. `peers:NAME` and `peers:PATH` leave each peer its
    own; see `mapreduce.system.machine_variables`. No message repeats a value.

    Raises:
        TypeError: names or values are not text.
        UsageError: a variable is not set here, or no process could have it.
    """
    named = given if isinstance(given, Mapping) else _parsed(given)
    found = dict(_checked(name, value) for name, value in named.items())
    for path in peers_own_paths(list(found)):  # a task may name it in its own home, or in this machine's
        whole = os.path.expanduser(path)
        in_home = re.sub(rf"^{re.escape(os.path.expanduser('~'))}/", "~/", whole)
        found |= {peers_own_variable(spelling): "" for spelling in (whole, in_home)}
    try:
        size_bytes = sum(len(os.fsencode(name + value)) for name, value in found.items())
    except UnicodeError:
        raise UsageError("--env: a value has characters that this system cannot encode") from None
    if len(found) > MAX_VARIABLES or size_bytes > MAX_VARIABLES_BYTES:
        raise UsageError(
            f"--env takes at most {MAX_VARIABLES} variables and {MAX_VARIABLES_BYTES:,} bytes: "
            "send larger values as side files"
        )
    return dict(sorted(found.items()))


def _parsed(given: Any) -> dict[str, str | None]:
    """Split texts of the form NAME or NAME=VALUE. A bare name gets None."""
    texts = list(given) if isinstance(given, list | tuple | set) else [given]
    if not all(isinstance(text, str) for text in texts):
        raise TypeError("env: expected a dict, or a list of names")
    parts = (text.partition("=") for text in texts)
    return {name: value if equals else None for name, equals, value in parts}


def _checked(name: object, value: object) -> tuple[str, str]:
    """Return a variable's name and value. The value is this process's if None is given."""
    if not isinstance(name, str) or not isinstance(value, str | None):
        raise TypeError("env: names and values must be text")
    if name.startswith("peers:") and not value:
        name, value = peers_own_variable(name.removeprefix("peers:")), ""
    is_valid_name = name.isascii() and name.replace(".", "_").replace("-", "_").isidentifier()
    if not is_valid_name:
        raise UsageError(
            "--env takes NAME, NAME=VALUE, peers:NAME or peers:/PATH, with letters, digits and _ in a name"
        )
    if value is None:
        value = os.environ.get(name)
    if value is None:
        raise UsageError(f"--env {name}: it is not set here: export it, or write {name}=VALUE")
    if "\0" in value:
        raise UsageError(f"--env {name}: a value cannot contain a zero byte")
    return name, value


@contextmanager
def variables_set(given: Any) -> Iterator[None]:
    """Within the block this process has the variables of `env`, and no message or `JobError` has a secret."""
    variables = variables_of(given or {})
    before = {name: os.environ.get(name) for name in variables}
    _set(variables)
    try:
        with hiding(variables.values()):
            yield
    except JobError as error:
        own_mask(variables).error(error)
        raise
    finally:
        _set(before)


def enter(environment: Environment) -> None:
    """Give this process a job's environment for good."""
    variables = {"TZ": environment.zone} if environment.zone else {}
    variables.update(environment.variables)
    if OWN_DEVICES_VARIABLE in os.environ:
        variables.pop(DEVICES_VARIABLE, None)
    if environment.packages:  # for the Python programs that tasks start
        path = variables.get("PYTHONPATH", os.environ.get("PYTHONPATH", "")).split(os.pathsep)
        variables["PYTHONPATH"] = os.pathsep.join(dict.fromkeys(filter(None, [environment.packages, *path])))
        use_packages(environment.packages)
    _set(variables)


def use_packages(directory: str) -> None:
    """Have imports prefer the packages in a directory, if it exists."""
    if directory in sys.path or not os.path.isdir(directory):
        return
    import site

    replaced = {name.partition(".")[0] for name in os.listdir(directory)} - sys.stdlib_module_names
    loaded = {name: module for name, module in list(sys.modules.items()) if name.split(".")[0] in replaced}
    # A compiled module cannot be loaded twice. Only a user's own script has one here, and it runs no tasks.
    compiled = {
        name.partition(".")[0]
        for name, module in loaded.items()
        if str(getattr(module, "__file__", "")).endswith(".so")
    }
    for name in loaded:
        if name.partition(".")[0] not in compiled:
            del sys.modules[name]
    sys.path.insert(0, directory)
    packages_in_use.append(directory)
    sys.path_importer_cache.pop(directory, None)
    site.addsitedir(directory)  # for its .pth files


def _set(variables: Mapping[str, str | None]) -> None:
    for name, value in variables.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    if "TZ" in variables:
        _read_zone()
    if "TMPDIR" in variables and "tempfile" in sys.modules:
        sys.modules["tempfile"].tempdir = None  # type: ignore[attr-defined]


def _read_zone() -> None:
    """Do what `time.tzset` does, which some builds of Python lack, such as conda-forge's 3.11 for ARM."""
    if hasattr(time, "tzset"):
        time.tzset()
        return
    import ctypes
    from importlib.machinery import BuiltinImporter

    ctypes.CDLL(None).tzset()
    # The module computes its constants when it starts, so take those of a new instance.
    assert time.__spec__ is not None
    fresh = BuiltinImporter.create_module(time.__spec__)
    assert fresh is not None
    BuiltinImporter.exec_module(fresh)
    for name in ("altzone", "daylight", "timezone", "tzname"):
        setattr(time, name, getattr(fresh, name))


def own_zone() -> tuple[str, bytes]:
    """Return this process's time zone as a value for TZ, and the content of the file that it names."""
    zone = os.environ.get("TZ")
    if zone is not None:
        return zone or _UTC, zone_rules(zone)
    rules = zone_rules("/etc/localtime")
    if not rules or rules.endswith(b"\nUTC0\n"):
        return _UTC, b""
    return os.path.realpath("/etc/localtime").rpartition("/zoneinfo/")[2], rules


def zone_rules(zone: str) -> bytes:
    """Return the content of the file that a value of TZ names here; nothing if there is none."""
    path = os.path.join(os.environ.get("TZDIR") or "/usr/share/zoneinfo", zone.removeprefix(":"))
    rules = bytes_in(path, MAX_ZONE_BYTES) if os.path.isfile(path) else b""
    return rules if rules.startswith(b"TZif") else b""


def of_file(path: str | None) -> Environment:
    """Return the environment that a job file asks for, after installing its packages if need be."""
    block = script_block(path)
    return _of_block(block) if block else Environment()


@cache
def _of_block(block: str) -> Environment:
    from mapreduce.packing.user_code.package_locking import lock

    built = lock(block).built
    return Environment(block=block, packages=built.packages if built else "")


def script_block(path: str | None) -> str:
    """Return the TOML text of a file's PEP 723 block; "" if it has none, or cannot be read."""
    if path is None:
        return ""
    source = script_content(path) or (bytes_in(path) if os.path.isfile(path) else b"")
    found = b"# /// script" in source and re.search(_BLOCK, source.decode("utf-8-sig", errors="replace"))
    if found is None and re.search(rb"(?m)^# /// script\s*$", source):
        warn(f"{path}: its script block is ignored; begin each line with '# ', and close it with '# ///'")
    return "\n".join(line.rstrip()[2:] for line in found[1].split("\n")[:-1]) if found else ""
