"""The files of installed packages, for a machine that may have no index: copied, or fetched as its wheels.

A package whose wheel also runs on the other machine is copied from this one. Otherwise uv or pip fetches that
machine's wheel of the same version, with this machine's package settings.

Shell: reads installed packages, runs uv or pip.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from copy import copy
from importlib import metadata
from importlib.machinery import PathFinder
from pathlib import Path
from typing import IO, NamedTuple

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from mapreduce.errors import EnvironmentFailed
from mapreduce.packing.user_code.installed import Installation, Installed, is_portable_file
from mapreduce.packing.user_code.versions import PYTHON, Platform, markers_of, own_platform, parse_platform
from mapreduce.records.inputs.names import shown
from mapreduce.system.commands import captured
from mapreduce.system.optional_files import read_in

INSTALL_LIMIT_S = 1800.0


class Closure(NamedTuple):
    """What some requirements need, directly or not.

    Attributes:
        found: It maps canonical names to installed distributions.
        missing: The packages of these requirements are not installed.
        unmet: The packages of these requirements are installed in another version.
    """

    found: dict[str, Installed]
    missing: list[Requirement]
    unmet: list[Requirement]


def closure(
    requirements: Iterable[Requirement],
    path: Sequence[str] | None = None,
    host: Platform | None = None,
    leaves: Collection[str] = (),
) -> Closure:
    """Follow requirements through the installed packages.

    Args:
        path: These directories are searched instead of the module path.
        host: Markers are evaluated for this platform, by default this machine's.
        leaves: Only the extras of these packages are followed.
    """
    result = Closure({}, [], [])
    here = Installation()
    there = Installation(path)
    seen: set[tuple[str, str]] = set()
    waiting = applying(requirements, host)
    while waiting:
        wanted = waiting.pop()
        name = canonicalize_name(wanted.name)
        if (one := (here if name in leaves else there).get(name)) is None:
            result.missing.append(wanted)
            continue
        result.found[name] = one
        if not wanted.specifier.contains(one.declared_version, prereleases=True):
            result.unmet.append(wanted)
        for extra in wanted.extras if name in leaves else ("", *wanted.extras):
            if (name, extra) not in seen:
                seen.add((name, extra))
                waiting += needs_of(one, extra, host)
    return result._replace(found=dict(sorted(result.found.items())))


def applying(asked: Iterable[Requirement], host: Platform | None, extra: str = "") -> list[Requirement]:
    """Return the requirements that hold on a host, without their markers: pip would test those here."""
    markers = (markers_of(host) if host else {}) | {"extra": extra}
    held = [copy(one) for one in asked if not one.marker or one.marker.evaluate(markers)]
    for one in held:
        one.marker = None
    return held


def needs_of(installed: Installed, extra: str, host: Platform | None) -> list[Requirement]:
    """Return what an extra adds to a package's requirements; for "", those that it always has."""
    listed = []
    for text in metadata.Distribution.at(installed.info).requires or ():
        with suppress(InvalidRequirement):  # old packages have such lines, and installers skip them
            listed.append(Requirement(text))
    always = applying(listed, host) if extra else []
    return [one for one in applying(listed, host, extra) if one not in always]


def platform_tags(host: Platform) -> list[str]:
    """Return the platform tags of the wheels that run on a host, best first (PEP 600 and PEP 656)."""
    machine = host["machine"]
    numbers = [*map(int, re.findall(r"\d+", host["version"])), 0, 0]
    major, minor = numbers[:2]
    if host["system"] == "darwin":
        from packaging.tags import mac_platforms

        return list(mac_platforms((major, minor), machine))
    if host["system"] != "linux":
        return []
    if host["libc"] != "glibc":
        return [f"musllinux_1_{number}_{machine}" for number in (2, 1)]
    names = [f"manylinux_{major}_{number}" for number in range(minor, 4, -1)]
    return [f"{name}_{machine}" for name in (*names, "manylinux2014", "manylinux2010", "manylinux1")]


