"""What was reported as done survives a power cut of all peers; what was not synced is found and removed."""

from __future__ import annotations

import errno
import os
import shutil
import threading
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from mapreduce.engines.protocol.effects import Push
from mapreduce.engines.protocol.messages import HeldGroup
from mapreduce.engines.protocol.stages import tape_stage
from mapreduce.system.durable import sync_directory, write_durably
from membership.bounds import NodeId
from p2p.files.name_files import NameFiles
from p2p.files.name_writing import ClaimFile
from p2p.storage.disk import REFUSALS
from p2p.storage.entries import WHOLE
from p2p.storage.store import DELAY_S, MAX_UNDER_WAY, Store
from p2p.storage.syncing import SyncAtOnce, Syncing, SyncThread
from p2p.storage.votes import VoteStore
from p2p.transfers.bulk import Sent
from p2p.transfers.inbound import ABANDON_AFTER_S
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.power import Power
from tests.p2p.ring_puts import content, copies, entry_of, put
from tests.p2p.storage.test_adoption import ATTEMPT, JOB, covers, written
from tests.p2p.transfer_pair import A, B, Pair, source


@pytest.fixture
def power(monkeypatch: pytest.MonkeyPatch) -> Power:
    return Power(monkeypatch)


@pytest.mark.parametrize(
    ("reorders", "left"), [(False, {"replaced": "old", "removed": "old"}), (True, {"replaced": "new"})]
)
def test_a_power_cut_loses_names_that_were_not_synced(
    tmp_path: Path, power: Power, reorders: bool, left: dict[str, str]
) -> None:
    for name in ("replaced", "removed"):
        write_durably(tmp_path / name, "old")
    (tmp_path / "folder").mkdir()
    for name in ("replaced", "added"):
        write_durably(tmp_path / "folder" / name, "new")
        os.replace(tmp_path / "folder" / name, tmp_path / name)
    (tmp_path / "removed").unlink()
    power.cut(tmp_path, reorders=reorders)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == left


@pytest.mark.parametrize("names", ["ab", "abc"])
def test_a_file_that_was_put_survives_a_power_cut_of_all_peers(
    tmp_path: Path, power: Power, names: str
) -> None:
    swarm = MemorySwarm(tmp_path)
    swarm.start(*names)
    for folder in (tmp_path, *tmp_path.iterdir()):  # a real peer syncs its data directory at its start
        sync_directory(folder)
    assert put(swarm, "x", content(25_000)).reason == ""
    for name in names:
        swarm.crash(name)
    power.cut(tmp_path)
    first = swarm.add("a")
    for name in names[1:]:
        swarm.add(name, [first.peer.swim.me.address])
    assert swarm.run(10, swarm.agreed)
    assert first.engine.parts.ring_files.catalogue.get("x") is not None
    assert copies(swarm, 3) == [2, 2, 2]
    swarm.close()


def test_parts_and_specs_are_synced_and_map_outputs_are_not(tmp_path: Path, power: Power) -> None:
    store = Store(str(tmp_path / "store"))
    store.put(JOB, 3, 0, 7, b"a spec")
    store.take(JOB, 1, [written(tmp_path, {WHOLE: b"a part" * 1_000})[WHOLE]])
    assert all(power.is_safe(path) for path in store.segments())
    syncs = power.syncs
    sources = written(tmp_path, {0: b"zero", 1: b"first"})
    store.take(JOB, 0, [sources[0], sources[1]], covers(0, 1))
    assert power.syncs == syncs


def test_the_segments_of_a_job_share_one_sync_of_the_store_s_directory(tmp_path: Path, power: Power) -> None:
    store = Store(str(tmp_path / "store"))
    counts = []
    for attempt in (7, 8, 9):
        before = power.syncs
        store.put(JOB, 3, 0, attempt, b"a part")
        counts.append(power.syncs - before)
    assert counts == [3, 2, 2]
    assert sorted(after_a_cut(store, power)) == [7, 8, 9]


@pytest.mark.parametrize("how", ["only unsynced", "dropped", "deleted by hand"])
def test_a_segment_is_durable_whatever_its_job_s_directory_has_held(
    tmp_path: Path, power: Power, how: str
) -> None:
    store = Store(str(tmp_path / "store"))
    if how == "only unsynced":
        store.take(JOB, 0, [written(tmp_path, {0: b"zero"})[0]], covers(0))
    else:
        store.put(JOB, 3, 0, 7, b"a spec")
    if how == "dropped":
        store.drop_job(JOB)
    elif how == "deleted by hand":
        shutil.rmtree(tmp_path / "store" / JOB)
    sync_directory(tmp_path)
    before = power.syncs
    store.put(JOB, 4, 0, 99, b"a part")
    assert power.syncs - before == 3
    assert 99 in after_a_cut(store, power)


