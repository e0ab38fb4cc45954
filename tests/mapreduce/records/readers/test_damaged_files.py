"""A reader tells damage from another format and from a lack of memory. Only damage may be skipped."""

from __future__ import annotations

import bz2
import gzip
import io
import json
import lzma
import random
import re
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgpack
import pytest
import ringreduce as rr
import zstandard

from mapreduce.errors import InputError, TaskFailed
from mapreduce.plan import Split
from mapreduce.records.inputs.damage import DAMAGED_FILES, InputNeedsMemory, is_damage, raise_if_out_of_memory
from mapreduce.records.readers.file_checks import damage_in
from mapreduce.system.warning_lines import forget_warnings

ROWS = [{"n": number * 7919 % 10007, "word": f"wört{number}"} for number in range(300)]
LINES = "".join(f"{json.dumps(row, ensure_ascii=False)}\n" for row in ROWS).encode()
TABLE = ("n\tword\n" + "".join(f"{row['n']}\t{row['word']}\n" for row in ROWS)).encode()
zstd = zstandard.ZstdCompressor(write_checksum=True).compress


def parquet() -> bytes:
    pa = pytest.importorskip("pyarrow")
    file = io.BytesIO()
    table = pa.Table.from_pylist(ROWS)
    pytest.importorskip("pyarrow.parquet").write_table(
        table, file, row_group_size=100, write_page_checksum=True
    )
    return file.getvalue()


def warc() -> bytes:
    pytest.importorskip("warcio")
    return (
        b"WARC/1.0\r\nWARC-Type: resource\r\nContent-Length: %d\r\n\r\n%b\r\n\r\n" % (len(TABLE), TABLE) * 3
    )


# {file name: (its reader, its bytes)}
FORMATS: dict[str, Callable[[], tuple[Any, bytes]]] = {
    "a.gz": lambda: (rr.Text(), gzip.compress(LINES)),
    "gzip.txt": lambda: (rr.Text(delimiter="}"), gzip.compress(LINES)),
    "a.bz2": lambda: (rr.JsonLines(), bz2.compress(LINES)),
    "a.xz": lambda: (rr.Csv(delimiter="\t"), lzma.compress(TABLE, preset=0)),
    "a.zst": lambda: (rr.WholeFile(), zstd(LINES)),
    "own.gz": lambda: (rr.reader(lambda file: file), gzip.compress(LINES)),
    "a.json": lambda: (rr.Json(), json.dumps(ROWS, ensure_ascii=False).encode()),
    "a.json.gz": lambda: (rr.Json(), gzip.compress(json.dumps(ROWS).encode())),
    "a.bin": lambda: (rr.FixedLength(100), bytes(range(200)) * 20),
    "a.msgpack": lambda: (rr.Pairs(), msgpack.packb(["key", "x" * 999]) * 4),
    "a.warc": lambda: (rr.Warc(), warc()),
    "a.warc.gz": lambda: (rr.Warc(), gzip.compress(warc())),
    "a.parquet": lambda: (rr.Parquet(), parquet()),
}


