"""A file as people save it gives the clean file's rows, or an error that names the cause and the option."""

import gzip
import random
from functools import partial
from pathlib import Path

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.sources import sample_positions, sample_reading, sampling
from mapreduce.plan import Split
from mapreduce.records.readers.delimited import delimited_batches
from tests.mapreduce.interfaces.datasets.test_row_changes import earlier_release, refused, run

pytestmark = pytest.mark.usefixtures("inline")

CLEAN = [{"name": "Ada", "city": "Oslo, NO", "n": 1}, {"name": "Bo", "city": None, "n": 2}]


def saved(text, name="in.csv"):
    Path(name).parent.mkdir(exist_ok=True)
    Path(name).write_bytes(text.encode())
    return name


def rows(text, **options):
    return rr.read_csv(saved(text), **options).collect()


@pytest.mark.parametrize(
    "text",
    [
        'name, city, n\nAda, "Oslo, NO", 1\nBo, , 2\n',
        '"name", "city", "n"\r\n"Ada", "Oslo, NO", 1\r\n"Bo",, 2\r\n',
        'name, city, n\nAda,"Oslo, NO",1\nBo,,2\n',
        "name\tcity\tn\nAda\t Oslo, NO\t 1\nBo\t\t 2\n",
        "name;city;n\nAda; Oslo, NO; 1\nBo; ; 2\n",
        ',,\nname,city,n\nAda,"Oslo, NO",1\n,,\nBo,,2\n,,\n,\n',
        'name, city, n\nAda, "Oslo, NO", 1\n, , \nBo, , 2\n',
    ],
)
def test_spaces_after_delimiters_and_empty_rows_do_not_show(text):
    assert rows(text) == CLEAN
    assert rr.read_csv("in.csv").count() == 2
    assert rr.read_csv("in.csv").sum("n") == 3


@pytest.mark.parametrize("header", [True, ("a", "b", "c")])
def test_each_split_of_a_plain_reader_removes_the_spaces(header):
    saved("a, b, c\n" * (header is True) + "x, y, z\n" * 200)
    found = rr.read("in.csv", rr.Csv(header=header, multiline=False), split_bytes=300).collect()
    assert found == [{"a": "x", "b": "y", "c": "z"}] * 200


def test_spaces_stay_in_quotes_in_some_rows_and_on_request():
    assert rr.read(saved("a,b\nx, \n"), rr.Csv()).collect() == [{"a": "x", "b": " "}]
    assert rows('a,b,c\nx," y"," z"\n') == [{"a": "x", "b": " y", "c": " z"}]
    assert [row["b"] for row in rows("a,b\nx, y\nx,z\n")] == [" y", "z"]
    assert rows("a\n x\n") == [{"a": " x"}]
    assert rows("a, b\nx, y\n", skipinitialspace=False) == [{"a": "x", " b": " y"}]


def test_empty_rows_stay_in_one_column_in_parts_and_on_request():
    assert rows('a\n1\n""\n') == [{"a": 1}, {"a": None}]
    assert len(rows("a,b\n1,2\n,\n", empty_rows=True)) == 2
    assert rr.read_csv(saved("a, b\n1, x\n,\n", "out/part-00000")).collect() == [
        {"a": 1, " b": " x"},
        {"a": None, " b": None},
    ]


@pytest.mark.parametrize(
    ("text", "cause", "options", "count"),
    [
        ("1,Ada,5.5\n2,Bo,6.5\n3,Cy,7.5\n", r"row of data.*header=\(", {"header": ("a", "b", "c")}, 3),
        ("Ada,2026-01-02,NA\nBo,2026-01-03,4\n", "row of data", {"header": True}, 1),
        ("Ada,true\nBo,false\n", "row of data", {"header": True}, 1),
        ("0,1\n3,4\n", "row of data", {"header": True}, 1),
        ("land,2020,2030\nNO,5,6\n", "row of data.*header=True", {"header": True}, 1),
        ("7\n", "row of data", {"header": ("a",)}, 1),
        ("Sales report, March\nname,n\nAda,1\nBo,2\n", "title.*skip_lines=1", {"skip_lines": 1}, 2),
        ("Sales\nn\n1\n2\n", "title.*skip_lines=1", {"skip_lines": 1}, 2),
        ("# made today\n# by me\nname,n\nAda,1\n", "comment.*skip_lines=2", {"skip_lines": 2}, 1),
        ("```csv\na,n\nx,1\n```\n", "skip_lines=1, footer_lines=1", {"skip_lines": 1, "footer_lines": 1}, 1),
        ("name;price, EUR\nAda;9,5\nBo;10,25\n", "delimiter=';'", {"delimiter": ";"}, 2),
        ("name n\nAda 1\nBo 2\n", "delimiter=' '", {"delimiter": " "}, 2),
        ("name,n\nAda,1.5\nBo,\nCy,2\nTotal,3.5\n", "totals.*footer_lines=1", {"footer_lines": 1}, 3),
        ("name;n\nAda;1.000,5\nBo;2\nSumme:;1.002,5\n", "totals", {"footer_lines": 0}, 3),
        ("name,n\n" + "Ada,2\n" * 300 + ",600\n", "last row seems", {"footer_lines": 1}, 300),
        ("name,city,n\nAda,Oslo,1\nBo,Rome,2\nTotal,,6\n", "'Total', seems", {"footer_lines": 1}, 2),
        ("prompt,reply\nhi, you\nho, me\n", "skipinitialspace=False", {"skipinitialspace": False}, 2),
    ],
)
def test_an_ambiguous_file_fails_and_names_an_option_that_works(text, cause, options, count):
    with pytest.raises(rr.InputError, match=cause):
        rows(text)
    assert len(rows(text, **options)) == count