def runs_on(installed: Installed, host: Platform | None) -> bool:
    """Whether a copy of a package's files should run on a host; for None, on any."""
    usable = {"any", *(platform_tags(host) if host else ())}
    if host and host == parse_platform(own_platform()):  # then what was compiled here should run, too
        usable.add(f"linux_{host['machine']}")
    tags = re.findall(r"(?m)^Tag: \S+-(\S+)", read_in(installed.info, "WHEEL"))
    return bool(installed.record) and not usable.isdisjoint(part for tag in tags for part in tag.split("."))


def files_below(root: Path) -> dict[str, Path]:
    """Return the files of all packages in a directory, by their path below it."""
    paths = {path.relative_to(root).as_posix(): path for path in root.rglob("*") if path.is_file()}
    return {name: path for name, path in paths.items() if is_portable_file(name)}


def write_zip(files: Mapping[str, Path | bytes], path: Path) -> None:
    """Write files into an archive under their names."""
    with zipfile.ZipFile(
        path, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False
    ) as archive:
        for name, source in files.items():
            if isinstance(source, bytes):
                archive.writestr(name, source)
            else:
                archive.write(source, name)


def unzip(file: IO[bytes], directory: str) -> None:
    """Undo `write_zip`. No file lands outside the directory; a damaged archive raises `BadZipFile`."""
    with zipfile.ZipFile(file) as archive:
        for member in archive.infolist():
            path = archive.extract(member, directory)
            if member.external_attr >> 16 & 0o100:
                os.chmod(path, 0o755)


def install(arguments: Sequence[str], target: Path, host: Platform | None = None) -> Path:
    """Install packages into an empty directory with uv, or else with pip, and return it.

    Args:
        arguments: They are requirements, and options that both programs have.
        host: Wheels are fetched for this platform. The default is this machine, which may also build them.

    Raises:
        EnvironmentFailed: with the last words of the installer.
    """
    common = ["--quiet", f"--target={target}"]
    if host:
        common += ["--only-binary=:all:", f"--python-version={PYTHON}"]
    commands = []
    if uv := shutil.which("uv"):
        flags = [_uv_platform(host)] if host else []
        commands.append([uv, "pip", "install", f"--python={sys.executable}", "--color=never", *flags])
    if PathFinder.find_spec("pip"):  # asked for pip, the finder of setuptools unloads distutils
        pip = [sys.executable, "-P", "-m", "pip"]
    else:  # another Python's pip must be told which one the packages are for
        pip = [shutil.which("pip3") or "", *([] if host else [f"--python={sys.executable}"])]
    tags = platform_tags(host) if host else []
    if pip[0] and (tags or not host):
        flags = ["--no-compile", "--no-input", "--retries=1", "--disable-pip-version-check"]
        commands.append([*pip, "install", *flags, *(f"--platform={tag}" for tag in tags)])
    if uv and any(re.fullmatch("PIP_.*(INDEX_URL|NO_INDEX)", name) for name in os.environ):
        commands.reverse()  # uv would ignore these settings, and ask PyPI
    reason = "neither uv nor pip is installed here"
    for command in commands:
        shutil.rmtree(target, ignore_errors=True)
        target.mkdir(parents=True)
        try:
            done = captured([*command, *common, *arguments], INSTALL_LIMIT_S)
        except subprocess.TimeoutExpired:
            reason = f"no result within {INSTALL_LIMIT_S:.0f} s"
            continue
        if done.returncode == 0:
            return target
        lines = done.stderr.decode(errors="replace").strip().splitlines()[-4:]
        reason = " ".join(map(shown, " ".join(lines).split()))[-600:]
    raise EnvironmentFailed(reason)


def _uv_platform(host: Platform) -> str:
    machine = host["machine"].replace("arm64", "aarch64")
    if host["libc"] == "glibc":  # uv knows only some versions by name
        minor = int(host["version"].split(".")[1])
        known = max(one for one in (17, 28, *range(31, 41)) if one <= max(minor, 17))
        return f"--python-platform={machine}-manylinux_2_{known}"
    system = {"darwin": "apple-darwin", "linux": "unknown-linux-musl"}.get(host["system"], host["system"])
    return f"--python-platform={machine}-{system}"