def send_tape(pair: Pair, directory: Path, to: NodeId, attempt: int = 1, **options: Any) -> None:
    """`A` links its own tape into its store if `attempt` is `ATTEMPT`, and copies it otherwise."""
    tape = source(directory, f"tape-{attempt}", b"a tape" * 1_000, attempt)
    if attempt == ATTEMPT:
        tape = written(directory, {WHOLE: b"a tape" * 100_000})[WHOLE]
    pair.events += pair.ends[A].send(JOB, tape_stage(0), [tape], to, "tag", pair.now, **options)
    pair.run()


def after_a_cut(store: Store, power: Power) -> list[int]:
    power.cut(Path(store.directory))
    again = Store(store.directory)
    return [covers.attempts[0] for _, covers in again.held(JOB)]


any_way = pytest.mark.parametrize(("to", "attempt"), [(A, ATTEMPT), (A, 1), (B, 1)])


@any_way
def test_a_tape_is_acknowledged_at_once_and_is_durable_some_seconds_later(
    tmp_path: Path, power: Power, to: NodeId, attempt: int
) -> None:
    pair = Pair(tmp_path)
    send_tape(pair, tmp_path, to, attempt)
    store = pair.stores[to]
    store.sync_tapes(0.0)
    store.sync_tapes(DELAY_S - 1)
    assert ([type(event) for event in pair.events], power.syncs) == ([Sent], 0)
    store.sync_tapes(DELAY_S)
    assert after_a_cut(store, power) == [attempt]


@pytest.mark.guarantee
@any_way
def test_a_tape_that_replaces_others_is_durable_when_it_is_acknowledged(
    tmp_path: Path, power: Power, to: NodeId, attempt: int
) -> None:
    pair = Pair(tmp_path)
    send_tape(pair, tmp_path, to, attempt, syncs_first=True)
    syncs = power.syncs
    for now in (0.0, DELAY_S):
        pair.stores[to].sync_tapes(now)
    assert power.syncs == syncs
    assert after_a_cut(pair.stores[to], power) == [attempt]


@pytest.mark.parametrize("to", [A, B])
def test_so_is_a_map_output_that_replaces_tapes(tmp_path: Path, power: Power, to: NodeId) -> None:
    pair = Pair(tmp_path)
    runs = list(written(tmp_path, {0: b"zero", 1: b"first"}).values())
    pair.ends[A].send(JOB, 0, runs, to, "tag", pair.now, covers=covers(0, 1), syncs_first=True)
    pair.run()
    assert after_a_cut(pair.stores[to], power) == [ATTEMPT]


def test_later_tapes_do_not_put_off_a_sync_and_dropped_ones_need_none(tmp_path: Path, power: Power) -> None:
    pair = Pair(tmp_path)
    store = pair.stores[B]
    for attempt in (1, 2, 3):
        send_tape(pair, tmp_path, B, attempt)
        store.sync_tapes(attempt)
    store.drop_outputs(JOB, [(tape_stage(0), 2)])
    store.sync_tapes(1 + DELAY_S)
    assert (sorted(after_a_cut(store, power)), store.rotted) == ([1, 3], [])


def test_a_restarted_peer_syncs_the_tapes_of_its_last_process(tmp_path: Path, power: Power) -> None:
    send_tape(Pair(tmp_path), tmp_path, B)
    store = Store(str(tmp_path / B))
    for now in (0.0, DELAY_S):
        store.sync_tapes(now)
    assert after_a_cut(store, power) == [1]


def test_a_peer_syncs_its_tapes_by_itself(tmp_path: Path, power: Power) -> None:
    swarm = MemorySwarm(tmp_path)
    store = swarm.start("a")[0].engine.parts.store
    store.take(JOB, tape_stage(0), [source(tmp_path, "tape", b"a tape", 1)])
    (segment,) = store.segments()
    assert swarm.run(DELAY_S + 2, lambda: power.is_safe(segment))
    swarm.close()


def test_a_peer_syncs_first_what_its_worker_asks_it_to(tmp_path: Path, power: Power) -> None:
    swarm = MemorySwarm(tmp_path)
    parts = swarm.start("a")[0].engine.parts
    group = HeldGroup(stage=tape_stage(0), partitions=(), tasks=(1,), attempts=(1,))
    with patch.object(parts.runner, "sources", return_value=[source(tmp_path, "tape", b"a tape", 1)]):
        parts.queue.perform([Push(job=JOB, number=1, to=parts.context.me, group=group, syncs_first=True)])
        assert swarm.run(1, lambda: bool(parts.store.segments()))
    assert all(map(power.is_safe, parts.store.segments()))
    swarm.close()


