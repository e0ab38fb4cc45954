"""A task that reads a file of the ring begins when its blocks are here, and waits for any other one."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import structs

from mapreduce.engines.protocol.effects import RunTask, StageSetup
from mapreduce.engines.protocol.failures import NO_ROOM, is_for_lack_of_room, is_innocent
from mapreduce.engines.protocol.outcome import Failure, StageKind
from mapreduce.engines.ring.worker.held import InputWait
from mapreduce.packing.specs.spec import InputFile, InputSplit
from mapreduce.records.inputs.partial_files import Pieces, pieces_path
from mapreduce.records.inputs.streams import open_source
from membership.bounds import NodeId
from membership.ring import Ring
from membership.view import Member, View
from p2p.blocks import RingPath, attempt_of, targets
from p2p.client.files import block_segment
from p2p.files import task_inputs
from p2p.files.blobs.side_copies import SideCopies
from p2p.files.task_inputs import PAUSE_S, TRIES, UPLOAD_BEGINS_S, RingInputs
from p2p.storage.pieces import pieces_here
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.tasks.events import BlockWanted

FILE = "a" * 40
DATA = bytes(range(256)) * 4  # four blocks
PATH = RingPath(file=FILE, block_bytes=256, size_bytes=len(DATA), name="x")
JOB = "b" * 32


class Desk:
    """All that `RingInputs` uses: notes what it is told."""

    def __init__(self, directory: Path) -> None:
        self.me = NodeId("me")
        self.store = Store(str(directory))
        self.begun: list[int] = []
        self.fetched: list[tuple[int, list[NodeId]]] = []
        self.failed: list[Failure] = []
        self.waits: list[InputWait] = []
        self.known: dict[int, list[NodeId]] = {}
        members = [Member(NodeId(name), f"{name}:1") for name in ("me", "one", "two")]
        self.view = View.of(members)
        made_up: Any = {}  # no job has side files
        self.side_inputs = SideCopies(made_up, made_up, made_up)
        self.supplied: list[int] = []
        self.abandoned: list[Failure] = []
        self.is_throttled = False
        self.leased_until = 0.0
        self.blocks = SimpleNamespace(
            is_leased=lambda _file, now: now < self.leased_until,
            holds=lambda file, block: self.store.holds(file, FILE_STAGE, attempt_of(block)),
            use=lambda _file, _now: None,
            holders=lambda _file, block: self.known.get(block, []),
            targets=lambda file, blocks, copies: targets(file, blocks, copies, Ring.of(members)),
        )

    def run(self, task: RunTask) -> None:
        self.begun.append(task.attempt)

    def supply(self, wanted: BlockWanted) -> None:
        self.supplied.append(wanted.block)

    def abandon(self, _job: str, _attempt: int, failure: Failure) -> None:
        self.abandoned.append(failure)

    def throttle(self, _job: str, _attempt: int, *, is_throttled: bool) -> None:
        self.is_throttled = is_throttled

    def want(
        self, job: str, stage: int, attempt: int, holders: list[NodeId], _tag: object, _now: float
    ) -> None:
        assert (job, stage) == (FILE, FILE_STAGE)
        self.fetched.append((attempt - 1, holders))

    def task_failed(self, _job: str, _attempt: int, failure: Failure, _now: float) -> None:
        self.failed.append(failure)

    def task_waits(self, _job: str, _attempt: int, waits: InputWait, _now: float) -> None:
        self.waits.append(waits)

    def bring(self, *blocks: int) -> None:
        for block in blocks:
            at = block * 256
            data = DATA[at : at + 256]
            before, after = DATA[at - 1 : at] if at else b"", DATA[at + 256 : at + 260]
            header, body = block_segment(FILE, block, data, before, after)
            incoming = self.store.receive(header, own=True)
            incoming.write(body)
            incoming.finish()


@pytest.fixture
def desk(tmp_path: Path) -> Desk:
    return Desk(tmp_path)


@pytest.fixture
def inputs(desk: Desk) -> RingInputs:
    made: Any = desk
    return RingInputs(made, made, made, made.blocks, desk.side_inputs, desk.task_failed, desk.task_waits)


def task(start: int, end: int, path: str = str(PATH)) -> RunTask:
    setup = StageSetup(
        job=JOB,
        stage=0,
        step=0,
        step_name="s",
        kind=StageKind.MAP,
        partitions=1,
        borders=None,
        out_format="",
        map_only=False,
    )
    split = InputSplit(path=path, name="ring:x", start=start, end=end, size_bytes=end - start, key="k")
    return RunTask(setup=setup, task=0, attempt=7, number=1, split=split)


def test_a_task_does_not_fetch_the_block_in_whose_first_bytes_it_ends(desk: Desk, inputs: RingInputs) -> None:
    desk.bring(1)
    inputs.run(task(258, 515), 0.0)
    assert (desk.begun, desk.fetched) == ([7], [])


def test_a_task_whose_block_is_here_begins_at_once(desk: Desk, inputs: RingInputs) -> None:
    desk.bring(1)
    inputs.run(task(256, 512), 0.0)
    assert (desk.begun, desk.fetched) == ([7], [])


def test_a_task_that_reads_no_file_of_the_ring_is_not_looked_at(desk: Desk, inputs: RingInputs) -> None:
    inputs.run(task(0, 10, "/a/b"), 0.0)
    assert desk.begun == [7]


def test_what_is_lacking_is_fetched_from_holders_and_then_the_task_begins(
    desk: Desk, inputs: RingInputs
) -> None:
    desk.bring(1)
    desk.known = {2: [NodeId("two")]}
    inputs.run(task(300, 800), 0.0)
    assert desk.fetched == [(2, ["two"]), (3, desk.fetched[1][1])]
    assert sorted(desk.fetched[1][1]) == ["one", "two"]  # of whom nothing was heard: everybody else
    inputs.fetched(JOB, 7, 2, "", 1.0)
    assert desk.begun == []
    inputs.fetched(JOB, 7, 3, "", 1.0)
    assert desk.begun == [7]


def test_files_that_share_a_task_are_all_brought_first(desk: Desk, inputs: RingInputs) -> None:
    small = RingPath(file=FILE, block_bytes=256, size_bytes=200, name="y")
    given = task(0, 10)
    assert given.split is not None
    files = tuple([InputFile(path=path, name=path) for path in (str(small), "/a/b", str(PATH))])
    given = structs.replace(given, split=structs.replace(given.split, files=files))
    desk.bring(0, 2)
    inputs.run(given, 0.0)
    assert [block for block, _ in desk.fetched] == [1, 3]
    desk.bring(1, 3)
    inputs.fetched(JOB, 7, 1, "", 1.0)
    inputs.fetched(JOB, 7, 3, "", 1.0)
    assert desk.begun == [7]


def test_a_block_that_nobody_gives_is_asked_for_again_and_then_the_attempt_fails(
    desk: Desk, inputs: RingInputs
) -> None:
    inputs.run(task(0, 256), 0.0)
    now = 0.0
    for number in range(1, TRIES):
        inputs.fetched(JOB, 7, 0, "no peer has it", now)
        assert inputs.next_deadline() == now + PAUSE_S
        now += PAUSE_S
        inputs.tick(now)
        assert len(desk.fetched) == 1 + number
    inputs.fetched(JOB, 7, 0, "no peer has it", now)
    assert [failure.kind for failure in desk.failed] == ["EnvironmentFailed"]
    assert "block 0 of 4" in desk.failed[0].message
    assert desk.begun == []


def test_a_task_that_is_cancelled_while_it_waits_never_begins(desk: Desk, inputs: RingInputs) -> None:
    inputs.run(task(0, 256), 0.0)
    inputs.cancel(JOB, 7)
    inputs.fetched(JOB, 7, 0, "", 1.0)
    assert desk.begun == []


READ = BlockWanted(task(0, 256), ticket=1, path=PATH, block=2)


def test_a_read_of_a_block_that_is_here_does_not_wait(desk: Desk, inputs: RingInputs) -> None:
    desk.bring(2)
    inputs.bring(READ, 0.0)
    assert (desk.supplied, desk.fetched, desk.waits, desk.begun) == ([2], [], [], [])


def test_a_read_outlasts_the_loss_of_a_holder_and_its_task_does_not_begin_again(
    desk: Desk, inputs: RingInputs
) -> None:
    desk.known = {2: [NodeId("one")]}
    inputs.bring(READ, 0.0)
    inputs.fetched(JOB, 7, 2, "no peer has it", 0.0)
    desk.known = {2: [NodeId("two")]}
    inputs.tick(PAUSE_S)
    assert (desk.fetched, desk.supplied, desk.is_throttled) == ([(2, ["one"]), (2, ["two"])], [], True)
    inputs.fetched(JOB, 7, 2, "", PAUSE_S)
    assert (desk.supplied, desk.begun, desk.waits) == ([2], [], [InputWait.IN_READ, InputWait.OVER])


@pytest.mark.guarantee
@pytest.mark.parametrize("reason", ["no peer has it", NO_ROOM])
def test_a_read_that_fails_for_good_ends_its_attempt(desk: Desk, inputs: RingInputs, reason: str) -> None:
    inputs.bring(READ, 0.0)
    for _ in range(TRIES):
        inputs.fetched(JOB, 7, 2, reason, 0.0)
    assert [is_innocent(failure) for failure in desk.abandoned] == [False]
    assert (desk.supplied, desk.failed) == ([], [])


def test_a_cancelled_read_is_not_fetched_again(desk: Desk, inputs: RingInputs) -> None:
    inputs.bring(READ, 0.0)
    inputs.fetched(JOB, 7, 2, "no peer has it", 0.0)
    inputs.cancel(JOB, 7)
    inputs.tick(PAUSE_S)
    assert (len(desk.fetched), desk.supplied, desk.abandoned) == (1, [], [])


def test_blocks_and_what_they_bring_along_read_as_the_file(desk: Desk) -> None:
    desk.bring(0, 2)
    path = pieces_path(pieces_here(desk.store, PATH, 512, 768), len(DATA), "x")
    with open_source(path) as file:
        file.seek(511)
        assert file.read(1 + 256 + 4) == DATA[511:772]
        file.seek(0)
        assert file.read(260) == DATA[:260]
    desk.bring(3)
    path = pieces_path(pieces_here(desk.store, PATH, 512, 768), len(DATA), "x")
    with open_source(path) as file:
        file.seek(511)
        assert file.read() == DATA[511:]


@pytest.mark.parametrize(("block", "name"), [(0, "ring:x"), (-1, "side file x")])
def test_a_task_whose_block_finds_no_room_is_given_back_at_once(
    desk: Desk, inputs: RingInputs, block: int, name: str
) -> None:
    desk.side_inputs.wanted = lambda _job: [PATH]
    inputs.run(task(0, 10), 0.0)
    inputs.fetched(JOB, 7, block, NO_ROOM, 0.0)
    (failure,) = desk.failed
    assert failure.message.startswith(name)
    assert is_innocent(failure)
    assert is_for_lack_of_room(failure)


@pytest.mark.parametrize(("offset", "length"), [(0, 10), (250, 300), (256, 256), (1000, 24), (300, 0)])
def test_an_extent_reads_as_a_file_of_its_own(desk: Desk, offset: int, length: int) -> None:
    path = RingPath.parse(str(PATH.extent(offset, length, "y")))
    assert path is not None
    desk.bring(*path.blocks(0, -1))
    with Pieces(pieces_path(pieces_here(desk.store, path, 0, -1), path.length_bytes, path.name)) as file:
        assert file.read() == DATA[offset : offset + length]


def test_an_extent_beyond_its_file_is_no_path() -> None:
    assert RingPath.parse(str(PATH.extent(1000, 25, "y"))) is None


@pytest.fixture
def awaiting(desk: Desk, inputs: RingInputs, monkeypatch: pytest.MonkeyPatch) -> RingInputs:
    """A task has waited for an hour for a blob that a client still sends."""
    monkeypatch.setattr(task_inputs, "is_blob", lambda _file: True)
    inputs.run(task(0, 10), 0.0)
    inputs.tick(UPLOAD_BEGINS_S / 2)
    desk.leased_until = 3630.0
    inputs.tick(3600.0)
    assert (desk.begun, desk.fetched, desk.failed) == ([], [], [])
    return inputs


def test_a_task_begins_when_its_own_block_of_an_upload_arrives(desk: Desk, awaiting: RingInputs) -> None:
    desk.bring(0)
    awaiting.tick(awaiting.next_deadline())
    assert (desk.begun, desk.fetched) == ([7], [])
    assert awaiting.next_deadline() == float("inf")


def test_a_block_that_arrives_at_another_peer_is_fetched_once(desk: Desk, awaiting: RingInputs) -> None:
    desk.known = {0: [NodeId("two")]}
    awaiting.tick(3601.0)
    awaiting.tick(3602.0)
    assert desk.fetched == [(0, ["two"])]


def test_a_task_whose_client_has_stopped_sending_fails_and_says_so(desk: Desk, awaiting: RingInputs) -> None:
    now = desk.leased_until
    for _ in range(TRIES):
        awaiting.tick(now)
        awaiting.fetched(JOB, 7, 0, "no peer has it", now)
        now += PAUSE_S
    assert len(desk.fetched) == TRIES
    assert "its upload was interrupted" in desk.failed[0].message


def test_later_tasks_do_not_wait_anew_for_a_client_that_is_gone(desk: Desk, awaiting: RingInputs) -> None:
    awaiting.fetched(JOB, 7, 0, "no peer has it", desk.leased_until)
    now = desk.leased_until + task_inputs.MISSING_LIMIT_S
    awaiting.run(structs.replace(task(256, 300), attempt=8), now)
    awaiting.fetched(JOB, 8, 1, "no peer has it", now)
    assert (len(desk.fetched), len(desk.failed)) == (1, 1)


def test_a_task_fetches_a_few_blocks_at_a_time_and_says_while_it_waits(
    desk: Desk, inputs: RingInputs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(task_inputs, "MAX_FETCHES", 2)
    inputs.run(task(0, len(DATA)), 0.0)
    assert [block for block, _ in desk.fetched] == [0, 1]
    desk.bring(0, 2)  # the latter came as a copy
    inputs.fetched(JOB, 7, 0, "", 1.0)
    assert ([block for block, _ in desk.fetched], desk.waits) == ([0, 1, 3], [InputWait.AT_START])
    desk.bring(1, 3)
    for block in (1, 3):
        inputs.fetched(JOB, 7, block, "", 2.0)
    assert (desk.begun, desk.waits) == ([7], [InputWait.AT_START, InputWait.OVER])
