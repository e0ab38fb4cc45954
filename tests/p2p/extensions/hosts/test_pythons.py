"""Which Python a host without ours is offered, and what its archive holds."""

from __future__ import annotations

import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from mapreduce.packing.user_code.versions import PYTHON
from p2p.extensions.hosts.pythons import NotAvailable, Pythons, pack

OTHER = {"system": "linux", "machine": "riscv64", "libc": "glibc", "version": "2.28"}
LIBRARY = f"lib/python{PYTHON}"
INSTALL = (
    f'mkdir -p "$to/bin" "$to/{LIBRARY}"; echo "$what" >"$to/bin/python{PYTHON}"; : >"$to/{LIBRARY}/os.py"'
)
INSTALLERS = {
    "uv": f"for what; do :; done; to=$UV_PYTHON_INSTALL_DIR/cpython-{PYTHON}.9-x; {INSTALL}",
    "micromamba": f'to=${{6#--prefix=}} what="$7 $CONDA_SUBDIR $CONDA_OVERRIDE_GLIBC"; {INSTALL}',
}


def contents(path: Path) -> dict[str, bytes]:
    with tarfile.open(path) as archive:
        return {one.name: archive.extractfile(one).read() for one in archive}


def test_an_archive_has_the_libraries_that_binaries_name_and_no_packages(tmp_path: Path) -> None:
    files = {
        f"bin/python{PYTHON}": f"\x7fELF\0libpython.so.1.0\0libc.so.6\0{tmp_path}/lib\0",
        f"{LIBRARY}/os.py": "",
        f"{LIBRARY}/lib-dynload/_ssl.so": "\0libssl.so.3\0",
        "lib/libpython.so.1.0": "",
        "lib/libssl.so.3": "\0libssl.so.3\0libcrypto.so.3\0",
        "lib/libcrypto.so.3": "",
    }
    unused = ("lib/libmkl.so", f"{LIBRARY}/site-packages/a.py", f"{LIBRARY}/json/__pycache__/a.pyc")
    for name, text in (files | dict.fromkeys(unused, "")).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    packed = contents(pack(tmp_path, tmp_path / "python.tgz"))
    program = packed.pop("bin/python3")
    assert packed.keys() == files.keys() - {f"bin/python{PYTHON}"}
    assert (b"\0$ORIGIN/../lib/" in program, len(program)) == (True, len(files[f"bin/python{PYTHON}"]))


def test_a_host_of_another_platform_is_offered_what_uv_and_conda_fetch_for_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    for name, script in INSTALLERS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / name).chmod(0o755)
    offered = {
        origin: contents(make())["bin/python3"].decode() for origin, make in Pythons(tmp_path).offers(OTHER)
    }
    assert offered == {
        "uv": f"cpython-{PYTHON}-linux-riscv64-gnu\n",
        "conda-forge": f"python={PYTHON} linux-riscv64 2.28\n",
    }
    (tmp_path / "uv").write_text("#!/bin/sh\necho no network >&2; exit 1\n")
    with pytest.raises(NotAvailable, match="no network"):
        next(Pythons(tmp_path).offers(OTHER))[1]()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_this_python_runs_from_another_directory_without_its_installation(tmp_path: Path) -> None:
    subprocess.run(
        ["tar", "-xzf", pack(Path(sys.base_prefix), tmp_path / "python.tgz")], cwd=tmp_path, check=True
    )
    code = "import os, ssl, sqlite3; print(os.__file__, open('/proc/self/maps').read())"
    used = subprocess.check_output([tmp_path / "bin/python3", "-Ic", code], text=True, env={})
    assert used.startswith(str(tmp_path))
    assert sys.base_prefix == "/usr" or f" {sys.base_prefix}/" not in used
