"""Streaming jobs give Hadoop's answer where it is not the obvious one, or fail and name the difference."""

from __future__ import annotations

import bz2
import gzip
import io
import os
import tarfile
import zlib
from pathlib import Path

import pytest

from mapreduce.context import task
from mapreduce.errors import InputError, JobDefinitionError, JobError, UsageError
from mapreduce.extensions.streaming import line_blocks
from mapreduce.extensions.streaming.directories import task_directory, unpack
from mapreduce.extensions.streaming.hadoop_options import parse
from mapreduce.extensions.streaming.job_building import inputs_of, plan_job
from mapreduce.extensions.streaming.key_fields import KeyPart, SortKey, partition_of
from mapreduce.extensions.streaming.piped_process import with_newlines
from mapreduce.extensions.streaming.tasks import Shuffle, joined, resolve_interpreter
from p2p.extensions.streaming.cli import streaming
from tests.mapreduce.extensions.streaming.test_jobs import run
from tests.mapreduce.web_server import Web, web_server

CAT = ("-mapper", "cat")
SUM = """awk -F\\t '{ n[$1] += $2 } END { for (w in n) print w "\\t" n[w] | "sort" }'"""
BY_FIELDS = (
    *("-D", "mapreduce.job.output.key.comparator.class=KeyFieldBasedComparator"),
    *("-D", "mapreduce.partition.keycomparator.options=-k1,1"),
)


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def write(files: dict[str, bytes]) -> None:
    for name, data in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_bytes(data)


@pytest.mark.parametrize("order", [(), BY_FIELDS])
def test_a_combiner_is_a_reducer_and_never_splits_a_key(order: tuple[str, ...]) -> None:
    write({"in/a": b"x,1\nx,1\ny,1\n", "in/b": b"x,1\ny,3\n"})
    comma = ("-D", "stream.map.output.field.separator=,")
    parts = run(*comma, *order, *CAT, "-combiner", SUM, "-reducer", SUM, "-numReduceTasks", "2")
    assert parts == [b"y\t4\n", b"x\t3\n"]


@pytest.mark.parametrize("order", [(), BY_FIELDS])
def test_a_combiner_that_changes_keys_leaves_lines_in_their_partition(order: tuple[str, ...]) -> None:
    words = [b"a", b"b", b"c", b"d", b"e"]
    write({"in": b"".join(word + b"\t1\n" for word in words)})
    parts = run(*order, *CAT, "-combiner", "sed s/^/new/", "-numReduceTasks", "3")
    partition = {word: partition_of(word, 3, parts=(), separator=b"\t") for word in words}
    assert parts == [b"".join(b"new%b\t1\n" % w for w in words if partition[w] == at) for at in range(3)]


def test_a_combiners_lines_are_cut_as_a_reducers() -> None:
    write({"in": b"x,a,1\n"})
    comma = ("-D", "stream.map.output.field.separator=,")
    assert run(*comma, *CAT, "-combiner", "cat") == [b"x\ta,1\n"]


def test_a_partitioner_program_sees_the_mappers_lines_not_the_combiners() -> None:
    write({"in": b"0\t1\n1\t1\n"})
    partitioner = ("-partitioner", "sh -c 'cut -c1'", "-numReduceTasks", "2")
    assert run(*CAT, "-combiner", "sed s/^/n/", *partitioner) == [b"n0\t1\n", b"n1\t1\n"]


def test_the_reducers_separators_apply_to_programs_only() -> None:
    write({"in": b"x,a:b,1\n"})
    given = ("-D", "stream.map.output.field.separator=,", "-D", "stream.reduce.input.field.separator=:")
    assert run(*given, *CAT) == [b"x\ta:b,1\n"]
    assert run(*given, *CAT, "-reducer", "cat") == [b"x:a:b,1\n"]
    assert run(*given, *CAT, "-combiner", "tr : -") == [b"x-a-b,1\n"]
    write({"in": b"a\tb\tc\n"})
    two_fields = ("-D", "stream.num.map.output.key.fields=2", "-D", "mapred.textoutputformat.separator=;")
    assert run(*two_fields, *CAT) == [b"a\tb;c\n"]


def test_carriage_returns_end_the_lines_of_every_program() -> None:
    write({"in": b"b\t1\na\t2\n"})
    windows = "awk '{ printf \"%s\\r\\n\", $0 }'"
    assert run("-mapper", windows, "-combiner", windows, "-reducer", windows) == [b"a\t2\nb\t1\n"]
    assert b"".join(with_newlines([b"a\r", b"\nb\r", b"", b"\r", b"\n", b"\nc\rd"])) == b"a\nb\n\n\nc\nd"


