"""Jobs of mrjob's API give what mrjob gives; run in this process, as mrjob's own tests do."""

from __future__ import annotations

import json
import tempfile
import zipfile
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

from mapreduce.errors import JobDefinitionError, UsageError
from mapreduce.extensions.mrjobs.compat import jobconf_from_env
from mapreduce.extensions.mrjobs.job import MRJob
from mapreduce.extensions.mrjobs.job_class import plain_data
from mapreduce.extensions.mrjobs.options import ENGINE_FLAGS, ENGINE_VALUES
from mapreduce.extensions.mrjobs.parse import parse_mr_job_stderr
from mapreduce.extensions.mrjobs.protocol import (
    JSONValueProtocol,
    PickleProtocol,
    RawProtocol,
    RawValueProtocol,
)
from mapreduce.extensions.mrjobs.step import JarStep, MRStep, StepFailedException

Pairs = Iterator[tuple[Any, Any]]


def output_of(job: MRJob, text: bytes = b"") -> list[tuple[Any, Any]]:
    job.sandbox(stdin=BytesIO(text))
    with job.make_runner() as runner:
        runner.run()
        return list(job.parse_output(runner.cat_output()))


class Count(MRJob):
    def mapper(self, _: None, line: str) -> Pairs:
        for word in line.split():
            yield word, 1

    def combiner(self, word: str, counts: Iterator[int]) -> Pairs:
        yield word, sum(counts)

    def reducer(self, word: str, counts: Iterator[int]) -> Pairs:
        yield word, sum(counts)


def test_words_are_counted_in_the_order_of_their_json() -> None:
    assert output_of(Count([]), "b a\nb é\n".encode()) == [("é", 1), ("a", 1), ("b", 2)]


def test_lines_that_are_no_utf8_are_latin1() -> None:
    assert output_of(Count([]), b"\xe9 a\n\xc3\xa9\n") == [("é", 2), ("a", 1)]


class Hooks(MRJob):
    """Yields from every hook, and keeps state in one object a task."""

    def mapper_init(self) -> Pairs:
        self.lines = 0
        yield "init", 1

    def mapper(self, _: None, line: str) -> None:
        self.lines += 1  # gives nothing

    def mapper_final(self) -> Pairs:
        yield "lines", self.lines

    def reducer_init(self) -> None:
        self.keys = 0

    def reducer(self, key: str, values: Iterator[int]) -> Pairs:
        self.keys += 1
        yield key, sum(values)

    def reducer_final(self) -> Pairs:
        yield "keys", self.keys


def test_hooks_may_yield_and_run_for_an_empty_input_too() -> None:
    assert output_of(Hooks([]), b"a\nb\n") == [("init", 1), ("lines", 2), ("keys", 2)]
    assert output_of(Hooks([])) == [("init", 1), ("lines", 0), ("keys", 2)]


class Steps(MRJob):
    SORT_VALUES = True

    def steps(self) -> list[Any]:
        return [
            MRStep(mapper=self.split, reducer=self.pass_on),
            MRStep(reducer=self.first_two),
            MRStep(mapper=lambda key, values: [(values, key)]),
        ]

    def split(self, _: None, line: str) -> Pairs:
        key, *values = line.split()
        for value in values:
            yield (key, 1), {"v": (int(value), None)}

    def pass_on(self, key: list[Any], values: Iterator[Any]) -> Pairs:
        for value in values:
            yield key[0], value["v"]

    def first_two(self, key: str, values: Iterator[Any]) -> Pairs:
        yield key, [next(values), next(values)]


def test_steps_pass_on_what_json_makes_of_keys_and_values_sorted_by_what_is_written() -> None:
    # As text "10" comes before "9".
    assert output_of(Steps([]), b"a 9 10 2\nb 3 1\n") == [
        ([[10, None], [2, None]], "a"),
        ([[1, None], [3, None]], "b"),
    ]


