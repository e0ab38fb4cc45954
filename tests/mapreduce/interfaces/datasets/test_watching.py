"""What a session tells its user."""

from __future__ import annotations

import io
import json
import re
import sys
import traceback
from pathlib import Path
from subprocess import CalledProcessError
from urllib.error import HTTPError

import pytest
import ringreduce as rr

from mapreduce.interfaces.sessions.session import cause_of
from mapreduce.reports.report import progress
from mapreduce.reports.traces import local_history
from mapreduce.reports.traces.joining import with_sessions


def test_each_action_says_what_it_has_skipped(capsys: pytest.CaptureFixture[str]) -> None:
    with rr.session(inline=True, on_bad_record="skip:9"):
        for _ in range(2):
            assert rr.items(["1", "x", "y"]).map(int).count() == 1
    line = "warning: skipped 2 bad records; the first at record 2: ValueError: invalid literal"
    assert [one[: len(line)] for one in capsys.readouterr().err.splitlines()] == [line] * 2


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.slow
def test_a_terminal_shows_progress(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stderr", terminal := Terminal())
    monkeypatch.setattr(progress, "BAR_AFTER_S", 0)
    monkeypatch.setenv("TERM", "xterm")
    with rr.session(workers=1):
        rr.items([1]).map(abs).collect()
    assert "1/1 tasks" in terminal.getvalue()


def test_one_report_holds_all_jobs_under_the_sessions_name() -> None:
    traces: list[rr.JobTrace] = []
    for report in ("all.json", "all.html"):
        with rr.session(inline=True, name="nightly", report=report, on_trace=traces.append):
            rr.items([1, 2]).collect()
            rr.items([3]).collect()
    assert [re.sub(r"\[.*\] |, line .*", "", trace.summary.name) for trace in traces[:2]] == [
        "nightly #1",
        "nightly #2",
    ]
    total = json.loads(Path("all.json").read_text())
    assert (total["jobs"], total["map_tasks"]) == (2, 3)
    page = Path("all.html").read_text().replace(" ", "")
    assert all(text in page for text in ('"1.read"', '"2.read"', '"map_tasks":3'))


def test_the_users_exception_from_a_worker_is_the_cause() -> None:
    def raised(last_line: str) -> BaseException | None:
        details = f"Traceback (most recent call last):\n  File 'a', line 1\n    f()\n{last_line}\nin map(f)\n"
        return cause_of(rr.TaskFailed("step 'map'", details))

    cause = raised("json.decoder.JSONDecodeError: Expecting value")
    assert (type(cause), str(cause)) == (json.JSONDecodeError, "Expecting value")
    assert str(raised("KeyError: 'a'")) == "'a'"
    assert raised("os.system: x") is raised("never.imported.Error: x") is raised("SystemExit: 1") is None


@pytest.mark.usefixtures("inline")
def test_a_variable_that_two_functions_got_with_two_values_is_named(
    capsys: pytest.CaptureFixture[str],
) -> None:
    least = 1

    def is_large(n: int) -> bool:
        return n > least

    some = rr.items([2]).filter(lambda n: is_large(n))  # noqa: PLW0108  # a helper
    least = 2
    some.collect()
    assert not capsys.readouterr().err
    few = rr.items([2]).filter(lambda n: n > least)
    few.collect()
    assert not capsys.readouterr().err
    some.collect()
    assert "reads 'least', which was 1 then and is 2 now" in capsys.readouterr().err


def test_side_files_reach_the_tasks_of_all_jobs() -> None:
    Path("config").write_text("7")
    with rr.session(inline=True, side_files="config"):
        assert rr.items([0]).map(lambda _: Path(rr.task.side_file("config")).read_text()).collect() == ["7"]


def test_too_many_steps_for_peers_are_refused_before_any_work() -> None:
    class Peers:
        def run_job(self, *_: object) -> None:
            raise AssertionError

    with rr.session(Peers()), pytest.raises(rr.UsageError, match="at most 256"):
        rr.items([0]).union(*(rr.items([n]) for n in range(256))).collect()


def test_the_history_has_a_session_as_one_job(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    for jobs in (3, 2, 1):
        with rr.session(inline=True, history=True, name="train"):
            for _ in range(jobs):
                rr.items([1]).collect()
    single, *lines = sorted(with_sessions(local_history.summaries()), key=lambda one: one.map_tasks)
    assert [(one.name, one.map_tasks) for one in lines] == [("train (2 jobs)", 2), ("train (3 jobs)", 3)]
    assert (single.name, len(single.job_id)) == ("train", 32)
    trace = local_history.find(lines[1].job_id)
    assert trace is not None
    assert (trace.summary.name, len(trace.stages)) == ("train", 3)


def test_rows_that_csv_leaves_out_are_mentioned() -> None:
    Path("rows").write_text("a,b\n1,2\n,\na,b\n")
    told: list[str] = []
    with rr.session(inline=True, on_message=told.append):
        assert rr.read("rows", rr.Csv()).count() == 1
        assert [text.split(";")[0] for text in told] == [
            "warning: Csv: empty rows skipped: 1",
            "warning: Csv: repeated headers skipped: 1",
        ]
        assert rr.read("rows", rr.Csv(header=False, empty_rows=True)).count() == 4


@pytest.mark.parametrize("kind", [HTTPError, CalledProcessError, UnicodeDecodeError, SyntaxError])
def test_a_cause_whose_class_needs_attributes_can_be_printed(kind: type[Exception]) -> None:
    cause = cause_of(rr.TaskFailed("step 'map'", f"{kind.__module__}.{kind.__name__}: it broke\n"))
    assert isinstance(cause, kind)
    assert str(cause) == "it broke"
    assert kind.__name__ in repr(cause)
    assert kind.__name__ in "".join(traceback.format_exception(cause))


@pytest.mark.slow
@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize("per_task", [1, 2])
@pytest.mark.parametrize("key", [77, ("it's", 1)])
def test_an_error_in_reduce_by_key_names_the_key_and_not_its_encoding(key: object, per_task: int) -> None:
    with pytest.raises(rr.TaskFailed) as caught:
        rr.items([(key, 1), (key, 0)], per_task=per_task).reduce_by_key(lambda a, b: a // b).collect()
    assert f"at key {key!r}: " in str(caught.value)
    assert "key b" not in str(caught.value)


def test_items_names_what_a_pandas_table_loses(capsys: pytest.CaptureFixture[str]) -> None:
    pd = pytest.importorskip("pandas")
    frame = pd.DataFrame({"city": ["a", "a", None]})
    rr.items(frame.set_index("city", drop=False))
    rr.items(frame.set_index(["city", "city"], drop=False))
    rr.items(pd.DataFrame({None: [5, 6], 1.5: [1, 2], "a": [1, 2]}))
    assert capsys.readouterr().err == ""
    with pytest.raises(TypeError, match="the index 'city' differs from the column"):
        rr.items(frame.groupby("city").agg({"city": "count"}))


@pytest.mark.slow
def test_explain_gives_the_number_of_tasks_that_read_items() -> None:
    with rr.session(inline=True) as session:
        batches = rr.items(range(40)).map_batches(list, size=10)
        for dataset in (batches, batches.keep("batches")):
            told = dataset.explain()
            dataset.collect()
            assert f"40 items in {session.reports[-1]['map_tasks']} task" in told


def test_explain_shows_no_job_for_a_right_table_that_needs_none() -> None:
    with rr.session(inline=True) as session:
        rr.items([{"k": 1}]).write("table", out_format="parquet")
        table = rr.read(next(Path("table").glob("part-*")), rr.Parquet())
        joined = table.join(table, "k", broadcast=True)
        session.reports.clear()
        joined.collect()
        assert joined.explain().count("job") == len(session.reports) == 1


def test_a_sessions_report_counts_what_every_job_has_left_out(tmp_path: Path) -> None:
    (tmp_path / "in").mkdir()
    for name in ("a", ".b"):
        (tmp_path / "in" / name).write_text("x")
    with rr.session(inline=True, report=tmp_path / "report.json"):
        assert rr.read(tmp_path / "in").count() == rr.items([1]).map(str).count()
    assert json.loads((tmp_path / "report.json").read_text())["inputs_left_out"] == {"hidden": 1}
