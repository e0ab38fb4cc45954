"""No input is left out in silence: a name with an underscore is read or skipped only if the user says so."""

import shutil
from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce.records.inputs.machine_files import list_own_files
from mapreduce.records.inputs.remarks import Remark

pytestmark = pytest.mark.usefixtures("_in_own_directory")

BOOKKEEPING = ["_SUCCESS", "__pycache__/a.pyc", "__MACOSX/a", "_common_metadata", "_started_1", "_metadata"]


def make(*names):
    for name in names:
        Path("in", name).parent.mkdir(parents=True, exist_ok=True)
        Path("in", name).write_text(f"name\n{name}\n")
    shutil.make_archive("in", "zip", ".", "in")


def read(path, **options):
    told = []
    with rr.session(inline=True, on_message=told.append, **options):
        return [row["name"] for row in rr.read_csv(path).collect()], told


@pytest.fixture(params=["in", "i?", "zip://in::in.zip"])
def path(request):
    if "::" in request.param:
        pytest.importorskip("fsspec")
    return request.param


@pytest.mark.parametrize("name", ["_DSC1.csv", "_old/b", "deep/__init__.py"])
def test_an_underscore_fails_until_the_user_decides_and_dots_stay_hidden(path, name):
    make("a", name, ".git/b", *BOOKKEEPING)
    with pytest.raises(rr.InputError, match=r'begins with an underscore.*underscores="read" or "skip"'):
        read(path)
    assert sorted(read(path, underscores="read")[0]) == sorted(["a", name])
    rows, told = read(path, underscores="skip")
    assert rows == ["a"]
    assert not any("underscore" in line for line in told)


def test_bookkeeping_is_skipped_without_a_word(path):
    make("a", *BOOKKEEPING)
    assert read(path) == (["a"], [])


def test_what_is_below_an_underscore_may_be_hidden_by_a_dot(path):
    make("_a/b", "_a/.c", "_a/_SUCCESS")
    assert read(path, underscores="read")[0] == ["_a/b"]
    with pytest.raises(rr.InputError, match="--underscores read"):
        read(path)


def test_hidden_still_reads_all_names():
    make("a", "_b", ".c")
    assert read("in", hidden=True)[0] == [".c", "_b", "a"]


def test_another_word_is_refused():
    with pytest.raises(rr.UsageError, match="expected 'read' or 'skip'"):
        read("in", underscores="yes")


@pytest.mark.slow
def test_the_log_of_a_table_is_found_in_an_archive_and_on_a_peer():
    pa, deltalake = pytest.importorskip("pyarrow"), pytest.importorskip("deltalake")
    for number in (1, 2):
        deltalake.write_deltalake(
            "in/t", pa.table({"id": [number], "day": [1]}), mode="overwrite", partition_by="day"
        )
    make()
    shutil.make_archive("top", "zip", "in/t")
    for url in ("zip://*/*.parquet::top.zip", "zip://in/t/day=1::in.zip", "zip://in::in.zip"):
        with rr.session(inline=True), pytest.raises(rr.InputError, match=r"Delta.*deleted rows"):
            rr.read_parquet(url).collect()
    assert Remark.TABLE_LOG in list_own_files("in/t/*/*.parquet", False)[1].counts
    shutil.rmtree("in/t/_delta_log")  # Spark's plain files have such names too
    make()
    with rr.session(inline=True):
        assert rr.read_parquet("zip://in/t/day=1::in.zip").count() == 2
