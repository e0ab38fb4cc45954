"""Resolves a job file's PEP 723 block to exact packages, here and for other machines.

Theory
------
If the installed packages satisfy the block, they are its lock. Otherwise uv or pip installs the block's
packages into the user's store, once for each list of requirements, and that directory is the lock. Either way
`run` and `submit` use the same versions, and other machines get copies of them (`Lock.archive`).

ringreduce and the packages that its processes have loaded before any job (`ENGINE`) are never fetched or
sent. The installer sees empty stand-ins with the installed versions, so it reports a conflict with them.

Shell: reads installed packages, installs others.
"""

from __future__ import annotations

import os
import shutil
import sys
import tomllib
import zipfile
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cache, partial
from hashlib import blake2b
from importlib import metadata
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import unquote, urlsplit

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name

from mapreduce.errors import EnvironmentFailed, JobDefinitionError, describe_os_error
from mapreduce.packing.user_code import distributions
from mapreduce.packing.user_code.installed import ENGINE, Installed
from mapreduce.packing.user_code.package_store import PackageSet, user_store
from mapreduce.packing.user_code.versions import PYTHON, Platform, own_platform, parse_platform
from mapreduce.system.optional_files import read_in
from mapreduce.system.warning_lines import warn

_UV_SETTINGS = ("sources", "index", "index-url", "extra-index-url", "find-links", "override-dependencies")
_UV_CONSTRAINTS = "constraint-dependencies"


@dataclass(frozen=True, slots=True)
class Lock:
    """The packages of a block on this machine.

    Attributes:
        requirements, constraints: They come from the block.
        built: The packages were installed into this set. It is None if this installation already has them.
        pins: Each is NAME==VERSION. A digest follows if the package was edited, or came from a URL or a path.
        digest: It covers the requirements and the packages' content, and is "" if there is nothing to send.
    """

    requirements: tuple[Requirement, ...]
    built: PackageSet | None
    pins: tuple[str, ...]
    digest: str
    constraints: tuple[Requirement, ...] = ()

    def archive(self, platform: str, scratch: str) -> Path:
        """Write the packages for a platform as a zip file into a directory.

        Raises:
            EnvironmentFailed: its wheels cannot be fetched.
            OSError, ValueError: files cannot be read or written; there is no such platform.
        """
        host = parse_platform(platform)
        root = Path(scratch, platform)
        root.mkdir(exist_ok=True)
        path = None if self.built is None else [self.built.packages]
        needed = distributions.closure(self.requirements, path, host, ENGINE)
        unmet = _broken(self.constraints, needed, host) + needed.unmet
        others = {canonicalize_name(one.name) for one in unmet}.difference(ENGINE)
        sent = {name: one for name, one in _sent(needed).items() if name not in others}
        files: dict[str, Path] = {}
        if others or needed.missing:  # that platform needs other versions, or further packages
            asked = distributions.applying(self.requirements, host) if others else needed.missing
            wanted = [str(one) for one in asked if canonicalize_name(one.name) not in ENGINE]
            pins = [f"{name}=={one.declared_version}" for name, one in sent.items()]
            pins += map(str, distributions.applying(self.constraints, host))
            install_without(wanted, pins, host, str(root / "more"))
            files |= distributions.files_below(root / "more")
        for name, one in sent.items():
            files |= files_for(one, platform, None, root / f"own-{name}")
        distributions.write_zip(files, root / "packages.zip")
        return root / "packages.zip"


