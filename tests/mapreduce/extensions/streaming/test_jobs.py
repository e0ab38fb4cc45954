"""Streaming jobs as a whole, run in this process; their programs are small ones that every system has."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest

from mapreduce.engines.local import run as local
from mapreduce.errors import JobDefinitionError, JobError, UsageError
from mapreduce.extensions.streaming import tasks
from mapreduce.extensions.streaming.hadoop_options import parse
from mapreduce.extensions.streaming.job_building import plan_job


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "in").write_bytes(b"b a c\na b\na \xc3\xa9 \xff\r\nlast")
    return tmp_path


def run(*arguments: str, split_bytes: int = 1 << 20, counters: dict[str, int] | None = None) -> list[bytes]:
    """Return the parts of a job over the file `in`, unless others are given."""
    given = arguments if "-input" in arguments else ("-input", "in", *arguments)
    plan = plan_job(parse(given), remote=False)
    out = Path("out")
    done = local.run(
        plan.job,
        plan.inputs,
        output=out,
        overwrite=out.exists(),
        out_format="lines",
        compress=plan.compress,
        split_bytes=min(split_bytes, plan.split_bytes),
        inline=True,
        on_message=lambda _: None,
    )
    if counters is not None:
        counters.update(done.counters)
    return [path.read_bytes() for path in sorted(out.glob("part-*"))]


WORDS = ("-mapper", """awk '{ for (i = 1; i <= NF; i++) print $i "\\t1" }'""")
SUM = ("-reducer", """awk -F\\t '{ n[$1] += $2 } END { for (w in n) print w, n[w] | "LC_ALL=C sort" }'""")


@pytest.mark.slow
@pytest.mark.parametrize("split_bytes", [1, 5, 1 << 20])
def test_words_are_counted_whatever_the_splits(split_bytes: int) -> None:
    (counted,) = run(*WORDS, *SUM, split_bytes=split_bytes)
    assert counted.split(b"\n") == [b"a 3", b"b 2", b"c 1", b"last 1", b"\xc3\xa9 1", b"\xff 1", b""]


def test_a_reducer_gets_lines_sorted_by_key_and_mappers_get_newlines_alone() -> None:
    assert run("-mapper", "cat", "-reducer", "cat") == [b"a b\na \xc3\xa9 \xff\nb a c\nlast\n"]


def test_a_combiner_makes_fewer_lines_before_they_are_sorted(home: Path) -> None:
    (home / "in").write_text("x\t1\n" * 1000 + "a\t1\n")
    total = """awk -F\\t '{ n[$1] += $2 } END { for (w in n) print w "\\t" n[w] }'"""
    assert run("-mapper", "cat", "-combiner", total, "-reducer", "cat") == [b"a\t1\nx\t1000\n"]


@pytest.mark.slow
@pytest.mark.parametrize("is_by_number", [False, True])
def test_no_line_is_lost_where_more_come_than_can_be_held(
    home: Path, monkeypatch: pytest.MonkeyPatch, is_by_number: bool
) -> None:
    monkeypatch.setattr(tasks, "MAX_LINES", 7)
    monkeypatch.setattr(tasks, "ROUND_BYTES", 1)
    monkeypatch.setattr(tasks, "BLOCK_BYTES", 1)
    numbers = [str(number) for number in range(60_000)]
    (home / "in").write_text("\n".join(reversed(numbers)))
    comparator = "mapred.output.key.comparator.class=org.apache.hadoop.mapred.lib.KeyFieldBasedComparator"
    order = ("-D", comparator, "-D", "mapred.text.key.comparator.options=-n") if is_by_number else ()
    (part,) = run(*order, "-mapper", "cat", "-reducer", "cat", split_bytes=1 << 20)
    assert part.decode().split() == (numbers if is_by_number else sorted(numbers))
    (home / "in").write_text("\n".join(numbers[:30]))
    (part,) = run(*order, "-mapper", "cat", "-combiner", "cat", "-reducer", "cat")
    assert part.decode().split() == (numbers[:30] if is_by_number else sorted(numbers[:30]))


def test_without_a_reducer_lines_stay_as_they_are_and_in_order() -> None:
    assert run("-mapper", "sed s/a/A/", "-reducer", "NONE") == [b"b A c\nA b\nA \xc3\xa9 \xff\nlAst\n"]


@pytest.mark.slow
def test_a_program_need_not_read_its_input_nor_have_any(home: Path) -> None:
    (home / "in").write_bytes(b"some line\n" * 500_000)
    assert run("-mapper", "head -n 1", "-reducer", "cat", split_bytes=32 << 20) == [b"some line\n"]
    (home / "in").write_bytes(b"")
    assert run("-mapper", "echo x", "-reducer", "cat") == [b"x\n"]
    # `wc` says something of no lines, too, which Hadoop drops.
    assert run("-mapper", "cat", "-reducer", "wc -l") == [b""]


def test_what_programs_say_on_standard_error_changes_counters() -> None:
    counters: dict[str, int] = {}
    say = "sh -c 'echo reporter:counter:my words,seen,3 >&2; echo reporter:status:busy >&2; cat'"
    run("-mapper", say, "-reducer", "cat", counters=counters)
    assert counters == {"my words: seen": 3}


@pytest.mark.slow
def test_a_program_that_fails_fails_the_job_unless_it_may() -> None:
    fails = ("-mapper", "sh -c 'cat; echo no such luck >&2; exit 3'", "-reducer", "NONE")
    with pytest.raises(JobError, match="exited with code 3: no such luck"):
        run(*fails)
    assert run(*fails, "-D", "stream.non.zero.exit.is.failure=false")


@pytest.mark.slow
def test_a_program_that_is_not_there_is_named() -> None:
    with pytest.raises(JobError, match="there is no program 'no-such-program'"):
        run("-mapper", "no-such-program")


@pytest.mark.slow
@pytest.mark.parametrize(
    "first_line", ["#!/usr/bin/python2.999", "#!/usr/bin/env python2.999", "#!/usr/bin/env python3\r"]
)
def test_a_script_of_python_runs_though_its_first_line_names_no_program(home: Path, first_line: str) -> None:
    (home / "old.py").write_text(f"{first_line}\nprint('x')\n", newline="")
    assert run("-mapper", "old.py", "-file", "old.py", "-reducer", "NONE") == [b"x\n"]


def test_files_and_archives_lie_in_the_directory_of_a_program_that_is_a_path_with_spaces(home: Path) -> None:
    import tarfile

    (home / "my mapper").write_text("#!/bin/sh\ncat words.txt packed/in/side\n")  # without the right to run
    (home / "list").write_text("one\n")
    (home / "side").write_text("two\n")
    with tarfile.open("all.tgz", "w:gz") as archive:
        archive.add("side", "in/side")
    files = ("-file", "my mapper", "-files", "list#words.txt", "-archives", "all.tgz#packed")
    assert run(*files, "-mapper", "my mapper", "-reducer", "cat") == [b"one\ntwo\n"]


def test_lines_are_partitioned_by_some_fields_and_sorted_by_others(home: Path) -> None:
    (home / "in").write_text("x.1.b\ny.1.a\nx.10.a\nx.9.c\ny.2.a\n")
    hadoop = "org.apache.hadoop.mapred.lib.KeyField"
    parts = run(
        *("-D", "stream.map.output.field.separator=.", "-D", "stream.num.map.output.key.fields=2"),
        *("-D", "map.output.key.field.separator=.", "-D", "mapred.text.key.partitioner.options=-k1,1"),
        *("-D", f"mapred.output.key.comparator.class={hadoop}BasedComparator"),
        *("-D", "mapred.text.key.comparator.options=-k1,1 -k2,2nr", "-numReduceTasks", "2"),
        *("-partitioner", f"{hadoop}BasedPartitioner", "-mapper", "cat", "-reducer", "cat"),
    )
    assert sorted(parts) == [b"x.10\ta\nx.9\tc\nx.1\tb\n", b"y.2\ta\ny.1\ta\n"]


@pytest.mark.slow
def test_aggregates_are_computed_without_a_program(home: Path) -> None:
    lines = ["LongValueSum:n\t2", "LongValueSum:n\t3", "UniqValueCount:u\ta", "UniqValueCount:u\ta"]
    lines += ["LongValueMax:m\t9", "LongValueMax:m\t10", "ValueHistogram:h\ta", "ValueHistogram:h\ta"]
    (home / "in").write_text("\n".join(lines))
    assert run("-mapper", "cat", "-reducer", "aggregate") == [b"m\t10\nn\t5\nu\t1\nh\t1\t2\t2\t2\t2.0\t0.0\n"]
    (home / "in").write_text("Sum:x\t1\n")
    with pytest.raises(JobDefinitionError, match=r"'Sum:x'.*LongValueSum"):
        run("-mapper", "cat", "-reducer", "aggregate")


def test_output_is_separated_and_compressed_as_asked(home: Path) -> None:
    (home / "in").write_text("a\tb\tc\n")
    properties = ("-D", "mapred.output.compress=true", "-D", "mapred.textoutputformat.separator=,")
    (part,) = run(*properties, "-mapper", "cat", "-reducer", "cat")
    assert gzip.decompress(part) == b"a,b\tc\n"


def test_each_line_can_have_a_process_of_its_own() -> None:
    form = ("-inputformat", "org.apache.hadoop.mapred.lib.NLineInputFormat")
    assert b"".join(run(*form, "-mapper", "wc -l", "-reducer", "NONE")).split() == [b"1"] * 4


@pytest.mark.slow
@pytest.mark.parametrize("split_bytes", [1, 3, 7, 100])
def test_records_between_marks_are_found_once_whatever_the_splits(home: Path, split_bytes: int) -> None:
    (home / "in").write_text("<r><p>one\ntwo</p> x <p>three</p><p>4</p></r>")
    marks = ("-inputreader", "StreamXmlRecord,begin=<p>,end=</p>")
    parts = run(*marks, "-mapper", "cat", "-reducer", "NONE", split_bytes=split_bytes)
    assert b"".join(parts) == b"<p>one\ntwo</p>\n<p>three</p>\n<p>4</p>\n"


@pytest.mark.parametrize("split_bytes", [1, 7, 100])
def test_nline_input_has_offsets_and_full_groups_for_any_split_size(home: Path, split_bytes: int) -> None:
    (home / "in").write_bytes(b"a\r\nb\nc\nd\ne")
    form = ("-inputformat", "NLineInputFormat", "-D", "mapred.line.input.format.linespermap=2")
    parts = run(*form, "-mapper", "xargs", "-reducer", "NONE", split_bytes=split_bytes)
    assert b"".join(parts) == b"0 a 3 b\n5 c 7 d\n9 e\n"


def test_the_mapper_gets_keys_as_the_input_properties_say(home: Path) -> None:
    (home / "in").write_text("a,b,c\n")
    pairs = ("-inputformat", "KeyValueTextInputFormat", "-D", "key.value.separator.in.input.line=,")
    assert run(*pairs, "-mapper", "cat") == [b"a\tb,c\n"]
    assert run(*pairs, "-D", "stream.map.input.ignoreKey=true", "-mapper", "cat") == [b"b,c\n"]
    assert run("-D", "stream.map.input.ignoreKey=false", "-mapper", "cat") == [b"0\ta,b,c\n"]


@pytest.mark.slow
def test_a_bar_is_a_pipe_only_before_a_program(home: Path) -> None:
    (home / "in").write_text("a|b\n" * 500_000)
    assert run("-mapper", "cut -d | -f 2 | tr b B | head -n 1", split_bytes=32 << 20) == [b"B\n"]
    with pytest.raises(JobError, match=r"\(false\) exited with code 1"):
        run("-mapper", "false | cat")


def test_an_argument_that_is_also_a_file_name_does_not_change(home: Path) -> None:
    (home / "last").write_text("content\n")
    assert run("-mapper", "grep -a last") == [b"last\n"]
    assert run("-mapper", "cat last") == [b"content\n"]


def test_scripts_with_the_same_name_stay_apart(home: Path) -> None:
    for stage in ("map", "reduce"):
        (home / stage).mkdir()
        (home / stage / "run.sh").write_text(f"#!/bin/sh\nhead -n 1 | sed s/^/{stage}-/\n")
    assert run("-mapper", "map/run.sh", "-reducer", "reduce/run.sh") == [b"reduce-map-b a c\n"]
    with pytest.raises(UsageError, match="same name"):
        run("-files", "map/run.sh,reduce/run.sh")


@pytest.mark.parametrize("is_reversed", [False, True])
def test_a_program_can_be_the_partitioner(home: Path, is_reversed: bool) -> None:
    (home / "in").write_text("3\ta\n2\tb\n1\tc\n2\tb\n")
    (home / "part.sh").write_text("#!/bin/sh\nwhile read key value; do echo $((key % $1)); done\n")
    order = (
        *("-D", "mapred.output.key.comparator.class=KeyFieldBasedComparator"),
        *("-D", "mapred.text.key.comparator.options=-r"),
    )
    parts = run(*(order if is_reversed else ()), "-partitioner", "part.sh", "-numReduceTasks", "2")
    assert parts == [b"2\tb\n2\tb\n", b"3\ta\n1\tc\n" if is_reversed else b"1\tc\n3\ta\n"]
    with pytest.raises(JobError, match="printed '3'; expected a number from 0 to 1"):
        run("-partitioner", "sh -c 'cut -f 1'", "-numReduceTasks", "2")


def test_aggregate_may_be_the_combiner_too(home: Path) -> None:
    (home / "in").write_text("LongValueSum:n\t2\n" * 2)
    assert run("-combiner", "aggregate", "-reducer", "aggregate") == [b"n\t4\n"]
