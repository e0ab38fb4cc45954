"""The client's side of read-only paths, on a real disk. The test plays the peers."""

import fcntl
import mmap
import os
import random
import shutil
import subprocess
import sys
from pathlib import Path
from queue import SimpleQueue
from unittest.mock import Mock

import pytest

from mapreduce.errors import ShareFailed
from mapreduce.system.changes import locks
from mapreduce.system.sharing import readonly_disk
from mapreduce.system.sharing.paths import shared_paths
from mapreduce.system.sharing.readonly_paths import readonly_paths, with_readonly
from p2p.extensions.shares.client.manifest import Delta, Manifest
from p2p.extensions.shares.client.readonly import server, source
from p2p.extensions.shares.client.readonly.readers import Readers
from p2p.extensions.shares.client.ring_share import remedy_for_size, warning_of_size
from p2p.messages import readonly as r
from p2p.messages import shares as q
from tests.p2p.extensions.calls.test_call_log import Watched
from tests.p2p.extensions.shares.client.laptop import A, B, Laptop, batch, deleted, file
from tests.seeds import seeds

TIMEOUT_S = 30


class Served:
    """A laptop with read-only paths, and the peer `A`."""

    def __init__(self, share, readonly):
        self.shared = with_readonly(shared_paths(share), readonly_paths(readonly))
        self.laptop = Laptop(Path.cwd(), self.shared)
        self.sent = {A: SimpleQueue(), B: SimpleQueue()}
        self.uploads = []
        self.readers = Readers(
            self.laptop.destination, lambda site, one: self.sent[site].put(one), self.uploads.extend
        )
        self.readers.folders = self.laptop.folders
        self.readers.open(A, "a")
        self.readers.receive(A, r.Mounted())
        self.stale = []

    def name(self, path):
        return os.fsencode(self.shared.name_of(os.path.abspath(path)))

    def ask(self, question):
        self.readers.receive(A, question)
        while isinstance(answer := self.sent[A].get(timeout=TIMEOUT_S), r.Stale):
            self.stale += answer.paths
        return answer

    def node(self, path):
        return self.ask(r.AskName(1, self.name(path))).node

    def nodes(self, path, most=r.PAGE_NODES):
        nodes = []
        while True:
            page = self.ask(r.AskListing(1, self.name(path), nodes[-1].name if nodes else b"", most=most))
            nodes += page.nodes
            if page.is_last:
                return {os.fsdecode(node.name): node for node in nodes}

    def blocks(self, path, version, first=0, count=1):
        return self.ask(r.AskBlocks(1, (r.Wanted(self.name(path), version, first, count),))).parts

    def submit(self):
        """Return the paths that have become stale."""
        needs_generation = not self.readers.is_quiet() and self.readers.notice()
        while not self.sent[A].empty():
            self.stale += self.sent[A].get().paths
        stale = {self.shared.shown(os.fsdecode(path)) for path in self.stale}
        self.stale = []
        assert needs_generation == bool(stale)
        return stale


@pytest.fixture
def serve(tmp_path, monkeypatch):
    (tmp_path / "project/data/sub").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "project")
    Path("data/a").write_text("a")
    Path("data/sub/b").write_text("b")
    opened = []

    def open_one(share="out", readonly="data"):
        opened.append(Served(share, readonly))
        return opened[-1]

    yield open_one
    for one in opened:
        one.readers.close()
    locks.end_helpers()


def test_a_folder_is_listed_in_pages_and_a_known_page_is_not_sent_again(serve):
    for number in range(7):
        Path(f"data/{number}").touch()
    served = serve()
    assert list(served.nodes("data", most=2)) == [*"0123456", "a", "sub"]
    digest = served.ask(r.AskListing(1, b"data")).digest
    assert served.ask(r.AskListing(2, b"data", known=digest)) == r.Listing(2, None, True, digest)


