"""Nothing private leaves this machine unnoticed."""

from __future__ import annotations

import os
import tarfile
from pathlib import Path

import pytest

from mapreduce.errors import JobDefinitionError, UsageError
from mapreduce.extensions.each_and_launch.mentions import mentions_of
from mapreduce.extensions.streaming.shipping import JobFiles
from mapreduce.packing.specs.bundling import bundle, unbundle
from mapreduce.packing.specs.shipments import Shipment
from mapreduce.packing.user_code.by_reference import packed_value
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.imported_names import computes_imports
from mapreduce.packing.user_code.side_directories import pack_directory
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.warning_lines import forget_warnings

PROJECT = {
    "shop/__init__.py": "",
    "shop/prices.csv": "1",
    "shop/keys/prod.env": "made up",
    "rollout/push.py": "",
    "rollout/id_key": "made up",
    "plugin_loader.py": "from importlib import import_module as load",
    "job.py": "import shop",
}


@pytest.fixture(autouse=True)
def _project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, text in PROJECT.items():
        path = tmp_path / "project" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    forget_warnings()


def job_file() -> Code:
    return Code(job=b"", file=os.path.abspath("job.py"), sys_path=(os.getcwd(),))


def sent_with(body: str) -> set[str]:
    """Return the files that travel with a notebook's function."""
    names = {"__name__": "__main__"}
    exec(f"def function(name): {body}", names)
    return set(Shipment(Code(job=packed_value(names["function"]), sys_path=(os.getcwd(),))).code.files)


@pytest.mark.parametrize("body", ["rollout = 1", "return 'rollout'", "name.rollout", "return 'rollout.log'"])
def test_a_folder_that_is_only_mentioned_stays(body: str) -> None:
    assert not sent_with(body)


@pytest.mark.parametrize(
    "body",
    [
        "from rollout import push",
        "__import__('rollout.' + name)",
        "exec(f'from rollout import {name}')",
        "import plugin_loader; plugin_loader.load(name, 'rollout')",
        "from importlib import resources; resources.files('rollout')",
        "name.instantiate('rollout.push:main')",
    ],
)
def test_a_folder_that_the_job_may_import_travels(body: str) -> None:
    assert "rollout/push.py" in sent_with(body)


@pytest.mark.parametrize("source", [b"exec(text)", b"resources.files(name)", b"runpy.run_path(name)"])
def test_a_source_may_compute_imports_without_importlib(source: bytes) -> None:
    assert computes_imports(b"", [b"pass", source])


def test_a_single_module_travels_for_a_library_that_imports_it_by_name() -> None:
    Path("site_settings.py").touch()
    Path("ledgers").mkdir()
    Path("ledgers/load.py").touch()
    assert sent_with("name.configure('site_settings', 'ledgers')") == {"site_settings.py"}


def test_a_folder_with_the_name_of_an_imported_library_stays() -> None:
    os.rename("rollout", "secrets")
    assert not sent_with("import secrets")


@pytest.mark.parametrize(
    "pattern", ["*.env", "keys", "keys/", "shop/keys/*", "shop/**/prod.*", "./shop/keys"]
)
def test_an_excluded_file_stays_and_its_package_travels(pattern: str) -> None:
    Path("ringreduce.toml").write_text(f"exclude = ['{pattern}', 'project', '/prices.csv']")
    expected = ["job.py", "shop/__init__.py", "shop/prices.csv"]
    assert list(bundle(job_file()).files) == list(Shipment(job_file()).code.files) == expected


def test_exclude_holds_for_side_folders_and_streaming(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "*.env")
    Path("shop/alias").symlink_to("keys/prod.env")
    pack_directory("shop", "shop", "side.tar")
    with tarfile.open("side.tar") as archive:
        assert sorted(archive.getnames()) == [".", "./__init__.py", "./keys", "./prices.csv"]
    files = JobFiles(["shop"], [], remote=True)
    files.command("python job.py shop/keys/prod.env")
    assert sorted(files.side_files) == ["job.py", "shop/__init__.py", "shop/prices.csv"]


def test_the_variable_adds_to_the_patterns_of_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("ringreduce.toml").write_text("exclude = ['a']")
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "b, c")
    assert Exclusions().patterns == ["a", "b", "c"]


@pytest.mark.parametrize("value", ["3", "[3]", "['!a']", "['job.py']"])
def test_an_exclude_that_cannot_be_followed_is_refused(value: str) -> None:
    Path("ringreduce.toml").write_text(f"exclude = {value}")
    with pytest.raises((UsageError, JobDefinitionError), match="exclude"):
        bundle(job_file())


def test_only_the_owner_can_read_a_copy() -> None:
    unbundle(bundle(job_file()), "copy")
    assert os.stat("copy/shop/prices.csv").st_mode & 0o777 == 0o600


@pytest.mark.parametrize(
    ("command", "text", "is_sent"),
    [
        ("grep -f file", "Never commit the env CLOUD_KEY", False),
        ("envsubst <file", "key: ${CLOUD_KEY}", True),
        ("awk -f file", '{ print ENVIRON["CLOUD_KEY"] }', True),
        ("jq -f file", "$ENV.CLOUD_KEY", True),
        ("bash -e file", "printenv CLOUD_KEY", True),
    ],
)
def test_a_file_sends_a_variable_only_if_it_may_read_it(
    command: str, text: str, is_sent: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CLOUD_KEY", "made up")
    Path("file").write_text(text)
    assert ("CLOUD_KEY" in mentions_of(command).variables) == is_sent
