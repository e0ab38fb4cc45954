"""What a host gets: this installation's ringreduce and the packages it needs, as one zip file.

Theory
------
Hosts get the versions that are installed here. A package whose wheel also runs on the host is copied from
this installation, which needs no index. Otherwise uv or pip fetches the host's wheel of the same version,
with this machine's package settings. ringreduce itself is always copied, also from an editable
installation. Its compiled core is optional, and a host of another platform ignores it.

The digest of the files names the environment on the host. So an unchanged installation is not sent again.
"""

from __future__ import annotations

import importlib.util
import json
import re
import shutil
import subprocess
import sys
import threading
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path

import xxhash
from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name

from p2p.errors import BadConfig
from p2p.hosts.agent import this_platform
from p2p.hosts.login import PYTHON, HostFailed
from p2p.transport.ssh import last_words

__all__ = ["Bundle", "Packages", "platform_tags"]

OWN_PACKAGES = ("membership", "mapreduce", "p2p", "ringreduce")
FETCH_LIMIT_S = 600.0
Platform = Mapping[str, str]  # see `this_platform`


@dataclass(frozen=True, slots=True)
class Bundle:
    """Files by their path below site-packages, and a digest of all of them."""

    files: Mapping[str, Path]
    digest: str


class Packages:
    """Makes each bundle once, for any number of threads.

    Args:
        more: requirements besides ringreduce. They must be installed here.
        scratch: a directory for downloads and zip files.

    Raises:
        BadConfig: a package is not installed, or cannot be copied.
    """

    def __init__(self, more: Iterable[str], scratch: Path) -> None:
        self._needed = _with_dependencies(["ringreduce", *more])
        self._own = _own_files(self._needed.pop("ringreduce"), scratch)
        self._scratch = scratch
        self._bundles: dict[tuple[str, ...], Bundle] = {}
        self._lock = threading.Lock()

    def bundle(self, host: Platform, *, copies_compiled: bool = True) -> Bundle:
        """Return the files for a host; without `copies_compiled`, all compiled packages are fetched.

        Raises:
            HostFailed: wheels are needed, and cannot be fetched.
        """
        usable = {"any"}
        if copies_compiled:
            usable.update(platform_tags(host))
            if host == this_platform():  # then what was compiled here should run, too
                usable.add(f"linux_{host['machine']}")
        copied = [one for one in self._needed.values() if one.files and usable & _tags_of(one)]
        fetched = [f"{one.name}=={one.version}" for one in self._needed.values() if one not in copied]
        key = (*fetched, *host.values()) if fetched else ()
        with self._lock:
            if key not in self._bundles:
                files = dict(self._own)
                for one in copied:
                    files |= _installed_files(one)
                if fetched:
                    files |= _files_below(_fetch(fetched, host, self._scratch / str(len(self._bundles))))
                self._bundles[key] = Bundle(files, _digest(files))
            return self._bundles[key]

    def archive(self, bundle: Bundle) -> Path:
        """Return a bundle's zip file."""
        path = self._scratch / f"{bundle.digest}.zip"
        with self._lock:
            if not path.exists():
                partial = path.with_suffix(".partial")
                with zipfile.ZipFile(
                    partial, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False
                ) as archive:
                    for name, source in bundle.files.items():
                        archive.write(source, name)
                partial.rename(path)
        return path


def platform_tags(host: Platform) -> list[str]:
    """Return the platform tags of the wheels that run on a host, best first (PEP 600 and PEP 656)."""
    machine = host["machine"]
    major, minor, *_ = (*map(int, re.findall(r"\d+", host["version"])), 0, 0)
    if host["system"] == "darwin":
        from packaging.tags import mac_platforms

        return list(mac_platforms((major, minor), machine))
    if host["system"] != "linux":
        return []
    if host["libc"] != "glibc":
        return [f"musllinux_1_{number}_{machine}" for number in (2, 1)]
    names = [f"manylinux_{major}_{number}" for number in range(minor, 4, -1)]
    return [f"{name}_{machine}" for name in (*names, "manylinux2014", "manylinux2010", "manylinux1")]