@pytest.mark.parametrize(
    "text",
    [
        "land,2024,2025\nNO,5,6\nSE,7,8\n",
        "land,1990,2025,2024\nNO,5,6,1\nSE,7,8,1\n",
        "0,1,2\n5,6,7\n7,8,9\n",
        ",0,1\n0,6,7\n1,8,9\n",
        '"id","10"\n"a",6\n"b",8\n',
        "id,10\n1,6\n2,8\n",
        "land,1/22/20\nNO,5\nSE,7\n",
        "#id,n\n1,5\n2,7\n",
        "# id,n\n1,5\n2,7\n",
        "#colour,n\n#fff,5\n#000,7\n",
        "name,n\nAda,unknown\nBo,2\n",
        "name,n\nAda,-\nBo,2\n",
        "a,b\nx,y\nz,w\n",
    ],
)
def test_unusual_headers_are_headers(text):
    assert len(rows(text)) == 2


@pytest.mark.parametrize("text", ["firm,n\nShell,1\nBP,2\nTotal,4\n", "id,name\n1,Ada\n2,Bo\n3,\n"])
def test_one_sign_of_totals_is_not_enough(text):
    assert len(rows(text)) == 3


@pytest.fixture(params=["in the sample", "beyond it", "on peers"])
def _any_sample(request, monkeypatch):
    if request.param == "beyond it":
        monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 1000)
    if request.param == "on peers":
        monkeypatch.setattr(sampling, "needs_peers", bool)
        monkeypatch.setattr(sample_reading, "needs_peers", bool)


@pytest.mark.slow
@pytest.mark.usefixtures("_any_sample")
def test_totals_are_refused_however_large_the_file():
    text = "firm,city,n\n" + 'Shell,"Oslo, NO",2.5\n' * 3000
    for last in ("Total,all,7500", ",,7500", "Total,,1"):
        with pytest.raises(rr.InputError, match=r"totals.*pass footer_lines=1"):
            rr.read_csv(saved(text + last))
    for last in ("Total,Paris,3", "BP,,3", "BP,Rome,7500"):
        assert rr.read_csv(saved(text + last)).count() == 3001


def test_the_advice_on_totals_costs_no_other_file_its_last_row():
    saved("name,n\nAda,1\nBo,2\nTotal,3\n", "in/a.csv")
    saved("name,n\nCy,1\n", "in/b.csv")
    with pytest.raises(rr.InputError, match="only the files with such a row"):
        rr.read_csv("in")


def test_a_row_of_totals_that_a_job_has_written_is_data():
    assert rr.read_csv(saved("name,n\nAda,1\nBo,2\nTotal,3\n", "out/part-00000")).count() == 3


@pytest.mark.slow
def test_a_plain_reader_loses_no_first_row_either():
    with pytest.raises(rr.InputError, match=r"line 1: this line is like a row of data"):
        rr.read(saved("1,Ada\n2,Bo\n"), rr.Csv()).count()


@pytest.mark.parametrize("form", ["json", "parquet"])
def test_a_column_with_two_spellings_fails_where_it_is_used(form):
    pytest.importorskip("pyarrow")
    for name in ("Fee", "fee"):
        getattr(rr.items([{name: 1, "n": 2}]), f"write_{form}")(f"fees/{name}s{len(name.strip('F'))}")
    read = getattr(rr, f"read_{form}")
    for columns in (None, ["fee"]):
        with pytest.raises(rr.InputError, match=r"'[fF]ee', and others '[fF]ee'.*columns="):
            read("fees", columns=columns).sum("fee")
    assert (read("fees").sum("n"), read("fees").count()) == (4, 2)
    assert read("fees", columns=["fee", "Fee"]).map(lambda row: row["fee"] or row["Fee"]).sum() == 2


