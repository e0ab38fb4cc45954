"""A Python of this machine's minor version for a host that has none, as one tar file.

Theory
------
Jobs travel as bytecode, so peers need the submitter's minor version. A CPython runs from any directory that
has `bin/python3` and the standard library in `lib/`, if the loader finds its shared libraries. So the archive
has these two, the installation's libraries that their binaries name, and the C headers. It has no packages.

This machine's own Python is offered first, because it needs no download. It may depend on libraries of this
system, and only a trial on the host can tell (`p2p.extensions.hosts.login`). The next offers are the
self-contained builds that uv and conda-forge have for the host's platform.
"""

from __future__ import annotations

import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import threading
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from mapreduce.packing.user_code.versions import PYTHON, Platform, own_platform, parse_platform
from mapreduce.system.commands import captured
from p2p.transport.ssh import last_words

FETCH_LIMIT_S = 1800.0
_UNUSED = re.compile(
    r"(site|dist)-packages|config-.*|test|idlelib|ensurepip|turtledemo|sitecustomize\.py|EXTERNALLY-MANAGED"
)
_LIBRARY = re.compile(rb"lib[\w.+-]{1,80}?\.(?:so[.\d]*|dylib)(?=\0)")
_CONDA_SYSTEMS = {"linux": "linux", "darwin": "osx"}


class NotAvailable(Exception):
    """An offer cannot be made; the text says why."""


class Pythons:
    """Makes each archive once, for any number of threads.

    Args:
        scratch: Downloads and archives go into this directory.
    """

    def __init__(self, scratch: Path) -> None:
        self._scratch = scratch
        self._made: dict[tuple[str, ...], Path | NotAvailable] = {}
        self._lock = threading.Lock()

    def offers(self, host: Platform) -> Iterator[tuple[str, Callable[[], Path]]]:
        """Yield each origin to try, with a function that returns its archive or raises `NotAvailable`."""
        own = parse_platform(own_platform())
        if all(own[key] == host[key] for key in ("system", "machine", "libc")):
            yield "this machine", partial(self._archive, ("own",), lambda _: Path(sys.base_prefix))
        for origin, fetch in (("uv", _fetch_with_uv), ("conda-forge", _fetch_with_conda)):
            yield origin, partial(self._archive, (origin, *host.values()), partial(fetch, host))

    def _archive(self, key: tuple[str, ...], obtain: Callable[[Path], Path]) -> Path:
        with self._lock:
            if key not in self._made:
                directory = Path(tempfile.mkdtemp(dir=self._scratch))
                try:
                    self._made[key] = pack(obtain(directory / "fetched"), directory / "python.tar.gz")
                except (NotAvailable, OSError) as error:
                    self._made[key] = NotAvailable(str(error))
            made = self._made[key]
        if isinstance(made, NotAvailable):
            raise made
        return made


def pack(prefix: Path, path: Path) -> Path:
    """Write the interpreter that is installed below `prefix` into an archive, and return its path."""
    program = prefix / f"bin/python{PYTHON}"
    landmark = next(prefix.glob(f"lib*/python{PYTHON}/os.py"), None)
    if landmark is None or not program.is_file():
        raise NotAvailable(f"{prefix} holds no complete Python {PYTHON}")
    headers = sorted(prefix.glob(f"include/python{PYTHON}/**/*.h"))  # to build the compiled core
    files = [*_files(landmark.parent), *headers]
    waiting = ["bin/python3", *(file.relative_to(prefix).as_posix() for file in files)]
    seen = set(waiting)
    with tarfile.open(path, "w:gz", compresslevel=3) as archive:
        while waiting:
            name = waiting.pop()
            source = program if name == "bin/python3" else prefix / name
            content = source.read_bytes()
            entry = tarfile.TarInfo(name)
            if source == program or re.search(r"\.(so[.\d]*|dylib)$", name):
                entry.mode = 0o755
                content = _relocated(content, prefix, name)
                named = {f"lib/{os.fsdecode(library)}" for library in _LIBRARY.findall(content)} - seen
                seen |= named
                if prefix != Path("/usr"):  # whose libraries are the system's, and belong to its libc
                    waiting += sorted(library for library in named if (prefix / library).is_file())
            entry.size = len(content)
            entry.mtime = int(source.stat().st_mtime)
            archive.addfile(entry, io.BytesIO(content))
    return path


