"""From a job's head and journals to its trace: the graph of stages, quantiles, heavy keys and skew."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from itertools import groupby, pairwise, zip_longest
from math import ceil
from operator import attrgetter
from typing import Any

import msgspec

from mapreduce.plan import CARRIER_STEP, LAUNCH_STEP, WEIGHT_PREFIX
from mapreduce.reports.traces.call_paces import call_time_s, peer_calls
from mapreduce.reports.traces.call_spans import Span, attempt_of, unpack_spans
from mapreduce.reports.traces.head import HEAD, Head, Parts, unpack_head
from mapreduce.reports.traces.journal import partitions_per_column
from mapreduce.reports.traces.live import Outlook, outlook, stage_share, unpack_live
from mapreduce.reports.traces.profile import profile_of
from mapreduce.reports.traces.replay import Replay
from mapreduce.reports.traces.run_summary import tallies_of
from mapreduce.reports.traces.skew import find_skew
from mapreduce.reports.traces.trace import (
    AttemptRecord,
    HeavyKey,
    JobSummary,
    JobTrace,
    Quantiles,
    ShuffleMatrix,
    StageTrace,
    TraceEvent,
)

MEASURED = ("duration_s", "records_in", "records_out", "bytes_in", "bytes_out", "peak_memory_bytes")
HEAVY_KEYS = 10
MINOR_SHARE = 0.05
_SHARES = {"min": 0.0, "p25": 0.25, "median": 0.5, "p75": 0.75, "p95": 0.95, "max": 1.0}


class _Details(msgspec.Struct, array_like=True):
    """A map attempt's heavy keys and partition sizes; see `mapreduce.reports.traces.meter.Meter.shuffled`."""

    keys: list[tuple[str, int, int]]
    columns: list[int]


def summary_of(fields: Mapping[str, Any]) -> JobSummary:
    """Return the summary in a head; fields of later releases are ignored."""
    return msgspec.convert(fields, JobSummary)


def build_trace(parts: Parts, head: Head | None = None) -> JobTrace:
    """Return a job's trace; `head` is that of a running job, whose parts hold none yet."""
    head = head or unpack_head(parts[HEAD])
    # Releases before 0.15 stored only the counters.
    summary = summary_of({"tallies": tallies_of(head["counters"]), **head["summary"]})
    stages = [
        StageTrace(index=index, kind=row[0], step=row[1], done=row[2], tasks=row[3])
        for index, row in enumerate(head["stages"])
    ]
    replay = Replay(stages)
    for ballot in sorted(parts.keys() - {HEAD}):
        replay.read(ballot, parts[ballot])
    _link(stages, replay.steps)
    now_s = summary.started_at_s + summary.wall_s
    has_ended = summary.ended_at_s is not None
    attempts = replay.attempts(now_s, has_ended=has_ended)
    winners = _grouped(attempts, "committed", by=attrgetter("stage"))
    divided = _grouped(attempts, "divided", by=attrgetter("stage", "index"))
    for stage in stages:
        _add_figures(stage, winners, divided, replay.details)
        _add_end(stage, winners.get(stage.index, ()), summary)
    _drop_minor_skew(stages, winners)

    running = dict(head.get("running", ()))
    share_done = left_s = None
    if has_ended:
        _drop_unreached_skew(stages)
    else:
        _add_live(attempts, running, now_s)
        share_done, left_s = _outlook(stages, attempts, summary, head) or (None, None)

    if stages and stages[0].step == CARRIER_STEP:  # a pool has batches of calls instead of tasks
        spans = list(unpack_spans([*running.values(), *replay.spans]))
        attempts = _add_calls(stages[0], spans)
        has_all = _has_all_spans(spans)
    else:
        has_all = all(len(winners.get(stage.index, ())) >= stage.done for stage in stages)
    return JobTrace(
        summary=summary,
        stages=tuple(stages),
        attempts=tuple(attempts),
        leaders=tuple(replay.leaders),
        events=tuple(TraceEvent(at_s=e[0], kind=e[1], peer=e[2], text=e[3]) for e in head["events"]),
        counters={
            name: int(count) for name, count in head["counters"].items() if not name.startswith(WEIGHT_PREFIX)
        },
        versions=head["versions"],
        traceback=head.get("traceback", ""),
        output=head.get("output", ""),
        warnings=tuple(head.get("warnings", ())),
        is_complete=not replay.is_cut and has_all,
        profile=profile_of(replay.stacks),
        share_done=share_done,
        left_s=None if summary.waiting_for else left_s,
    )


