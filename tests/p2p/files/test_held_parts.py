"""A result's parts become an output where they lie: one entry, and no process or hidden name."""

from __future__ import annotations

import random
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace
from xxhash import xxh3_128_digest

from mapreduce.records.outputs.part_layouts import UNFINISHED
from mapreduce.records.outputs.styles import REPLACING, Dialect, Style
from p2p.answers import part_descriptions
from p2p.blocks import NoRoom
from p2p.client.files import FileClient
from p2p.client.job_client import JobClient
from p2p.client.receiving import delivery_client, direct_outputs, held_parts
from p2p.client.receiving.direct_outputs import ResultOrigin, Target
from p2p.client.receiving.ring_tables import RingTable
from p2p.client.results import SwarmResult
from p2p.core.service import Origin
from p2p.files import block_replicator
from p2p.files.catalogue import STAGING
from p2p.files.copies import OFFER_S
from p2p.messages import files as f
from p2p.messages.deliveries import DescribeParts, HeldPart
from p2p.messages.jobs import PartRange, PartRow, ReadPart
from p2p.messages.roles import Role
from p2p.storage.linked_names import is_linked
from tests.p2p.files.blobs.sending import sent_between_peers
from tests.p2p.memory_swarm import KEYS, STEP_S, MemorySwarm

JOB = "c" * 32
BLOCK = 100_000
LONG = random.Random(0).randbytes(3 * BLOCK + 5)
CSV = Style(str(Dialect(True, True, True, ",")))


class Scene:
    """Three peers in memory, the parts of a result on them, and what the publisher has sent."""

    def __init__(self, ring: MemorySwarm) -> None:
        self.ring = ring
        self.addresses = [node.end.address for node in ring.start("a", "b", "c")]
        self.rows: list[PartRow] = []
        self.sent: list[Any] = []
        self.replicas = 2
        self._attempts = iter(range(1, 1_000))

    def stored(self, data: bytes, names: str) -> dict[str, Any]:
        attempt = next(self._attempts)
        for name in names:
            self.store(name).put(JOB, 1, attempt, attempt, data)
        holders = tuple(self.ring.nodes[name].end.address for name in names)
        return {
            "attempt": attempt,
            "digest": xxh3_128_digest(data),
            "size_bytes": len(data),
            "holders": holders,
        }

    def add(self, data: bytes, names: str = "bc") -> None:
        self.rows.append(PartRow(part=len(self.rows), stage=1, **self.stored(data, names)))

    def store(self, name: str) -> Any:
        return self.ring.nodes[name].engine.parts.store

    def result(self, style: Style) -> SwarmResult:
        client = JobClient(KEYS, self.addresses)
        view: Any = SimpleNamespace(
            job=JOB,
            counters={},
            notices=(),
            out_format=str(style),
            task_folder=None,
            ended_at_s=0.0,
            replicas=self.replicas,
        )
        result = SwarmResult(SimpleNamespace(id=JOB, client=client), view)
        result._rows = lambda: self.rows
        return result

    def publish(self, style: Style = Style()) -> list[bytes]:  # noqa: B008
        direct_outputs.write_result(self.result(style), "ring:out", None, overwrite=False)
        return self.read()

    def read(self) -> list[bytes]:
        known = len(self.sent)
        with FileClient(KEYS, self.addresses) as files:
            parts = [files.read(row.name) for row in files.files("out/") if "part-" in row.name]
        del self.sent[known:]
        return parts

    def count(self, kind: type) -> int:
        return sum(isinstance(message, kind) for message in self.sent)

    @property
    def sent_bytes(self) -> int:
        return sum(len(one.data or one.compressed) for one in self.sent if isinstance(one, f.PutBlock))

    def links(self) -> list[int]:
        return [sum(map(is_linked, self.store(name).segments())) for name in self.ring.nodes]


