"""What a dataset writes: CSV with one layout, a file for each key, and files that rows name."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.errors import JobError

pytestmark = pytest.mark.usefixtures("inline")


def files_in(directory: str) -> dict[str, str]:
    found = (
        path for path in sorted(Path(directory).rglob("*")) if path.is_file() and path.name != "_SUCCESS"
    )
    return {str(path.relative_to(directory)): path.read_text() for path in found}


def test_all_csv_parts_have_the_same_columns() -> None:
    rows = rr.items([{"a": 1, "b": "x"}, {"b": "y", "a": 0.5}, {"c": None}])
    rr.write({"one": rows, "two": rows.map(len)}, out_format="csv-header")
    assert list(files_in("one").values()) == ["a,b,c\n1,x,\n", "a,b,c\n0.5,y,\n", "a,b,c\n,,\n"]
    assert files_in("two")["part-00000"] == "value\n2\n"


def test_csv_parts_of_tables_have_the_same_columns() -> None:
    pytest.importorskip("pyarrow")
    Path("a").write_text("x,y\n1,2\n")
    Path("b").write_text("y,x\n4,3\n")
    rr.read(["a", "b"], rr.Csv(), split_bytes=9).write("out", out_format="csv")
    assert "".join(files_in("out").values()) == "1,2\n3,4\n"


@pytest.mark.parametrize("out_format", ["lines", "jsonl", "csv"])
def test_each_partition_is_a_file_even_without_rows(out_format: str) -> None:
    rr.items([("a", 1)]).group(rr.identity, partitions=3).write("grouped", out_format=out_format)
    rr.items(range(9), per_task=2).repartition(2).write("dealt", out_format=out_format)
    assert (len(files_in("grouped")), len(files_in("dealt"))) == (3, 2)


@dataclass
class Document:
    id: int
    vector: Any


def test_dataclasses_and_narrow_vectors_become_columns() -> None:
    np, pq = pytest.importorskip("numpy"), pytest.importorskip("pyarrow.parquet")
    rr.items([Document(1, np.ones(2, "float32"))]).write("out", out_format="parquet")
    assert pq.read_table("out").to_pylist() == [{"id": 1, "vector": [1, 1]}]
    assert pq.read_table("out").schema.field("vector").type.value_type == "float"


@pytest.mark.parametrize(
    ("name", "out_format", "remedy"),
    [("x.parquet", "lines", "'parquet'"), ("x.csv/", "lines", "'csv-header'"), ("x.gz", "jsonl", "'gzip'")],
)
def test_a_name_that_promises_another_form_is_refused(name: str, out_format: str, remedy: str) -> None:
    with pytest.raises(rr.UsageError, match=remedy):
        rr.items([{"n": 1}]).write(name, out_format=out_format)


@pytest.mark.slow
def test_a_name_of_csv_takes_only_the_lines_that_a_function_has_made() -> None:
    rows = rr.items([("a", "b")])
    with pytest.raises(rr.JobDefinitionError, match="'csv-header'"):
        rows.write("x.csv")
    rows.map(",".join).write("x.csv")
    assert files_in("x.csv") == {"part-00000": "a,b\n"}


def test_names_for_the_header_are_refused() -> None:
    with pytest.raises(rr.JobDefinitionError, match="True or False"):
        rr.items([{"a": 1}]).write_csv("out", header=["b"])  # type: ignore[arg-type]


def test_each_key_gets_a_file() -> None:
    rr.items([("de", "a"), ("en", {"n": 1}), ("de", "c")]).write("out", out_format="jsonl", by_key=True)
    assert files_in("out") == {"de": '"a"\n"c"\n', "en": '{"n": 1}\n'}


def test_rows_become_files_and_replace_earlier_ones() -> None:
    rr.items([("a/b/c", b"1"), (Path("d"), "2")]).write_files("out")
    assert files_in("out") == {"a/b/c": "1", "d": "2"}
    rr.items([("e/f", b"")]).write_files("out", overwrite=True)
    assert files_in("out") == {"e/f": ""}
    Path("out/e/mine").touch()
    with pytest.raises(rr.OutputError, match="e/mine"):
        rr.items([]).write_files("out", overwrite=True)


@pytest.mark.parametrize(
    "name", ["../x", "a/../../x", "/x", "", "b/", "_SUCCESS", "a/b", "./a//b", "a", "a/b/c", 7]
)
def test_a_name_that_leaves_or_collides_publishes_nothing(name: Any) -> None:
    with pytest.raises(rr.UsageError, match="write_files"):
        rr.items([("a/b", b""), (name, b"")]).write_files("out")
    assert not list(Path().iterdir())


def test_a_broadcast_join_publishes_nothing_before_its_columns_are_known() -> None:
    def fail_in_second_job(row: dict[str, int]) -> dict[str, int]:
        assert row.get("price", 0) is not None
        return row

    rr.items(["earlier"]).write("out")
    left = rr.items([{"id": 1, "price": 5}, {"id": 2}])
    joined = left.join(rr.items([{"id": 1, "price": 70}, {"id": 2, "price": 80}]), "id", broadcast=True)
    with pytest.raises(JobError):
        joined.map(fail_in_second_job).write("out", overwrite=True)
    assert files_in("out") == {"part-00000": "earlier\n"}


@pytest.mark.slow
def test_a_named_keep_that_is_written_over_its_input_stays() -> None:
    rr.items(["a"]).write("data")
    rows = rr.read("data/p*").map(lambda line: line + "!").keep("marked")
    rows.write("data", overwrite=True)
    assert rows.collect() == ["a!"]


@pytest.mark.slow
def test_a_named_keep_outlasts_its_input() -> None:
    Path("data").mkdir()
    Path("data/download").write_text("a\n")
    rows = rr.read("data").map(str.upper).keep("upper")
    assert rows.count() == 1
    Path("data/download").unlink()
    assert rows.collect() == ["A"]


class Model:
    """What is used of a pydantic model."""

    def model_dump(self) -> dict[str, object]:
        return {"path": Path("a/b"), "n": 1}


@pytest.mark.parametrize(
    ("out_format", "of_path", "of_model"),
    [
        ("lines", "a/b", '{"path": "a/b", "n": 1}'),
        ("jsonl", '"a/b"', '{"path": "a/b", "n": 1}'),
        ("csv", "a/b", "a/b,1"),
    ],
)
def test_paths_and_models_are_written(out_format: str, of_path: str, of_model: str) -> None:
    for row, line in ((Path("a/b"), of_path), (Model(), of_model)):
        rr.items([row]).write("out", out_format=out_format, overwrite=True)
        assert Path("out/part-00000").read_text() == f"{line}\n"


def test_write_files_says_that_it_cannot_write_to_the_ring() -> None:
    with pytest.raises(JobError, match="write_files cannot write to the ring"):
        rr.items([("a", b"")]).write_files("ring:x")
