"""A ring replaces some folders of a table: on the ring, in a directory and at a URL."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr
from ringreduce import LocalSwarm

from mapreduce.errors import EnvironmentFailed, OutputError
from p2p.client.files import FileClient
from p2p.client.receiving import direct_outputs, ring_tables
from tests.mapreduce.interfaces.datasets import test_table_readings as readings
from tests.mapreduce.interfaces.datasets.nights import (
    BEGINNINGS,
    Interrupted,
    Nights,
    add_late,
    at_step,
    begin_table,
    days_in,
    interrupt,
    never_wait,
    repeat,
    replace,
    rows_of,
)
from tests.mapreduce.interfaces.datasets.test_blank_columns import check_stored_guesses
from tests.mapreduce.interfaces.datasets.test_replace_partitions import (
    LATE,
    MERGED,
    OLD,
    OTHER,
    overwrite,
    precede,
)
from tests.mapreduce.records.inputs.s3_server import Store
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture
from tests.p2p.client.test_direct_outputs import on_ring
from tests.p2p.client.test_uploaded_parts import URL, keys, stored
from tests.p2p.client.test_uploaded_parts import ring as ring  # noqa: PLC0414 - a fixture
from tests.seeds import seeds

pytestmark = pytest.mark.slow

_numbers = count()


@pytest.fixture
def table(ring: LocalSwarm) -> Iterator[str]:
    with rr.session(on=ring):
        yield f"ring:table{next(_numbers)}"


@pytest.fixture
def published_here(monkeypatch: pytest.MonkeyPatch) -> None:
    """The client publishes tables, so that a test reaches each step."""
    on_peer = direct_outputs._publish_on_peer

    def refuse(client: Any, request: Any) -> str:
        if "in-folders" in request.style:
            raise EnvironmentFailed("no pyarrow")
        return on_peer(client, request)

    monkeypatch.setattr(direct_outputs, "_publish_on_peer", refuse)


@pytest.mark.parametrize("how", BEGINNINGS)
def test_a_table_is_continued_and_overwritten(ring: LocalSwarm, table: str, how: str, capsys: Any) -> None:
    begin_table(table, OLD, how)
    with pytest.raises(OutputError, match="use replace_partitions=True"):
        rows_of(LATE).write_parquet(table, partition_by="day")
    add_late(table, LATE)
    assert days_in(table) == MERGED
    assert len(on_ring(ring, f"{table[5:]}/day=2/")) == 2
    overwrite(rows_of(LATE), table)
    assert days_in(table) == LATE
    said = capsys.readouterr().err
    assert "dropped 1 folder (day=1)" in said
    assert "passed through" not in said


def test_a_table_that_was_put_is_continued(ring: LocalSwarm, table: str, tmp_path: Path) -> None:
    with rr.session(inline=True):
        begin_table(str(tmp_path / "t"), OLD, "whole")
    for file in filter(Path.is_file, (tmp_path / "t").rglob("*")):
        ring.put(file, f"{table[5:]}/{file.relative_to(tmp_path / 't')}")
    replace(rows_of(LATE), table)
    assert days_in(table) == OLD | LATE
    ring.put(__file__, f"{table[5:]}/day=2/mine")
    with pytest.raises(OutputError, match="mine, which no job has written"):
        replace(rows_of(LATE), table)


def test_a_job_that_a_peer_has_published_is_not_applied_by_its_repeat(table: str) -> None:
    begin_table(table, OLD, "new")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ring_tables, "remove_stamps", lambda *_: interrupt())
        with pytest.raises(Interrupted):
            add_late(table, LATE)
    assert repeat(partial(add_late, table, LATE))
    assert days_in(table) == MERGED
    assert not repeat(partial(add_late, table, LATE))


@pytest.mark.usefixtures("published_here")
def test_absorbing_a_day_can_be_interrupted_at_any_step(table: str) -> None:
    begin_table(table, OLD, "day by day")
    for step in range(3):
        with at_step(table, step, interrupt, kills=True) as fired:
            add_late(table, LATE)
        assert fired
        assert days_in(table) == OLD
    add_late(table, LATE)
    assert days_in(table) == MERGED


@pytest.mark.parametrize(
    ("before", "place", "is_early"),
    [("promised_output", "ring", True), ("promised_output", "ring", False), ("write_result", "local", True)],
)
def test_overwrite_leaves_a_table_that_has_changed_meanwhile(
    table: str, before: str, place: str, is_early: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = table if place == "ring" else str(tmp_path / "t")
    begin_table(table, OLD, "new")
    real = getattr(direct_outputs, before)

    def after_a_night(*args: Any, **options: Any) -> Any:
        monkeypatch.setattr(direct_outputs, before, real)
        replace(rows_of(OTHER), table)
        return real(*args, **options)

    def before_a_night(*args: Any, **options: Any) -> Any:
        promised = real(*args, **options)
        replace(rows_of(OTHER), table)
        return promised

    monkeypatch.setattr(direct_outputs, before, after_a_night if is_early else before_a_night)
    with pytest.raises(OutputError, match="another job has changed"):
        overwrite(rows_of(LATE), table)
    assert days_in(table) == OLD | OTHER


@pytest.mark.parametrize(("place", "how"), [("ring", "new"), ("ring", "day by day"), ("local", "new")])
def test_a_compaction_leaves_a_folder_that_has_changed(
    table: str, place: str, how: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = table if place == "ring" else str(tmp_path / "t")
    begin_table(table, OLD, how)
    before = "_publish_on_peer" if place == "ring" else "write_result"
    precede(monkeypatch, direct_outputs, before, partial(add_late, table, LATE))
    with pytest.raises(OutputError, match=r"changed 1 folder \(day=2\)"):
        replace(rr.read_parquet(table), table)
    assert days_in(table) == MERGED


def test_late_rows_let_other_folders_change(table: str, monkeypatch: pytest.MonkeyPatch) -> None:
    begin_table(table, OLD, "new")
    precede(monkeypatch, direct_outputs, "_publish_on_peer", partial(replace, rows_of(OTHER), table))
    add_late(table, LATE)
    assert days_in(table) == MERGED | OTHER


def test_late_rows_take_their_own_publication_for_no_change(
    table: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin_table(table, OLD, "new")
    on_peer = direct_outputs._publish_on_peer

    def lose_the_answer(client: Any, request: Any) -> None:
        on_peer(client, request)
        raise EnvironmentFailed("it does not answer")

    monkeypatch.setattr(direct_outputs, "_publish_on_peer", lose_the_answer)
    add_late(table, LATE)
    assert days_in(table) == MERGED


def test_several_outputs_on_the_ring_are_refused_with_the_true_reason(table: str) -> None:
    with pytest.raises(OutputError, match="only one output on the ring"):
        rr.write({f"{table}/day={day}": rr.items([day]) for day in (1, 2)})


def test_an_interrupted_run_at_a_url_is_completed_from_its_task_folder(
    ring: LocalSwarm, bucket: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    never_wait(monkeypatch)
    with rr.session(on=ring, env=keys(bucket), url_only=True):
        begin_table(URL, OLD, "new")
        with at_step(URL, 12, interrupt):
            add_late(URL, LATE)
        assert repeat(partial(add_late, URL, LATE))
        assert days_in(URL) == MERGED
    assert not [name for name in stored(bucket) if "_temporary" in name]


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.usefixtures("published_here")
def test_generated_nights_agree_with_a_dict_of_days(table: str, seed: int) -> None:
    nights = Nights(table, seed)
    nights.live(weeks=1)
    assert nights.seen["kill"]
    assert nights.seen["second writer"]


@pytest.mark.usefixtures("table")
def test_a_refused_job_that_reads_its_table_gets_no_advice_to_fetch_its_result(tmp_path: Path) -> None:
    path = str(tmp_path / "visits")
    begin_table(path, OLD, "new")
    Path(path, "day=2", ".notes").write_text("mine")
    with pytest.raises(OutputError, match="no job has written") as refusal:
        add_late(path, LATE)
    assert "ringreduce result" not in str(getattr(refusal.value, "__notes__", ""))


def test_a_stored_guess_gives_way_to_other_files(
    table: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    check_stored_guesses(table)


@pytest.mark.parametrize("write", [replace, overwrite])
def test_kept_rows_undo_no_later_write(table: str, write: Any) -> None:
    readings.test_kept_rows_undo_no_later_write_and_can_be_merged_with_it(table, write)
    readings.test_a_loop_may_add_to_its_last_write_but_not_drop_it(f"{table}-loop/", write)


def test_a_read_folder_that_stays_draws_a_warning(table: str, capsys: Any) -> None:
    readings.test_a_folder_that_was_read_and_gets_no_rows_stays_with_a_warning(table, capsys)


def test_skipped_files_do_not_show(table: str) -> None:
    from tests.mapreduce.interfaces.datasets.test_skipped_files import check_same_table, write_days

    write_days(table)
    check_same_table(table, [("day", "==", 2)])


@pytest.mark.parametrize(("named", "copies"), [({}, 3), ({"replicas": 2}, 2)])
def test_a_new_day_gets_the_copies_of_its_table(
    ring: LocalSwarm, table: str, named: Any, copies: int
) -> None:
    with rr.session(on=ring, replicas=3):
        rr.items([{"day": 1, "n": 1}]).write_parquet(table, partition_by="day")
    with rr.session(on=ring, **named):
        rr.items([{"day": 2, "n": 2}]).write_parquet(table, partition_by="day", replace_partitions=True)
        rr.items([{"n": 3}]).write_parquet(f"{table}/day=3")
        rr.items([{"n": 4}]).write_parquet(f"{table}-other")
    with ring.client() as client, FileClient.beside(client) as files:
        places = (f"{table[5:]}{place}/" for place in ("/day=2", "/day=3", "-other"))
        assert [{row.replicas for row in files.files(place)} for place in places] == [{copies}, {copies}, {2}]
