"""What a host gets: this installation's ringreduce and the packages it needs, as one zip file.

Theory
------
Hosts get the versions that are installed here. A package whose wheel also runs on the host is copied from
this installation, which needs no index. Otherwise uv or pip fetches the host's wheel of the same version,
with this machine's package settings. Requirements count as they hold on the host, so what only its platform
needs is fetched too, such as the CUDA libraries of a Mac's PyTorch. ringreduce itself is always copied, also
from an editable installation. A host that cannot load its compiled core builds one (see `compiling`).

The digest of the files names the environment on the host. So an unchanged installation is not sent again.
"""

from __future__ import annotations

import importlib.util
import sys
import threading
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

import xxhash
from packaging.requirements import InvalidRequirement, Requirement

from mapreduce.errors import EnvironmentFailed
from mapreduce.packing.user_code.distributions import (
    Closure,
    closure,
    files_below,
    install,
    runs_on,
    write_zip,
)
from mapreduce.packing.user_code.installed import Installed
from mapreduce.packing.user_code.package_locking import install_without
from mapreduce.packing.user_code.versions import PYTHON, Platform
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES
from mapreduce.system.warning_lines import warn
from p2p.errors import BadConfig
from p2p.extensions.hosts.login import HostFailed


@dataclass(frozen=True, slots=True)
class Bundle:
    """Files by their path below site-packages, and a digest of all of them."""

    files: Mapping[str, Path]
    digest: str


class Packages:
    """Makes each bundle once, for any number of threads.

    Args:
        more: These are requirements besides ringreduce. They must be installed here.
        scratch: Downloads and archives go into this directory.

    Attributes:
        editable: These packages are left out. Their files are source code, which each job brings itself.

    Raises:
        BadConfig: a package is not installed.
    """

    def __init__(self, more: Iterable[str], scratch: Path) -> None:
        self._asked = _parsed(["ringreduce", *more])
        here = _with_dependencies(self._asked)
        self._own = _own_files(here.pop("ringreduce"), scratch)
        self.editable = [name for name, one in here.items() if one.is_editable]
        self._scratch = scratch
        self._bundles: dict[tuple[str, ...], Bundle] = {}
        self._lock = threading.Lock()

    def bundle(self, host: Platform, *, copies_compiled: bool = True) -> Bundle:
        """Return the files for a host; without `copies_compiled`, all compiled packages are fetched.

        Raises:
            HostFailed: wheels are needed, and cannot be fetched.
        """
        needed = closure(self._asked, host=host)
        copied = [one for one in _sent(needed) if runs_on(one, host if copies_compiled else None)]
        # Conda's builds need its libraries. Without an index they are copied anyway: some need none.
        wheels = [one for one in copied if runs_on(one, None) or not one.is_condas]
        if wheels != copied:
            try:
                return self._bundle(host, needed, wheels)
            except HostFailed as error:
                warn(f"packages that conda built are copied, and may not import on a host: {error}")
        return self._bundle(host, needed, copied)

    def _bundle(self, host: Platform, needed: Closure, copied: list[Installed]) -> Bundle:
        others = [one for one in _sent(needed) if one not in copied]
        fetched = [f"{one.name}=={one.declared_version}" for one in others]
        further = sorted(set(map(str, needed.missing)))
        key = tuple(one.name for one in copied)
        if fetched or further:
            key += (*fetched, *further, *host.values())
        with self._lock:
            if key not in self._bundles:
                target = self._scratch / str(len(self._bundles))
                files = _further_files(further, list(needed.found), host, target.with_suffix(".further"))
                files |= self._own
                for one in copied:
                    files |= one.paths
                if fetched:
                    files |= files_below(_fetch(fetched, host, target))
                self._bundles[key] = Bundle(files, _digest(files))
            return self._bundles[key]

    def archive(self, bundle: Bundle) -> Path:
        """Return a bundle's zip file."""
        path = self._scratch / f"{bundle.digest}.zip"
        with self._lock:
            if not path.exists():
                partial = path.with_suffix(".partial")
                write_zip(bundle.files, partial)
                partial.rename(path)
        return path


def _parsed(requirements: Iterable[str]) -> list[Requirement]:
    try:
        return [Requirement(text) for text in requirements]
    except InvalidRequirement as error:
        raise BadConfig(f"--with takes the name of a package: {str(error).splitlines()[0]}") from None


def _with_dependencies(asked: list[Requirement]) -> dict[str, Installed]:
    needed = closure(asked)
    for wanted in needed.missing:
        raise BadConfig(f"hosts get their packages from here: install {wanted.name} for {sys.executable}")
    for wanted in needed.unmet:
        if wanted in asked:
            version = metadata.version(wanted.name)
            raise BadConfig(f"hosts get the version installed here, {wanted.name} {version}, not {wanted}")
    return needed.found


def _sent(needed: Closure) -> list[Installed]:
    return [one for name, one in needed.found.items() if name != "ringreduce" and not one.is_editable]


def _further_files(requirements: list[str], has: list[str], host: Platform, target: Path) -> dict[str, Path]:
    """Fetch what only the host's platform requires. Many jobs run without, so a failure is a warning."""
    try:
        install_without(requirements, [], host, str(target), has)
    except EnvironmentFailed as error:
        warn(f"hosts of {host['system']} also need {', '.join(requirements)}, and fetching failed: {error}")
        return {}
    return files_below(target)


def _own_files(installed: Installed, scratch: Path) -> dict[str, Path]:
    description = scratch / "METADATA"
    description.write_text(f"{installed.head}\n", "utf-8")
    files = {f"ringreduce-{installed.declared_version}.dist-info/METADATA": description}
    for package in OUR_PACKAGES:
        spec = importlib.util.find_spec(package)
        if spec is None or spec.origin is None:
            raise BadConfig(f"the package {package} is missing: install ringreduce again")
        below = files_below(Path(spec.origin).parent)
        files |= {f"{package}/{name}": path for name, path in below.items() if not name.startswith("public/")}
    return files


def _digest(files: Mapping[str, Path]) -> str:
    digest = xxhash.xxh3_64(PYTHON.encode())
    for name, path in sorted(files.items()):
        digest.update(name.encode() + b"\0" + xxhash.xxh3_128_digest(path.read_bytes()))
    return str(digest.hexdigest())


def _fetch(pins: list[str], host: Platform, target: Path) -> Path:
    """Unpack the host's wheels into a directory, with uv or else with pip."""
    try:
        return install(["--no-deps", *pins], target, host)
    except EnvironmentFailed as error:
        described = " ".join(filter(None, host.values()))
        raise HostFailed(
            f"it needs wheels of {', '.join(pins)} for {described}, and fetching failed: {error}"
        ) from None