def test_many_tapes_are_synced_a_few_at_a_time(tmp_path: Path) -> None:
    slow = Slow(may_end=False)
    store = Store(str(tmp_path / "store"), syncs=slow)
    for attempt in range(1, MAX_UNDER_WAY + 3):
        store.take(JOB, tape_stage(0), [source(tmp_path, "tape", b"a tape", attempt)])
    for now in (0.0, DELAY_S, DELAY_S + 1):
        store.sync_tapes(now)
    assert len(slow.under_way) == MAX_UNDER_WAY
    slow.may_end = True
    store.take_synced()
    store.sync_tapes(DELAY_S + 2)
    assert len(slow.under_way) == 2
    store.take_synced()


@pytest.mark.parametrize(
    ("call", "code", "is_lost"),
    [
        ("os.fsync", errno.EIO, True),
        ("builtins.open", errno.EIO, True),
        ("builtins.open", errno.EMFILE, False),
    ],
)
def test_a_tape_that_cannot_be_synced_is_reported_unless_descriptors_were_lacking(
    tmp_path: Path, power: Power, call: str, code: int, is_lost: bool
) -> None:
    pair = Pair(tmp_path)
    send_tape(pair, tmp_path, B)
    store = pair.stores[B]
    store.sync_tapes(0.0)
    with patch(call, side_effect=OSError(code, os.strerror(code))):
        store.sync_tapes(DELAY_S)
    store.sync_tapes(DELAY_S + 1)
    assert store.rotted == [(JOB, tape_stage(0), 1, 1)] * is_lost
    assert after_a_cut(store, power) == ([] if is_lost else [1])


@pytest.mark.parametrize("beside", [False, True])
def test_a_part_that_another_peer_has_stored_is_synced(tmp_path: Path, power: Power, beside: bool) -> None:
    pair = Pair(tmp_path, beside=beside)
    source = written(tmp_path, {WHOLE: b"a part" * 100_000})[WHOLE]
    pair.ends[A].send(JOB, 1, [source], B, "tag", pair.now)
    pair.run()
    (segment,) = pair.stores[B].segments()
    assert power.is_safe(segment)


def test_nothing_is_synced_where_a_power_cut_may_take_it(tmp_path: Path, power: Power) -> None:
    store = Store(str(tmp_path / "store"), syncs=None)
    store.put(JOB, 3, 0, 7, b"a spec")
    store.take(JOB, 1, [written(tmp_path, {WHOLE: b"a part"})[WHOLE]])
    assert power.syncs == 0


def test_map_outputs_that_a_power_cut_has_emptied_are_not_held_any_more(tmp_path: Path, power: Power) -> None:
    store = Store(str(tmp_path / "store"))
    sources = written(tmp_path, {0: b"zero", 1: b"first"})
    store.take(JOB, 0, [sources[0], sources[1]], covers(0, 1))
    for folder, _, _ in os.walk(tmp_path / "store"):  # only the names have reached the disk
        sync_directory(folder)
    assert len(power.cut(tmp_path / "store")) == 1
    again = Store(str(tmp_path / "store"))
    assert not again.holds(JOB, 0, ATTEMPT, 0)
    assert again.segments() == []


def test_a_segment_whose_bytes_never_came_to_the_disk_is_damaged(tmp_path: Path) -> None:
    """Some file systems show the right length, and zeros."""
    store = Store(str(tmp_path / "store"))
    sources = written(tmp_path, {0: b"zero" * 100, 1: b"first" * 100})
    store.take(JOB, 0, [sources[0], sources[1]], covers(0, 1))
    located = store.find(JOB, 0, ATTEMPT, 0)
    assert located is not None
    with open(located.path, "r+b") as file:
        file.seek(located.offset)
        file.write(bytes(located.length))
    again = Store(str(tmp_path / "store"))
    assert not again.verify(located.path)
    assert not again.holds(JOB, 0, ATTEMPT, 0)


# -- beside the loop ------------------------------------------------------------------------------------


class Slow:
    """Syncs that take until the loop has come round, or longer."""

    def __init__(self, *, may_end: bool = True) -> None:
        self.under_way: list[Syncing] = []
        self.may_end = may_end

    def begin(self, one: Syncing) -> None:
        self.under_way.append(one)

    def take_finished(self) -> None:
        if self.may_end:
            under_way, self.under_way = self.under_way, []
            for one in under_way:
                SyncAtOnce().begin(one)

    @property
    def is_busy(self) -> bool:
        return bool(self.under_way)

    def close(self) -> None:
        pass


def sending(directory: Path, slow: Slow) -> Pair:
    """A part on its way to a peer with such a disk, which has all of it."""
    pair = Pair(directory)
    pair.stores[B]._syncs = slow
    source = written(directory, {WHOLE: b"a part" * 1_000})[WHOLE]
    pair.ends[A].send(JOB, 1, [source], B, "tag", pair.now)
    for _ in range(30):
        pair.step()
    assert slow.is_busy
    return pair


