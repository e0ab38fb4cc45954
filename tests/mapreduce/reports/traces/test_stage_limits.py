"""A stage's limit is the machine, link or task that it has waited for."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.reports.traces.stage_limits import limit_of
from mapreduce.reports.traces.trace import AttemptRecord


def ran(peer: str, computing_s: float, sending_s: float, bytes_in: int = 100) -> AttemptRecord:
    return AttemptRecord(
        task="map-00000",
        attempt=1,
        peer=peer,
        state="committed",
        step="main",
        kind="map",
        stage=0,
        index=0,
        started_at_s=100.0,
        mapped_at_s=100 + computing_s,
        pushed_at_s=100 + computing_s + sending_s,
        bytes_in=bytes_in,
    )


@pytest.mark.parametrize(
    ("last", "kind"),
    [
        (ran("b", 9, 0.1), "machine"),
        (ran("b", 3, 6), "link"),
        (ran("b", 9, 0.1, bytes_in=300), "task"),
        (replace(ran("b", 3, 0), state="running", is_copying=True), "link"),
    ],
)
def test_the_peer_that_went_on_alone_is_named_with_its_reason(last: AttemptRecord, kind: str) -> None:
    limit = limit_of([ran("a", 3, 0.1), last], 110.0)
    assert limit is not None
    assert (limit.kind, limit.peer) == (kind, "b")
    assert "link" not in limit.text  # busy machines copy slowly too


def test_of_peers_that_copy_the_slowest_is_named_but_no_cause() -> None:
    limit = limit_of([ran("a", 1, 9), ran("b", 1, 8)], 110.0)
    assert limit is not None
    assert limit.text == "copying: outputs of a waited for their copies for 90% of the stage"


@pytest.mark.parametrize(
    "attempts",
    [
        [],
        [ran("a", 9, 0.1)],
        [ran("a", 9, 0.1), ran("b", 8, 0.1)],
        [ran("a", 0.1, 0.1), ran("b", 0.1, 0.7)],
        [ran("a", 3, 0.1), replace(ran("b", 9, 0), state="cancelled")],
    ],
)
def test_even_and_short_stages_have_no_limit(attempts: list[AttemptRecord]) -> None:
    assert limit_of(attempts, 110.0) is None


@pytest.mark.parametrize(("first", "backup"), [("cancelled", "committed"), ("committed", "cancelled")])
def test_the_slow_peer_is_named_whether_its_backup_wins_or_loses(first: str, backup: str) -> None:
    slow = replace(ran("slow", 9, 0), index=1, state=first, ended_at_s=109.0)
    fast = replace(slow, peer="fast", attempt=2, state=backup, started_at_s=106.0)
    limit = limit_of([ran("a", 3, 0), slow, fast], 110.0)
    assert limit is not None
    assert (limit.kind, limit.peer, limit.seconds) == ("machine", "slow", 6.0)