@pytest.fixture
def scene(ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch) -> Scene:
    def transport(*_: Any, **__: Any) -> Any:
        end = ring.network.open(KEYS, listen=False)
        end.wait = lambda _timeout_s: ring.run(STEP_S)
        return end

    def send(client: Any, address: str, message: Any) -> None:
        made.sent.append(message)
        plain_send(client, address, message)

    made = Scene(ring)
    plain_send = JobClient._send
    clock = SimpleNamespace(monotonic=lambda: ring.now, time=lambda: ring.now, sleep=ring.run, strftime=str)
    for module in ("connection", "files", "storing.block_sending", "receiving.delivery_client", "paced"):
        monkeypatch.setattr(f"p2p.client.{module}.time", clock)
    monkeypatch.setattr("p2p.client.connection.Client._send", send)
    monkeypatch.setattr("p2p.client.connection.ZmqTransport", transport)
    monkeypatch.setattr("p2p.client.connection._resolved", lambda addresses, _known: (list(addresses), {}))
    monkeypatch.setattr("p2p.client.connection.is_this_machine", lambda _address: True)
    monkeypatch.setattr("p2p.client.results.is_this_machine", lambda _address: False)
    monkeypatch.setattr("p2p.client.storing.part_origins.BLOCK_BYTES", BLOCK)
    monkeypatch.setattr("p2p.files.outputs.BLOCK_BYTES", BLOCK)
    monkeypatch.setattr("p2p.messages.entries.BLOCK_BYTES", BLOCK)
    monkeypatch.setattr("p2p.blocks.LEAST_BLOCK_BYTES", BLOCK)
    monkeypatch.setattr(direct_outputs, "stage_on_peers", lambda *_: pytest.fail("a process was asked for"))
    return made


def test_one_name_is_given_and_no_byte_travels(scene: Scene) -> None:
    parts = [b"one\n", LONG, b"", b"four\n"]
    for data, names in zip(parts, ("ab", "bc", "", "ac"), strict=True):
        scene.add(data, names)
    assert scene.publish() == parts
    assert (scene.count(f.NameFile), scene.count(f.NameMany), scene.count(DescribeParts)) == (1, 0, 1)
    assert (scene.sent_bytes, scene.count(ReadPart), sent_between_peers(scene.ring)) == (0, 0, 0)
    assert scene.links() == [2, 5, 5]


@pytest.mark.parametrize(("asked", "copies"), [(0, 2), (1, 2), (3, 3)])
@pytest.mark.parametrize(
    "style",
    [Style(), CSV, Style(in_folders=True, table_mode=REPLACING)],
    ids=["linked", "rewritten", "table"],
)
def test_every_file_gets_the_replicas_of_its_job_and_at_least_two(
    scene: Scene, style: Style, asked: int, copies: int
) -> None:
    scene.replicas = asked
    rows = [b"a,b\n1,2\n", b"a\n3\n"]
    for data in () if style.table_mode else rows:
        scene.add(data)
    with FileClient(KEYS, scene.addresses) as files:
        if not style.table_mode:
            scene.publish(style)
        else:
            table = RingTable(files, Target(files, "ring:out", style, False, str, copies), ResultOrigin())
            table.prepare()
            table._ready["day=1/part-00000"] = path = table.attempt_path(0, 1)
            Path(path).write_bytes(rows[0])
            table.finish()
        listed = files.files("out/")
    assert {one.copies for one in scene.sent if isinstance(one, f.PutBlock)} == {copies}
    assert len(listed) == 3
    assert {row.replicas for row in listed} == {copies}
    assert {row.copies for row in listed if row.size_bytes} == {copies}


def test_csv_parts_with_one_header_are_not_fetched(scene: Scene) -> None:
    parts = [b"a,b\n1,2\n", b"a,b\n3,4\n"]
    for data in parts:
        scene.add(data)
    assert scene.publish(CSV) == parts
    assert (scene.sent_bytes, scene.count(ReadPart)) == (0, 0)


def test_csv_parts_that_differ_get_the_same_columns(scene: Scene) -> None:
    scene.add(b"a,b\n1,2\n")
    scene.add(b"a\n3\n")
    assert [part.split() for part in scene.publish(CSV)] == [[b"a,b", b"1,2"], [b"a,b", b"3,"]]
    with FileClient(KEYS, scene.addresses) as files:
        assert not files.files(STAGING, is_raw=True), "the rewritten part's hidden name is gone"


