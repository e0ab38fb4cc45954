"""`with_path=True` stores no copy of the input, unless the result would differ without it."""

from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.rules import fused_reads, shuffled_reads

pytestmark = pytest.mark.usefixtures("inline")


def size(path, data):
    return {"path": path, "size": len(data)}


@pytest.fixture(autouse=True)
def _files(_in_own_directory, monkeypatch):
    monkeypatch.setattr("mapreduce.records.inputs.split_planning.SMALL_FILE_TASKS", 3)
    Path("in").mkdir()
    for number, lines in enumerate([0, 0, 5, 1, 40, 2]):
        Path(f"in/{number}").write_text("line\n" * lines)


@pytest.mark.slow
@pytest.mark.parametrize("reader", [rr.Text(), rr.WholeFile()])
@pytest.mark.parametrize("method", ["map", "flat_map", "filter"])
def test_a_function_with_options_reads_the_files_itself(reader, method):
    apply = getattr(rr.read("in", reader, with_path=True), method)
    rows = apply(list, on_bad_record="skip:1")
    assert "1 step" in rows.explain()
    assert rows.collect() == apply(list).collect()
    assert rows.take(3) == apply(list).take(3)


@pytest.mark.slow
def test_an_error_names_the_file():
    with pytest.raises(rr.TaskFailed, match="in/0"):
        rr.read("in", rr.WholeFile(), with_path=True).map(int, max_attempts=1).write("out")


@pytest.mark.parametrize("reader", [pytest.param(rr.Text(), marks=pytest.mark.slow), rr.WholeFile()])
@pytest.mark.parametrize(
    "write",
    [
        lambda rows, to: rows.map(size, backups=False).write_json(to),
        lambda rows, to: rows.map(size, on_bad_record="skip:1").write_parquet(to),
        lambda rows, to: rows.map(size, backups=False).aggregate({"n": "count"}, "size").write_csv(to),
        lambda rows, to: rows.map(size, backups=False).top(2, "size").write_csv(to),
        lambda rows, to: rows.map_batches(lambda some: [len(some)], backups=False).write(to),
        lambda rows, to: rows.map_batches(lambda some: [len(some)], size=4, backups=False).write(to),
        lambda rows, to: rows.map(size).union(rows.map(len)).write(to),
    ],
)
def test_an_output_has_the_parts_and_bytes_that_it_has_behind_a_stored_copy(reader, write, monkeypatch):
    def parts(folder):
        write(rr.read("in", reader, with_path=True), folder)
        return {part.name: part.read_bytes() for part in Path(folder).glob("part-*")}

    fused = parts("fused")
    monkeypatch.setattr(fused_reads, "_is_bare_read", lambda _: False)
    assert fused == parts("stored") != {}


@pytest.mark.parametrize(
    ("verb", "is_fused"),
    [
        (lambda pairs: pairs.reduce_by_key(max), True),
        (lambda pairs: pairs.group(lambda path, lines: [(path, list(lines))]), True),
        (lambda pairs: pairs.map(size).aggregate({"n": "count"}, "path"), True),
        (lambda pairs: pairs.join(rr.items([("in/2", 1)])), True),
        (lambda pairs: pairs.reduce_by_key(max).limit(2), False),
        (lambda pairs: pairs.map_batches(lambda some: [(0, len(some))]).reduce_by_key(max), False),
        (lambda pairs: pairs.sort(), False),
    ],
)
def test_large_files_are_not_stored_before_a_shuffle_unless_their_tasks_could_show(
    verb, is_fused, monkeypatch
):
    rows = verb(rr.read("in", with_path=True).map(tuple, backups=False))
    assert "shuffled-reads" not in rows.explain()
    stored = rows.collect()
    monkeypatch.setattr(shuffled_reads, "default_partitions", lambda _: 2)
    assert ("shuffled-reads" in rows.explain()) == is_fused
    assert rows.collect() == stored


def test_large_files_are_stored_if_that_decides_the_parts_of_an_output(monkeypatch):
    rows = rr.read("in", with_path=True).map(tuple, backups=False)
    rows.write("small")
    monkeypatch.setattr(shuffled_reads, "default_partitions", lambda _: 2)
    rows.write("large")
    assert len(list(Path("large").iterdir())) == len(list(Path("small").iterdir()))