def test_a_file_travels_in_blocks_under_a_version_that_the_next_run_has_too(serve):
    content = random.Random(1).randbytes(2 * r.BLOCK_BYTES + 5)
    Path("big").write_bytes(content)
    served = serve(readonly="big")
    version = served.node("big").version
    assert served.blocks("big", version, 1, 2) == (content[r.BLOCK_BYTES : -5], content[-5:])
    assert serve(readonly="big").node("big").version == version


@pytest.mark.parametrize(("identity", "other"), [("geteuid", 54_321), ("getgroups", [54_321])])
def test_another_user_of_the_machine_does_not_get_a_file_from_the_peers_caches(
    serve, monkeypatch, identity, other
):
    version = serve().node("data/a").version
    assert serve().node("data/a").version == version
    monkeypatch.setattr(source, "os", Mock(wraps=os, sep=os.sep, curdir=os.curdir, pardir=os.pardir))
    getattr(source.os, identity).return_value = other
    assert serve().node("data/a").version != version


def test_a_file_that_has_changed_is_withdrawn_and_none_of_it_is_sent(serve):
    served = serve()
    version = served.node("data/a").version
    Path("data/a").write_text("A")
    assert served.blocks("data/a", version) == (r.Unread(is_changed=True),)
    assert served.stale == [b"data/a"]
    assert served.submit() == {"data/a"}


def test_a_submit_looks_only_at_what_has_happened_since_the_last(serve, monkeypatch):
    served = serve()
    served.blocks("data/a", served.nodes("data")["a"].version)
    served.nodes("data/sub")
    looked = []
    monkeypatch.setattr(
        source,
        "statuses_at",
        lambda steps, names: looked.extend(names) or readonly_disk.statuses_at(steps, names),
    )
    assert served.readers.is_quiet()
    Path("data/sub/b").write_text("B")
    assert served.submit() == {"data/sub/b"}
    assert looked == ["b"]


def test_a_new_content_with_the_old_size_and_time_differs_in_more_than_its_version(serve):
    served = serve()
    old = served.node("data/a")
    Path("data/a").write_text("A")
    os.utime("data/a", ns=(0, old.mtime_ns))
    assert served.submit() == {"data/a"}
    assert served.node("data/a").changed_ns != old.changed_ns


@pytest.mark.parametrize("other_name", ["data/other", "data/sub/other", "elsewhere"])
def test_a_write_through_another_hard_link_is_seen(serve, other_name):
    os.link("data/a", other_name)
    served = serve()
    served.node("data/a")
    assert served.submit() == set()
    Path(other_name).write_text("A")
    assert served.submit() == {"data/a"}


def test_submits_share_the_work_once_many_names_must_be_polled(serve, monkeypatch):
    monkeypatch.setattr(server, "MAX_POLLED", 2)
    os.link("data/a", "data/other")
    served = serve()
    served.node("data/a")
    assert served.readers.has_events
    served.node("data/other")
    assert not served.readers.has_events


@pytest.mark.parametrize("is_mapped_first", [True, False])
def test_every_write_through_a_memory_map_is_seen(serve, is_mapped_first):
    served = serve()
    if not is_mapped_first:
        served.node("data/a")
    with open("data/a", "r+b") as opened, mmap.mmap(opened.fileno(), 1) as mapped:
        served.blocks("data/a", served.node("data/a").version)
        versions = set()
        for letter in b"xyz":
            versions.add(served.node("data/a").version)
            mapped[0] = letter
            assert served.submit() == {"data/a"}
    assert len(versions) == 3


def test_reading_keeps_the_locks_of_the_script(serve):
    served = serve()
    with open("data/a", "r+b") as opened:
        fcntl.lockf(opened, fcntl.LOCK_EX)
        served.blocks("data/a", served.node("data/a").version)
        served.submit()
        taking = "import fcntl; fcntl.lockf(open('data/a', 'r+b'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
        other = subprocess.run([sys.executable, "-ISc", taking], capture_output=True, check=False)
        assert b"BlockingIOError" in other.stderr


