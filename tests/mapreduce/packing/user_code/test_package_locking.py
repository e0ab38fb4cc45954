"""From a script block to the packages of this machine and of others."""

from __future__ import annotations

import os
import shutil
import sys
import zipfile
from importlib import metadata
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.errors import EnvironmentFailed, JobDefinitionError
from mapreduce.packing.specs import environments
from mapreduce.packing.specs.environments import version_of
from mapreduce.packing.user_code import distributions
from mapreduce.packing.user_code.environment import Environment, of_file, script_block
from mapreduce.packing.user_code.package_locking import lock
from mapreduce.packing.user_code.versions import own_platform
from mapreduce.packing.user_code.whose_code import places_of
from tests.wheels import only_index, write_wheel


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name, text in only_index(tmp_path / "index").items():
        monkeypatch.setenv(name, text)
    lock.cache_clear()
    return tmp_path / "index"


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("#!/bin/python\r\n# /// script\r\n# a = 1\r\n#\r\n# ///\r\n# more\r\n", "a = 1\n"),
        ("# /// script\n# a = '''\n# ///\n# '''\n# ///\n", "a = '''\n///\n'''"),
        ("# /// script\n# a = 1\nx = 1\n# ///\n", ""),
        ("# /// other\n# a = 1\n# ///\n", ""),
    ],
)
def test_a_block_is_read_as_pep_723_says(source: str, expected: str, tmp_path: Path) -> None:
    (tmp_path / "job.py").write_text(source)
    assert script_block(str(tmp_path / "job.py")) == expected


@pytest.mark.usefixtures("index")
def test_installed_packages_are_the_lock_if_they_satisfy_the_block() -> None:
    locked = lock('dependencies = ["ringreduce", "msgpack", "pluggy", "absent; python_version < \'3\'"]')
    assert (locked.built, locked.pins) == (None, (f"pluggy=={metadata.version('pluggy')}",))
    assert lock('dependencies = ["ringreduce"]').digest == ""


@pytest.mark.usefixtures("index")
@pytest.mark.parametrize(
    ("block", "complaint"),
    [
        ("dependencies = 'x'", "list of texts"),
        ("dependencies = [", "invalid"),
        ("dependencies = ['--index-url=x']", "invalid"),
        ("dependencies = ['ringreduce>99']", "installed with ringreduce"),
        ("dependencies = ['private']\n[tool.uv.sources]\nprivate = {path = '.'}", "does not follow"),
    ],
)
def test_a_block_that_cannot_be_followed_is_refused(block: str, complaint: str) -> None:
    with pytest.raises(JobDefinitionError, match=complaint):
        lock(block)


