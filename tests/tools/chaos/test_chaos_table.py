"""The table of ways in and faults calls a run right only if it is."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any

import pytest

from p2p.blocks import BLOB_MARK
from tools.chaos.cli import main
from tools.chaos.table.program import GO
from tools.chaos.table.ring import Ring
from tools.chaos.table.trial import Trial, Wrong
from tools.chaos.table.ways import Way

pytestmark = pytest.mark.slow


@pytest.fixture
def ring() -> Iterator[Any]:
    """Only a laptop, which is this computer."""
    with TemporaryDirectory() as disk:  # `tmp_path` is too long for a socket
        (home := Path(disk, "home")).mkdir()
        yield SimpleNamespace(
            laptop=SimpleNamespace(disk=home, prefix=("env", "-C", str(home))),
            hosts=SimpleNamespace(home=home, environment=os.environ.copy),
            addresses=[],
            exited=list,
        )


def run(ring: Any, afterwards: str) -> None:
    code = f"import os, program; program.ITEM_S = 0; program.script(); {afterwards}"
    with closing(Trial(ring, Way(words=("-c", code), folder="done"))) as trial:
        trial.start(lambda _: GO)
        trial.finish()


def test_the_program_is_right_without_ringreduce(ring: Any) -> None:
    run(ring, "pass")


@pytest.mark.parametrize(
    ("mistake", "verdict"),
    [
        ("print(open('done/17').read())", "printed results are wrong"),
        ("os.remove('done/03')", "files are wrong"),
        ("open('done/03', 'w')", "files are wrong"),
        ("raise SystemExit(3)", "exit code 3"),
    ],
)
def test_a_planted_mistake_is_found(ring: Any, mistake: str, verdict: str) -> None:
    with pytest.raises(Wrong, match=verdict):
        run(ring, mistake)


@pytest.mark.parametrize("choice", ["--ways=pools", "--ways=pool,pool", "--faults="])
def test_a_bad_choice_of_cells_is_refused(choice: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["table", choice])


@pytest.mark.parametrize(
    ("find", "pattern"),
    [
        (Ring.cached_copies, f"segments/{BLOB_MARK}{{}}/0.seg"),
        (Ring.cached_blocks, "readonly-1/{}/block"),
    ],
)
def test_a_peer_may_remove_a_folder_while_its_cache_is_listed(
    find: Any, pattern: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    staying, going = (tmp_path / "data" / pattern.format(number) for number in (1, 2))
    for path in (staying, going):
        path.parent.mkdir(parents=True)
        path.touch()
    scandir = os.scandir

    def remove_first(folder: Any) -> Any:
        if Path(folder) == going.parent:
            going.unlink()
            going.parent.rmdir()
        return scandir(folder)

    with monkeypatch.context() as patch:
        patch.setattr(os, "scandir", remove_first)
        assert find(SimpleNamespace(machines={"m": SimpleNamespace(disk=tmp_path)}), "m") == {staying}