def test_lines_that_are_arrays_of_objects_need_a_word():
    saved('[{"a": 1}, {"a": 2}]\n[{"a": 3}]\n', "in.json")
    with pytest.raises(rr.InputError, match="lines=True"):
        rr.read_json("in.json")
    assert [rr.read_json("in.json", lines=lines).count() for lines in (True, False)] == [2, 3]


@pytest.mark.parametrize("text", ['{"user_id": 1}\n', '[{"user_id": 1}]'])
def test_a_declared_field_in_another_spelling_fails(text):
    with pytest.raises(rr.InputError, match="user_id"):
        rr.read_json(saved(text, "in.json"), columns=["userId"]).collect()


@pytest.mark.parametrize("encoding", ["utf-8", "shift_jis"])
@pytest.mark.parametrize("delimiter", ["\n", "\n\n", "\na\n", "a\n", "\na"])
def test_a_delimiter_matches_both_line_ends_however_the_file_is_cut(delimiter, encoding):
    chance = random.Random(delimiter)
    reader = rr.Text(encoding, delimiter=delimiter)
    for _ in range(60):
        text = "".join(chance.choices(["a", "bb", "\n", "\r\n", "\r\n", "\r"], k=chance.randrange(30)))
        name = saved(text)
        step = chance.randrange(1, 12) if reader.splittable else len(text) + 1
        splits = [Split(name, name, at, min(at + step, len(text))) for at in range(0, len(text), step)]
        batches = [
            one for split in splits for one in delimited_batches(reader, split, chance.randrange(1, 9))
        ]
        *expected, last = text.replace("\r\n", "\n").split(delimiter)
        expected += [last] if last else []
        assert [record for batch in batches for record in batch.records] == expected, (text, step)
        assert [record for batch in batches for record in batch.each()] == expected


@pytest.mark.slow
def test_a_delimiter_of_windows_names_the_file_that_it_misses():
    reader = rr.Text(delimiter="\r\n\r\n")
    assert rr.read(saved("a\r\nb\n\nc\r\n\r\nd"), reader).collect() == ["a\r\nb\n\nc", "d"]
    with pytest.raises(rr.InputError, match=r"in\.csv: its lines end with"):
        rr.read(saved("a\n\nb\n"), reader).count()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "read", "keep"),
    [
        ("a, b\nx, y\n", rr.read_csv, {"skipinitialspace": False}),
        (
            "a, b\nx, y\n",
            lambda name, **options: rr.read(name, rr.Csv(**options)),
            {"skipinitialspace": False},
        ),
        (
            "a,b\nx,1\n,\n",
            lambda name, **options: rr.read_csv(name, **options).aggregate({"n": "count"}),
            {"empty_rows": True},
        ),
        (
            "a\r\n\r\nb",
            lambda name, **options: rr.read(name, rr.Text(delimiter="\n\n", **options)),
            {"exact_line_ends": True},
        ),
    ],
)
def test_an_earlier_cache_names_the_option_that_keeps_its_rows(text, read, keep):
    with earlier_release():
        run(read(saved(text), **keep))
    [(option, value)] = keep.items()
    assert f"{option}={value}" in refused(read("in.csv"))
    assert run(read("in.csv", **keep)) == 0
    assert run(read(saved("a,b\nnew,1\nother,2\nlast,3\n"))) > 0  # a clean file has not changed


@pytest.mark.slow
@pytest.mark.parametrize(
    ("usual", "rare", "read", "keep"),
    [
        ("2026-01-05,1\n", "NA,1\n", partial(rr.read_csv, header=("day", "n")), {"types": {"day": str}}),
        ('{"day": "2026-01-05"}\n', '{"day": ""}\n', rr.read_json, {"nulls": []}),
        (
            "a,b\n",
            ",\n",
            lambda name, **options: rr.read_csv(name, header=("x", "y"), **options).aggregate({"n": "count"}),
            {"empty_rows": True},
        ),
        (
            "a\n\n",
            "b\r\n\r\n",
            lambda name, **options: rr.read(name, rr.Text(delimiter="\n\n", **options)),
            {"exact_line_ends": True},
        ),
    ],
)
def test_an_earlier_cache_notices_a_change_beyond_the_sample(usual, rare, read, keep, monkeypatch):
    monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 1000)
    name = "in.gz"
    Path(name).write_bytes(gzip.compress((usual * 5000 + rare + usual).encode()))
    with earlier_release():
        run(read(name, **keep))
    assert f"{next(iter(keep))}=" in refused(read(name))
    Path(name).write_bytes(gzip.compress(usual.replace("5", "6").replace("a\n", "c\n").encode()))
    assert run(read(name)) == 1
