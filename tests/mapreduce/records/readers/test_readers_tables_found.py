"""Tables as people, spreadsheets and programs save them are read, or refused with what reads them.

Whatever stands above the data, rows do not depend on splits and batches.
"""

from __future__ import annotations

import csv
import gzip
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mapreduce import Csv, task
from mapreduce.records.inputs.split_planning import expand, plan_splits
from mapreduce.records.readers.rows import MissingColumn, Row
from mapreduce.records.readers.table_rows import EMPTY_ROWS, REPEATED_HEADERS, plain_number
from tests.mapreduce.reading import batches_of, in_a_folder, read, refusal, sizes


def table(
    folder: Path, text: str, reader: Csv, split_bytes: int = 1 << 20, batch_bytes: int = 1 << 20
) -> Any:
    (folder / "a.csv").write_text(text, encoding="utf-8", newline="")
    return read(folder / "a.csv", reader, split_bytes, batch_bytes)


def refused(folder: Path, text: str, reader: Csv) -> str:
    (folder / "a.csv").write_text(text, encoding="utf-8", newline="")
    return refusal(folder / "a.csv", reader).removeprefix(f"{folder}/")


ROWS = [{"region": "North", "amount": "10"}, {"region": "South", "amount": "20"}]


@pytest.mark.slow
@in_a_folder(150)
@given(
    st.sampled_from(["", "\n", ",\n\n", "sep=,\n", 'Sales of "all", 2020\n\n', "a,b,c,d\n,\n"]),
    st.sampled_from([Csv(), Csv(multiline=False), Csv(header=("region", "amount"), quotechar=None)]),
    st.sampled_from(["\n", "\r\n"]),
    sizes,
    sizes,
)
def test_what_stands_above_the_data_is_left_out_in_any_split(
    tmp_path: Path, above: str, reader: Csv, end: str, split_bytes: int, batch_bytes: int
) -> None:
    text = above + "region,amount\nNorth,10\n,\nregion,amount\n\nSouth,20\n"
    settings = Csv(
        header=reader.header,
        quotechar=reader.quotechar,
        multiline=reader.multiline,
        skip_lines=above.count("\n") if "a" in above else 0,
    )
    assert table(tmp_path, text.replace("\n", end), settings, split_bytes, batch_bytes) == ROWS


@pytest.mark.parametrize(
    ("text", "reader"),
    [
        ("sep=;\nregion;amount\nNorth;10\nSouth;20\n", Csv()),
        ("SEP=\t\nregion\tamount\nNorth\t10\nSouth\t20\n", Csv(delimiter=";")),
        ("region,amount\nNorth,10,\nSouth,20,,\n", Csv()),
        ('region,amount\n"North" ,10\n"South"\t,20\n', Csv()),
        ('region, amount\n"North", 10\nSouth, 20\n', Csv(skipinitialspace=True)),
        ("region,amount\nNorth,10\nSouth,20\n\x1a", Csv()),
        ("region,amount\nNorth,10\n  \nSouth,20\n", Csv()),
        ("region,amount\nNorth,10\nSouth,20\nTotal,30\n\n(2 rows)\n\n", Csv(footer_lines=2)),
        ("region|amount\nNorth|1.0\nSouth|2.0\n", Csv(delimiter="|", decimal=",", thousands=".")),
    ],
)
def test_tables_of_other_forms(tmp_path: Path, text: str, reader: Csv) -> None:
    if reader.thousands:
        assert table(tmp_path, text, reader) == [ROWS[0] | {"amount": "1.0"}, ROWS[1] | {"amount": "2.0"}]
        return
    for batch_bytes in (3, 1 << 20):
        assert table(tmp_path, text, reader, 5, batch_bytes) == ROWS


def test_an_escaped_quote_is_one(tmp_path: Path) -> None:
    text = 'id,title\n1,"Say \\"hi\\", then go"\n2,plain\n'
    assert table(tmp_path, text, Csv(escapechar="\\"))[0] == {"id": "1", "title": 'Say "hi", then go'}
    assert "MySQL's with Csv(escapechar='\\\\')" in refused(tmp_path, text, Csv())