def test_small_slices_are_joined_by_the_publisher(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    slices = [PartRange(**scene.stored(data, names)) for data, names in ((b"x\n", "ab"), (b"y\n", "bc"))]
    whole = PartRow(part=0, stage=1, attempt=1, digest=b"", size_bytes=4, holders=(), ranges=tuple(slices))
    scene.rows.append(whole)
    monkeypatch.setattr(held_parts, "MAX_GATHERED_BYTES", 3)
    with pytest.raises(pytest.fail.Exception, match="a process"):
        scene.publish()
    monkeypatch.setattr(held_parts, "MAX_GATHERED_BYTES", 4)
    assert scene.publish() == [b"x\ny\n"]


def test_slices_with_a_layout_are_not_simply_joined(scene: Scene) -> None:
    slices = [PartRange(**scene.stored(data, "bc")) for data in (b"a\n1\n", b"a\n2\n")]
    whole = PartRow(part=0, stage=1, attempt=1, digest=b"", size_bytes=8, holders=(), ranges=tuple(slices))
    scene.rows.append(whole)
    with pytest.raises(pytest.fail.Exception, match="a process"):
        scene.publish(CSV)


def test_parts_of_another_style_are_not_linked(scene: Scene) -> None:
    scene.add(b"one\n")
    assert not held_parts.HeldParts(scene.result(Style())).take(scene.rows, CSV)


def test_parts_that_all_need_rewriting_are_not_final(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    scene.add(b"a\n1\n")
    assert held_parts.HeldParts(scene.result(CSV)).are_final(scene.rows, CSV)
    monkeypatch.setattr(part_descriptions, "layout_in", lambda *_: UNFINISHED)
    assert not held_parts.HeldParts(scene.result(CSV)).are_final(scene.rows, CSV)


def test_a_damaged_copy_is_not_linked(scene: Scene) -> None:
    scene.add(LONG)
    found = scene.store("b").find(JOB, 1, 1)
    with open(found.path, "r+b") as file:
        file.seek(found.offset + BLOCK + 9)
        file.write(b"rot")
    assert scene.publish() == [LONG]
    assert scene.links() == [0, 0, 0]
    assert {one.origin.digest for one in scene.sent if isinstance(one, f.PutBlock) and one.origin} == {b""}
    scene.ring.crash("c", wipe=True)
    assert scene.read() == [LONG]


@pytest.mark.parametrize("data", [b"short\n", LONG], ids=["short", "long"])
def test_a_dead_holder_is_replaced(scene: Scene, data: bytes) -> None:
    scene.add(data)
    scene.ring.crash("b", wipe=True)
    assert scene.publish() == [data]
    scene.ring.crash("c", wipe=True)
    scene.ring.add("d", join=scene.addresses[:1])
    scene.ring.run(20)
    assert any(scene.store("a").segments())


def test_the_offer_to_a_holder_ends_when_that_is_known_to_be_dead(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    def put(files: FileClient, sources: Any, replicas: int) -> Any:
        scene.ring.crash("b", wipe=True)
        return put_unnamed(files, sources, replicas)

    put_unnamed = FileClient.put_unnamed
    monkeypatch.setattr(FileClient, "put_unnamed", put)
    scene.add(b"short\n", "ab")
    began_at = scene.ring.now
    assert scene.publish() == [b"short\n"]
    assert scene.ring.now - began_at < OFFER_S
    assert any(scene.store("c").segments())


@pytest.mark.parametrize("is_refused", [False, True])
def test_a_holder_is_given_up_at_once_if_it_refuses_and_later_if_it_is_silent(
    scene: Scene, is_refused: bool
) -> None:
    def send(address: str, _message: Any) -> None:
        if is_refused:
            client._failed[address] = "refused"

    def wait(_left_s: float) -> list[Any]:
        assert scene.ring.now < began_at + 2 * delivery_client.SILENCE_S
        scene.ring.now += 0.5
        return []

    began_at = scene.ring.now
    client: Any = delivery_client.DeliveryClient(KEYS, scene.addresses)
    client._send = send
    client._arrived = wait
    question = DescribeParts(number=0, delivery="d" * 32, style="text", parts=())
    assert client.run({scene.addresses[1]: question}) == {scene.addresses[1]: delivery_client.SILENT}
    assert (scene.ring.now - began_at < 1) == is_refused


def test_blocks_that_are_lost_before_the_entry_are_made_again(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    def lose_blocks(_name: str) -> None:
        monkeypatch.setattr("p2p.client.receiving.ring_outputs.failpoint", str)
        for store in map(scene.store, "bc"):
            for file in set(store.jobs) - {JOB}:
                store.drop_job(file)
        scene.ring.run(1)

    scene.add(b"one\n")
    monkeypatch.setattr("p2p.client.receiving.ring_outputs.failpoint", lose_blocks)
    assert scene.publish() == [b"one\n"]
    assert scene.links() == [0, 1, 1]


def test_a_killed_publisher_leaves_nothing(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    def die(_name: str) -> None:
        raise SystemExit

    scene.add(b"one\n")
    monkeypatch.setattr("p2p.client.receiving.ring_outputs.failpoint", die)
    monkeypatch.setattr(block_replicator, "UNNAMED_S", 10.0)
    with pytest.raises(SystemExit):
        scene.publish()
    assert (scene.read(), scene.links()) == ([], [0, 1, 1])
    assert scene.ring.run(60, lambda: scene.links() == [0, 0, 0])
    assert scene.store("b").find(JOB, 1, 1) is not None


@pytest.mark.slow
def test_early_blocks_stay_while_later_ones_are_made(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    def slowly(client: Any, *given: Any) -> Any:
        for stored in send_blocks(client, *given):
            scene.ring.run(3)
            yield stored

    send_blocks = FileClient._send_blocks
    monkeypatch.setattr(FileClient, "_send_blocks", slowly)
    monkeypatch.setattr("p2p.client.storing.lanes.MOST_OFFERS", 1)
    monkeypatch.setattr("p2p.client.storing.lanes.MOST_WAITING", 1)
    monkeypatch.setattr("p2p.client.files.LEASE_AFTER_S", 1.0)
    monkeypatch.setattr(block_replicator, "UNNAMED_S", 8.0)
    parts = [b"%d\n" % number for number in range(14)]
    for data in parts:
        scene.add(data)
    assert scene.publish() == parts
    assert scene.count(f.NameFile) == 1


@pytest.mark.slow
def test_blocks_outlast_a_pause_after_their_lease(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    def with_pause(client: Any, coming: Any, replicas: int, lease: Any) -> Any:
        yield from send_blocks(client, coming, replicas, lease)
        lease(0)
        scene.ring.run(60)
        assert scene.links() == [0, 1, 1]

    send_blocks = FileClient._send_blocks
    monkeypatch.setattr(FileClient, "_send_blocks", with_pause)
    monkeypatch.setattr("p2p.client.files.LEASE_AFTER_S", 0.0)
    monkeypatch.setattr("p2p.files.job_inputs.NOTICE_S", 12.0)
    monkeypatch.setattr(block_replicator, "NO_NAME_ANY_MORE_S", 1.0)
    scene.add(b"one\n")
    assert scene.publish() == [b"one\n"]
    assert scene.count(f.NameFile) == 1


def test_a_full_ring_keeps_no_block_of_the_refused_output(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    def until_full(client: Any, *given: Any) -> Any:
        yield from send_blocks(client, *given)
        raise NoRoom("no room")

    send_blocks = FileClient._send_blocks
    monkeypatch.setattr(FileClient, "_send_blocks", until_full)
    scene.add(b"one\n")
    with pytest.raises(Exception, match="no room"):
        scene.publish()
    assert scene.ring.run(10, lambda: scene.links() == [0, 0, 0])


def test_a_holder_answers_while_it_reads_and_stops_without_its_client(scene: Scene) -> None:
    scene.add(LONG)
    store = scene.store("b")
    store.threads = SimpleNamespace(run=lambda *_: SimpleNamespace(is_over=False))
    service = part_descriptions.PartDescriptions(store)
    row = scene.rows[0]
    part = HeldPart(job=JOB, stage=1, attempt=1, digest=row.digest, size_bytes=len(LONG), block_bytes=BLOCK)
    question = DescribeParts(number=7, delivery="d" * 32, style="text", parts=(part,))
    origin = Origin("client", 0, Role.SUBMIT, object())
    assert service.receive(question, origin, 0.0) == []
    [reply] = service.tick(service.next_deadline())
    assert (reply.message.number, reply.message.is_over) == (7, False)
    assert service.tick(service.next_deadline()) == []
    assert service.next_deadline() == float("inf")
    lacking = replace(question, parts=(replace(part, attempt=2),))
    [reply] = service.receive(lacking, origin, 99.0)
    assert [one.digests for one in reply.message.parts] == [b""]
