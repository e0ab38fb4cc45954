"""Maps and filters take the same options, and the keywords of other libraries get a hint."""

import pytest
import ringreduce as rr

pytestmark = pytest.mark.usefixtures("inline")


def test_flat_map_skips_a_bad_record_with_all_its_rows():
    def twice(n):
        yield n
        yield 2 // n

    assert rr.items([1, 0, 2]).flat_map(twice, on_bad_record="skip:1").collect() == [1, 2, 2, 1]


@pytest.fixture
def table():
    rr.items([{"n": 0}, {"n": 1}, {"n": 5}], per_task=3).write_parquet("in")
    return rr.read_parquet("in")


def test_a_filter_of_columns_skips_bad_records(table):
    assert table.filter(lambda row: 1 // row["n"], on_bad_record="skip:1").collect() == [{"n": 1}]


@pytest.mark.parametrize("method", ["map", "flat_map", "filter", "map_batches", "map_tables"])
def test_options_apply_to_the_step_of_their_function_alone(table, method):
    rows = getattr(table.filter(bool), method)(lambda row: [row], max_attempts=7).filter(bool).map(str)
    (step,) = (step for step in rows.job().steps.values() if step.max_attempts == 7)
    assert [str(stage.call) for stage in step.mapper.stages] == [f"{method}(<lambda>)"]


@pytest.mark.parametrize(
    ("call", "hint"),
    [
        ("rows.write_parquet('out', partitionBy='day')", "use partition_by="),
        ("rows.write_csv('out', partition_on='day')", "use partition_by="),
        ("rows.write_json('out', partition_cols='day')", "use partition_by="),
        ("rows.write_csv('out', index=False)", "no index"),
        ("rows.sort(by='day')", "use key="),
        ("rows.sort('day', ascending=False)", "use reverse=True"),
        ("rows.repartition(npartitions=2)", "use n="),
        ("rows.distinct(npartitions=2)", "use partitions="),
        ("rows.map(str, meta=str)", "leave it out"),
        ("rows.filter(str, need={})", "did you mean 'needs'"),
        ("rr.read('in', include_path=True)", "use with_path="),
        ("rr.read_csv('in', blocksize=9)", "use split_bytes="),
        ("rr.items([], numSlices=2)", "use per_task="),
    ],
)
def test_a_keyword_of_another_library_gets_a_hint(call, hint):
    with pytest.raises(TypeError, match=f"unexpected keyword argument .*{hint}"):
        eval(call, {"rr": rr, "rows": rr.items([])})


@pytest.mark.parametrize(
    ("call", "message"),
    [
        ("rows.sort(abs, False)", "use reverse=True for ascending=False, and partitions= for"),
        ("rows.reduce_by_key(max, 2)", "use partitions= for the number of partitions"),
        ("rows.group_by_key(2)", "use partitions= for the number of partitions"),
        ("rows.join(rows, 'id', 'left')", "name the others: right_on=, how=, broadcast=, partitions=$"),
        ("rows.sort('day', 'shop')", "give several columns as one list"),
        ("rows.group_by('day', 'shop')", "give several columns as one list"),
        ("rr.items([], 2)", "use per_task=, the number of values in each task"),
        ("rows.sample(False, 0.5)", r"use sample\(fraction, seed=…\)"),
    ],
)
def test_an_option_that_another_library_takes_by_position_gets_a_hint(call, message):
    with pytest.raises(TypeError, match=f"got too many positional arguments; {message}"):
        eval(call, {"rr": rr, "rows": rr.items([])})


def test_a_method_takes_any_number_of_arguments_if_its_signature_says_so():
    rows = rr.items([1])
    assert rows.union(rows, rows).count() == 3


def test_a_number_of_partitions_in_place_of_a_reader_leads_to_split_bytes() -> None:
    with pytest.raises(rr.JobDefinitionError, match="split_bytes= sets the size"):
        rr.read(__file__, 2).collect()  # type: ignore[call-overload]