@pytest.mark.slow
def test_a_file_left_for_the_output_fails_the_job_instead_of_vanishing() -> None:
    write({"in": b"a\n"})
    with pytest.raises(JobDefinitionError, match=r"'extra' in mapreduce\.task\.output\.dir"):
        run("-mapper", "sh -c 'echo x > $mapred_work_output_dir/extra'")


@pytest.mark.parametrize(
    ("pattern", "read"),
    [
        ("d/*", "a1 b1 c/x {e} q*q"),
        ("d/*1", "a1 b1"),
        ("d/[^a]1", "b1"),
        ("d/[!a]1", "b1"),
        ("d/{a,z,_t}*", "a1 _t/x"),
        ("d/_1", "_1"),
        ("d/*/x", ".g/x _t/x c/x"),
        ("d/**", "a1 b1 c/x {e} q*q"),
        (r"d/q\*?", "q*q"),
        (r"d/\{e\}", "{e}"),
    ],
)
def test_globs_match_as_hadoops_do(pattern: str, read: str) -> None:
    write({f"d/{name}": name.encode() for name in ("a1", "b1", "_1", "_t/x", ".g/x", "c/x", "{e}", "q*q")})
    assert run("-input", pattern, *CAT)[0].decode().split() == sorted(read.split())


def test_globs_in_urls_and_on_the_ring_match_as_hadoops_do() -> None:
    import fsspec

    fsspec.filesystem("memory").pipe({f"/globs/{name}": name.encode() for name in ("a", "b/x", "_logs/x")})
    assert run("-input", "memory://globs/*", *CAT) == [b"a\nb/x\n"]
    assert run("-input", "memory://globs/{missing,[^b]}", *CAT) == [b"a\n"]
    assert run("-input", "memory://globs/**", *CAT) == [b"a\nb/x\n"]
    fsspec.filesystem("memory").rm("/globs", recursive=True)
    plan = plan_job(parse(["-input", "ring:out/*,ring:[^a]1"]), remote=True)
    assert plan.inputs == ["ring:out/[!_.]*", "ring:[!a]1"]


def test_an_alternative_on_a_web_server_is_never_dropped() -> None:
    with web_server(Web(files={"/a": b"a\n", "/b": b"b\n"}, busy=1)) as web:
        assert inputs_of(f"{web.url}/{{a,b}}") == [f"{web.url}/a", f"{web.url}/b"]


def test_an_alternative_that_cannot_be_looked_up_is_not_taken_for_missing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from fsspec import AbstractFileSystem
    from fsspec.implementations.memory import MemoryFileSystem

    def info(_: object, path: str) -> dict[str, object]:
        if path.endswith("b"):
            raise PermissionError(path)
        return {"name": path, "type": "file", "size": 1}

    monkeypatch.setattr(MemoryFileSystem, "info", info)
    monkeypatch.setattr(MemoryFileSystem, "exists", AbstractFileSystem.exists)  # as for FTP and SFTP
    with pytest.raises(InputError, match="b: no permission"):
        inputs_of("memory://d/{a,b}")


@pytest.mark.parametrize("name", ["part.deflate", "part.gz.1", "part"])
def test_compressed_inputs_are_recognised_and_read_once(name: str) -> None:
    text = b"".join(b"%03d\n" % number for number in range(100))
    compress = {"part.deflate": zlib.compress, "part.gz.1": gzip.compress, "part": bz2.compress}[name]
    write({name: compress(text)})
    assert run("-input", name, *CAT, split_bytes=60) == [text]


@pytest.mark.slow
@pytest.mark.parametrize(("name", "data"), [("a.snappy", b"\0\0\0\4\0\0\0\6"), ("a", b"\x04\x22\x4d\x18\0")])
def test_other_codecs_are_refused_but_other_bytes_are_passed_on(name: str, data: bytes) -> None:
    write({name: data, "in": b"x\1\2\n"})
    with pytest.raises(InputError, match="data cannot be read; decompress"):
        run("-input", name, *CAT)
    assert run(*CAT) == [b"x\1\2\n"]