@pytest.mark.usefixtures("index")
@pytest.mark.parametrize("wanted", ["pluggy>999", "ringreduce>999", "no requirement"])
def test_a_job_whose_block_cannot_be_followed_is_refused(
    wanted: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def offline(*_arguments: object) -> None:
        raise EnvironmentFailed("no network")

    monkeypatch.setattr("mapreduce.packing.user_code.distributions.install", offline)
    (tmp_path / "job.py").write_text(f"# /// script\n# dependencies = ['{wanted}']\n# ///\n")
    with pytest.raises(JobDefinitionError, match="script block"):
        of_file(str(tmp_path / "job.py"))


def test_a_module_has_the_version_of_its_distribution_whatever_that_is_called() -> None:
    assert (version_of("zmq"), version_of("no_such_module")) == (metadata.version("pyzmq"), "")


@pytest.mark.slow
@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_another_platform_gets_its_own_wheels_and_dependencies_but_never_ringreduce(
    installer: str, index: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if installer == "pip":
        monkeypatch.setattr(shutil, "which", lambda _name: None)
    elif shutil.which("uv"):
        monkeypatch.delenv("PIP_NO_INDEX")
        monkeypatch.setattr(distributions, "PathFinder", SimpleNamespace(find_spec=lambda _name: None))
        monkeypatch.setattr(shutil, "which", {"uv": shutil.which("uv")}.get)
    else:
        pytest.skip("uv is not installed")
    here = os.uname().machine
    other = "aarch64" if here != "aarch64" else "x86_64"
    write_wheel(index, "top", "1", "compiled", "ringreduce", f"helper; platform_machine == '{other}'")
    write_wheel(index, "ringreduce", "99")
    write_wheel(index, "helper", "1")
    write_wheel(index, "compiled", "1", tag=f"py3-none-linux_{here}", says="here")
    for version in "12":
        write_wheel(
            index, "compiled", version, tag=f"py3-none-manylinux2014_{other}", says=f"there {version}"
        )
    locked = lock('dependencies = ["top"]')
    assert locked.pins == ("compiled==1", "top==1")

    def modules(platform: str) -> dict[str, str]:
        with zipfile.ZipFile(locked.archive(platform, str(tmp_path))) as archive:
            names = [name for name in archive.namelist() if name.endswith(".py")]
            return {name.split("/")[0]: archive.read(name).decode().split("'")[1] for name in names}

    assert modules(own_platform()) == {"top": "1", "compiled": "here"}
    assert modules(f"linux-{other}-glibc-2.28") == {"top": "1", "compiled": "there 1", "helper": "1"}
    with pytest.raises(EnvironmentFailed, match="compiled"):
        modules("linux-s390x-glibc-2.28")


@pytest.mark.slow
def test_uvs_constraints_are_followed_and_its_other_settings_are_named(
    index: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for version in ("1.0", "2.0"):
        write_wheel(index, "tiny", version)
    settings = "[tool.uv]\nconstraint-dependencies = ['tiny<2']\nresolution = 'lowest'"
    assert lock(f"dependencies = ['tiny']\n{settings}").pins == ("tiny==1.0",)
    assert "tool.uv.resolution, which ringreduce does not follow" in capsys.readouterr().err


@pytest.mark.slow
def test_another_platform_gets_the_version_that_the_block_asks_for_there(index: Path, tmp_path: Path) -> None:
    for version in ("1.0", "2.0"):
        write_wheel(index, "tiny", version)
    needs = ["tiny==1.0; platform_machine != 's390x'", "tiny==2.0; platform_machine == 's390x'"]
    archive = lock(f"dependencies = {needs}").archive("linux-s390x-glibc-2.28", str(tmp_path))
    assert b"2.0" in zipfile.ZipFile(archive).read("tiny/__init__.py")


@pytest.mark.usefixtures("index")
def test_our_versions_do_not_serve_a_processor_that_needs_more(monkeypatch: pytest.MonkeyPatch) -> None:
    needs = ["pluggy", "tiny; platform_machine == 's390x'"]
    plain, marked = (
        environments.described(Environment(block=f"dependencies = {one}"), ()) for one in (needs[:1], needs)
    )
    assert environments.is_installed_here(marked)
    monkeypatch.setattr("mapreduce.packing.user_code.versions.own_platform", lambda: "linux-s390x-glibc-2.28")
    assert environments.is_installed_here(plain)
    assert not environments.is_installed_here(marked)


def test_an_edited_package_is_sent_anew_also_to_peers_with_its_version(
    index: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_wheel(index, "patched", "1")
    locks = []
    for name, source in ("before", "SAYS = '1'\n"), ("after", "SAYS = 'edited'\n"):
        shutil.unpack_archive(index / "patched-1-py3-none-any.whl", tmp_path / name, "zip")
        (tmp_path / name / "patched/__init__.py").write_text(source)
        monkeypatch.syspath_prepend(tmp_path / name)
        locks.append(lock.__wrapped__('dependencies = ["patched"]'))
    assert locks[0].digest != locks[1].digest
    assert locks[0].pins == ("patched==1",) != locks[1].pins


@pytest.mark.parametrize("rest", ["\n# a = 1\n# ///", "#a = 1\n# ///", "# a = 1"])
def test_a_malformed_block_is_ignored_with_a_warning(tmp_path, capsys, rest) -> None:
    (tmp_path / "job.py").write_text(f"# /// script\n{rest}\n")
    assert script_block(str(tmp_path / "job.py")) == ""
    assert "script block is ignored" in capsys.readouterr().err


def test_looking_for_pip_wakes_no_finder_of_the_users_process(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[str] = []
    finder = SimpleNamespace(find_spec=lambda name, *_: asked.append(name))
    monkeypatch.delitem(sys.modules, "pip", raising=False)
    monkeypatch.setattr(sys, "meta_path", [finder, *sys.meta_path])
    monkeypatch.setattr(distributions, "captured", lambda *_: SimpleNamespace(returncode=0))
    distributions.install(["anything"], tmp_path / "packages")
    places_of("pip")
    assert "pip" not in asked
