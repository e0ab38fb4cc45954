"""The paths of a job mean what they mean to the system, and a failed job leaves no directory."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from mapreduce import Job
from mapreduce.errors import JobError
from mapreduce.inputs.own_files import list_own_files
from mapreduce.loading.relative_paths import side_file_paths


def numbers(line: str) -> Iterator[tuple[int, int]]:
    yield int(line), 1


def test_two_dots_behind_a_link_lead_to_the_parent_of_its_target(tmp_path: Path) -> None:
    (tmp_path / "real/sub").mkdir(parents=True)
    (tmp_path / "link").symlink_to("real/sub")
    (tmp_path / "real/data").write_text("1\n")
    (tmp_path / "data").write_text("2\n")
    path = f"{tmp_path}/link/../data"
    Job(mapper=numbers).run(path, output=f"{tmp_path}/link/../out", inline=True).close()
    assert (tmp_path / "real/out/part-00000").read_text() == "1\t1\n"
    assert Path(list_own_files(path, False)[0][0].path).read_text() == "1\n"
    assert Path(side_file_paths({"side": path})["side"]).read_text() == "1\n"


@pytest.mark.parametrize("overwrite", [False, True])
def test_a_failed_job_removes_the_parents_that_it_made(tmp_path: Path, overwrite: bool) -> None:
    (tmp_path / "data").write_text("x\n")
    with pytest.raises(JobError):
        Job(mapper=numbers).run(
            tmp_path / "data", output=tmp_path / "a/b/c", overwrite=overwrite, inline=True
        )
    assert not (tmp_path / "a").exists()
