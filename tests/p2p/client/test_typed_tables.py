"""What is written on a ring is read back equal, and the publisher's findings reach the user."""

from __future__ import annotations

import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr
from ringreduce import LocalSwarm

from mapreduce.errors import JobError
from tests.mapreduce.interfaces.datasets.reading.test_generations import check_generations

pytest.importorskip("pyarrow")
pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def ring() -> Iterator[LocalSwarm]:
    with LocalSwarm(peers=3, slots=1) as peers:
        yield peers


@pytest.mark.parametrize("form", ["parquet", "csv", "json"])
def test_a_table_keeps_its_types(ring: LocalSwarm, form: str) -> None:
    table = f"ring:typed-{form}"

    def write(day: Any, **options: Any) -> None:
        getattr(rr.items([{"day": day, "n": 1}]), f"write_{form}")(table, partition_by="day", **options)

    with rr.session(on=ring):
        write("1")
        write(2, replace_partitions=True, folder_types={"day": str})
        write("03", replace_partitions=True)
        with pytest.raises(JobError, match="is str in the table's folders"):
            write(4, replace_partitions=True)
        rows = getattr(rr, f"read_{form}")(table)
        assert [row["day"] for row in rows.collect()] == ["03", "1", "2"]


@pytest.mark.parametrize(
    ("form", "in_folders", "seed"),
    [("csv", False, 0), ("csv", True, 1), ("json", True, 1), ("parquet", True, 1)],
)
def test_random_rows_read_back_in_each_generation(
    ring: LocalSwarm, form: str, in_folders: bool, seed: int
) -> None:
    with rr.session(on=ring):
        check_generations(seed, form, f"ring:generations-{form}-{seed}-", in_folders=in_folders)


def test_a_job_records_its_formulas_and_refuses_line_breaks_only_in_parts(
    ring: LocalSwarm, tmp_path: Path
) -> None:
    job = rr.Job(lambda text: [(text, 1)])
    for output in "ring:formulas", str(tmp_path / "here"), f"file://{tmp_path}/url":
        job.run(records=["@shop"], output=output, out_format="csv-header", on=ring).close()
        with rr.session(on=ring):
            assert rr.read_csv(output).collect() == [{"key": "@shop", "value": 1}]
    with pytest.raises(JobError, match="line break"):
        job.run(records=["a\nb"], output="ring:broken", on=ring)
    with ring.submit(job, records=["a\nb"]) as handle:
        result = handle.result()
        result.write_to(printed := io.BytesIO())
        assert printed.getvalue() == b"a\nb\t1\n"
        with pytest.raises(JobError, match="line break"):
            result.save(tmp_path / "broken")
