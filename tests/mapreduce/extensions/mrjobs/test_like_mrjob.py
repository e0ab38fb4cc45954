"""Jobs give mrjob's answer where it is not the obvious one."""

from __future__ import annotations

import gzip
import os
import zlib
from collections.abc import Iterator
from io import BytesIO
from pathlib import Path
from typing import Any

import pytest

from mapreduce.extensions.mrjobs.compat import jobconf_from_env
from mapreduce.extensions.mrjobs.conf import combine_lists
from mapreduce.extensions.mrjobs.job import MRJob
from mapreduce.extensions.mrjobs.parse import is_s3_uri, parse_s3_uri
from mapreduce.extensions.mrjobs.protocol import BytesValueProtocol, RawValueProtocol
from mapreduce.extensions.mrjobs.step import MRStep
from mapreduce.extensions.streaming.line_blocks import Lines
from mapreduce.plan import Split

Pairs = Iterator[tuple[Any, Any]]


def run(job: MRJob, text: bytes = b"") -> tuple[bytes, list[dict[str, dict[str, int]]]]:
    job.sandbox(stdin=BytesIO(text))
    with job.make_runner() as runner:
        runner.run()
        return b"".join(runner.cat_output()), runner.counters()


class Total(MRJob):
    def mapper(self, _: None, line: str) -> Pairs:
        if line != "skip":
            yield None, 1

    def reducer_init(self) -> None:
        self.lines = 0

    def reducer(self, _: None, ones: Iterator[int]) -> None:
        self.lines += sum(ones)

    def reducer_final(self) -> Pairs:
        yield "lines", self.lines


@pytest.mark.parametrize("reduces", [1, 2, 5])
@pytest.mark.parametrize(("text", "lines"), [(b"a\nb\n", 2), (b"skip\n", 0), (b"", 0)])
def test_a_reducer_without_input_runs_only_if_the_step_has_none(
    reduces: int, text: bytes, lines: int
) -> None:
    assert run(Total(["-D", f"mapreduce.job.reduces={reduces}"]), text)[0] == b'"lines"\t%d\n' % lines


class Direct(MRJob):
    OUTPUT_PROTOCOL = RawValueProtocol

    def mapper(self, _: None, line: str) -> Pairs:
        self.stdout.write(b'"%b"\t10\n' % line.encode())
        yield line, 1

    def combiner(self, word: str, counts: Iterator[int]) -> None:
        self.stdout.write(b'"%b"\t%d\n' % (word.encode(), sum(counts)))

    def reducer(self, word: str, counts: Iterator[int]) -> Pairs:
        self.stdout.write(b"first\n%b " % word.encode())
        yield None, str(sum(counts))
        self.stdout.write(b"last\n")


def test_what_any_stage_writes_to_its_stdout_is_its_output() -> None:
    assert run(Direct([]), b"a\nb\na\n")[0] == b"first\na 22\nlast\nfirst\nb 11\nlast\n"


class Printing(MRJob):
    def mapper(self, _: None, line: str) -> None:
        print("seen", line)


def test_printed_text_goes_to_the_log_with_a_warning(capfd: pytest.CaptureFixture[str]) -> None:
    job = Printing([])
    assert run(job, b"a\n") == (b"", [{}])
    assert "seen a" in "".join(capfd.readouterr())
    assert b"add -r local" in job.stderr.getvalue()


class Raw(MRJob):
    def mapper_raw(self, path: str, _: str) -> Pairs:
        yield os.path.basename(path), Path(path).read_bytes() == b"text"


@pytest.mark.slow
def test_the_local_runner_takes_printed_text_as_output_and_unpacks_raw_files(tmp_path: Path) -> None:
    assert run(Printing(["-r", "local"]), b"a\n")[0] == b"seen a\n"
    (tmp_path / "a.txt.gz").write_bytes(gzip.compress(b"text"))
    assert run(Raw([str(tmp_path), "-r", "local"]))[0] == b'"a.txt"\ttrue\n'
    assert run(Raw([str(tmp_path)]))[0] == b'"a.txt.gz"\tfalse\n'


class Echo(MRJob):
    def mapper(self, _: None, line: str) -> Pairs:
        yield line, 1


def test_only_a_newline_ends_a_line_and_a_byte_order_mark_stays() -> None:
    expected = b'"\\ufeffa\\rb"\t1\n"c"\t1\n"d"\t1\n'
    text = b"\xef\xbb\xbfa\rb\nc\r\r\nd\r"
    assert run(Echo([]), text)[0] == run(Echo([]), zlib.compress(text))[0] == expected


def test_each_line_is_in_one_split_wherever_the_border_is(tmp_path: Path) -> None:
    text = b"a\rb\n\nccc\r\nd\n"
    (path := tmp_path / "a").write_bytes(text)
    for size in range(1, len(text)):
        splits = [Split(str(path), "a", at, min(at + size, len(text))) for at in range(0, len(text), size)]
        batches = [list(Lines(newline_only=True).batches(split, 2))[1:] for split in splits]
        assert b"".join(batch.records[0] for some in batches for batch in some) == text


class Counting(MRJob):
    def count(self, *_: object) -> Pairs:
        self.increment_counter("a: b", "c: d")
        self.increment_counter("file", str(jobconf_from_env("map.input.file").startswith("file:///")))
        yield 1, 1

    def steps(self) -> list[MRStep]:
        return [MRStep(mapper=self.count), MRStep(mapper=self.count)]


def test_every_step_has_its_counter_groups_and_an_input_file() -> None:
    assert run(Counting([]), b"a\n")[1] == [{"a: b": {"c: d": 1}, "file": {"True": 1}}] * 2


def test_s3_urls_are_taken_apart() -> None:
    assert parse_s3_uri("s3n://bucket/a/b") == ("bucket", "a/b")
    assert not is_s3_uri("s3://bucket")


def test_texts_dicts_and_numbers_are_single_items_of_a_combined_list() -> None:
    assert combine_lists(None, "ab", b"cd", {"e": 1}, 0, [1], (2,)) == ["ab", b"cd", {"e": 1}, 0, 1, 2]


def test_a_number_is_not_written_as_that_many_zero_bytes() -> None:
    with pytest.raises(TypeError):
        BytesValueProtocol().write(None, 3)


def test_the_lines_of_a_sandbox_need_no_newlines() -> None:
    with Echo([]).sandbox(stdin=[b"a", b"b\n", b"c"]).make_runner() as runner:
        runner.run()
        assert b"".join(runner.cat_output()) == b'"a"\t1\n"b"\t1\n"c"\t1\n'


def test_map_pairs_calls_a_raw_mapper_with_the_last_two_arguments(tmp_path: Path) -> None:
    (path := tmp_path / "a").write_text("text")
    assert list(Raw([str(path), "s3://b/a"]).map_pairs([])) == [("a", True)]


class Configured(MRJob):
    def jobconf(self) -> dict[str, str]:
        return {"b": "job", "c": "job"}

    def mapper(self, *_: object) -> Pairs:
        yield 1, [jobconf_from_env(name) for name in "abc"]


def test_properties_of_the_job_beat_those_of_a_file_but_not_those_of_options(tmp_path: Path) -> None:
    (path := tmp_path / "conf").write_text('{"runners": {"inline": {"jobconf": {"a": "file", "b": "file"}}}}')
    assert run(Configured(["-c", str(path), "-D", "c=option"]), b"x")[0] == b'1\t["file", "job", "option"]\n'


def test_a_list_of_byte_values_is_written_as_bytes() -> None:
    assert BytesValueProtocol().write(None, [104, 105]) == b"hi"