def change_at_random(chance):
    path = Path("data", *chance.choices("ab", k=chance.randint(0, 3)))
    other = Path("data", *chance.choices("ab", k=chance.randint(1, 3)))
    match chance.choice(["write", "write", "mkdir", "remove", "renew", "move", "chmod"]):
        case "write":
            other.write_text(str(chance.random()))
        case "mkdir":
            other.mkdir()
        case "remove":
            shutil.rmtree(other) if other.is_dir() else other.unlink()
        case "renew":
            shutil.rmtree(path)
            path.mkdir()
        case "move":
            other.rename(Path("data", *chance.choices("ab", k=chance.randint(1, 2))))
        case "chmod":
            other.chmod(chance.choice([0o755, 0o700]))


def on_disk(path):
    if not os.path.exists(path):
        return None
    return os.stat(path).st_mode & 0o777, Path(path).read_bytes() if os.path.isfile(path) else None


@pytest.mark.parametrize("way", ["events", "no events", "little memory"])
@pytest.mark.parametrize("seed", seeds(3))
def test_what_a_peer_still_knows_after_a_submit_is_true(serve, monkeypatch, seed, way):
    monkeypatch.setattr(readonly_disk, "await_tick", lambda _: None)
    monkeypatch.setattr(readonly_disk, "is_recent", lambda _: False)
    monkeypatch.setattr(locks, "_may_hold_locks", False)
    if way == "no events":
        monkeypatch.setattr("mapreduce.system.sharing.events.sys.platform", "darwin")
    if way == "little memory":
        monkeypatch.setattr(server, "MAX_NOTED", 3)
    chance = random.Random(seed)
    served = serve()
    known = {}
    listed = {}

    def forget(stale):
        for path in stale:
            listed.pop(os.path.dirname(path), None)
            for table in (known, listed):
                for name in [name for name in table if f"{name}/".startswith(f"{path}/")]:
                    del table[name]

    def learn(path, node):
        is_file = node is not None and node.kind is r.NodeKind.FILE
        known[path] = node and (node.mode, served.blocks(path, node.version)[0] if is_file else None)

    for _ in range(100):
        for _ in range(chance.randint(0, 3)):
            try:
                change_at_random(chance)
            except OSError:
                continue
        stale = served.submit()
        assert "data" not in stale
        forget(stale)
        assert known == {path: on_disk(path) for path in known}
        assert listed == {path: sorted(os.listdir(path)) for path in listed}
        path = os.path.join("data", *chance.choices("ab", k=chance.randint(0, 3)))
        is_listed = os.path.isdir(path) and chance.random() < 0.5
        nodes = served.nodes(path) if is_listed else {path: served.node(path)}
        forget(map(os.fsdecode, served.stale))
        if is_listed:
            listed[path] = list(nodes)
        for name, node in nodes.items():
            if name != "data":
                learn(f"{path}/{name}" if is_listed else name, node)
        forget(served.submit() if way == "little memory" else ())


@pytest.mark.parametrize("path", [b"secret", b"data/../secret", b"/etc/passwd", b"out/a", b"data/way/secret"])
def test_nothing_outside_the_named_paths_is_served(serve, path):
    Path("secret").write_text("secret")
    Path("data/way").symlink_to("..")
    version = serve(readonly="secret").node("secret").version
    served = serve()
    assert served.ask(r.AskName(1, path)) in (r.Refused(1), r.Found(1, None))
    assert isinstance(served.ask(r.AskBlocks(1, (r.Wanted(path, version),))).parts[0], r.Unread)


