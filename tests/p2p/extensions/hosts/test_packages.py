"""Which files a host gets."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce.packing.user_code.distributions import platform_tags
from p2p.errors import BadConfig
from p2p.extensions.hosts import packages
from p2p.extensions.hosts.agent import this_platform
from p2p.extensions.hosts.packages import Packages

OTHER = {"system": "linux", "machine": "riscv64", "libc": "glibc", "version": "2.28"}


def test_a_host_takes_wheels_for_its_own_glibc_and_older_ones() -> None:
    tags = platform_tags(OTHER)
    assert (tags[0], "manylinux_2_17_riscv64" in tags) == ("manylinux_2_28_riscv64", True)
    assert "manylinux_2_29_riscv64" not in tags


@pytest.mark.parametrize(
    ("name", "complaint"),
    [("no-such-thing", "install no-such-thing"), ("click<1", "version installed here"), ("-r x", "name of")],
)
def test_only_installed_packages_can_be_sent(name: str, complaint: str, tmp_path: Path) -> None:
    with pytest.raises(BadConfig, match=complaint):
        Packages([name], tmp_path)


@pytest.mark.slow
def test_only_compiled_packages_for_another_platform_are_fetched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetched: list[str] = []
    monkeypatch.setattr(packages, "_fetch", lambda pins, _host, target: fetched.extend(pins) or target)
    source = Packages(["pytest"], tmp_path)
    same = source.bundle(this_platform())
    assert {"ringreduce/__init__.py", "zmq/__init__.py", "pluggy/__init__.py"} <= same.files.keys()
    assert fetched == []
    other = source.bundle(OTHER)
    assert f"pyzmq=={packages.metadata.version('pyzmq')}" in fetched
    assert ("click/__init__.py" in other.files, "zmq/__init__.py" in other.files) == (True, False)
    assert other.digest != same.digest


@pytest.mark.slow
def test_editable_packages_are_left_to_jobs_and_what_conda_built_is_fetched(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tag = (platform_tags(this_platform()) or ["none"])[0]
    described = {
        "shop": {"direct_url.json": '{"dir_info": {"editable": true}}', "METADATA": "Requires-Dist: fast\n"},
        "fast": {"INSTALLER": "conda", "WHEEL": f"Tag: cp3-cp3-{tag}", "RECORD": "fast.so,,"},
    }
    for name, files in described.items():
        files["METADATA"] = f"Name: {name}\nVersion: 1\n{files.get('METADATA', '')}"
        (tmp_path / f"{name}-1.dist-info").mkdir()
        for file, text in files.items():
            (tmp_path / f"{name}-1.dist-info" / file).write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    fetched: list[str] = []
    monkeypatch.setattr(packages, "_fetch", lambda pins, _host, target: fetched.extend(pins) or target)
    monkeypatch.setattr(packages, "_digest", lambda _files: "")
    source = Packages(["shop"], tmp_path)
    source.bundle(this_platform())
    assert (source.editable, "fast==1" in fetched, "shop==1" in fetched) == (["shop"], True, False)


@pytest.mark.slow
def test_requirements_count_as_they_hold_on_the_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    needs = "Requires-Dist: gpulibs>1; platform_machine == 'riscv64'\n"
    needs += "Requires-Dist: cocoa; platform_machine != 'riscv64'"
    for name, head in {"fitter": needs, "cocoa": ""}.items():
        (tmp_path / f"{name}-1.dist-info").mkdir()
        (tmp_path / f"{name}-1.dist-info/METADATA").write_text(f"Name: {name}\nVersion: 1\n{head}")
    monkeypatch.syspath_prepend(tmp_path)
    fetched: list[str] = []
    monkeypatch.setattr(packages, "_fetch", lambda pins, _host, target: fetched.extend(pins) or target)
    monkeypatch.setattr(packages, "install_without", lambda wanted, *_: fetched.extend(wanted))
    monkeypatch.setattr(packages, "_digest", lambda _files: "")
    Packages(["fitter"], tmp_path).bundle(OTHER)
    assert {"fitter==1", "gpulibs>1", "cocoa==1"}.intersection(fetched) == {"fitter==1", "gpulibs>1"}
