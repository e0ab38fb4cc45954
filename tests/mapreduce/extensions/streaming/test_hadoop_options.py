"""The command line of Hadoop Streaming is understood, and what is not is named."""

from __future__ import annotations

import gzip
import os
from pathlib import Path

import fsspec
import pytest

from mapreduce.errors import InputError, UsageError
from mapreduce.extensions.streaming.hadoop_options import CommandLine, parse
from mapreduce.extensions.streaming.job_building import StreamingPlan, plan_job
from mapreduce.extensions.streaming.line_blocks import BetweenPatterns
from mapreduce.extensions.streaming.properties import as_environment


def plan(*arguments: str) -> StreamingPlan:
    return plan_job(parse(["-input", "x", *arguments]), remote=False)


def test_options_stand_in_any_order_behind_a_jar_that_is_ignored() -> None:
    command_line = parse(
        [
            *(
                "jar",
                "streaming.jar",
                "-Da.b=1",
                "-D",
                "mapred.reduce.tasks=2",
                "--quiet",
                "-input",
                "a,b",
                "c",
            ),
            *("-files", "x.py,y.py#z", "-file", "a b.py", "-cmdenv", "X=1 2", "-mapper", "cat"),
        ]
    )
    assert command_line == CommandLine(
        texts={"mapper": "cat"},
        inputs=["a,b", "c"],
        files=["x.py,y.py#z", "a b.py"],
        environment={"X": "1 2"},
        properties={"a.b": "1", "mapreduce.job.reduces": "2"},
        rest=["--quiet"],
    )


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["-mappr", "cat"], "no such option: -mappr .*mapper"),
        (["-mapper"], "-mapper needs a value"),
        (["-mapper", "cat", "x"], "unexpected argument 'x'"),
        (["-D", "x"], "expected NAME=VALUE"),
        (["-libjars", "x.jar"], "Java"),
        (["-partitioner", "com.x.Mine"], "com.x.Mine"),
        (["-inputformat", "SequenceFileInputFormat"], "SequenceFileInputFormat"),
        (["-outputformat", "com.x.Mine"], "com.x.Mine"),
        (["-reducer", "org.apache.hadoop.mapred.lib.RegexMapper"], "Java class"),
        (["-D", "mapred.reduce.tasks=many"], "whole number"),
        (["-D", "textinputformat.record.delimiter=;"], "textinputformat.record.delimiter"),
        (["-D", "mapred.skip.on=true"], "mapred.skip.on"),
        (["-files", "no/such.py"], "no/such.py: no such file"),
    ],
)
def test_what_cannot_be_done_is_an_error_that_names_it(arguments: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        plan(*arguments)


def test_properties_without_a_meaning_are_told_and_harmless_ones_are_not_refused() -> None:
    found = plan("-D", "io.sort.mb=10", "-D", "mapred.job.name=My job", "-D", "mapred.skip.on=false")
    assert found.without_effect == ["mapreduce.job.skiprecords", "mapreduce.task.io.sort.mb"]
    assert found.job.name == "My job"


def test_programs_find_properties_under_old_and_new_names() -> None:
    assert as_environment({"mapreduce.map.input.file": "f", "my.own-thing": "1"}) == {
        "mapreduce_map_input_file": "f",
        "map_input_file": "f",
        "my_own_thing": "1",
    }


def test_a_file_of_properties_is_read_and_the_command_line_goes_before_it(tmp_path: Path) -> None:
    (tmp_path / "conf.xml").write_text(
        "<configuration><property><name>mapred.job.name</name><value>a</value></property>"
        "<property><name>mapred.reduce.tasks</name><value>3</value></property></configuration>"
    )
    found = plan("-conf", str(tmp_path / "conf.xml"), "-D", "mapreduce.job.name=b")
    assert (found.job.name, found.job.steps["main"].partitions) == ("b", 3)


def test_inputs_are_lists_and_patterns_unless_a_file_is_called_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a,b {x,y}", "c1", "c2"):
        (tmp_path / name).touch()
    command_line = ["-input", "a,b {x,y}", "-input", "c{1,2,3},d", "-input", "file:///e"]
    assert plan_job(parse(command_line), remote=False).inputs == ["a,b {x,y}", "c1", "c2", "d", "/e"]


def test_there_is_one_reduce_task_unless_more_are_asked_for() -> None:
    assert plan().job.steps["main"].partitions == 1
    assert plan("-numReduceTasks", "4").job.steps["main"].partitions == 4
    assert plan("-reducer", "NONE").job.steps["main"].reducer is None


def test_scripts_go_along_where_they_cannot_be_run_in_place(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "my scripts").mkdir()
    script = tmp_path / "my scripts" / "map.py"
    script.write_text("import helper\n")
    (tmp_path / "my scripts" / "helper.py").write_text("")
    (tmp_path / "my scripts" / "other.py").write_text("")
    monkeypatch.chdir(tmp_path)

    def words(*arguments: str, remote: bool) -> tuple[tuple[str, ...], list[str]]:
        job = plan_job(parse(["-input", "x", *arguments]), remote=remote).job
        return job.steps["main"].mapper.program, sorted(job.side_files)  # type: ignore[union-attr]

    command = ["-mapper", "python3 'my scripts/map.py' 5"]
    assert words(*command, remote=False) == (("python3", os.path.abspath(script), "5"), [])
    assert words(*command, remote=True) == (("python3", "map.py", "5"), ["helper.py", "map.py"])
    # A whole argument that is a path is one program, and this one may not be run where it lies.
    assert words("-mapper", "my scripts/map.py", remote=False) == (("map.py",), ["helper.py", "map.py"])
    shipped = ["-file", "my scripts/map.py", "-mapper", str(script)]
    assert words(*shipped, remote=False) == (("map.py",), ["map.py"])


def test_files_behind_urls_are_downloaded_as_they_are_stored(tmp_path: Path) -> None:
    url, packed = f"memory://{tmp_path.name}/words.gz", gzip.compress(b"a")
    with fsspec.open(url, "wb") as file:
        file.write(packed)
    command_line = parse(["-input", "x", "-files", f"{url},{url}#other"])
    files = plan_job(command_line, remote=False, downloads=str(tmp_path)).job.side_files
    fsspec.filesystem("memory").rm(url)
    assert {name: Path(files[name]).read_bytes() for name in files} == {"words.gz": packed, "other": packed}
    with pytest.raises(InputError, match=f"{url}: no such file"):
        plan_job(command_line, remote=False, downloads=str(tmp_path))


@pytest.mark.parametrize("prefix", ["file:", "file://"])
def test_a_file_url_may_have_one_slash_as_hadoop_prints_it(prefix: str) -> None:
    plan = plan_job(parse(["-input", f"{prefix}/in", "-output", f"{prefix}/out"]), remote=False)
    assert (plan.inputs, plan.output) == (["/in"], "/out")


def test_the_comma_of_a_repetition_does_not_end_a_mark() -> None:
    marks = "StreamXmlRecord,begin=<a{1,2}>,end=</a{1,}>,slowmatch=true"
    plan = plan_job(parse(["-input", "in", "-inputreader", marks]), remote=False)
    assert plan.job.steps["main"].reader == BetweenPatterns(b"<a{1,2}>", b"</a{1,}>")