@pytest.mark.parametrize(
    ("text", "reader", "parts"),
    [
        ("id;city\n1;Oslo\n", Csv(), ["line 1: the header is one column, 'id;city'", "Csv(delimiter=';')"]),
        ("id,city\n1,Oslo\n", Csv(delimiter="\t"), ["line 1: ", "Csv(delimiter=',')"]),
        (
            "Sales by region,\nregion,amount\nNorth,10\n",
            Csv(),
            ["line 1: this line names 'Sales", "Csv(skip_lines=1)"],
        ),
        (
            "Sales,,\nregion,2019,2020\nNorth,10,11\n",
            Csv(),
            ["line 1: this line names 'Sales", "Csv(skip_lines=1)"],
        ),
        ("Who,,What,\nid,city,amount,note\n1,a,2,b\n", Csv(), ["names 'Who', 'What'", "Csv(skip_lines=1)"]),
        (
            "Sales 2020\nregion,amount\nNorth,10\n",
            Csv(),
            ["line 2: 2 fields", "Csv(skip_lines=N) for the N lines above it"],
        ),
        (
            'id,title,n\n1, "Open City",2\n',
            Csv(),
            ["line 1: fields have spaces", "Csv(skipinitialspace=True)"],
        ),
        ("a,b,a\n1,2,3\n", Csv(), ["names column 'a' twice", "Csv(number_repeated=True)"]),
        (
            "a,b\n1,2\nthe end\n",
            Csv(),
            ["line 3: 1 fields", "last N lines", "Csv(footer_lines=N)", "--on-bad-record skip:N"],
        ),
        ('a,b\n1,"2" or 3\n', Csv(), ["line 2: text follows a closing quote", "Csv(quotechar=None)"]),
    ],
)
def test_what_can_be_read_in_two_ways_is_refused_with_both(
    tmp_path: Path, text: str, reader: Csv, parts: list[str]
) -> None:
    message = refused(tmp_path, text, reader)
    assert [part for part in parts if part not in message] == []


def test_columns_without_a_name_and_repeated_ones_are_numbered(tmp_path: Path) -> None:
    assert table(tmp_path, "city,\nOslo,5\n", Csv()) == [{"city": "Oslo", "": "5"}]
    assert table(tmp_path, ",city\n1,Oslo\n", Csv()) == [{"": "1", "city": "Oslo"}]
    assert table(tmp_path, "a;b;;\n1;2;;\n3;4\n", Csv(delimiter=";")) == [
        {"a": "1", "b": "2", "": "", "_2": ""},
        {"a": "3", "b": "4", "": "", "_2": ""},
    ]
    repeated = Csv(number_repeated=True)
    assert table(tmp_path, "a,a,a_2,a\n1,2,3,4\n", repeated) == [
        {"a": "1", "a_3": "2", "a_2": "3", "a_4": "4"}
    ]


def test_what_is_left_out_is_counted(tmp_path: Path) -> None:
    task.counters.clear()
    (tmp_path / "a.csv").write_text("\n,\nid,city\n1,Oslo\n\n,\nid,city\n2,Bergen\n")
    for reader in (Csv(), Csv(multiline=False)):
        for split_bytes in (1 << 20, 4):
            batches = batches_of(tmp_path / "a.csv", reader, split_bytes, 5)
            assert [row["city"] for batch in batches for row in batch.records] == ["Oslo", "Bergen"]
            assert task.counters == {EMPTY_ROWS: 4, REPEATED_HEADERS: 1}
            task.counters.clear()


@pytest.mark.slow
@in_a_folder(150)
@given(st.lists(st.sampled_from(["plain", '"', 'x"', '"x', '"x"', '"x" y', 'a "b" c']), max_size=25), sizes)
def test_a_stray_quote_in_a_tsv_file_is_text(tmp_path: Path, titles: list[str], batch_bytes: int) -> None:
    path = tmp_path / "a.tsv"
    path.write_text("id\ttitle\tyear\n" + "".join(f"{n}\t{title}\t2020\n" for n, title in enumerate(titles)))
    batches = batches_of(path, Csv(delimiter="\t"), 1 << 20, batch_bytes)
    found = [record["title"] for batch in batches for record in batch.each()]
    assert found == ["x" if title == '"x"' else title for title in titles]


def test_a_stray_quote_in_a_csv_file_costs_no_line_but_its_own(tmp_path: Path) -> None:
    path = tmp_path / "a.csv"
    path.write_text('id,title\n0,"x\n1,plain\n2,"x" y\n3,plain\n')
    records = [record for batch in batches_of(path, Csv(), 1 << 20, 1 << 20) for record in batch.each()]
    assert [record["id"] if isinstance(record, dict) else None for record in records] == [
        None,
        "1",
        None,
        "3",
    ]