def files_for(package: Installed, platform: str, others: list[str] | None, scratch: Path) -> dict[str, Path]:
    """Return the files of an installed package for a platform, by their path below site-packages.

    Args:
        platform: It describes the machine that lacks the package.
        others: That machine gets these packages anyway. Whatever else the wheel requires there is added. None
            means that the package is part of a lock, which has all requirements, and for which any copy is
            better than none.
        scratch: Downloads go to this path.

    Raises:
        EnvironmentFailed: a copy would not run there, and no wheel can be fetched.
        OSError, ValueError: files cannot be read; there is no such platform.
    """
    if package.is_pure:
        return _further_files(package, platform, others, scratch) | package.paths
    host = parse_platform(platform)
    runs = distributions.runs_on(package, host)
    is_built_here = "-linux_" in read_in(package.info, "WHEEL")
    is_alike = platform.split("-")[:3] == own_platform().split("-")[:3]  # a peer says if it does not import
    is_copyable = not package.is_condas and (runs or is_alike)
    is_own = package.is_local or package.digest != package.recorded_digest or bool(package.origin)
    if distributions.runs_on(package, None) or (is_copyable and (is_own or (runs and not is_built_here))):
        return package.paths
    if not package.version or " " in package.release or '"dir_info"' in package.origin:
        raise EnvironmentFailed("it was built here from its source")
    if (package.digest != package.recorded_digest or package.origin) and not package.is_condas:
        raise EnvironmentFailed("your copy is compiled for this platform, and is not the index's")
    try:
        fetched = distributions.install(["--no-deps", f"{package.name}=={package.release}"], scratch, host)
    except EnvironmentFailed:
        if (is_copyable and is_built_here) or (runs and others is None):  # it has no wheels
            return package.paths
        raise
    needed = distributions.closure([Requirement(package.name)], [str(fetched)], host)
    has = (*ENGINE, *(others or ()))
    more = [str(one) for one in needed.missing if others and canonicalize_name(one.name) not in has]
    install_without(more, [], host, f"{scratch}-more", has)
    return distributions.files_below(Path(f"{scratch}-more")) | distributions.files_below(fetched)


def _further_files(
    package: Installed, platform: str, others: list[str] | None, scratch: Path
) -> dict[str, Path]:
    """Return what a pure package requires only on another platform. It may well work without."""
    if others is None or "-" not in platform:  # one archive serves all platforms
        return {}
    host = parse_platform(platform)
    has = (*ENGINE, *others)
    names = package.needs_more_on(f"{host['system']}-{host['machine']}").difference(has)
    more = [
        str(one) for one in distributions.needs_of(package, "", host) if canonicalize_name(one.name) in names
    ]
    try:
        install_without(more, [], host, str(scratch), has)
    except EnvironmentFailed as error:
        warn(f"{package.name} requires {', '.join(more)} on {platform}, which cannot be fetched: {error}")
        return {}
    return distributions.files_below(scratch)


def _broken(
    constraints: Iterable[Requirement], needed: distributions.Closure, host: Platform | None = None
) -> list[Requirement]:
    """Return the constraints that the packages found do not meet."""
    return [
        one
        for one in distributions.applying(constraints, host)
        if (found := needed.found.get(canonicalize_name(one.name))) is not None
        and not one.specifier.contains(found.declared_version, prereleases=True)
    ]


@cache
def lock(block: str) -> Lock:
    """Return the packages of a block's TOML text, after installing them if need be.

    Raises:
        JobDefinitionError: the block is invalid, or its packages cannot be installed.
    """
    requirements, constraints, uv_settings = _parsed(block)
    built = None
    needed = distributions.closure(requirements, leaves=ENGINE)
    for wanted in filter(distributions.applying(requirements, None).__contains__, needed.unmet):
        if (name := str(canonicalize_name(wanted.name))) in ENGINE:
            raise JobDefinitionError(
                f"the job's script block asks for {wanted}, but jobs use the {name} that is installed with "
                f"ringreduce, {needed.found[name].declared_version}: change the block or install that version"
            )
    from_elsewhere = [one for one in requirements if one.url and not _came_from(one, needed)]
    if needed.missing or needed.unmet or from_elsewhere or _broken(constraints, needed):
        if sources := [name for name in _UV_SETTINGS if name in uv_settings]:
            raise JobDefinitionError(
                f"the job's script block has tool.uv.{sources[0]}, which ringreduce does not follow: "
                f"install its packages for {sys.executable}, or start the job with 'uv run'"
            )
        for name in uv_settings:
            warn(
                f"the job's script block has tool.uv.{name}, which ringreduce does not follow: "
                "start the job with 'uv run' to get the versions that uv chooses"
            )
        built = _built(requirements, list(map(str, constraints)))
        needed = distributions.closure(requirements, [built.packages], leaves=ENGINE)
    sent = _sent(needed).values()
    contents = [one.recorded_digest if one.record else "" for one in sent]
    own = [one for one in sent if one.origin or (one.record and one.digest != one.recorded_digest)]
    pins = [f"{one.name}=={one.declared_version}" + (f" {one.digest}" if one in own else "") for one in sent]
    is_sent = pins or any(one.marker for one in requirements)
    digest = _digest([PYTHON, *map(str, requirements + constraints), *pins, *contents]) if is_sent else ""
    return Lock(requirements, built, tuple(pins), digest, constraints)


