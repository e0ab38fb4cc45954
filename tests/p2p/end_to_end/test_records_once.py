"""Without a fault, user code sees each record once (G17): every reader and codec, on tiny blocks."""

import bz2
import glob
import gzip
import io
import json
import lzma
import random
from collections import Counter

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr
import zstandard

from mapreduce.errors import EnvironmentFailed
from mapreduce.records import readers
from mapreduce.records.inputs.names import CODECS
from p2p.blocks import AFTER_BYTES
from p2p.client.files import FileClient
from p2p.transport.key_source import KeySource
from tests.p2p.end_to_end import counting_mappers

BLOCK_BYTES = 16_000
RECORDS = 40


def lines(texts, end="\n"):
    return "".join(text + end for text in texts).encode()


def parquet(texts, **options):
    file = io.BytesIO()
    pq.write_table(pa.table({"n": range(len(texts)), "text": texts}), file, **options)
    return file.getvalue()


def warc(texts):
    head = "WARC/1.0\r\nWARC-Type: conversion\r\nWARC-Target-URI: http://a.test/\r\nContent-Length: "
    return lines([f"{head}{len(text)}\r\n\r\n{text}" for text in texts], "\r\n\r\n")


FORMS = {
    "text": (rr.Text(), lines),
    "utf-16": (rr.Text("utf-16"), lambda texts: "\n".join(texts).encode("utf-16")),
    "delimited": (rr.Text(delimiter="||"), lambda texts: lines(texts, "||")),
    "csv": (rr.Csv(), lambda texts: lines(["n,text", *(f"1,{text}" for text in texts)])),
    "json-lines": (rr.JsonLines(), lambda texts: lines(map(json.dumps, texts))),
    "json": (rr.Json(), lambda texts: json.dumps(texts).encode()),
    "pairs": (rr.Pairs(), lambda texts: lines(f"{text}\t1" for text in texts)),
    "fixed": (rr.FixedLength(100_000), lambda texts: lines(texts)[:300_000]),
    "whole": (rr.WholeFile(), lines),
    "function": (rr.reader(counting_mappers.lines_until_an_error), lines),
    "warc": (rr.Warc(), warc),
    "parquet": (rr.Parquet(), parquet),
    "parquet-groups": (rr.Parquet(), lambda texts: parquet(texts, row_group_size=3)),
}
COMPRESSORS = {"": bytes, ".gz": gzip.compress, ".bz2": bz2.compress, ".xz": lzma.compress}
COMPRESSORS[".zst"] = zstandard.compress
COMPRESSED = [(form, ending) for form in FORMS for ending in COMPRESSORS if ending and "parquet" not in form]


def test_the_cases_cover_every_reader_and_codec():
    tried = {type(reader).__name__ for reader, _ in FORMS.values()}
    assert tried == {*readers.__all__, "FunctionReader"} - {"reader"}
    assert {CODECS[ending] for ending in COMPRESSORS if ending} == set(CODECS.values())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "ending"),
    [*(pytest.param(form, "", marks=pytest.mark.guarantee) for form in FORMS), *COMPRESSED],
)
def test_a_mapper_that_counts_keeps_state_and_catches_errors_sees_each_record_once(
    shared_ring, tmp_path, form, ending
):
    rng = random.Random(form + ending)
    lengths = [rng.randrange(8, 2_000) for _ in range(RECORDS)] + [AFTER_BYTES] * 3  # twice that in hex
    rng.shuffle(lengths)
    reader, write = FORMS[form]
    path = tmp_path / (form + ending)
    path.write_bytes(COMPRESSORS[ending](write([rng.randbytes(length).hex() for length in lengths])))
    keys = KeySource(directory=shared_ring.keys_directory).load().keys
    with FileClient(keys, shared_ring.peers) as client, path.open("rb") as file:
        client.put(file, path.name, block_bytes=BLOCK_BYTES, replicas=1)  # each peer lacks half of them

    def run(source, calls, **options):
        job = rr.Job(counting_mappers.new_records, reader=reader, max_attempts=1, backups=False)
        options |= {"params": {"calls": str(calls)}, "split_bytes": 3 * BLOCK_BYTES}
        with job.run(source, **options) as result:
            return sorted(result), Counter(calls.read_text().split())

    expected, _ = run(str(path), tmp_path / "here", inline=True)
    rows, calls = run(f"ring:{path.name}", tmp_path / "there", on=shared_ring)
    assert len(expected) == {"fixed": 3, "whole": 1}.get(form, len(lengths))
    assert rows == expected
    assert calls == dict(expected)


@pytest.mark.slow
def test_a_block_that_is_lost_while_a_task_runs_fails_it_whatever_it_catches(tmp_path):
    with rr.LocalSwarm(peers=1, slots=1, data=tmp_path) as ring:
        keys = KeySource(directory=ring.keys_directory).load().keys
        with FileClient(keys, ring.peers) as client:
            entry, _ = client.put(io.BytesIO(b"line\n" * 2_000_000), "in", block_bytes=1 << 20, replicas=1)
        blocks = glob.glob(f"{tmp_path}/**/{entry.file}/*", recursive=True)
        assert len(blocks) == 10
        # The search for another copy takes longer than the task may run.
        job = rr.Job(counting_mappers.losing_blocks, max_attempts=1, task_timeout_s=5)
        with pytest.raises(EnvironmentFailed, match="is on no running peer"):
            job.run("ring:in", on=ring, replicas=1, params={"blocks": blocks})