def test_a_row_forgives_how_a_column_is_called_only_if_there_is_no_such_one() -> None:
    row = Row({" City": "Oslo", "id": "1", "ID": "2", "\ufeffFirst Name": "Ann"})
    assert row["city"] == row["CITY "] == row[" City"] == row.get("city") == "Oslo"
    assert (row["id"], row["ID"]) == ("1", "2")
    assert row["firstname"] == row["first_name"] == "Ann"
    assert "city" in row
    assert "town" not in row
    assert row.get("town", "none") == "none"
    assert list(row) == [" City", "id", "ID", "\ufeffFirst Name"]
    with pytest.raises(MissingColumn) as missing:
        row["town"]
    assert str(missing.value).startswith("no column 'town'; the columns are ' City', 'id', 'ID'")
    with pytest.raises(KeyError, match="no column 'Id', but 'id' and 'ID'"):
        row["Id"]


@pytest.mark.parametrize(
    ("field", "number"),
    [
        ("1.234,5", "1234.5"),
        ("-0,75", "-0.75"),
        ("1.234", "1234"),
        ("12", "12"),
        ("1.234.567", "1234567"),
        ("1.2", "1.2"),
        ("10.03.2004", "10.03.2004"),
        ("a,b", "a,b"),
        ("1,", "1,"),
        (",5", ".5"),
        ("", ""),
    ],
)
def test_numbers_are_written_with_a_point(field: str, number: str) -> None:
    assert plain_number(field, ",", ".") == number


def test_rows_are_what_python_gives_for_a_file_of_its_own(tmp_path: Path) -> None:
    rows = [[str(n), 'say "no"', "two\nlines", "a,b", ""] for n in range(3_000)]
    with open(tmp_path / "a.csv", "w", newline="") as file:
        csv.writer(file).writerows([["id", "b", "c", "d", "e"], *rows])
    assert [list(row.values()) for row in read(tmp_path / "a.csv", Csv(), 1 << 20, 10_000)] == rows


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("is_packed", [False, True])
def test_a_table_behind_a_url_is_looked_at_by_each_split(encoding: str, is_packed: bool) -> None:
    import fsspec

    data = ("sep=;\nregion;amount\n" + "North;10\nSouth;20\n" * 30).encode(encoding)
    fsspec.filesystem("memory").pipe("/a.csv", gzip.compress(data) if is_packed else data)
    splits = plan_splits(expand(["memory://a.csv"]), Csv(multiline=False), 50)
    assert len(splits) > 1
    rows = [r for split in splits for b in Csv(multiline=False).batches(split, 99) for r in b.records]
    assert rows == ROWS * 30


def test_a_page_that_was_saved_as_a_table_is_no_empty_table(tmp_path: Path) -> None:
    path = tmp_path / "a.csv"
    path.write_text("<!DOCTYPE html><html><body>404 not found</body></html>\n")
    assert "line 1: this is a web page, not a table" in refusal(path, Csv())


@pytest.mark.parametrize("delimiter", ["^", "~", "\x01"])
def test_rare_delimiters_are_named_too(tmp_path: Path, delimiter: str) -> None:
    path = tmp_path / "a.csv"
    path.write_text("a,b\n1,2\n".replace(",", delimiter))
    assert f"read with Csv(delimiter={delimiter!r})" in refusal(path, Csv())
    assert read(path, Csv(delimiter=delimiter)) == [{"a": "1", "b": "2"}]


@pytest.mark.parametrize(
    ("text", "remedy"),
    [
        ('"a";"b"\n\n"1";"2"\n', "Csv(delimiter=';')"),
        ('"a";"b"\n"1";"2"\n', "Csv(delimiter=';')"),
        ('a,b\n1, "x,y"\n', "Csv(skipinitialspace=True)"),
    ],
)
def test_quotes_do_not_hide_the_remedy(tmp_path: Path, text: str, remedy: str) -> None:
    assert remedy in refused(tmp_path, text, Csv())


def test_a_short_row_of_empty_fields_is_no_bad_record(tmp_path: Path) -> None:
    assert table(tmp_path, "a,b,c\n,\n1,2,3,\n", Csv()) == [{"a": "1", "b": "2", "c": "3"}]
