"""The claims of `p2p.packs`, with a real client and whole peers in memory."""

from __future__ import annotations

import io
import random
import time
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from mapreduce.packing.specs.spec import InputSplit
from p2p.client.files import FileClient, FileExists
from p2p.client.sending.inputs import ring_path_of
from p2p.client.storing import many_files
from p2p.client.storing.local_files import fetch_below
from p2p.client.storing.many_files import ToPut, put_all
from p2p.errors import FileRefused
from p2p.files import block_repair, block_replicator, service
from p2p.files.job_room import JobRoom
from p2p.messages import file_upkeep as u
from p2p.packs import index_of, pack_of
from p2p.storage.packed_blocks import PACK_ATTEMPT, find_in_pack, sources_of
from p2p.storage.segments import FILE_STAGE
from tests.p2p.memory_swarm import KEYS, STEP_S
from tests.p2p.ring_puts import content
from tests.seeds import seeds

FILES = {f"d/{number}": content(100 * number, number) for number in range(10)}
FREED_S = 3.0


@pytest.fixture
def client(ring, monkeypatch):
    """A client of three peers that wait only briefly before they delete."""
    monkeypatch.setattr(block_replicator, "NO_NAME_ANY_MORE_S", 1.0)
    monkeypatch.setattr(block_replicator, "COMPARE_EVERY_S", 0.5)
    monkeypatch.setattr(block_repair, "LOOK_EVERY_S", 0.5)
    monkeypatch.setattr(block_repair, "SURPLUS_S", 1.0)
    monkeypatch.setattr(service, "FORGETS_AFTER_S", 0.0)
    monkeypatch.setattr(many_files, "AT_A_TIME", 1)
    end = ring.network.open(KEYS, listen=False)
    end.wait = lambda _timeout_s: ring.run(STEP_S / 2)
    monkeypatch.setattr("p2p.client.connection.ZmqTransport", lambda *_, **__: end)
    monkeypatch.setattr("p2p.client.connection.resolve", str)
    monkeypatch.setattr("p2p.client.connection.is_this_machine", bool)
    clock = SimpleNamespace(**vars(time) | {"monotonic": lambda: ring.now, "sleep": ring.run})
    for module in ("connection", "files", "file_lookups", "storing.block_sending"):
        monkeypatch.setattr(f"p2p.client.{module}.time", clock)
    nodes = ring.start("a", "b", "c")
    assert ring.run(10, lambda: all(len(files_of(one).confirming.voters.own.nodes) == 3 for one in nodes))
    with FileClient(KEYS, [one.end.address for one in nodes]) as made:
        yield made


def put(client, files=FILES, **options):
    listed = [ToPut(partial(io.BytesIO, data), name, len(data)) for name, data in files.items()]
    return {entry.name: entry.file for entry, _ in put_all(client, listed, packs=True, **options)}


def files_of(node):
    return node.engine.parts.ring_files


def holders(ring, file):
    return [node for node in ring.nodes.values() if files_of(node).blocks.holds(file, 0)]


def segments(ring):
    return sorted(ring.directory.glob("*/segments/*/*.seg"))


def copies_on_disk(ring, name):
    return sum(FILES[name] in path.read_bytes() for path in segments(ring))


def read_all(client):
    return {row.name: client.read(row.name) for row in client.files("d/")}


def join(ring, name):
    node = ring.add(name, join=[next(iter(ring.nodes.values())).end.address])
    assert ring.run(10, ring.agreed)
    return node


def lose(ring, client, node):
    ring.crash(node.id, wipe=True)
    assert ring.run(30, ring.agreed)
    client.forget_absent()


def copy_pack(source, target, file, without=0):
    sources = sources_of(source.engine.parts.store, pack_of(file), FILE_STAGE, PACK_ATTEMPT)
    kept = [one for one in sources if one.entry.partition != without]
    target.engine.parts.store.take(pack_of(file), FILE_STAGE, kept)
    return sources[0].path


def trim_too_early(node, file):
    old = copy_pack(node, node, file, without=index_of(file))
    node.engine.parts.store.remove_segment(old, is_damaged=False)


def test_small_files_share_a_segment_and_a_file_of_names_and_read_like_any_other(ring, client, tmp_path):
    assert list(put(client)) == list(FILES)
    assert len(segments(ring)) == 2
    assert len(list(ring.directory.glob("*/names/*.name"))) == 3
    rows = client.files("d/")
    assert {row.copies for row in rows} == {2}
    assert read_all(client) == FILES  # as release 0.9 reads them
    fetch_below(client, "", rows, str(tmp_path / "out"))
    assert {name: (tmp_path / "out" / name).read_bytes() for name in FILES} == FILES