def cut(data: bytes) -> bytes:
    return data[: len(data) // 2 + 7]


def flipped(data: bytes, at: int) -> bytes:
    return data[:at] + bytes([data[at] ^ 0x10]) + data[at + 1 :]


def counting(reader: Any) -> rr.Job:
    mapper: Any = (lambda _, __: [("n", 1)]) if reader.gives_pairs else lambda _: [("n", 1)]
    return rr.Job(mapper, lambda key, ones: [(key, sum(ones))], reader=reader)


@pytest.fixture(autouse=True)
def in_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    forget_warnings()


def write(files: dict[str, bytes]) -> None:
    for name, data in files.items():
        Path("in", name).write_bytes(data)


@pytest.mark.slow
@pytest.mark.parametrize("name", FORMATS)
def test_a_cut_file_fails_the_job_or_gives_no_row(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    reader, data = FORMATS[name]()
    job = counting(reader)
    write({f"1{name}": data, f"2{name}": cut(data), f"3{name}": data})
    with pytest.raises(InputError, match=rf"^in/2{name}.*--skip-damaged-files"):
        job.run("in", inline=True)
    expected = list(job.run([f"in/1{name}", f"in/3{name}"], inline=True))
    for split_bytes in (900, 1 << 20):
        result = job.run(
            "in", inline=True, skip_damaged_files=True, split_bytes=split_bytes, bad_records="bad"
        )
        assert (list(result), result.counters) == (expected, {DAMAGED_FILES: 1})
        assert [line.split("\t")[0] for line in Path("bad").read_text().splitlines()] == [f"in/2{name}"]
    told = capsys.readouterr().err
    assert f"damaged file skipped: in/2{name}" in told
    assert "the result lacks all rows of 1 damaged file" in told


@pytest.mark.parametrize("name", [name for name in FORMATS if name.endswith((".gz", ".bz2", ".xz", ".zst"))])
def test_a_changed_bit_in_compressed_data_is_damage(name: str) -> None:
    reader, data = FORMATS[name]()
    for at in random.Random(name).sample(range(20, len(data) - 20), 20):
        write({name: flipped(data, at)})
        assert damage_in(Split(f"in/{name}", name), reader) is not None, at


@pytest.mark.parametrize("name", ["a.json", "a.json.gz", "a.warc.gz", "a.parquet"])
def test_a_cut_at_any_byte_is_damage(name: str) -> None:
    reader, data = FORMATS[name]()
    for size in [*range(12, 60), *random.Random(name).sample(range(12, len(data)), 20)]:
        write({name: data[:size]})
        assert damage_in(Split(f"in/{name}", name), reader) is not None, size


@pytest.mark.slow
def test_garbled_text_is_blamed_on_the_damage_and_not_on_its_encoding() -> None:
    stored = gzip.compress(TABLE * 100, compresslevel=0)
    write({"a.gz": stored[:40] + b"\xff" + stored[41:]})
    with pytest.raises(InputError, match=r"in/a\.gz: damaged gzip stream.*--skip-damaged-files"):
        counting(rr.Text()).run("in", inline=True)
    write({"a.gz": stored[:16] + b"\xff" + stored[17:]})
    with pytest.raises(InputError, match=r"in/a\.gz: damaged gzip stream"):
        rr.read_csv("in")


OTHER_FORMATS: dict[str, Callable[[], tuple[Any, bytes]]] = {
    "text.gz": lambda: (rr.WholeFile(), LINES),
    "zstd.gz": lambda: (rr.WholeFile(), zstd(LINES)),
    "latin.gz": lambda: (rr.Text(), gzip.compress("wört\n".encode("latin-1"))),
    "table.json": lambda: (rr.Json(), TABLE),
    "latin.json": lambda: (rr.Json(), '["wört"]'.encode("latin-1")),
    "table.parquet": lambda: (parquet() and rr.Parquet(), TABLE),
    "table.warc": lambda: (warc() and rr.Warc(), TABLE),
    "table.msgpack": lambda: (rr.Pairs(), TABLE),
    "lines.bin": lambda: (rr.FixedLength(4), b"abcd\nefgh\n"),
    "parquet.txt": lambda: (rr.Text(), parquet()),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", OTHER_FORMATS)
def test_another_format_is_never_skipped(name: str) -> None:
    reader, data = OTHER_FORMATS[name]()
    write({name: data})
    for skips in (False, True):
        with pytest.raises(InputError, match=f"^in/{name}") as caught:
            counting(reader).run("in", inline=True, skip_damaged_files=skips)
        assert not re.search("is damaged|skip.damaged", str(caught.value))


def test_zstd_with_a_dictionary_is_not_damaged() -> None:
    dictionary = zstandard.train_dictionary(1000, list[Any](LINES.splitlines()))
    write({"a.zst": zstandard.ZstdCompressor(dict_data=dictionary).compress(LINES)})
    with pytest.raises(InputError, match="needs the dictionary") as caught:
        list(rr.Text().batches(Split("in/a.zst", "a.zst"), 100))
    assert not is_damage(caught.value)


def test_a_member_with_a_wrong_checksum_is_skipped() -> None:
    with zipfile.ZipFile("a.zip", "w") as archive:
        archive.writestr("1.txt", TABLE)
        archive.writestr("2.txt", TABLE)
    Path("a.zip").write_bytes(flipped(Path("a.zip").read_bytes(), 100))
    job = counting(rr.Text())
    with pytest.raises(InputError, match=r"1\.txt.*damaged in its archive.*--skip-damaged-files"):
        job.run("zip://*.txt::a.zip", inline=True)
    result = job.run("zip://*.txt::a.zip", inline=True, skip_damaged_files=True, split_bytes=900)
    assert (list(result), result.counters) == ([("n", 301)], {DAMAGED_FILES: 1})


@pytest.mark.parametrize(
    "error",
    [
        MemoryError(),
        zstandard.ZstdError("zstd decompressor error: Allocation error : not enough memory"),
        OSError("Couldn't deserialize thrift: std::bad_alloc"),
    ],
)
def test_a_library_without_memory_says_nothing_about_the_file(error: Exception) -> None:
    with pytest.raises(InputNeedsMemory, match=r"a\.zst: not enough memory"):
        raise_if_out_of_memory("a.zst", error)


def with_long_window(data: bytes, empty_blocks: int = 0) -> bytes:
    """Compress as `zstd --long=31` does from a pipe. Many blocks make the file pass for a large one."""
    options = zstandard.ZstdCompressionParameters(window_log=31, enable_ldm=True)
    writer = zstandard.ZstdCompressor(compression_params=options).compressobj()
    frame = writer.compress(data) + writer.flush()
    header_bytes = zstandard.frame_header_size(frame)
    return frame[:header_bytes] + bytes(3 * empty_blocks) + frame[header_bytes:]


@pytest.mark.slow
def test_a_long_window_needs_no_more_memory_than_its_text() -> None:
    repeated_far_behind = 2 * (random.Random(0).randbytes(300_000).hex().encode() + b"\n")
    texts = (repeated_far_behind, TABLE, b"a" * 400_000)
    write({"a.zst": b"".join(map(with_long_window, texts))})
    job = rr.Job(lambda line: [(None, line)])
    lines = [line for _, line in job.run("in", memory_bytes=1 << 30)]
    assert lines == b"".join(texts).decode().splitlines()


@pytest.mark.slow
def test_a_lack_of_memory_is_never_skipped_and_names_a_limit_that_works() -> None:
    write({"a.zst": with_long_window(TABLE, empty_blocks=20_000)})
    job = counting(rr.Text())
    with pytest.raises(TaskFailed, match=r"in/a\.zst: not enough memory.* needs 2\.0 GiB.*--memory 4G"):
        job.run("in", memory_bytes=1 << 30, skip_damaged_files=True)
    assert list(job.run("in", memory_bytes=4 << 30)) == [("n", 301)]


@pytest.mark.slow
def test_a_reused_task_counts_its_damaged_file_again() -> None:
    write({"1.gz": gzip.compress(TABLE), "2.gz": cut(gzip.compress(TABLE))})
    job = counting(rr.Text())
    for _ in range(2):
        told: list[str] = []
        result = job.run("in", keep="k", skip_damaged_files=True, on_message=told.append)
        assert (list(result), result.counters) == ([("n", 301)], {DAMAGED_FILES: 1})
        assert any("lacks all rows of 1 damaged file" in line for line in told)
    with pytest.raises(InputError, match="truncated"):
        job.run("in", keep="k")
    write({"2.gz": gzip.compress(TABLE)})
    result = job.run("in", keep="k", skip_damaged_files=True)
    assert (list(result), result.counters) == ([("n", 602)], {})


# -- datasets ------------------------------------------------------------------------------------------

READS: dict[str, Callable[[], tuple[Callable[..., Any], bytes]]] = {
    ".gz": lambda: (rr.read_csv, gzip.compress(TABLE)),
    ".jsonl.zst": lambda: (rr.read_json, zstd(LINES)),
    ".json": lambda: (rr.read_json, json.dumps(ROWS).encode()),
    ".parquet": lambda: (rr.read_parquet, parquet()),
}


@pytest.mark.slow
@pytest.mark.parametrize("ending", READS)
@pytest.mark.parametrize("broken", ["1", "2"])
def test_datasets_name_the_damaged_file_or_go_on_without_it(ending: str, broken: str) -> None:
    read, data = READS[ending]()
    write({f"1{ending}": data, f"2{ending}": data, f"{broken}{ending}": cut(data)})
    remedy = r"session\(skip_damaged_files=True\)"
    with rr.session(inline=True), pytest.raises(InputError, match=f"^in/{broken}{ending}.*{remedy}"):
        read("in").count()
    with rr.session(inline=True, skip_damaged_files=True):
        rows = read("in")
        assert rows.collect() == ROWS
        assert rows.aggregate({"n": ("sum", "n")}).collect() == [{"n": sum(row["n"] for row in ROWS)}]
        assert rows.sort("n").collect() == sorted(ROWS, key=lambda row: row["n"])
        assert rows.counters() == {DAMAGED_FILES: 1}
        nothing = read(f"in/{broken}{ending}")
        assert nothing.count() == 0
        for broadcast in (False, True):
            assert rows.join(nothing, "n", broadcast=broadcast).count() == 0


def test_the_rows_of_a_skipped_file_do_not_choose_the_types() -> None:
    write({"1.gz": gzip.compress(b"n,more\n" + b"text,1\n" * 9999)[:-4], "2.gz": gzip.compress(b"n\n1\n")})
    with rr.session(inline=True, skip_damaged_files=True):
        assert rr.read_csv("in").collect() == [{"n": 1}]


def test_a_parquet_file_is_skipped_whichever_columns_and_rows_are_read() -> None:
    data = parquet()
    last_page = pytest.importorskip("pyarrow.parquet").ParquetFile(io.BytesIO(data)).metadata.row_group(2)
    write({"1.parquet": flipped(data, last_page.column(1).dictionary_page_offset + 99), "2.parquet": data})
    with rr.session(inline=True, skip_damaged_files=True):
        assert rr.read_parquet("in", split_bytes=900).count() == 300
        assert rr.read_parquet("in", columns=["n"], where=[("n", "==", 0)]).collect() == [{"n": 0}]


def test_a_misspelt_condition_is_refused_beside_a_damaged_file() -> None:
    write({"1.parquet": b"", "2.parquet": parquet()})
    with rr.session(inline=True, skip_damaged_files=True), pytest.raises(InputError, match="'wrod'"):
        rr.read_parquet("in", where=[("wrod", "==", "a")]).count()


def test_a_file_with_the_delimiter_of_the_others_is_not_blamed_for_one_of_them() -> None:
    write({"1.csv": TABLE, "2.csv": TABLE.decode().encode("latin-1")})
    with pytest.raises(InputError, match=r"^in/2\.csv.*not valid utf-8.*delimiter='\\t'"):
        rr.read_csv("in")
