"""Programs may read and write pairs in Hadoop's binary forms."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from mapreduce.engines.local import run as local
from mapreduce.errors import UsageError
from mapreduce.extensions.streaming.binary_pairs import RawBytes, TypedBytes, pairs_in
from mapreduce.extensions.streaming.hadoop_options import parse
from mapreduce.extensions.streaming.job_building import plan_job


def text(value: bytes) -> bytes:
    return b"\x07" + len(value).to_bytes(4, "big") + value


ELEMENTS = {
    b"abc": text(b"abc"),
    b"-5": b"\x03" + struct.pack(">i", -5),
    b"0.5": b"\x06" + struct.pack(">d", 0.5),
    b"true": b"\x02\x01",
    b"[a, 7]": b"\x08\x00\x00\x00\x02" + text(b"a") + b"\x01\x07",
    b"[a, []]": b"\x09" + text(b"a") + b"\x09\xff\xff",
    b"{a=[1]}": b"\x0a\x00\x00\x00\x01" + text(b"a") + b"\x09\x01\x01\xff",
}


@pytest.mark.parametrize("size", [1, 3, 1000])
def test_typed_pairs_are_cut_wherever_chunks_end_and_written_as_text(size: int) -> None:
    data = b"".join(ELEMENTS.values()) * 2
    chunks = [data[start : start + size] for start in range(0, len(data), size)]
    cut = [element for pair in pairs_in(TypedBytes(), chunks) for element in pair]
    assert cut == [*ELEMENTS.values()] * 2
    assert [TypedBytes().text(element) for element in ELEMENTS.values()] == list(ELEMENTS)


def test_what_ends_within_a_pair_is_an_error() -> None:
    with pytest.raises(ValueError, match="within a pair"):
        list(pairs_in(RawBytes(), [b"\0\0\0\1a\0\0\0\5b"]))


@pytest.mark.parametrize("form", ["rawbytes", "typedbytes"])
def test_a_job_passes_binary_pairs_through_programs_sorted_by_key(
    form: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    element = text if form == "typedbytes" else lambda value: text(value)[1:]
    pairs = [(b"b", b"1\n\0"), (b"a\t", b"2"), (b"b", b"3")]
    (tmp_path / "pairs").write_bytes(b"".join(element(key) + element(value) for key, value in pairs))
    (tmp_path / "in").write_text("x\n")
    given = ["-io", form, "-input", "in", "-files", "pairs", "-mapper", "cat pairs", "-reducer", "cat"]
    plan = plan_job(parse(given), remote=False)
    local.run(plan.job, plan.inputs, output="out", out_format="lines", inline=True)
    # The length of a text stands before it, and counts first.
    of_a, of_b = b"a\t\t2\n", b"b\t1\n\0\nb\t3\n"
    assert Path("out/part-00000").read_bytes() == (of_a + of_b if form == "rawbytes" else of_b + of_a)


def test_all_streams_have_one_form() -> None:
    with pytest.raises(UsageError, match="the same format"):
        plan_job(parse(["-input", "x", "-D", "stream.map.output=typedbytes"]), remote=False)