def _files(library: Path) -> Iterator[Path]:
    for directory, folders, names in os.walk(library):
        if directory == str(library):
            folders[:] = [name for name in folders if not _UNUSED.fullmatch(name)]
            names[:] = [name for name in names if not _UNUSED.fullmatch(name)]
        folders[:] = [name for name in folders if name != "__pycache__"]
        yield from (path for name in names if (path := Path(directory, name)).is_file())


def _relocated(binary: bytes, prefix: Path, name: str) -> bytes:
    """Make an ELF file's search path for libraries relative, if it is `prefix/lib`, as pyenv builds them.

    `LD_LIBRARY_PATH` would do the same, but it would also reach the programs that tasks start.
    """
    absolute = os.fsencode(prefix / "lib")
    relative = os.fsencode(f"$ORIGIN/{os.path.relpath('lib', os.path.dirname(name))}")
    if not binary.startswith(b"\x7fELF") or len(relative) > len(absolute):
        return binary
    # The dynamic string table precedes the program's own strings. Slashes keep the length.
    pattern = rb"(?<=[\0:])%s(?=[\0:])" % re.escape(absolute)
    return re.sub(pattern, relative.ljust(len(absolute), b"/"), binary, count=1)


def _fetch_with_uv(host: Platform, target: Path) -> Path:
    uv = shutil.which("uv")
    if uv is None:
        raise NotAvailable("uv is not installed here")
    system = host["system"].replace("darwin", "macos")
    libc = "none"
    if system == "linux":
        libc = "gnu" if host["libc"] == "glibc" else "musl"
    wanted = f"cpython-{PYTHON}-{system}-{host['machine'].replace('arm64', 'aarch64')}-{libc}"
    variables = {"UV_PYTHON_INSTALL_DIR": str(target), "UV_PYTHON_BIN_DIR": str(target / "links")}
    _run([uv, "python", "install", "--quiet", "--color=never", wanted], variables)
    return next(target.glob(f"cpython-{PYTHON}.*"), target)


def _fetch_with_conda(host: Platform, target: Path) -> Path:
    # In a shell with conda or micromamba these names are functions, and variables name the programs.
    names = ("micromamba", os.environ.get("MAMBA_EXE"), "mamba", "conda", os.environ.get("CONDA_EXE"))
    program = next(filter(None, (shutil.which(name) for name in names if name)), None)
    if program is None:
        raise NotAvailable("neither micromamba nor conda is installed here")
    if host["system"] not in _CONDA_SYSTEMS or (host["system"] == "linux" and host["libc"] != "glibc"):
        raise NotAvailable("it has no Python for this platform")
    variables = {
        "CONDA_SUBDIR": f"{_CONDA_SYSTEMS[host['system']]}-{host['machine'].replace('x86_64', '64')}",
        "CONDA_OVERRIDE_GLIBC" if host["libc"] else "CONDA_OVERRIDE_OSX": host["version"],
    }
    for prefix in ("CONDA", "MAMBA"):  # installing pip would run the host's Python here
        variables |= {f"{prefix}_ADD_PIP_AS_PYTHON_DEPENDENCY": "false", f"{prefix}_REGISTER_ENVS": "false"}
    options = ["--yes", "--quiet", "--override-channels", "--channel=conda-forge", f"--prefix={target}"]
    _run([program, "create", *options, f"python={PYTHON}"], variables)
    return target


def _run(command: list[str], variables: dict[str, str]) -> None:
    try:
        done = captured(command, FETCH_LIMIT_S, env=os.environ | variables)
    except subprocess.TimeoutExpired:
        raise NotAvailable(f"no result within {FETCH_LIMIT_S:.0f} s") from None
    if done.returncode:
        raise NotAvailable(last_words(done.stderr or done.stdout) or f"exit code {done.returncode}")