class Raw(MRJob):
    INPUT_PROTOCOL = RawProtocol
    INTERNAL_PROTOCOL = PickleProtocol
    OUTPUT_PROTOCOL = RawValueProtocol

    def mapper(self, key: str, value: str | None) -> Pairs:
        yield value, {key}

    def reducer(self, value: str | None, keys: Iterator[set[str]]) -> Pairs:
        yield None, f"{value}: {sorted(set().union(*keys))}"


def test_protocols_read_and_write_what_they_say() -> None:
    job = Raw([])
    job.sandbox(stdin=BytesIO(b"a\tx\ty\nb\nc\tx\ty\n"))
    with job.make_runner() as runner:
        runner.run()
        assert sorted(b"".join(runner.cat_output()).splitlines()) == [b"None: ['b']", b"x\ty: ['a', 'c']"]


class Files(MRJob):
    OUTPUT_PROTOCOL = JSONValueProtocol

    def configure_args(self) -> None:
        super().configure_args()
        self.add_file_arg("--words")
        self.add_passthru_arg("--times", type=int, default=1)

    def mapper_init(self) -> Pairs:
        with open(self.options.words) as file:
            yield None, [self.options.words, file.read() * self.options.times]

    def mapper(self, _: None, line: str) -> Pairs:
        yield None, jobconf_from_env("map.input.file")


def test_options_reach_tasks_and_files_lie_in_their_directory(tmp_path: Path) -> None:
    (tmp_path / "in.txt").write_text("x\n")
    (tmp_path / "list").write_text("ab")
    inputs = str(tmp_path / "in.txt")
    found = output_of(Files([f"--words={tmp_path / 'list'}", "--times", "2", inputs]))
    assert found == [(None, ["list", "abab"]), (None, f"file://{inputs}")]


class Commands(MRJob):
    def mapper_pre_filter(self) -> str:
        return "grep -v no | tr a-z A-Z"

    def mapper(self, _: None, line: str) -> Pairs:
        yield line, 1

    def reducer_cmd(self) -> str:
        return "cut -f 1"


def test_stages_may_be_commands_and_have_filters() -> None:
    job = Commands([])
    job.sandbox(stdin=BytesIO(b"yes\nno\nold\n"))
    with job.make_runner() as runner:
        runner.run()
        assert b"".join(runner.cat_output()) == b'"OLD"\n"YES"\n'


class WholeFiles(MRJob):
    def mapper_raw(self, path: str, uri: str) -> Pairs:
        with open(path, "rb") as file:
            yield uri.rpartition("/")[2], len(file.read())


def test_a_raw_mapper_opens_whole_files_as_they_are(tmp_path: Path) -> None:
    (tmp_path / "a.gz").write_bytes(b"123")
    (tmp_path / "b").write_bytes(b"1\r\n2")
    assert output_of(WholeFiles([str(tmp_path)])) == [("a.gz", 3), ("b", 4)]


class Counting(MRJob):
    def mapper(self, _: None, line: str) -> None:
        self.increment_counter("lines, all", "seen", 2)
        self.set_status(line)


def test_counters_are_counted_and_in_a_sandbox_written() -> None:
    job = Counting([])
    job.sandbox(stdin=[b"a\n", b"b\n"])
    job.run_mapper()
    assert parse_mr_job_stderr(job.stderr.getvalue()) == {
        "counters": {"lines; all": {"seen": 4}},
        "statuses": ["a", "b"],
        "other": [],
    }
    job = Counting([]).sandbox(stdin=BytesIO(b"a\nb\n"))
    job._stderr = None
    with job.make_runner() as runner:
        runner.run()
        assert runner.counters() == [{"lines; all": {"seen": 4}}]


def test_stages_run_by_themselves_over_lines() -> None:
    job = Count([]).sandbox(stdin=BytesIO(b'"a"\t1\n"a"\t2\n"b"\t5\n'))
    job.run_reducer()
    assert job.stdout.getvalue() == b'"a"\t3\n"b"\t5\n'


class Fails(MRJob):
    def mapper(self, _: None, line: str) -> Pairs:
        yield line, 1 / 0