def _with_dependencies(requirements: Iterable[str]) -> dict[str, metadata.Distribution]:
    found: dict[str, metadata.Distribution] = {}
    seen: set[tuple[str, str]] = set()
    try:
        waiting = [Requirement(text) for text in requirements]
    except InvalidRequirement as error:
        raise BadConfig(f"--with takes the name of a package: {str(error).splitlines()[0]}") from None
    asked = list(waiting)
    while waiting:
        wanted = waiting.pop()
        name = canonicalize_name(wanted.name)
        try:
            one = found.setdefault(name, metadata.distribution(name))
        except metadata.PackageNotFoundError:
            raise BadConfig(
                f"hosts get their packages from here: install {name} for {sys.executable}"
            ) from None
        if wanted in asked and not wanted.specifier.contains(one.version, prereleases=True):
            raise BadConfig(f"hosts get the version installed here, {name} {one.version}, not {wanted}")
        origin = json.loads(one.read_text("direct_url.json") or "{}")
        if name != "ringreduce" and origin.get("dir_info", {}).get("editable"):
            raise BadConfig(f"{name} is installed as editable, and cannot be copied: install it without -e")
        for extra in ("", *wanted.extras):
            if (name, extra) not in seen:
                seen.add((name, extra))
                needs = map(Requirement, one.requires or ())
                waiting += [
                    need for need in needs if not need.marker or need.marker.evaluate({"extra": extra})
                ]
    return dict(sorted(found.items()))


def _tags_of(installed: metadata.Distribution) -> set[str]:
    tags = re.findall(r"(?m)^Tag: \S+-(\S+)", installed.read_text("WHEEL") or "")
    return {part for tag in tags for part in tag.split(".")}


def _own_files(installed: metadata.Distribution, scratch: Path) -> dict[str, Path]:
    description = scratch / "METADATA"
    description.write_text(installed.read_text("METADATA") or installed.read_text("PKG-INFO") or "", "utf-8")
    files = {f"ringreduce-{installed.version}.dist-info/METADATA": description}
    for package in OWN_PACKAGES:
        spec = importlib.util.find_spec(package)
        if spec is None or spec.origin is None:
            raise BadConfig(f"the package {package} is missing: install ringreduce again")
        below = _files_below(Path(spec.origin).parent)
        files |= {f"{package}/{name}": path for name, path in below.items() if not name.startswith("public/")}
    return files


def _installed_files(installed: metadata.Distribution) -> dict[str, Path]:
    listed = {one.as_posix(): Path(one.locate()) for one in installed.files or () if _is_sent(one.parts)}
    return {name: path for name, path in listed.items() if path.is_file()}


def _files_below(root: Path) -> dict[str, Path]:
    paths = {path.relative_to(root): path for path in root.rglob("*") if path.is_file()}
    return {name.as_posix(): path for name, path in paths.items() if _is_sent(name.parts)}


def _is_sent(parts: tuple[str, ...]) -> bool:
    """Leave out scripts and bytecode, and RECORD, which lists them: all hold paths of this machine."""
    is_record = parts[-1] == "RECORD" and parts[0].endswith(".dist-info")
    return parts[0] not in ("..", "/", "bin") and "__pycache__" not in parts and not is_record


def _digest(files: Mapping[str, Path]) -> str:
    digest = xxhash.xxh3_64(PYTHON.encode())
    for name, path in sorted(files.items()):
        digest.update(name.encode() + b"\0" + xxhash.xxh3_128_digest(path.read_bytes()))
    return str(digest.hexdigest())


def _fetch(pins: list[str], host: Platform, target: Path) -> Path:
    """Unpack the host's wheels into a directory, with uv or else with pip."""
    common = [
        "--quiet",
        "--no-deps",
        "--only-binary=:all:",
        f"--python-version={PYTHON}",
        f"--target={target}",
    ]
    commands = []
    if uv := shutil.which("uv"):
        commands.append([uv, "pip", "install", f"--python={sys.executable}", _uv_platform(host)])
    pip = [sys.executable, "-m", "pip"] if importlib.util.find_spec("pip") else [shutil.which("pip3") or ""]
    if pip[0] and (tags := platform_tags(host)):
        flags = ["--no-compile", "--retries=1", "--disable-pip-version-check"]
        commands.append([*pip, "install", *flags, *(f"--platform={tag}" for tag in tags)])
    reason = "neither uv nor pip is installed here"
    for command in commands:
        shutil.rmtree(target, ignore_errors=True)
        try:
            done = subprocess.run(
                [*command, *common, *pins],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=FETCH_LIMIT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            reason = f"no result within {FETCH_LIMIT_S:.0f} s"
            continue
        if done.returncode == 0:
            return target
        reason = last_words(done.stderr)
    described = " ".join(filter(None, host.values()))
    raise HostFailed(f"it needs wheels of {', '.join(pins)} for {described}, and fetching failed: {reason}")


def _uv_platform(host: Platform) -> str:
    machine = host["machine"].replace("arm64", "aarch64")
    if host["libc"] == "glibc":  # uv knows only some versions by name
        minor = int(host["version"].split(".")[1])
        known = max(one for one in (17, 28, *range(31, 41)) if one <= max(minor, 17))
        return f"--python-platform={machine}-manylinux_2_{known}"
    system = {"darwin": "apple-darwin", "linux": "unknown-linux-musl"}.get(host["system"], host["system"])
    return f"--python-platform={machine}-{system}"