@pytest.mark.usefixtures("as_command")
def test_a_link_that_leads_out_fails_the_work_only_when_it_is_followed(serve, tmp_path):
    (tmp_path / "secret").touch()
    Path("data/out").symlink_to(tmp_path / "secret")
    Path("data/in").symlink_to("sub/b")
    served = serve()
    nodes = served.nodes("data")
    assert (nodes["in"].kind, nodes["in"].target) == (r.NodeKind.LINK, b"sub/b")
    assert (nodes["out"].kind, nodes["out"].target) == (r.NodeKind.UNSERVED, b"")
    assert not served.laptop.error
    assert served.ask(r.AskName(1, b"data/out")) == r.Refused(1)
    assert f"add --readonly {tmp_path}/secret" in served.laptop.error
    assert served.laptop.error.endswith(f"; run: rr --readonly {tmp_path}/secret x.py")


def test_a_link_from_a_models_snapshot_to_its_blobs_is_a_file(serve):
    Path("model/snapshots/1").mkdir(parents=True)
    Path("model/blobs").mkdir()
    Path("model/blobs/ff").write_text("weights")
    Path("model/snapshots/1/w").symlink_to("../../blobs/ff")
    served = serve(readonly="model/snapshots/1")
    assert served.blocks("model/snapshots/1/w", served.node("model/snapshots/1/w").version) == (b"weights",)


def test_excluded_files_are_neither_named_nor_sent(serve, monkeypatch):
    version = serve().node("data/sub/b").version
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "sub,*.key")
    served = serve()
    assert list(served.nodes("data")) == ["a"]
    Path("data/new.key").touch()
    assert served.submit() == set()
    assert served.blocks("data/sub/b", version) == (r.Unread(is_changed=True),)


def test_hidden_files_travel_with_a_named_folder_but_not_with_the_project(serve):
    Path("data/.env").write_text("secret")
    Path("data/.done").touch()
    assert list(serve().nodes("data")) == [".done", ".env", "a", "sub"]
    served = serve(share=[], readonly=".")
    assert list(served.nodes("data")) == [".done", "a", "sub"]
    assert not served.shared.covers(os.fsdecode(served.name("data/.env")))


@pytest.mark.parametrize(
    ("share", "paths"),
    [(".", {"link", "out"}), ([".", "data/sub"], {"link", "out", "data", "data/sub", "data/sub/b"})],
)
def test_the_shared_files_lack_the_read_only_ones_and_may_link_to_them(serve, share, paths):
    Path("link").symlink_to("data/a")
    manifest = Manifest(serve(share).shared, print)
    manifest.notice()
    assert set(manifest.look()) == paths
    manifest.close()


@pytest.mark.parametrize(
    ("changes", "advice"),
    [
        (file("data/sub/new", "x"), "add --share data/sub,"),
        (file("data/sub/new", "x"), "; run: rr --share data/sub x.py"),
        ([deleted("data/a", "a")], "in place of readonly, add --share data,"),
        ([r.WriteRefused(b"data/sub/x.db-shm", (7,))], "immutable=1"),
    ],
)
@pytest.mark.usefixtures("as_command")
def test_a_write_changes_nothing_and_fails_its_batch(serve, changes, advice):
    served = serve(".")
    for message in (q.HarvestBegan((batch(7),)), *changes, q.Harvested(1)):
        served.readers.receive(A, message)
    assert advice in str(served.laptop.failures.of_batch(7))
    assert sorted(map(str, Path("data").rglob("*"))) == ["data/a", "data/sub", "data/sub/b"]


def test_bytecode_in_a_copy_is_dropped_silently(serve):
    served = serve(".")
    for message in (q.HarvestBegan((batch(7),)), *file("data/__pycache__/m.pyc", "x"), q.Harvested(1)):
        served.readers.receive(A, message)
    assert not served.laptop.error
    assert not Path("data/__pycache__").exists()


def next_generation(served):
    paths = []
    while not isinstance(message := served.sent[B].get(timeout=TIMEOUT_S), q.Generation):
        paths += [entry.path for entry in getattr(message, "entries", ())]
    return sorted(paths), message.problem