def _parsed(block: str) -> tuple[tuple[Requirement, ...], tuple[Requirement, ...], list[str]]:
    """Return a block's requirements, its constraints, and the names of its other settings for uv."""
    try:
        table = tomllib.loads(block)
        texts = table.get("dependencies", [])
        python = table.get("requires-python", "")
        if not isinstance(texts, list) or not all(isinstance(text, str) for text in [*texts, python]):
            raise ValueError("dependencies must be a list of texts, and requires-python a text")
        requirements = tuple(sorted(map(Requirement, texts), key=str))
        running = ".".join(map(str, sys.version_info[:3]))
        if running not in SpecifierSet(python):
            warn(f"the job's script block asks for Python {python}; this is {running}")
        settings = dict(table.get("tool", {}).get("uv", {}))
        constraints = tuple(sorted(map(Requirement, settings.pop(_UV_CONSTRAINTS, ())), key=str))
        return requirements, constraints, list(settings)
    except (ValueError, AttributeError, TypeError) as error:
        raise JobDefinitionError(f"the job's script block is invalid: {str(error).splitlines()[0]}") from None


def _came_from(wanted: Requirement, needed: distributions.Closure) -> bool:
    """Whether a requirement with a URL is met; ringreduce counts from wherever it came."""
    name = canonicalize_name(wanted.name)
    if name in ENGINE or name not in needed.found:
        return True
    address = (wanted.url or "").removeprefix("git+").partition("#")[0].partition(".git@")[0]
    return address in needed.found[name].origin


def _sent(needed: distributions.Closure) -> dict[str, Installed]:
    return {name: one for name, one in needed.found.items() if name not in ENGINE and not one.is_editable}


def _built(requirements: Sequence[Requirement], constraints: Sequence[str]) -> PackageSet:
    texts = [str(one) for one in requirements if canonicalize_name(one.name) not in ENGINE]
    # The extras of ringreduce stand for their packages.
    of_engine = [one for one in requirements if canonicalize_name(one.name) in ENGINE]
    texts += map(str, distributions.closure(of_engine, [], leaves=ENGINE).missing)
    stamps = []
    for one in requirements:
        if (url := urlsplit(one.url or "")).scheme == "file":
            with suppress(OSError):  # the installer will report it
                stamps.append(str(os.stat(unquote(url.path)).st_mtime_ns))
    store = user_store()
    key = _digest([PYTHON, own_platform(), *sorted(texts), *stamps, *constraints])
    if (found := store.find(key)) is not None:
        return found
    names = ", ".join(dict.fromkeys(Requirement(text).name for text in texts))
    print(f"installing the job's packages: {names}", file=sys.stderr)
    try:
        return store.build(key, partial(install_without, texts, constraints, None))
    except (EnvironmentFailed, OSError) as error:
        reason = describe_os_error(error) if isinstance(error, OSError) else error
        raise JobDefinitionError(
            f"the packages of the job's script block cannot be installed: {reason}"
        ) from None


def install_without(
    requirements: Sequence[str],
    pins: Sequence[str],
    host: Platform | None,
    target: str,
    except_for: Sequence[str] = ENGINE,
) -> None:
    """Install requirements with their dependencies, except some installed ones, for a host or for here.

    Raises:
        EnvironmentFailed: with the last words of the installer.
    """
    if not requirements:
        return
    with TemporaryDirectory(prefix="ringreduce-lock-") as scratch:
        stand_ins = [f"{name} @ {_stand_in(name, Path(scratch)).as_uri()}" for name in except_for]
        constraints = Path(scratch, "constraints.txt")
        constraints.write_text("\n".join([*stand_ins, *pins]))
        distributions.install([f"--constraint={constraints}", *requirements], Path(target), host)
    for name in except_for:
        for path in Path(target).glob(f"{name.replace('-', '_')}-*.dist-info"):
            shutil.rmtree(path)


def _stand_in(name: str, directory: Path) -> Path:
    """Write a wheel without modules that has the name and version of an installed package."""
    version, name = metadata.version(name), name.replace("-", "_")
    path = directory / f"{name}-{version}-py3-none-any.whl"
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(path, "w") as wheel:
        wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/RECORD", "")
    return path


def _digest(texts: Iterable[str]) -> str:
    return blake2b("\n".join(texts).encode(), digest_size=16).hexdigest()