@pytest.mark.slow
def test_a_job_in_this_process_raises_its_own_exceptions_and_others_say_which_step_failed() -> None:
    with pytest.raises(ZeroDivisionError):
        output_of(Fails([]), b"x\n")
    with pytest.raises(StepFailedException, match="ZeroDivisionError"):
        output_of(Fails(["-r", "local"]), b"x\n")


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["-r", "emr"], "'emr' is not supported.*--peer"),
        (["--region", "x"], "--region: options for EMR"),
        (["--setup", "make"], "--setup: .*--files"),
        (["--no-such-option"], "--no-such-option"),
    ],
)
def test_options_that_need_another_system_are_errors_that_name_them(
    arguments: list[str], message: str
) -> None:
    with pytest.raises(ValueError, match=message):
        Count(arguments)


def test_what_needs_java_is_an_error_that_names_it() -> None:
    class Jar(Count):
        def steps(self) -> list[Any]:
            return [JarStep(jar="x.jar")]

    class Format(Count):
        HADOOP_OUTPUT_FORMAT = "x.Y"

    for job, message in ((Jar([]), "JarStep needs Java"), (Format([]), "HADOOP_OUTPUT_FORMAT = 'x.Y'")):
        with pytest.raises(JobDefinitionError, match=message):
            output_of(job)


class Old(MRJob):
    """As jobs were written before mrjob 0.6."""

    def configure_options(self) -> None:
        super().configure_options()
        self.add_passthrough_option("--n", type="int", default=1)

    def steps(self) -> list[Any]:
        return [self.mr(mapper=lambda _, line: [(self.options.n, json.loads(line))])]


def test_jobs_for_older_releases_run_too() -> None:
    assert output_of(Old(["--n", "3"]), b"[1]\n") == [(3, [1])]


def test_plain_data_of_a_script_goes_along_with_its_class() -> None:
    names = {"n": 5, "words": {"a", "b"}, "by_name": {"a": 1}, "long": list(range(5000)), "deep": [[1]]}
    assert plain_data({**names, "__name__": "x", "function": len}) == {
        "n": 5,
        "words": {"a", "b"},
        "by_name": {"a": 1},
    }


def test_each_step_has_its_own_counters_and_properties() -> None:
    class TwoSteps(MRJob):
        def mapper(self, key: Any, value: Any) -> Pairs:
            self.increment_counter("flag", jobconf_from_env("my.flag"))
            yield key, value

        def steps(self) -> list[Any]:
            return [MRStep(mapper=self.mapper), MRStep(mapper=self.mapper, jobconf={"my.flag": True})]

    with TwoSteps(["-D", "my.flag=no"]).sandbox(stdin=[b"a\n"]).make_runner() as runner:
        runner.run()
        assert runner.counters() == [{"flag": {"no": 1}}, {"flag": {"true": 1}}]


@pytest.mark.parametrize("later_steps", [0, 1])
def test_a_combiner_runs_without_a_reducer(later_steps: int) -> None:
    class Combined(Count):
        def steps(self) -> list[Any]:
            later = [MRStep(mapper=lambda key, value: [(key, value)])] * later_steps
            return [MRStep(mapper=self.mapper, combiner=self.combiner), *later]

    assert output_of(Combined([]), b"a b a\n") == [("a", 2), ("b", 1)]


def test_a_job_may_override_reduce_pairs() -> None:
    class Total(Count):
        def reduce_pairs(self, pairs: Any, step_num: int = 0) -> Pairs:
            yield "all", sum(count for _, count in pairs)

    assert output_of(Total([]), b"a b a\n") == [("all", 3)]


def test_file_options_may_be_abbreviated_and_name_files_with_the_same_name(tmp_path: Path) -> None:
    class TwoFiles(MRJob):
        def configure_args(self) -> None:
            super().configure_args()
            self.add_file_arg("--left-side")
            self.add_file_arg("-x")

        def mapper_init(self) -> Pairs:
            assert not Path(self.options.left_side).is_absolute()
            yield Path(self.options.left_side).read_text(), Path(self.options.x).read_text()

    for name in "ab":
        (tmp_path / name).mkdir()
        (tmp_path / name / "data").write_text(name)
    assert output_of(TwoFiles([f"--left={tmp_path}/a/data", f"-x{tmp_path}/b/data"])) == [("a", "b")]