@pytest.mark.parametrize("search_bytes", [1, 7, 1 << 20])
def test_with_slowmatch_marks_are_regular_expressions_outside_cdata(
    monkeypatch: pytest.MonkeyPatch, search_bytes: int
) -> None:
    monkeypatch.setattr(line_blocks, "SEARCH_BYTES", search_bytes)
    monkeypatch.setattr(line_blocks, "LOOKAHEAD_BYTES", 8)
    records = [b"<p>a</p>", b"<p id='1'><![CDATA[ some text </p> ]]>b</p>", b"<p>c</p>"]
    write({"in": b"<pre> no record </pre><![CDATA[ long before <p> ]]> and far behind".join([b"", *records])})
    reader = ("-inputreader", "StreamXmlRecord,begin=<p[ >],end=</p>,slowmatch=true")
    assert run(*reader, *CAT, "-reducer", "NONE", split_bytes=9) == [b"\n".join(records) + b"\n"]


def test_keyonlytext_drops_values_on_the_way_in_and_keeps_lines_whole_on_the_way_out() -> None:
    write({"in": b"a\t1\na\t2\n"})
    assert run("-D", "stream.reduce.input=keyonlytext", *CAT, "-reducer", "uniq") == [b"a\n"]
    assert run("-D", "stream.map.input=keyonlytext", *CAT) == [b"0\n4\n"]
    whole = ("-D", "stream.map.output=keyonlytext", "-D", "stream.reduce.input.field.separator=:")
    assert run(*whole, *CAT, "-reducer", "cat") == [b"a\t1\na\t2\n"]


def test_a_typed_mapper_gets_each_lines_key() -> None:
    write({"in": b"a\t1\r\nb\t2\n"})
    typed = ("-io", "typedbytes", *CAT, "-reducer", "NONE")
    assert run(*typed) == [b"0\ta\t1\n5\tb\t2\n"]
    assert run(*typed, "-inputformat", "KeyValueTextInputFormat") == [b"a\t1\nb\t2\n"]


def test_properties_are_trimmed_expanded_and_complete(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WHO", "me")
    write({"in/a": b"a\n", "in/b": b"b\n"})
    given = ("-D", " mapred.reduce.tasks = ${n}", "-D", "n=2", "-D", "x=${env.WHO} ${env.NO:-or} ${unknown}")
    parts = run(*given, "-mapper", "sh -c 'echo $x $mapreduce_job_maps'")
    assert sorted(parts) == [b"", b"me or ${unknown} 2\n" * 2]
    assert run("-D", "x=${x}:${n}", "-D", "n=2", "-mapper", "sh -c 'echo $x'") == [b"${x}:${n}\n" * 2]
    with pytest.raises(UsageError, match="refer to itself"):
        run("-D", "x=${y}", "-D", "y=${x}")


def test_differences_that_a_job_meets_are_reported() -> None:
    def differences(*arguments: str) -> str:
        return " ".join(plan_job(parse(["-input", "in", *arguments]), remote=False).differences)

    assert differences(*CAT) == ""
    assert "offset" in differences("-reducer", "cat")
    assert "rawbytes" in differences(*CAT, "-io", "rawbytes")
    assert "**" in differences(*CAT, "-input", "logs/**/a")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("data", "reducer", "warns"),
    [(b"a\t1\nb\n", "cut -f2", True), (b"a\t1\nb\t\n", "cut -f2", False), (b"a\n", "uniq -c", False)],
)
def test_a_job_warns_if_its_reducer_may_miss_hadoops_final_tab(
    data: bytes, reducer: str, warns: bool, capfd: pytest.CaptureFixture[str]
) -> None:
    write({"in": data})
    streaming.main(["-input", "in", *CAT, "-reducer", reducer, "--workers", "1"], standalone_mode=False)
    assert ("warning: a reducer has read lines without a tab" in capfd.readouterr().err) == warns


def test_a_reducer_that_fails_on_lines_without_a_tab_is_told_of_the_difference() -> None:
    write({"in": b"a\n"})
    with pytest.raises(JobError, match="Hadoop would append one"):
        run(*CAT, "-reducer", "false")


def tar_of(path: str, members: dict[str, str | bytes]) -> None:
    """Write an archive of files, given as bytes, and links, given as their targets."""
    with tarfile.open(path, "w") as archive:
        for name, content in members.items():
            member = tarfile.TarInfo(name)
            if isinstance(content, str):
                member.type, member.linkname = tarfile.SYMTYPE, content
                archive.addfile(member)
            else:
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))


