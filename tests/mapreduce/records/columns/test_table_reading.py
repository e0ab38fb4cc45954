"""A reader gives the same rows, counters and errors as tables and as records."""

from __future__ import annotations

from datetime import date, datetime
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Csv, FixedLength, Job, JsonLines, Text
from mapreduce.errors import InputError, JobDefinitionError
from tests.mapreduce.records.columns.tables import rows, unchanged


def outcomes(reader: Any, path: Path, **options: Any) -> list[Any]:
    """Return what a mapper of records sees, and what a mapper of tables sees."""
    found: list[Any] = []
    for mapper in (lambda row: [(None, row if isinstance(row, dict) else {"line": row})], unchanged):
        try:
            with Job(mapper, reader=reader, **options).run(path, inline=True) as result:
                seen = result.to_arrow().to_pylist() if mapper is unchanged else [dict(v) for _, v in result]
                found.append((repr(seen), result.counters))
        except InputError as error:
            found.append(str(error))
    return found


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        *(b"x,1,1.5", b'"x,""y""",-2,1e3', b'"two\nlines",3,.5', b'x"y,4,5.', b'"x"y,1,1', b'"x" ,1,1'),
        *(
            b'"open,1,1',
            b"",
            b",,",
            b"a,b,c",
            b"x,,",
            b"x,1",
            b"x,1,1,",
            b"x,1,1,1",
            b"\xff,1,1",
            b"NA,1,nan",
        ),
        *(
            b"x,0x1F,1",
            b"x,+1,+1",
            b"x, 1,1_0",
            b"x,1,nan(1)",
            b"x,1.0,1",
            b"x,1,1e999",
            b"x,1,+-1",
            b"x,1,1e",
        ),
        *(b"x,9223372036854775808,1", b"x\0,1,1", b"\xef\xbb\xbfx,1,1", b"x,1,1\r", b"x,-0,-0", b"x,-,."),
    ],
)
@pytest.mark.parametrize("has_core", [True, False])
def test_csv(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, line: bytes, has_core: bool) -> None:
    if not has_core:
        monkeypatch.setattr("mapreduce.records.compiled.core", None)
    (tmp_path / "in").write_bytes(b"a,b,c\nfirst,0,0\n" + line + b"\nlast,9,9")
    for reader, bad in (
        (Csv(), "fail"),
        (Csv(types={"B": int, "c": float}, multiline=False), "fail"),
        (Csv(columns=["c", "b"], types={"b": int}), "skip:5"),
    ):
        records, table = outcomes(reader, tmp_path / "in", on_bad_record=bad)
        assert table == records


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        *('{"a": "x", "b": 1, "c": 2}', "{}", "null", "[1]", "", '{"b": 1}{"b": 2}', '{"b": 1, "b": 2}'),
        *('{"b": 1.0}', '{"b": "1"}', '{"a": 1}', '{"b": true}', '{"c": -0}', '{"c": NaN}', '{"c": Inf}'),
        *('{"a": "\\ud800"}', '{"a": "\\udc00"}', '{"b": 9223372036854775808}', '{"c": 1e999}', '{"b": 01}'),
        *('{"other": [1, "x"]}', '{"other": tru}', '{"other": [1,]}', '{"b": "0x1F"}', '{"b": 1,}'),
    ],
)
def test_json_lines(tmp_path: Path, line: str) -> None:
    (tmp_path / "in").write_text(f'{{"a": "first"}}\n{line}\n{{"c": 0.1}}\n')
    reader = JsonLines(columns=["a", "b", "c"], types={"a": str, "b": int, "c": float})
    records, table = outcomes(reader, tmp_path / "in")
    assert table == records


@pytest.mark.parametrize(
    "data", [b"", b"\n", b"a\r\n\rb", b"\xef\xbb\xbf\xc3\xa9\n\n", b"a\n\xff\n", "a\nb".encode("utf-16")]
)
def test_text(tmp_path: Path, data: bytes) -> None:
    (tmp_path / "in").write_bytes(data)
    for reader in (Text(), Text("latin-1"), Text(errors="replace")):
        records, table = outcomes(reader, tmp_path / "in")
        assert table == records


def test_dates_times_and_booleans_are_parsed() -> None:
    job = Job(unchanged, reader=Csv(types={"d": date, "t": datetime, "b": bool}))
    assert rows(job, lines=["d,t,b", "2024-02-29,2024-01-01T12:00+02:00,TRUE", ",,0"]) == [
        {"d": date(2024, 2, 29), "t": datetime(2024, 1, 1, 10), "b": True},
        {"d": None, "t": None, "b": False},
    ]


@pytest.mark.parametrize("split_bytes", [10, 1000])
def test_json_has_one_schema_for_all_splits_of_a_file(split_bytes: int) -> None:
    lines = ['{"a": 1}', '{"a": 2.5, "b": {"c": []}}', '{"b": {"d": 1, "c": ["x"]}}']
    with Job(unchanged, reader=JsonLines()).run(lines=lines, split_bytes=split_bytes, inline=True) as result:
        expected = [(1.0, None), (2.5, {"c": [], "d": None}), (None, {"c": ["x"], "d": 1})]
        assert repr(list(result)) == repr(expected)


@pytest.mark.slow
@pytest.mark.parametrize("late", ['{"a": 2.5}', '{"b": 1}', '{"a": "x"}'])
def test_json_that_changes_late_is_refused_with_a_remedy(monkeypatch: pytest.MonkeyPatch, late: str) -> None:
    monkeypatch.setattr("mapreduce.records.columns.table_reading.INFERRED_FROM_BYTES", 20)
    with pytest.raises(InputError, match="types="):
        rows(Job(unchanged, reader=JsonLines()), lines=['{"a": 1}'] * 5 + [late], split_bytes=9)


def test_a_limit_cuts_tables() -> None:
    assert rows(Job(unchanged, reader=Csv(types={"a": int})), lines="a\n1\n2\n3", limit=2) == [
        {"a": 1},
        {"a": 2},
    ]
    assert rows(Job(unchanged, reader=FixedLength(2)), lines="a\nb", limit=1) == [{"record": b"a\n"}]
    assert rows(Job(unchanged), records=[{"a": 1}, {"a": 2}], limit=1) == [{"a": 1}]


@pytest.mark.parametrize(
    "options",
    [{"columns": []}, {"columns": [1]}, {"types": {"a": "int"}}, {"columns": "a", "types": {"b": int}}],
)
def test_a_wrong_selection_is_refused_when_the_reader_is_made(options: dict[str, Any]) -> None:
    for reader in (Csv, JsonLines):
        with pytest.raises(JobDefinitionError):
            reader(**options)
