"""A job gets the files and programs that its command line names."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce.streaming.shipping import JobFiles
from mapreduce.streaming.tasks import TaskSetup
from mapreduce.streaming.words import PIPE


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