def test_an_archive_may_link_to_anywhere_but_not_write_there(tmp_path: Path) -> None:
    write({"in": b"a\n", "elsewhere/kept": b"kept"})
    tar_of("env.tar", {"bin/python": "/bin/cat", "bin/python3": "python"})
    assert run("-archives", "env.tar#env", "-mapper", "env/bin/python3") == [b"a\n"]
    elsewhere = str(tmp_path / "elsewhere")
    for number, name in enumerate(("link/kept", "link/new", "file", "../elsewhere/new", "loop/../link/new")):
        links = {"link": elsewhere, "file": f"{elsewhere}/kept", "loop": "loop"}
        tar_of("bad.tar", {**links, name + "/.": b"written"})
        with pytest.raises(tarfile.TarError):
            unpack("bad.tar", f"unpacked-{number}")
    assert {path.name: path.read_bytes() for path in Path(elsewhere).iterdir()} == {"kept": b"kept"}


def test_an_archive_keeps_modes_times_and_hard_links_within_itself() -> None:
    write({"tree/lib/run": b"content", "outside": b"kept"})
    os.chmod("tree/lib/run", 0o4777)
    os.utime("tree/lib/run", (5, 5))
    os.link("tree/lib/run", "tree/same")
    os.symlink("lib", "tree/lib64")
    with tarfile.open("good.tar", "w") as archive:
        archive.add("tree", ".")
        archive.add("tree/lib/run", "lib/run")  # as a hard link to itself
        archive.add("outside", "lib64/more")
    for _ in range(2):
        unpack("good.tar", "out")
    status = os.stat("out/same")
    assert (status.st_mode & 0o7777, status.st_mtime, status.st_nlink) == (0o755, 5, 2)
    assert (Path("out/lib64/run").read_bytes(), Path("out/lib/more").read_bytes()) == (b"content", b"kept")
    for kind in (tarfile.LNKTYPE, tarfile.FIFOTYPE):
        with tarfile.open("bad.tar", "w") as archive:
            member = tarfile.TarInfo("bad")
            member.type, member.linkname = kind, "../outside"
            archive.addfile(member)
        with pytest.raises(tarfile.TarError):
            unpack("bad.tar", "out")


def test_shipped_files_are_found_below_a_relative_work_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    write({"work/side": b"content"})
    monkeypatch.setattr(task, "_directory", "work")
    monkeypatch.setattr(task, "_side_files", {"name": "work/side"})
    with task_directory(["name"], {}) as directory:
        assert Path(directory, "name").read_bytes() == b"content"


def test_a_script_that_may_not_be_executed_is_started_by_its_interpreter() -> None:
    write({"m.sh": b"#!/usr/bin/env -S sh -e\ncat\n"})
    assert resolve_interpreter(["m.sh", "x"], os.defpath, ".") == ["/usr/bin/env", "-S sh -e", "m.sh", "x"]


@pytest.mark.parametrize("sort_key", [None, SortKey((KeyPart(),), b"\t")])
def test_long_lines_are_held_by_their_bytes_not_their_number(sort_key: SortKey | None) -> None:
    blocks = (b"%d\t%b\n" % (number, b"x" * (1 << 20)) for number in range(40))
    assert max(len(list(pairs)) for pairs in Shuffle(sort_key=sort_key).rounds(blocks)) <= 20
    assert max(map(len, joined([b"x" * (1 << 20)] * 40))) < 8 << 20


@pytest.mark.parametrize("programs", [(), ("-reducer", "cat"), ("-combiner", "cat", "-reducer", "cat")])
def test_empty_fields_of_a_hive_table_survive_the_shuffle(programs: tuple[str, ...]) -> None:
    table = b"a\1\1c\nb\1\2\0\nc\1x\1y\n"
    write({"in": table})
    names = [f"stream.{one}.field.separator" for one in ("map.output", "reduce.input", "reduce.output")]
    names.append("mapreduce.output.textoutputformat.separator")
    assert run(*(f"-D{name}=\1" for name in names), *CAT, *programs) == [table]


def test_without_a_reducer_the_environment_counts_no_reduce_tasks() -> None:
    write({"in": b"a\n"})
    mapper = ("-mapper", "printenv mapreduce_job_reduces")
    assert run(*mapper, "-reducer", "NONE", "-numReduceTasks", "3") == [b"0\n"]


def test_a_linked_subdirectory_travels_unless_it_leads_in_a_circle() -> None:
    write({"in": b"a\n", "data/one": b"1\n", "other/two": b"2\n"})
    os.symlink("../other", "data/link")
    os.symlink("../data", "other/back")
    for files in ("data", "data,data/link#data/link"):
        assert run("-files", files, "-mapper", "cat data/one data/link/two") == [b"1\n2\n"]