def test_get_looks_up_no_packed_file_by_itself(client, tmp_path, monkeypatch):
    files = {f"d/{number}": content(2_000 * number, number) for number in range(10)}
    put(client, files)
    monkeypatch.setattr(client, "file", pytest.fail)
    fetch_below(client, "", client.files("d/"), str(tmp_path / "out"))
    assert {name: (tmp_path / "out" / name).read_bytes() for name in files} == files


def test_packed_files_are_refused_and_resumed_like_any_other(client):
    first = put(client)
    assert put(client, resumes=True) == first
    with pytest.raises(FileExists):
        put(client)
    with pytest.raises(FileExists):
        put(client, FILES | {"d/3": content(300, 99)}, resumes=True)
    with pytest.raises(FileRefused, match="is a file"):
        put(client, {f"d/1/{name}": data for name, data in FILES.items()})
    with pytest.raises(FileRefused, match="files exist below"):
        put(client, FILES | {"d": b"x"}, replaces=True)


def test_removed_and_replaced_files_leave_the_disks_and_then_the_ring_rests(ring, client):
    put(client)
    client.remove("d/1")
    put(client, {"d/2": b"new"}, replaces=True)
    ring.run(FREED_S)
    assert [copies_on_disk(ring, name) for name in ("d/1", "d/2", "d/3")] == [0, 0, 2]
    before = segments(ring)
    assert read_all(client) | {"d/1": FILES["d/1"]} == FILES | {"d/2": b"new"}
    ring.run(FREED_S)
    assert segments(ring) == before
    client.remove_all_stored(client.stored_below("d/"))
    ring.run(FREED_S)
    assert not segments(ring)
    assert not client.files()


def test_a_removed_file_stays_while_a_job_reads_it(ring, client):
    read = u.FilesInUse(rows=(u.FileInUse(file=put(client)["d/1"], blocks=1, replicas=2),))
    for node in ring.nodes.values():
        files_of(node).on_peer(read, "a", ring.now)
    client.remove("d/1")
    ring.run(FREED_S)
    assert copies_on_disk(ring, "d/1") == 2


def test_a_file_whose_name_is_late_stays_in_its_pack(ring, client, monkeypatch):
    give_names = client._give_names

    def stall(entries, **options):
        give_names(entries[:5], **options)
        ring.run(FREED_S)
        return give_names(entries[5:], **options)

    monkeypatch.setattr(client, "_give_names", stall)
    put(client)
    assert len(segments(ring)) == copies_on_disk(ring, "d/9") == 2


def plan_trim(ring, client, monkeypatch):
    """Remove a file; return its entry, a holder whose trim is due, and what lets trims proceed."""
    put(client)
    entry = client.file("d/1")
    node = holders(ring, entry.file)[0]
    trimming = files_of(node).blocks._trimming
    advance = trimming.advance
    monkeypatch.setattr(trimming, "advance", lambda: None)
    client.remove("d/1")
    assert ring.run(FREED_S, lambda: bool(trimming))
    return entry, node, advance


@pytest.mark.parametrize(("steps_before", "is_named"), [(0, False), (1, False), (1, True)])
def test_a_file_that_is_claimed_or_named_during_a_trim_stays(
    ring, client, monkeypatch, steps_before, is_named
):
    entry, node, advance = plan_trim(ring, client, monkeypatch)
    with monkeypatch.context() as patch:
        patch.setattr("p2p.files.pack_trimming.STEPS_PER_TURN", steps_before)
        advance()
    if is_named:
        files_of(node).catalogue.learn(replace(entry, name="link"))
    else:
        files_of(node).blocks.put_goes_on(entry.file, ring.now)
    advance()
    assert node in holders(ring, entry.file)


def test_a_trim_is_reported_in_the_turn_in_which_it_ends(ring, client):
    file = put(client)["d/1"]
    node = holders(ring, file)[0]
    client.remove("d/1")
    assert ring.run(FREED_S, lambda: node not in holders(ring, file))
    assert not files_of(node).blocks.holdings.bits(node.id, file)


def test_a_planned_trim_writes_nothing_once_a_job_reads_the_pack(ring, client, monkeypatch):
    entry, node, advance = plan_trim(ring, client, monkeypatch)
    files_of(node).blocks.use(entry.file, ring.now)
    before = segments(ring)
    advance()
    assert segments(ring) == before