def test_a_copy_is_acknowledged_when_it_is_durable_and_not_before(tmp_path: Path) -> None:
    slow = Slow(may_end=False)
    pair = sending(tmp_path, slow)
    assert pair.events == []
    assert not pair.stores[B].holds(JOB, 1, ATTEMPT)
    slow.may_end = True
    pair.run()
    assert [event.tag for event in pair.events] == ["tag"]
    assert pair.stores[B].holds(JOB, 1, ATTEMPT)


def test_what_is_not_wanted_any_more_when_it_is_durable_leaves_nothing(tmp_path: Path) -> None:
    slow = Slow(may_end=False)
    pair = sending(tmp_path, slow)
    pair.unwanted.add((JOB, 1))
    pair.step()
    slow.may_end = True
    pair.step()
    assert list((tmp_path / "b").iterdir()) == []


def test_a_copy_that_is_whole_stays_though_its_sender_dies_before_it_is_durable(tmp_path: Path) -> None:
    slow = Slow(may_end=False)
    pair = sending(tmp_path, slow)
    pair.ends[B].peer_is_gone(A)
    pair.ends[B].tick(pair.now + 2 * ABANDON_AFTER_S)
    slow.may_end = True
    pair.step()
    assert pair.stores[B].holds(JOB, 1, ATTEMPT)


def test_a_segment_gets_its_name_when_its_bytes_are_on_disk(
    tmp_path: Path, power: Power, monkeypatch: pytest.MonkeyPatch
) -> None:
    real, renamed = os.rename, []

    def rename(before: str, after: str) -> None:
        renamed.append(power.is_safe(before))
        real(before, after)

    monkeypatch.setattr(os, "rename", rename)
    Store(str(tmp_path / "store")).put(JOB, 3, 0, 7, b"a spec")
    assert renamed == [True]


def test_a_put_goes_on_when_its_blocks_are_durable(tmp_path: Path) -> None:
    swarm = MemorySwarm(tmp_path)
    for node in swarm.start("a", "b"):
        node.engine.parts.store._syncs = Slow()
    assert put(swarm, "x", content(25_000)).reason == ""
    assert copies(swarm, 3) == [2, 2, 2]
    swarm.close()


def test_files_that_wait_together_share_the_syncs_of_their_directories(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    may_go, directories = threading.Event(), []
    real = os.fsync

    def fsync(file: int) -> None:
        may_go.wait(10)
        folders = (tmp_path, tmp_path / "job")
        directories.extend(str(one) for one in folders if os.path.samestat(os.fstat(file), one.stat()))
        real(file)

    monkeypatch.setattr(os, "fsync", fsync)
    woken = threading.Event()
    syncs = SyncThread(woken.set)
    (tmp_path / "job").mkdir()
    under_way = []
    for number in range(6):
        path = tmp_path / "job" / str(number)
        path.with_suffix(".tmp").write_bytes(b"data")
        under_way.append(Syncing(path.with_suffix(".tmp").open("rb"), str(path), f"{path}.tmp"))  # type: ignore[arg-type]
        syncs.begin(under_way[-1])
    assert syncs.is_busy
    may_go.set()
    syncs.close()
    assert woken.is_set()
    assert all(one.is_over and one.error is None for one in under_way)
    assert sorted(os.listdir(tmp_path / "job")) == [str(number) for number in range(6)]
    assert {str(tmp_path / "job"), str(tmp_path)} == set(directories)
    assert len(directories) <= 4  # two for the first file, which may go alone, and two for the others
    assert not syncs.is_busy


def test_a_file_that_cannot_be_synced_is_no_segment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: int) -> None:
        raise OSError(5, "Input/output error")

    monkeypatch.setattr(os, "fsync", fail)
    store = Store(str(tmp_path / "store"))
    with pytest.raises(OSError, match="Input/output"):
        store.put(JOB, 3, 0, 7, b"a spec")
    for _ in range(REFUSALS):
        with pytest.raises(OSError, match="Input/output"):
            store.take(JOB, 1, [written(tmp_path, {WHOLE: b"a part"})[WHOLE]], covers())
    assert store.failing == "Input/output error"
    assert store.segments() == []
    assert list((tmp_path / "store").iterdir()) == []


def test_votes_and_names_are_on_disk_with_all_their_bytes_before_they_count(
    tmp_path: Path, power: Power
) -> None:
    VoteStore(str(tmp_path / "votes")).save("job/1", b"promised")
    NameFiles(str(tmp_path / "names")).save(entry_of("x", b"", "a" * 40, 1))
    ClaimFile(str(tmp_path / "claims")).note("x", "a" * 40, 1)
    assert power.cut(tmp_path) == []
