"""A job gets the files and programs that its command line names."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mapreduce.extensions.streaming.directories import MAX_COPIED_BYTES, _copy_or_link
from mapreduce.extensions.streaming.shipping import JobFiles
from mapreduce.extensions.streaming.tasks import TaskSetup
from mapreduce.extensions.streaming.words import PIPE


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The path of `link/../shout`, which is not `./shout`."""
    monkeypatch.chdir(tmp_path)
    Path("real/deep").mkdir(parents=True)
    Path("link").symlink_to("real/deep")
    Path("shout").touch()
    Path("real/shout").touch(0o755)
    return str(tmp_path / "real/shout")


def test_a_path_through_a_link_and_up_names_the_same_file_as_in_a_shell(program: str, tmp_path: Path) -> None:
    sent = JobFiles(["link/../shout"], [], remote=False)
    assert sent.side_files == {"shout": program}
    assert sent.command("link/../shout") == ("shout",)
    assert JobFiles([], [], remote=False).command("link/../shout") == (program,)
    (remote := JobFiles([], [], remote=True)).command("link/../shout")
    assert remote.side_files == {"shout": program}
    assert TaskSetup(home=str(tmp_path)).url_of("link/../shout") == f"file://{program}"


@pytest.mark.parametrize("word", ["shout", "./shout"])
def test_a_pipeline_may_lead_into_a_sent_program_but_not_into_data(program: str, word: str) -> None:
    assert JobFiles([program], [], remote=False).command(f"cat | {word}") == ("cat", PIPE, word)
    assert PIPE not in JobFiles(["shout"], [], remote=False).command(f"cut -d | {word}")


def test_directories_of_one_name_are_merged_with_a_warning(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for name in "ab":
        (tmp_path / name / "lib").mkdir(parents=True)
        (tmp_path / name / "lib" / name).touch()
    one, other = f"{tmp_path}/a/lib", f"{tmp_path}/b/lib"
    JobFiles([one, one, f"{other}#lib/inner"], [], remote=False)
    assert not capsys.readouterr().err
    assert JobFiles([one, other], [], remote=False).files == ["lib/a", "lib/b"]
    assert f"warning: {one} and {other} " in capsys.readouterr().err
    JobFiles([one], [f"{other}/b#lib"], remote=False)
    assert f"warning: {one} and {other}/b " in capsys.readouterr().err


@pytest.mark.parametrize(("head", "is_program"), [(b"\x7fELF", True), (b"data", False)])
def test_a_large_program_becomes_executable_and_large_data_is_linked(
    tmp_path: Path, head: bytes, is_program: bool
) -> None:
    (stored := tmp_path / "stored").write_bytes(head)
    os.truncate(stored, MAX_COPIED_BYTES + 1)
    _copy_or_link(str(stored), path := str(tmp_path / "given"))
    assert (os.access(path, os.X_OK), os.path.islink(path)) == (is_program, not is_program)