@pytest.mark.parametrize("limit", [{"low_free_bytes": 1 << 60}, {"max_held_bytes": 4_000}])
def test_a_full_peer_frees_the_space_of_removed_files(ring, client, limit):
    for node in holders(ring, put(client)["d/1"]):
        vars(node.engine.parts.store._disk).update(limit)
    client.remove("d/1")
    ring.run(FREED_S)
    assert [copies_on_disk(ring, name) for name in ("d/1", "d/2")] == [0, 2]


def test_a_trim_that_finds_no_room_at_all_evicts_nothing(ring, client, monkeypatch):
    entry, node, advance = plan_trim(ring, client, monkeypatch)
    store = node.engine.parts.store
    monkeypatch.setattr(store._disk, "disk_room_bytes", lambda _reserves: 100)
    monkeypatch.setattr(store.spares, "drop_oldest", lambda **_: pytest.fail("evicted"))
    advance()
    assert node in holders(ring, entry.file)
    assert not store.refusals


def test_the_room_of_a_job_counts_each_pack_once(ring, client):
    file = put(client)["d/1"]
    paths = map(ring_path_of, client.listed(client.files()))
    splits = [InputSplit(path=str(path), name="x", start=0, end=-1, key="k") for path in paths]
    plan = SimpleNamespace(steps=[SimpleNamespace(splits=splits)], side_inputs=())
    store = holders(ring, file)[0].engine.parts.store
    assert JobRoom(SimpleNamespace(plan=lambda _: plan), store).held_bytes("job") == store.bytes_held


def test_of_two_simultaneous_puts_of_a_name_the_later_fails_and_changes_nothing(client, monkeypatch):
    give_names = client._give_names

    def overtaken(entries, **options):
        monkeypatch.setattr(client, "_give_names", give_names)
        put(client)
        return give_names(entries, **options)

    monkeypatch.setattr(client, "_give_names", overtaken)
    with pytest.raises(FileExists):
        put(client, dict.fromkeys(FILES, b"other"))
    assert read_all(client) == FILES


def test_a_lost_copy_of_a_pack_is_replaced_whole(ring, client):
    file = put(client)["d/1"]
    lose(ring, client, holders(ring, file)[0])
    assert ring.run(20, lambda: len(holders(ring, file)) == 2)
    assert len(segments(ring)) == 2


def test_damage_reaches_neither_a_reader_nor_a_trimmed_copy(ring, client):
    file = put(client)["d/3"]
    located = find_in_pack(holders(ring, file)[0].engine.parts.store, file, PACK_ATTEMPT)
    path = Path(located.path)
    path.write_bytes(path.read_bytes().replace(FILES["d/3"], bytes(300)))
    assert client.read_packed([client.file("d/3")]).get(file, FILES["d/3"]) == FILES["d/3"]
    assert client.read("d/3") == FILES["d/3"]
    client.remove("d/1")
    assert ring.run(20, lambda: copies_on_disk(ring, "d/3") == 2)
    assert ring.run(20, lambda: not path.exists())
    assert not any(bytes(300) in one.read_bytes() for one in segments(ring))


def test_a_file_that_one_copy_of_its_pack_lacks_is_copied_loose(ring, client):
    file = put(client)["d/3"]
    trim_too_early(holders(ring, file)[0], file)
    assert ring.run(20, lambda: len(holders(ring, file)) == 2)


@pytest.mark.parametrize("is_whole", [True, False])
def test_a_surplus_pack_goes_unless_the_others_lack_one_of_its_files(ring, client, is_whole):
    files = put(client)
    first, second = holders(ring, files["d/1"])
    (third,) = set(ring.nodes.values()) - {first, second}
    copy_pack(first, third, files["d/1"])
    if not is_whole:
        for number, node in enumerate((first, second, third), 1):
            trim_too_early(node, files[f"d/{number}"])
    ring.run(FREED_S)
    assert copies_on_disk(ring, "d/9") == (2 if is_whole else 3)


def test_surplus_loose_copies_go(ring, client):
    files = list(put(client).values())[1:]
    first, second = holders(ring, files[0])
    (third,) = set(ring.nodes.values()) - {first, second}
    for file in files:
        sources = sources_of(first.engine.parts.store, file, FILE_STAGE, PACK_ATTEMPT)
        third.engine.parts.store.take(file, FILE_STAGE, sources)
    ring.run(FREED_S)
    assert len(segments(ring)) == 2


def test_the_two_segments_of_an_interrupted_trim_become_one(ring, client):
    file = put(client)["d/3"]
    node = holders(ring, file)[0]
    copy_pack(node, node, file, without=index_of(file))
    ring.crash(node.id)
    join(ring, node.id)
    assert ring.run(20, lambda: len(segments(ring)) == 2)
    assert copies_on_disk(ring, "d/3") == 2