def _grouped(
    attempts: Sequence[AttemptRecord], state: str, by: Callable[[AttemptRecord], Any]
) -> dict[Any, list[AttemptRecord]]:
    """Group the attempts in one state. They are sorted by stage and task."""
    in_state = (one for one in attempts if one.state == state)
    return {key: list(group) for key, group in groupby(in_state, by)}


def _add_figures(
    stage: StageTrace,
    winners: Mapping[int, Sequence[AttemptRecord]],
    divided: Mapping[tuple[int, int], Sequence[AttemptRecord]],
    details: Mapping[int, bytes],
) -> None:
    """Fill in a stage's quantiles and shuffle. `winners` are by stage, and `divided` by stage and task."""
    if own := winners.get(stage.index):
        stage.quantiles = _measured(
            [_with_parts(one, divided.get((one.stage, one.index), ())) for one in own]
        )
        _add_shuffle(stage, own, details, winners.get(stage.index + 1, ()))


def _measured(attempts: Sequence[AttemptRecord]) -> dict[str, Quantiles]:
    return {name: _quantiles(sorted(map(attrgetter(name), attempts))) for name in MEASURED}


def _add_end(stage: StageTrace, winners: Sequence[AttemptRecord], job: JobSummary) -> None:
    """A stage that has begun ends with its last commit, or else with its job."""
    if winners and stage.done == stage.tasks:
        stage.ended_at_s = max(one.committed_at_s or 0.0 for one in winners)
    elif stage.started_at_s is not None and stage.ended_at_s is None:
        stage.ended_at_s = job.ended_at_s


def _has_all_spans(spans: Sequence[Span]) -> bool:
    """Ordinals count from 1, so a gap means that a span is lost."""
    ordinals = {span.ordinal for span in spans if span.ordinal}
    return len(ordinals) == max(ordinals, default=0)


def _with_parts(winner: AttemptRecord, parts: Sequence[AttemptRecord]) -> AttemptRecord:
    """Return a task's figures. The winner of a divided one has only gathered the results of the others."""
    if not parts:
        return winner
    starts_s = [one.started_at_s for one in (winner, *parts) if one.started_at_s is not None]
    span_s = max(starts_s, default=0.0) + winner.duration_s - min(starts_s, default=0.0)
    return msgspec.structs.replace(
        winner,
        duration_s=min(span_s, sum(one.duration_s for one in (winner, *parts))),  # they may have overlapped
        peak_memory_bytes=max(one.peak_memory_bytes for one in (winner, *parts)),
    )


def _add_calls(stage: StageTrace, told: Sequence[Span]) -> list[AttemptRecord]:
    """Fill in the stage of a pool, and return its attempts. Of spans with one number, the last counts."""
    by_number = {span.number: span for span in told}
    spans = [by_number[number] for number in sorted(by_number)]
    attempts = [attempt_of(span, stage) for span in spans]
    stage.peers = peer_calls(spans)
    if ended := [one for one in attempts if one.records_in and one.state != "running"]:
        stage.quantiles = _measured(ended)
        times_s = {name: call_time_s(spans, share) for name, share in _SHARES.items()}
        stage.quantiles["duration_s"] = Quantiles(**times_s)
    return attempts


def _add_live(attempts: Sequence[AttemptRecord], running: Mapping[int, bytes], now_s: float) -> None:
    for one in attempts:
        if one.state in ("queued", "running") and (live := unpack_live(running.get(one.attempt_id, b""))):
            one.state, one.input, one.status = "running", live.input or one.input, live.status
            one.records_in = live.records
            one.bytes_in = 0 if one.rows else live.bytes_read
            one.share_done = live.share_done
            one.memory_bytes = live.memory_bytes
            one.memory_limit_bytes = live.memory_limit_bytes
            one.cpu_s = round(live.cpu_s, 6)
            one.cpu_share = live.cpu_share
            if one.started_at_s is None:
                one.started_at_s = now_s - live.running_s
                one.duration_s = live.running_s