def needing_copy(served, free_bytes):
    served.readers.open(B, "b")
    served.readers.send(B, q.Generation(1))
    assert served.sent[B].empty()
    served.readers.receive(B, r.NeedsCopy("it has no /dev/fuse", "modprobe fuse"))
    served.readers.receive(B, q.Room(free_bytes))


def test_a_peer_that_cannot_mount_gets_a_copy_and_its_changes_before_each_generation(serve):
    served = serve(".")
    needing_copy(served, 100)
    assert next_generation(served) == ([b"data", b"data/a", b"data/sub", b"data/sub/b"], "")
    (warning,) = served.laptop.warnings.values()
    assert warning.startswith("peer b cannot mount data (it has no /dev/fuse), so it gets a full copy")
    assert warning.endswith("modprobe fuse")
    Path("data/a").write_text("A")
    assert served.readers.notice()
    served.readers.send(B, q.Generation(2))
    assert b"data/a" in next_generation(served)[0]
    assert served.sent[A].empty()


def test_a_peer_without_room_for_a_copy_is_left_out(serve):
    served = serve()
    needing_copy(served, 1)
    paths, problem = next_generation(served)
    assert not paths
    assert "a copy needs 2 B" in problem
    assert not served.laptop.error


@pytest.mark.parametrize(
    ("share", "readonly", "words"),
    [("out", "typo", "typo is no file"), ("data/new", "data", "must be a folder")],
)
def test_paths_that_peers_cannot_mount_are_refused(serve, share, readonly, words):
    with pytest.raises(ShareFailed, match=words):
        serve(share, readonly)


def test_the_news_of_a_pool_say_while_workers_wait_for_this_machine(serve):
    served = serve()
    served.blocks("data/a", served.node("data/a").version)
    served.readers.receive(A, r.ReadsWaiting(3))
    watched = Watched()
    watched.send()
    watched.tell()
    assert (
        watched.leader.status
        == "3 workers wait for read-only files from the script's machine, which has sent 1 B"
    )
    served.readers.lose(A)
    watched.tell()
    assert not watched.leader.status


@pytest.mark.parametrize(("share", "largest"), [(".", "data"), (["data/sub", "out"], "data/sub")])
def test_a_large_share_names_its_largest_path(serve, share, largest):
    sizes = {"out/a": 1 << 28, "data/sub/a": 1 << 29, "data/sub/deep/b": 1 << 29}
    entries = {
        path: q.Entry(path.encode(), q.EntryKind.FILE, size_bytes=size, blob="b")
        for path, size in sizes.items()
    }
    delta = Delta(entries, [Mock(path="b")], [], ())
    assert f"add --readonly {largest}," in warning_of_size(shared_paths(share), delta)
    del entries["data/sub/a"]
    assert not warning_of_size(shared_paths(share), delta)


@pytest.mark.usefixtures("serve")
def test_a_large_folder_that_calls_have_written_is_not_advised_as_read_only():
    entries = {
        path: q.Entry(path.encode(), q.EntryKind.FILE, size_bytes=9) for path in ("out/a", "out/b", "c")
    }
    remedy, options = remedy_for_size(shared_paths("."), entries, written={"out/a"})
    assert "calls have written out," in remedy
    assert not options
    remedy, options = remedy_for_size(shared_paths("."), entries, written={"c"})
    assert "add --readonly out," in remedy
    assert options.readonly == ("out",)


def test_an_interrupted_submit_forgets_no_change(serve, monkeypatch):
    served = serve()
    served.node("data/sub/b")
    Path("data/sub/b").write_text("B")
    with monkeypatch.context() as patched:
        patched.setattr(source, "statuses_at", Mock(side_effect=KeyboardInterrupt))
        with pytest.raises(KeyboardInterrupt):
            served.submit()
    assert served.submit() == {"data/sub/b"}
