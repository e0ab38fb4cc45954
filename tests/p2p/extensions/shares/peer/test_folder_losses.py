"""A lost worker, disk or channel leaves no half file, and no result without its files."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import BinaryIO
from unittest.mock import Mock

import pytest

from mapreduce.engines.protocol.failures import is_for_lack_of_room
from mapreduce.engines.protocol.outcome import Failure, FailureKind
from p2p.messages import shares as s
from p2p.tasks import events as t
from tests.p2p.extensions.shares.peer.played import JOB, PlayedPeer
from tests.seeds import seeds

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux says which files are open")


def test_a_death_undoes_unsettled_changes_and_their_possible_writers(peer: PlayedPeer) -> None:
    peer.update({"changed": b"1", "deleted": b"2"})
    peer.call({"settled": b"3"})
    neighbour = peer.begin()
    dying = peer.begin()
    (peer.root / "changed").write_bytes(b"ha")
    (peer.root / "deleted").unlink()
    (peer.root / "new").mkdir()
    (peer.root / "new/half").write_bytes(b"ha")
    death = peer.die(dying)
    peer.turn()
    assert peer.files() == {"changed": b"1", "deleted": b"2", "settled": b"3"}
    assert peer.released[1:] == [t.BatchUndone(JOB, neighbour), death]
    assert peer.home == {"settled": b"3"}
    assert not peer.seen(s.PathDeleted)


@pytest.mark.parametrize("is_scripts_first", [False, True])
def test_undoing_a_new_folder_leaves_what_the_script_has_put_into_it(
    peer: PlayedPeer, is_scripts_first: bool
) -> None:
    dying = peer.begin()
    (peer.root / "out").mkdir()
    if not is_scripts_first:
        (peer.root / "out/deep").mkdir()
    peer.channel.send(s.Entries((s.Entry(b"out", s.EntryKind.FOLDER, 0o750),)))
    peer.channel.send(s.Entries((s.Entry(b"out/deep", s.EntryKind.FOLDER, 0o750),)))
    peer.update({"out/deep/settings": b"1"})
    (peer.root / "out/deep/half").write_bytes(b"ha")
    peer.die(dying)
    peer.turn()
    assert peer.files() == {"out/deep/settings": b"1"}
    assert [(peer.root / path).stat().st_mode & 0o777 for path in ("out", "out/deep")] == [0o750, 0o750]
    peer.call({"out/result": b"2"})
    assert peer.home == {"out/result": b"2"}
    assert not peer.seen(s.PathDeleted)


def test_the_channel_closes_if_undoing_a_folder_would_take_a_settled_file_along(peer: PlayedPeer) -> None:
    peer.channel.send(s.Entries((s.Entry(b"out", s.EntryKind.FOLDER, 0o750),)))
    peer.update({})
    peer.call({"out/result": b"1"})
    dying = peer.begin()
    peer.update({"out": None}, harvest=0)
    peer.die(dying)
    peer.turn()
    assert peer.seen(s.ShareClosed)


@pytest.mark.parametrize("obstacle", ["file", "link", "folder that moves on"])
def test_undoing_brings_the_files_that_a_dead_calls_change_has_kept_out(
    peer: PlayedPeer, obstacle: str
) -> None:
    dying = peer.begin()
    out = peer.root / "out"
    if obstacle == "file":
        out.write_bytes(b"ha")
    elif obstacle == "link":
        out.symlink_to("elsewhere")
    else:
        out.mkdir()
        (out / "settings").write_bytes(b"ha")
    peer.channel.send(s.Entries((s.Entry(b"out", s.EntryKind.FOLDER, 0o750),)))
    peer.update({"out/settings": b"1"})
    if out.is_dir():
        out.rename(peer.root / "old")
    peer.die(dying)
    peer.turn()
    assert peer.files() == {"out/settings": b"1"}


def test_the_client_hears_of_each_path_that_a_calls_passing_file_has_kept_out(peer: PlayedPeer) -> None:
    attempt = peer.begin()
    (peer.root / "out").write_bytes(b"scratch")
    peer.channel.send(s.Entries((s.Entry(b"out", s.EntryKind.FOLDER, 0o750),)))
    peer.update({"out/settings": b"1"})
    (peer.root / "out").unlink()
    peer.report(attempt)
    peer.turn()
    assert {deleted.path for deleted in peer.seen(s.PathDeleted)} == {b"out", b"out/settings"}


@pytest.mark.parametrize("is_deleted", [False, True])
def test_undoing_never_goes_back_behind_a_finished_call(peer: PlayedPeer, is_deleted: bool) -> None:
    peer.update({"a": b"0"})
    if is_deleted:
        (peer.root / "a").unlink()
    peer.call({} if is_deleted else {"a": b"2"})
    peer.update({"a": b"1"}, harvest=0)
    dying = peer.begin()
    (peer.root / "a").write_bytes(b"ha")
    peer.die(dying)
    peer.turn()
    if is_deleted:
        peer.update({"a": b"1"}, harvest=0)
        assert peer.files() == {}
    else:
        assert peer.seen(s.ShareClosed)


def test_undoing_restores_the_mode_of_an_earlier_calls_folder(peer: PlayedPeer) -> None:
    (peer.root / "out").mkdir(0o750)
    peer.call({"out/a": b"1"})
    dying = peer.begin()
    (peer.root / "out").chmod(0o550)
    peer.die(dying)
    peer.turn()
    assert (peer.root / "out").stat().st_mode & 0o777 == 0o750


def test_a_discarded_task_is_undone_and_costs_its_neighbour_no_try(peer: PlayedPeer) -> None:
    neighbour = peer.begin(is_batch=False)
    discarded = peer.begin(is_batch=False)
    (peer.root / "log").write_bytes(b"once")
    failure = Failure(kind=FailureKind.DISCARDED, message="")
    peer.fail(t.TaskFailed(JOB, discarded, failure), loses_worker=False)
    peer.turn()
    assert (peer.files(), peer.home) == ({}, {})
    kinds = {one.attempt: one.failure.kind for one in peer.released if isinstance(one, t.TaskFailed)}
    assert kinds == dict.fromkeys([neighbour, discarded], FailureKind.DISCARDED)


def test_the_failure_of_an_abandoned_task_outlives_the_undoing_of_its_changes(peer: PlayedPeer) -> None:
    failure = Failure(kind=FailureKind.INPUT_ERROR, message="a block is lost")
    abandoned = t.TaskFailed(JOB, peer.begin(is_batch=False), failure, is_abandoned=True)
    (peer.root / "half").write_bytes(b"ha")
    peer.fail(abandoned, loses_worker=True)
    peer.turn()
    assert (peer.files(), peer.released) == ({}, [abandoned])


def test_a_death_without_changes_disturbs_no_other_attempt(peer: PlayedPeer) -> None:
    neighbour = peer.begin()
    death = peer.die(peer.begin())
    peer.turn()
    assert peer.released == [death]
    assert peer.running == {neighbour}


def test_a_look_waits_for_a_worker_that_is_exiting(peer: PlayedPeer) -> None:
    dying = peer.begin()
    peer.runner.children_of.return_value = [SimpleNamespace(killed_for="", orders=[dying], closed_at=0.0)]
    peer.call({"half": b"ha"})
    peer.runner.children_of.return_value = []
    peer.die(dying)
    peer.turn()
    assert not peer.home


def test_the_channel_closes_if_only_the_client_can_restore_a_file(peer: PlayedPeer) -> None:
    peer.call({"a": b"whole"})
    dying = peer.begin()
    (peer.root / "a").write_bytes(b"ha")
    death = peer.die(dying)
    peer.turn()
    assert peer.seen(s.ShareClosed)
    assert peer.released[-1] == death
    assert peer.home == {"a": b"whole"}


def test_what_a_finished_call_has_left_in_an_open_file_is_not_undone_in_silence(peer: PlayedPeer) -> None:
    dying = peer.begin()
    peer.runner.children_of.return_value = [Mock(killed_for="", orders=[], pid=os.getpid())]
    with open(peer.root / "results", "wb", buffering=0) as results:
        results.write(b"row")
        peer.call({})
        assert peer.seen(s.FilesLeftOpen) == [s.FilesLeftOpen((b"results",))]
        peer.die(dying)
        peer.turn()
    assert peer.seen(s.ShareClosed)


def test_files_written_on_a_full_disk_stay_away(peer: PlayedPeer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shutil.disk_usage", lambda _: SimpleNamespace(free=0))
    peer.call({"a": b"ha"})
    (failed,) = peer.released
    assert isinstance(failed, t.TaskFailed)
    assert is_for_lack_of_room(failed.failure)
    assert peer.home == peer.files() == {}


@pytest.mark.parametrize("is_slow", [False, True])
def test_a_working_folder_that_vanishes_deletes_nothing(peer: PlayedPeer, is_slow: bool) -> None:
    peer.update(dict.fromkeys("abcdef", b"1"))
    peer.report(peer.begin())
    for name in "abcdef" if is_slow else ():
        (peer.root / name).unlink()
        peer.turn(2)
    shutil.rmtree(peer.root)
    peer.turn()
    assert peer.seen(s.ShareClosed)
    assert not peer.seen(s.Harvested)
    assert list(map(type, peer.released)) == [t.BatchUndone]


@pytest.mark.parametrize("order", [os.listdir, lambda folder: sorted(os.listdir(folder))])
@pytest.mark.parametrize("is_due", [lambda path: path.is_file() and path.stat().st_mtime < 1000, Path.is_dir])
def test_a_cleaner_that_pauses_after_its_first_find_deletes_nothing(peer: PlayedPeer, order, is_due) -> None:
    def walk(folder: Path) -> Iterator[Path]:
        for path in (folder / name for name in order(folder)):
            yield from walk(path) if path.is_dir() else ()
            yield path

    peer.update({"old": b"1", "empty/gone": b"1"})
    peer.update({"empty/gone": None})
    attempt = peer.begin()
    for path in filter(is_due, walk(peer.root.parent)):
        (path.rmdir if path.is_dir() else path.unlink)()
        if path.is_relative_to(peer.root):
            break
    peer.report(attempt)
    peer.turn(40)
    assert peer.seen(s.ShareClosed)
    assert not peer.seen(s.Harvested)
    assert list(map(type, peer.released)) == [t.BatchUndone]


def test_a_cleaner_that_finds_nothing_in_the_folder_interrupts_no_work(peer: PlayedPeer) -> None:
    (canary,) = peer.root.parent.glob("*-file-*")
    canary.unlink()
    peer.call({"a": b"1"})
    assert (peer.home, peer.seen(s.ShareClosed)) == ({"a": b"1"}, [])


def test_a_new_channel_has_unstored_work_done_again_in_an_empty_folder(peer: PlayedPeer) -> None:
    peer.is_storing = False
    peer.call({"a": b"a"})
    peer.connect()
    assert list(map(type, peer.released)) == [t.BatchUndone]
    assert peer.files() == {}


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(5))
def test_in_any_order_files_are_whole_and_each_attempt_ends_once(peer: PlayedPeer, seed: int) -> None:
    rng = Random(seed)
    files: dict[int, BinaryIO] = {}
    begun = []

    def step(attempt: int) -> None:
        if rng.random() < 0.04:
            peer.die(attempt)
        elif attempt not in files:
            files[attempt] = stack.enter_context((peer.root / str(attempt)).open("wb", buffering=0))
            files[attempt].write(b"who")
        elif not files[attempt].closed:
            files[attempt].write(b"le")
            files[attempt].close()
        else:
            peer.report(attempt)

    with ExitStack() as stack:
        for turn in range(250):
            if turn < 180 and len(begun) - len(peer.released) < 4:
                begun.append(peer.begin())
            for attempt in sorted(peer.running):
                if rng.random() < 0.4:
                    step(attempt)
            for attempt in files.keys() - peer.running:
                files.pop(attempt).close()
            peer.turn(1)
            assert set(peer.home.values()) <= {b"whole"}
            finished = {str(event.attempt) for event in peer.released if isinstance(event, t.BatchNews)}
            assert finished <= peer.home.keys()
    endings = [
        event for event in peer.released if isinstance(event, t.BatchNews | t.BatchUndone | t.TaskFailed)
    ]
    assert sorted(event.attempt for event in endings) == begun
    assert len(set(map(type, endings))) == 3, "results, deaths and undoing have all happened"
    assert peer.files() == peer.home


@pytest.mark.parametrize("turns", range(6))
def test_whenever_a_folder_vanishes_no_result_leaves_without_its_file(peer: PlayedPeer, turns: int) -> None:
    attempt = peer.begin()
    (peer.root / "a").write_bytes(b"a")
    result = peer.report(attempt)
    peer.turn(turns)
    shutil.rmtree(peer.root)
    peer.turn()
    assert result not in peer.released or peer.home == {"a": b"a"}


def test_a_result_waits_until_the_client_knows_of_the_file_that_it_has_left_open(peer: PlayedPeer) -> None:
    peer.is_storing = False
    peer.begin()
    peer.runner.children_of.return_value = [Mock(killed_for="", orders=[], pid=os.getpid())]
    with open(peer.root / "results", "wb", buffering=0) as results:
        results.write(b"row")
        peer.call({})
        assert not peer.released
        peer.channel.send(s.HarvestStored(peer.seen(s.Harvested)[-1].number))
        peer.turn()
        assert peer.released