def test_a_repeated_put_restores_the_files_of_a_lost_pack(ring, client):
    file = put(client, replicas=1)["d/1"]
    lose(ring, client, holders(ring, file)[0])
    assert put(client, replicas=1, resumes=True)["d/1"] == file
    assert read_all(client) == FILES


def test_a_peer_that_has_missed_one_of_many_names_catches_up_before_it_answers(ring, client):
    put(client)
    files_of(ring.nodes["a"]).catalogue.forget("d/5")
    assert all(row.entry for row in client.look_up(list(FILES)))


class Story:
    """Does random things to a ring, and to a dict of the files that it should have."""

    def __init__(self, ring, client, seed):
        self.ring = ring
        self.client = client
        self.rng = random.Random(seed)
        self.model = {}
        self.written = set()

    def new_files(self, count):
        files = {f"d/{one}": self.rng.randbytes(32 + one) for one in self.rng.sample(range(16), count)}
        self.written.update(files.values())
        return files

    def put(self, count=9):
        files = self.new_files(count)
        put(self.client, files, replaces=True)
        self.model |= files

    def replace(self):
        self.put(1)

    def interrupted_put(self):
        files = self.new_files(9)
        give_names = self.client._give_names

        def interrupt(entries, **options):
            named = entries[: self.rng.randrange(9)]
            assert not give_names(named, **options)
            self.model |= {one.name: files[one.name] for one in named}
            raise InterruptedError

        with mock.patch.object(self.client, "_give_names", interrupt), pytest.raises(InterruptedError):
            put(self.client, files, replaces=True)

    def remove(self):
        names = self.rng.sample(sorted(self.model), self.rng.randrange(len(self.model)))
        self.client.remove_all_stored(names)
        for name in names:
            del self.model[name]

    def rename(self):
        old, new = self.rng.choice(sorted(self.model)), f"d/link-{self.rng.getrandbits(32)}"
        self.client.link(self.client.file(old), new)
        self.client.remove(old)
        self.model[new] = self.model.pop(old)

    def change(self):
        self.rng.choice([self.put, self.replace, self.interrupted_put, self.remove, self.rename])()
        self.ring.run(self.rng.uniform(0, 2))

    def absence(self, *, wipe=False):
        """Change files while a peer is down. Its crash may interrupt a trim."""
        assert self.ring.run(30, self.has_two_copies)
        name = self.rng.choice(sorted(self.ring.nodes))
        self.ring.crash(name, wipe=wipe)
        self.client._addresses[:] = [one.end.address for one in self.ring.nodes.values()]
        assert self.ring.run(30, self.ring.agreed)
        if wipe or self.rng.random() < 0.5:
            self.client.forget_absent()
        self.change()
        assert read_all(self.client) == self.model
        join(self.ring, f"{name}x" if wipe else name)
        voters = [files_of(one).confirming.voters for one in self.ring.nodes.values()]
        assert self.ring.run(30, lambda: all(set(one.own.nodes) == set(self.ring.nodes) for one in voters))

    def loss(self):
        self.absence(wipe=True)

    def has_two_copies(self):
        catalogue = files_of(next(iter(self.ring.nodes.values()))).catalogue
        return all(len(holders(self.ring, one.file)) >= 2 for one in catalogue.files())

    def copies(self):
        stored = b"".join(path.read_bytes() for path in segments(self.ring))
        return {data: stored.count(data) for data in self.written if data in stored}


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6))
def test_after_random_changes_and_faults_each_file_is_stored_twice_and_nothing_else(
    ring, client, monkeypatch, seed
):
    story = Story(ring, client, seed)
    monkeypatch.setattr("os.urandom", random.Random(f"ids {seed}").randbytes)
    monkeypatch.setattr("p2p.files.pack_trimming.STEPS_PER_TURN", 1)
    monkeypatch.setattr(block_replicator, "UNNAMED_S", 5.0)
    for node in ring.nodes.values():
        files_of(node).blocks._trimming._never_named_s = 5.0
    story.put()
    steps = [story.put, story.replace, story.interrupted_put, story.remove, story.rename]
    steps += [story.absence, story.absence, story.loss]
    story.rng.shuffle(steps)
    for step in steps:
        step()
        ring.run(story.rng.uniform(0, 2))
    wanted = dict.fromkeys(story.model.values(), 2)
    for _ in range(30):
        if story.copies() != wanted:
            ring.run(1)
    assert story.copies() == wanted
    assert read_all(client) == story.model
