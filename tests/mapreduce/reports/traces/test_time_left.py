"""The time left follows the rows that are done, however they are stored, and whatever stages follow."""

import bz2
import gzip
import json
import lzma
import random

import pytest
import ringreduce as rr
import zstandard
from msgspec.structs import replace

from mapreduce.records.readers import Parquet
from mapreduce.reports.traces.live import Live, outlook
from mapreduce.tasks.attempts.watching import AttemptWatch, taken_input
from mapreduce.tasks.common.orders import TaskProgress
from p2p.client.progress import running_progress
from p2p.jobs.views import view_of, with_stage_share
from p2p.messages.jobs import RunningView
from p2p.traces.heads import head_of
from tests.mapreduce.fake_swarm import FakeSwarm, plan, plan_with

GROUP_AND_SORT = ["map", "reduce", "sample", "map", "reduce"]
ROWS = 400
WORDS = [random.Random(number).randbytes(4).hex() for number in range(40)]
FIELDS = [" ".join(random.Random(number).choices(WORDS, k=130)) for number in range(ROWS)]
TEXT = "".join(json.dumps(field) + "\n" for field in FIELDS).encode()


@pytest.fixture
def watched(monkeypatch):
    """Holds the watch and its attempt, once a task has begun."""
    found = []
    begin = AttemptWatch.begin
    monkeypatch.setattr(AttemptWatch, "begin", lambda *both: (found.extend(both), begin(*both)))
    return found


@pytest.fixture
def shares_at(tmp_path, monkeypatch, watched):
    """Run one task over files, and return what it and its engine take for its share at a row."""
    monkeypatch.setattr("mapreduce.records.inputs.split_planning.SMALL_FILE_TASKS", 1)

    def run(row, contents, split_bytes=None, **options):
        shares = []

        def mapper(_):
            watch, attempt = watched[-2:]
            records, bytes_read, size_bytes = taken_input(attempt)
            if records == row:
                watch.tell(told := TaskProgress(0, 0, bytes_read))
                shares.extend([bytes_read / size_bytes, told.bytes_read / sum(map(len, contents))])
            return ()

        for number, content in enumerate(contents):
            (tmp_path / f"{number}.txt").write_bytes(content)
        list(rr.Job(mapper=mapper, **options).run([tmp_path], inline=True, split_bytes=split_bytes))
        return shares

    return run


@pytest.mark.parametrize(
    "compress",
    [bytes, gzip.compress, zstandard.compress, bz2.compress, lzma.compress],
    ids=["plain", "gzip", "zstd", "bz2", "xz"],
)
def test_a_quarter_of_the_rows_are_a_quarter_of_the_task(shares_at, compress):
    assert shares_at(ROWS // 4, [compress(TEXT)]) == pytest.approx([0.25, 0.25], rel=0.15)


def test_a_row_group_that_reaches_beyond_its_split_counts_whole(shares_at):
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    pq.write_table(pa.table({"text": FIELDS}), stored := pa.BufferOutputStream(), compression="none")
    shares = shares_at(ROWS // 4, [stored.getvalue()], reader=Parquet(), split_bytes=50_000)
    assert shares == pytest.approx([0.25, 0.25], rel=0.15)


def test_both_layers_of_a_file_that_is_compressed_twice_count(shares_at):
    twice = gzip.compress(gzip.compress(TEXT, compresslevel=0))
    assert shares_at(ROWS // 4, [twice]) == pytest.approx([0.25, 0.25], rel=0.15)


def test_each_file_of_a_task_counts_with_its_stored_size(shares_at):
    packed = gzip.compress(TEXT)
    plain = (b"x" * (len(packed) // 100 - 1) + b"\n") * 100
    shares = shares_at(ROWS + 100 + ROWS // 2, [packed, plain, packed])
    assert shares == pytest.approx([5 / 6, 5 / 6], rel=0.05)


@pytest.mark.parametrize("reader", [rr.Text(), rr.JsonLines(), rr.Csv(), rr.Text(delimiter='"\n')])
def test_a_task_that_skips_bad_records_advances_within_its_batch(shares_at, reader):
    shares = shares_at(ROWS // 4, [gzip.compress(TEXT)], reader=reader, on_bad_record="skip:1")
    assert shares == pytest.approx([0.25, 0.25], rel=0.15)


def test_a_batch_counts_once_while_the_next_is_read(tmp_path, monkeypatch, watched):
    batches = rr.Text.batches
    told = TaskProgress(0, 0)

    def report(_=None):
        AttemptWatch.report(*watched)
        return ()

    def reporting(*arguments, **options):
        yield from batches(*arguments, **options)
        report()
        watched[0].tell(told)

    monkeypatch.setattr(rr.Text, "batches", reporting)
    (tmp_path / "in.txt").write_text("a\nb\nc\n")
    list(rr.Job(mapper=report).run([tmp_path], inline=True))
    assert told.bytes_read == 6


def test_a_slow_function_does_not_make_the_stages_behind_it_slow():
    job = outlook(GROUP_AND_SORT, 0, 0.5, 60.0, 60.0, input_bytes=10**6)
    assert job == pytest.approx((0.5, 60), rel=0.05)
    assert outlook(GROUP_AND_SORT, 1, 0.0, 0.1, 120.1, input_bytes=10**6).left_s < 2


def test_the_reduce_of_a_large_input_counts():
    assert outlook(["map", "reduce"], 0, 0.5, 60.0, 60.0, input_bytes=10**10).left_s == 84


def test_after_two_slow_rounds_a_third_is_expected():
    job = outlook(["map", "reduce"] * 3, 2, 0.5, 50.0, 150.0, input_bytes=10**6)
    assert job == pytest.approx((0.5, 150), rel=0.05)


def test_a_slow_fragment_does_not_prolong_its_stage():
    assert outlook(["map"], 0, 0.5, 60.0, 60.0, [(0, 0.1, 50.0)], divided=[0], input_bytes=1).left_s == 60


def test_on_a_ring_a_task_counts_with_its_size():
    swarm = FakeSwarm(2, slots=1)
    swarm.submit(even := plan(tasks=6))
    swarm.run_until(lambda: swarm.done() >= 1)
    record = swarm.record()
    large = record.stages[0].winners.index(None)
    (step,) = even.steps
    splits = list(step.splits)
    splits[large] = replace(splits[large], size_bytes=9_500)
    uneven = plan_with(even, replace(step, splits=tuple(splits)))
    view = replace(
        view_of(record, uneven, members=(), epoch=0), divided=((large, 0.8),), age_s=100.0, events=()
    )
    view = replace(
        view, running=(RunningView(task=large, attempt=9, peer="", live=Live(running_s=99.0).packed()),)
    )
    view = with_stage_share(view, record, uneven)
    share = 0.76 + 0.01 * swarm.done()
    assert view.stage_share == pytest.approx((0, share))
    assert running_progress(view).job_fraction == pytest.approx(share, rel=0.01)
    assert head_of(view)["stage_share"] == view.stage_share