def test_a_task_does_not_leave_tempfile_in_its_deleted_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    class Temporary(MRJob):
        def mapper_init(self) -> None:
            tempfile.tempdir = None  # as in a new worker process
            tempfile.gettempdir()

    monkeypatch.setattr(tempfile, "tempdir", None)
    output_of(Temporary([]))
    assert Path(tempfile.gettempdir()).is_dir()


def test_a_configuration_file_supplies_options_and_the_command_line_wins(tmp_path: Path) -> None:
    class Configured(MRJob):
        def mapper_init(self) -> Pairs:
            yield __import__("zipped_module").NAME, [jobconf_from_env("a"), jobconf_from_env("b")]

    with zipfile.ZipFile(tmp_path / "code.zip", "w") as archive:
        archive.writestr("zipped_module.py", "NAME = 'zipped'")
    conf = tmp_path / "mrjob.conf"
    inline = {"jobconf": {"a": 1, "b": 2}, "py_files": [str(tmp_path / "code.zip")], "label": "x"}
    conf.write_text(json.dumps({"runners": {"emr": {"region": "x"}, "inline": inline}}))
    assert output_of(Configured(["-c", str(conf), "-D", "b=3"])) == [("zipped", ["1", "3"])]
    conf.write_text(json.dumps({"runners": {"inline": {"setup": ["make"]}}}))
    with pytest.raises(UsageError, match=r"setup.*not supported"):
        output_of(Configured(["-c", str(conf)]))


def test_a_peer_is_never_ignored() -> None:
    with pytest.raises(UsageError, match="--peer needs 'ringreduce mrjob'"):
        output_of(Count(["--peer", "127.0.0.1:0"]))


def test_raw_output_is_parsed_with_its_newline_as_in_mrjob() -> None:
    assert list(Raw([]).parse_output([b"a\nb"])) == [(None, "a\n"), (None, "b")]


@pytest.mark.parametrize(
    "option", [*((name,) for name in ENGINE_FLAGS), *((name, "1") for name in ENGINE_VALUES)]
)
def test_our_options_are_no_abbreviations_of_those_of_mrjob(option: tuple[str, ...]) -> None:
    options = MRJob([*option, "books"]).options
    assert (options.engine_args, options.args) == ([option], ["books"])


def test_reading_an_output_on_the_ring_names_the_command_that_can() -> None:
    with MRJob(["-o", "ring:out"]).make_runner() as runner, pytest.raises(UsageError, match="ringreduce get"):
        list(runner.cat_output())


@pytest.mark.parametrize("name", ["mapred.partitioner.class", "mapreduce.partition.keycomparator.options"])
def test_an_ignored_sort_or_partition_property_warns(name: str, caplog: pytest.LogCaptureFixture) -> None:
    class Copy(MRJob):
        def mapper(self, key: None, value: str) -> Pairs:
            yield key, value

    output_of(Copy(["-D", f"{name}=x"]))
    assert "is ignored" in caplog.text


def test_local_with_a_directory_abbreviates_local_tmp_dir_and_warns(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    jobs = [MRJob(["--local", str(tmp_path), "in"]), MRJob([f"--local={tmp_path}", "in"])]
    assert "is no input" in capsys.readouterr().err
    tmp_path.rmdir()  # tasks parse the arguments again, where it is missing
    for job in (*jobs, *(MRJob(job._cl_args) for job in jobs)):
        options = job.options
        assert (options.local_tmp_dir, options.args, options.engine_args) == (str(tmp_path), ["in"], [])


def test_the_number_of_workers_may_be_joined_to_its_option() -> None:
    assert MRJob(["-j12"]).options.engine_args == [("-j", "12")]