def _outlook(
    stages: Sequence[StageTrace],
    attempts: Sequence[AttemptRecord],
    job: JobSummary,
    head: Head,
) -> Outlook | None:
    stage = next((one for one in stages if one.tasks < 0 or one.done < one.tasks), None)
    if stage is None or stage.step == LAUNCH_STEP:  # nothing tells how far a script is
        return None
    running = [(one.index, one.share_done, one.duration_s) for one in attempts if one.share_done is not None]
    now_s = job.started_at_s + job.wall_s
    divided = head.get("divided", ())
    index, share = head.get("stage_share", (-1, 0.0))
    if index != stage.index:
        share = stage_share(stage.done, stage.tasks, [one[:2] for one in running], divided)
    stage_s = max(0.0, now_s - (stage.started_at_s or now_s))
    return outlook(len(stages), stage.index, share, stage_s, running, divided=dict(divided))


def _link(stages: Sequence[StageTrace], reads: Mapping[str, Sequence[str]]) -> None:
    last: dict[str, int] = {}  # stage of each step
    for stage in stages:
        before = [stage.step] if stage.step in last else reads.get(stage.step, ())
        stage.after = tuple(last[step] for step in before if step in last)
        last[stage.step] = stage.index


def _quantiles(ordered: Sequence[float]) -> Quantiles:
    """By nearest rank: each is a value that some attempt had."""
    ranks = {name: max(1, ceil(share * len(ordered))) for name, share in _SHARES.items()}
    return Quantiles(**{name: ordered[rank - 1] for name, rank in ranks.items()})


def _add_shuffle(
    stage: StageTrace,
    maps: Sequence[AttemptRecord],
    details: Mapping[int, bytes],
    reduces: Sequence[AttemptRecord],
) -> None:
    decode = msgspec.msgpack.Decoder(_Details).decode
    counts: Counter[tuple[str, int]] = Counter()
    sizes: dict[str, list[list[int]]] = {}
    pairs = 0
    for one in maps:
        try:
            found = decode(details[one.attempt_id])
        except (KeyError, ValueError, msgspec.DecodeError):
            continue
        pairs += one.records_out
        sizes.setdefault(one.peer, []).append(found.columns)
        for key, count, partition in found.keys:
            counts[key, partition] += count
    if not sizes:
        return
    keys = [
        HeavyKey(key=key, pairs=count, share=count / max(pairs, count, 1), partition=partition)
        for (key, partition), count in counts.most_common()
    ]
    peers = tuple(sorted(sizes))
    width = partitions_per_column(stage.partitions)
    matrix = tuple(_column_sums(sizes[peer]) for peer in peers)
    stage.shuffle = ShuffleMatrix(peers=peers, size_bytes=matrix, partitions_per_column=width)
    stage.heavy_keys = tuple(keys[:HEAVY_KEYS])
    by_partition: Sequence[int] = _column_sums(matrix) if width == 1 else ()
    if len(reduces) == stage.partitions:
        by_partition = [one.bytes_in for one in reduces]
    stage.skew = find_skew(keys, by_partition, stage.partitions)


def _drop_minor_skew(stages: Sequence[StageTrace], winners: Mapping[int, Sequence[AttemptRecord]]) -> None:
    """A small step often gathers totals under one key on purpose; a warning would distract from real skew."""
    shuffles = [stage.index for stage in stages if stage.shuffle]
    minor = set(shuffles)
    for measure in ("records_out", "bytes_out"):
        totals = {index: sum(map(attrgetter(measure), winners[index])) for index in shuffles}
        least = MINOR_SHARE * max(totals.values(), default=0)
        minor &= {index for index, total in totals.items() if total < least}
    for index in minor:
        stages[index].skew = None


def _drop_unreached_skew(stages: Sequence[StageTrace]) -> None:
    """Skew has not mattered if the job has ended before the reduce tasks began."""
    for stage, following in pairwise(stages):
        if following.started_at_s is None:
            stage.skew = None


def _column_sums(rows: Sequence[Sequence[int]]) -> tuple[int, ...]:
    return tuple(map(sum, zip_longest(*rows, fillvalue=0)))
