"""How a peer makes local files of side files that lie on the ring."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.loading.side_directories import inside
from mapreduce.specs.spec import SideInput
from p2p.blocks import RingPath, attempt_of
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.tasks.side_inputs import SideInputs

PATH = RingPath(file="a" * 40, block_bytes=1_024, size_bytes=7, name="model")
TASK: Any = SimpleNamespace(setup=SimpleNamespace(job="job"), attempt=1)


def problems(inputs: SideInputs) -> list[str]:
    """Hand in a task, and return why it fails once the copy has ended."""
    assert inputs.holds(TASK, ())
    assert inputs._copying["job"].done.wait(60)
    return [problem for _, problem in inputs.finished()]


def test_a_damaged_block_is_never_used_but_fetched_again_and_a_good_one_is_copied_once(
    tmp_path: Path,
) -> None:
    target = tmp_path / "side" / "0"
    plan = SimpleNamespace(side_inputs=(SideInput(name="model", path=str(PATH)),))
    files: Any = {"job": SimpleNamespace(plan=plan, side_files={"model": str(target)})}
    store = Store(str(tmp_path / "store"))
    inputs = SideInputs(files, store)
    store.put(PATH.file, FILE_STAGE, 0, attempt_of(0), b"weights")
    located = store.find(PATH.file, FILE_STAGE, attempt_of(0))
    assert located is not None
    Path(located.path).write_bytes(Path(located.path).read_bytes().replace(b"weights", b"weighty"))
    assert problems(inputs) == ["a block of the job's side files was damaged or gone here"]
    assert (inputs.wanted("job"), store.holds(PATH.file, FILE_STAGE, attempt_of(0))) == ([PATH], False)
    store.put(PATH.file, FILE_STAGE, 0, attempt_of(0), b"weights")
    assert (problems(inputs), target.read_bytes()) == ([""], b"weights")
    assert (inputs.wanted("job"), inputs.holds(TASK, ())) == ([], False)


@pytest.mark.parametrize("name", ["../x", "/x", "a/../../x"])
def test_no_member_of_a_directory_lies_outside_it(name: str) -> None:
    with pytest.raises(ValueError, match="does not lie in its directory"):
        inside("/side/0", name)
