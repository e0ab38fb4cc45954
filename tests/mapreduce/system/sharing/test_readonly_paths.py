"""The option `readonly`, alone and beside `share`."""

import os

import pytest

from mapreduce.errors import UsageError
from mapreduce.system import next_command
from mapreduce.system.next_command import Options
from mapreduce.system.sharing import share_advice, share_errors
from mapreduce.system.sharing.paths import shared_paths
from mapreduce.system.sharing.readonly_paths import configured_readonly, readonly_paths, with_readonly


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return tmp_path / "project"


def joined(share, readonly):
    return with_readonly(shared_paths(share), readonly_paths(readonly))


def test_a_read_only_folder_in_a_shared_one_is_seen_but_does_not_come_home():
    shared = joined(".", "data")
    assert shared.covers("data/a")
    assert not shared.copies_back("data/a")
    assert shared.copies_back("out/a")


@pytest.mark.parametrize("share", [["work/data/out"], [".", "work/data/out"], ["work", "work/data/out"]])
def test_a_shared_folder_in_a_read_only_one_comes_home(share):
    shared = joined(share, "work/data")
    assert shared.holes == ("work/data/out",)
    assert shared.copies_back("work/data/out/a")
    assert shared.is_readonly("work/data/a")


def test_a_read_only_folder_outside_the_project_is_a_place(project):
    shared = joined("out", "../sets")
    assert shared.given == ("out",)
    assert shared.given_readonly == (str(project.parent / "sets"),)
    assert shared.is_readonly(shared.name_of(str(project.parent / "sets/a")))


def test_a_read_only_project_has_a_name():
    shared = joined("out", ".")
    assert shared.readonly == (shared.project_name,)
    assert list(map(shared.shown, shared.holes)) == ["out"]


@pytest.mark.parametrize(
    ("share", "readonly", "words"),
    [
        ("data", "data", "data is read-only and is shared"),
        (".", ".", "read-only and is shared"),
        ("data/out", ["data", "data/out/in"], "data/out/in is read-only and is in the shared data/out"),
        ("data/*.json", "data", "cannot take the pattern"),
        ([], "data/*.csv", "takes no pattern .* name 'data'"),
        ([], "/etc", "the system's"),
    ],
)
def test_what_is_unclear_is_refused(share, readonly, words):
    with pytest.raises(UsageError, match=words):
        joined(share, readonly)


def test_the_variable_overrides_the_settings_file(project, monkeypatch):
    (project / "ringreduce.toml").write_text('readonly = ["data"]')
    assert configured_readonly().readonly == ("data",)
    monkeypatch.setenv("RINGREDUCE_READONLY", "a, b")
    assert configured_readonly().readonly == ("a", "b")
    monkeypatch.setenv("RINGREDUCE_READONLY", "")
    assert configured_readonly().is_empty


@pytest.mark.parametrize(
    ("given", "advised", "command"),
    [
        (["--share", "data"], Options(readonly=("data",)), "rr --readonly data x.py"),
        (["--readonly=data"], Options(share=("data",)), "rr --share data x.py"),
        (["--readonly", "data"], Options(share=("data/out",)), "rr --readonly data --share data/out x.py"),
        (["--readonly", "./data/"], Options(share=("data",)), "rr --share data x.py"),
        (["--readonly=" + "../" * 99 + "data"], Options(share=("/data",)), "rr --share /data x.py"),
    ],
)
def test_an_advised_command_never_gives_a_path_both_ways(monkeypatch, given, advised, command):
    monkeypatch.setattr("sys.orig_argv", ["python", "x.py"])
    next_command.remember(["rr", *given])
    try:
        assert next_command.command_with(advised) == command
    finally:
        next_command.remember(())


def test_the_error_of_a_call_ends_with_the_next_command(monkeypatch):
    monkeypatch.setattr("sys.orig_argv", ["python", "x.py"])
    monkeypatch.setattr(share_errors, "_unanswered", set())
    next_command.remember(["rr", "--readonly", "data"])
    try:
        failures = share_errors.Failures()
        failures.add("data/a is read-only", [7], options=next_command.Options(("data",)))
        assert str(failures.of_batch(7)).endswith("; run: rr --share data x.py")
    finally:
        next_command.remember(())


def test_a_miss_advises_readonly_for_what_is_large_and_was_not_written(project, monkeypatch):
    monkeypatch.setattr(share_advice, "MANY_NAMES", 3)
    for path in ("many/a", "many/sub/b", "few/a", "out/a", "out/b", "out/c", "huge"):
        (project / path).parent.mkdir(parents=True, exist_ok=True)
        (project / path).touch()
    os.truncate("huge", share_advice.LARGE_BYTES)
    options = share_advice.options_for(["many/a", "few/a", "huge", "out/d"], str(project))
    options = share_advice.with_large_as_readonly(options, ["out/d"], str(project))
    assert options == Options(share=("few", "out"), readonly=("huge", "many"))
    assert "add --readonly huge --readonly many" in share_advice.advice_for(options)
