"""A peer keeps a folder between runs, and a call still sees only what the client has."""

from __future__ import annotations

import mmap
import os
import shutil
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from p2p.extensions.shares.peer.kept import folder_reuse, shelf
from p2p.files.blobs.cache import IDLE_LIMIT_S
from p2p.messages import shares as s
from p2p.messages.stock import digests_of, equal_buckets, unconfirmed
from tests.p2p.extensions.shares.peer.played import KEPT_BYTES, SHARE, PlayedPeer

pytestmark = pytest.mark.skipif(not folder_reuse.can_see_users(), reason="only Linux keeps folders")

FILES = {"a": b"one", "in/b": b"two", "in/deep/c": b"three"}


@pytest.fixture(autouse=True)
def only_this_process(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(folder_reuse, "_processes", lambda: {str(os.getpid())})
    monkeypatch.setattr(folder_reuse, "MAX_ROUNDS", 2)


def manifest(peer: PlayedPeer, files: dict[str, bytes]) -> list[s.Entry]:
    folders = {str(folder) for path in files for folder in Path(path).parents} - {"."}
    entries = [s.Entry(os.fsencode(folder), s.EntryKind.FOLDER, 0o755) for folder in folders]
    return entries + [peer.entry(path, data) for path, data in files.items()]


def open_run(peer: PlayedPeer, project: bytes = b"/project") -> s.Stock:
    peer.heard.clear()
    peer.copied.clear()
    peer.open_channel()
    peer.channel.send(s.OpenFolder(SHARE, (b".",), (project,)))
    peer.turn()
    return peer.seen(s.Stock)[0]


def begin_run(peer: PlayedPeer, entries: list[s.Entry], project: bytes = b"/project") -> list[bytes]:
    """Return the paths whose entries had to be sent."""
    confirmed = equal_buckets(digests_of(entries), open_run(peer, project).digests)
    sent = unconfirmed(entries, confirmed)
    peer.generation = 1
    peer.channel.send(s.Entries(tuple(sent)))
    peer.channel.send(s.Generation(1, confirmed=confirmed))
    peer.turn()
    assert peer.seen(s.Updated)
    return sorted(entry.path for entry in sent)


def end_run(peer: PlayedPeer) -> list[Path]:
    """Return the kept folders."""
    peer.disconnect()
    return kept_folders(peer)


def kept_folders(peer: PlayedPeer) -> list[Path]:
    return list(peer.root.parent.parent.glob("kept-*/files"))


def described(root: Path) -> dict[str, object]:
    found: dict[str, object] = {".": root.stat().st_mode}
    for path in root.rglob("*"):
        status = path.lstat()
        content = (status.st_mtime_ns, status.st_nlink, path.read_bytes()) if path.is_file() else None
        found[str(path.relative_to(root))] = (
            status.st_mode,
            content,
            os.listxattr(path, follow_symlinks=False),
        )
    return found


def assert_nothing_comes_home(peer: PlayedPeer) -> None:
    peer.call({})
    assert peer.released
    assert not peer.seen(s.HarvestBegan)


@pytest.fixture
def entries(peer: PlayedPeer) -> list[s.Entry]:
    """The manifest of a first run, which has begun."""
    peer.disconnect()
    first = manifest(peer, FILES)
    begin_run(peer, first)
    return first


def test_an_unchanged_run_gets_no_entry_and_copies_nothing(peer, entries):
    for _ in range(2):
        end_run(peer)
        assert (begin_run(peer, entries), peer.copied, peer.files()) == ([], [], FILES)
        assert_nothing_comes_home(peer)


def test_only_an_edited_file_travels(peer, entries):
    end_run(peer)
    edited = FILES | {"in/b": b"TWO"}
    assert (begin_run(peer, manifest(peer, edited)), peer.copied, peer.files()) == (
        [b"in/b"],
        [b"TWO"],
        edited,
    )


@pytest.mark.parametrize("files", [{"a": b"one"}, {"in": b"file", "a/b": b"folder"}, {}])
def test_what_the_client_no_longer_names_goes_and_no_deletion_comes_home(peer, entries, files):
    end_run(peer)
    later = manifest(peer, files)
    begin_run(peer, later)
    assert set(described(peer.root)) == {".", *(os.fsdecode(entry.path) for entry in later)}
    assert peer.files() == files
    assert_nothing_comes_home(peer)


def test_a_kept_folder_without_an_entry_stays_for_its_files(peer, entries):
    end_run(peer)
    begin_run(peer, [entry for entry in entries if entry.kind is s.EntryKind.FILE])
    assert (peer.copied, peer.files()) == ([], FILES)
    assert_nothing_comes_home(peer)


def test_a_new_mode_or_time_needs_no_copy(peer, entries):
    end_run(peer)
    begin_run(peer, [replace(one, mode=0o700, mtime_ns=one.mtime_ns * 2) for one in entries])
    status = (peer.root / "in/b").stat()
    assert (peer.copied, status.st_mode & 0o777, status.st_mtime_ns) == ([], 0o700, 2 * 10**9)


def test_a_refused_generation_leaves_the_judging_to_the_next(peer, entries):
    end_run(peer)
    open_run(peer)
    peer.channel.send(s.Generation(1, problem="no room"))
    peer.turn()
    peer.generation = 1
    peer.update({"a": b"one"})
    assert (peer.copied, peer.files()) == ([], {"a": b"one"})


def test_no_file_stays_if_the_client_confirms_none(peer):
    peer.update(dict(FILES))
    end_run(peer)
    peer.connect()
    assert peer.files() == {}


def test_a_file_that_a_call_has_written_is_kept_too(peer, entries):
    peer.call({"out": b"result"})
    status = (peer.root / "out").stat()
    at_home = replace(peer.entry("out", b"result"), mode=status.st_mode & 0o777, mtime_ns=status.st_mtime_ns)
    end_run(peer)
    assert (begin_run(peer, [*entries, at_home]), peer.files()["out"]) == ([], b"result")


def overwrite_unseen(path: Path) -> None:
    status = path.stat()
    path.write_bytes(b"x" * status.st_size)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))


def set_attribute(path: Path) -> None:
    try:
        os.setxattr(path, "user.note", b"x")
    except OSError:
        pytest.skip("this file system has no attributes")


def put_link(path: Path) -> None:
    path.rename(path.with_name("moved"))
    path.symlink_to("moved")


DAMAGES = {
    "same size and time": lambda root: overwrite_unseen(root / "in/b"),
    "removed": lambda root: shutil.rmtree(root / "in"),
    "new file": lambda root: (root / "in/.left").touch(),
    "bytecode": lambda root: (root / "in/__pycache__").mkdir(),
    "time": lambda root: os.utime(root / "a"),
    "mode": lambda root: (root / "a").chmod(0o4750),
    "folder's mode": lambda root: (root / "in").chmod(0o700),
    "folder's special mode": lambda root: (root / "in").chmod(0o1755),
    "root's mode": lambda root: root.chmod(0o701),
    "link for file": lambda root: put_link(root / "a"),
    "link for folder": lambda root: put_link(root / "in"),
    "hard link": lambda root: os.link(root / "a", root / "in/other"),
    "attribute": lambda root: set_attribute(root / "a"),
    "folder's attribute": lambda root: set_attribute(root / "in"),
    "all gone": lambda root: shutil.rmtree(root.parent),
}


@pytest.mark.parametrize("is_within_run", [True, False])
@pytest.mark.parametrize("damage", DAMAGES)
def test_no_call_sees_damage_from_the_last_run_or_since(peer, entries, damage, is_within_run):
    right = described(peer.root)
    if is_within_run:
        DAMAGES[damage](peer.root)
        end_run(peer)
    else:
        DAMAGES[damage](end_run(peer)[0])
    begin_run(peer, entries)
    assert described(peer.root) == right
    assert_nothing_comes_home(peer)


def test_a_write_that_has_moved_no_stamp_is_found_by_its_closing(peer, entries, monkeypatch):
    end_run(peer)
    begin_run(peer, entries)
    overwrite_unseen(peer.root / "a")
    with monkeypatch.context() as blind:  # as a memory map on tmpfs is
        blind.setattr(folder_reuse.FolderReuse, "_is_intact", lambda *_: True)
        end_run(peer)
    assert (begin_run(peer, entries), peer.files()) == ([b"a"], FILES)


def test_a_file_is_read_for_its_digest_only_once(peer, entries, monkeypatch):
    end_run(peer)
    begin_run(peer, entries)
    (peer.root / "a").read_bytes()
    monkeypatch.setattr(folder_reuse, "digest_of", None)
    end_run(peer)
    assert begin_run(peer, entries) == []


def test_a_reading_in_the_last_run_does_not_count_in_this_one(peer, entries):
    (peer.root / "a").read_bytes()
    end_run(peer)
    begin_run(peer, entries)
    peer.call({"a": b"new"})
    assert [header.origin.uses_base for header in peer.seen(s.FileBegan)] == [False]


def test_a_folder_that_a_cleaner_has_reached_is_not_used(peer, entries):
    (kept,) = end_run(peer)
    next(kept.parent.glob("0-old-file-*")).unlink()
    assert (open_run(peer), peer.files(), kept_folders(peer)) == (s.Stock(), {}, [])


def test_undoing_a_dead_workers_edit_of_a_kept_file_takes_a_new_folder(peer, entries):
    end_run(peer)
    begin_run(peer, entries)
    attempt = peer.begin()
    (peer.root / "a").write_bytes(b"half")
    peer.die(attempt)
    peer.turn()
    assert (len(peer.seen(s.ShareClosed)), peer.home, kept_folders(peer)) == (1, {}, [])


@pytest.mark.parametrize("hold", ["directory", "descriptor", "map"])
def test_a_folder_that_a_process_still_reaches_is_not_kept(peer, entries, monkeypatch, hold):
    with ExitStack() as held:
        if hold == "directory":
            stray = held.enter_context(subprocess.Popen(["cat"], stdin=subprocess.PIPE, cwd=peer.root / "in"))
            monkeypatch.setattr(folder_reuse, "_processes", lambda: {str(stray.pid)})
        elif hold == "descriptor" or sys.version_info < (3, 13):
            held.enter_context((peer.root / "a").open("r+b"))
        else:
            with (peer.root / "a").open("r+b") as file:
                held.enter_context(mmap.mmap(file.fileno(), 0, trackfd=False))
        assert end_run(peer) == []


def test_another_project_gets_another_folder_and_the_oldest_goes_first(peer, entries, monkeypatch):
    monkeypatch.setattr(shelf, "MAX_FOLDERS", 2)
    for project in (b"/second", b"/third"):
        end_run(peer)
        assert len(begin_run(peer, entries, project)) == len(entries)
    assert len(end_run(peer)) == 2
    assert begin_run(peer, entries, b"/second") == []
    assert open_run(peer) == s.Stock()


def test_a_folder_serves_one_run_at_a_time(peer, entries):
    end_run(peer)
    begin_run(peer, entries)
    assert (kept_folders(peer), peer.shelf.held_bytes) == ([], 0)


def test_the_bytes_of_all_folders_are_bounded(peer, entries):
    end_run(peer)
    begin_run(peer, manifest(peer, {"large": bytes(KEPT_BYTES + 1)}), b"/too large")
    assert [sorted(os.listdir(kept)) for kept in end_run(peer)] == [["a", "in"]]
    begin_run(peer, manifest(peer, {"large": bytes(KEPT_BYTES)}), b"/large")
    assert [os.listdir(kept) for kept in end_run(peer)] == [["large"]]


def test_a_folder_goes_after_a_day(peer, entries):
    end_run(peer)
    assert peer.now < peer.host.next_deadline() <= peer.now + IDLE_LIMIT_S
    peer.host.pump([], peer.host.next_deadline())
    assert (kept_folders(peer), len(peer.spares)) == ([], 0)


def test_a_folder_goes_when_the_store_needs_room(peer, entries):
    end_run(peer)
    peer.spares.drop_oldest()
    assert (kept_folders(peer), open_run(peer)) == ([], s.Stock())


def test_kept_files_count_as_room(peer, entries):
    end_run(peer)
    open_run(peer)
    peer.channel.send(s.AskRoom())
    peer.turn()
    assert peer.seen(s.Room) == [s.Room(50 + sum(map(len, FILES.values())))]


@pytest.mark.parametrize(
    ("is_younger", "is_of_login", "is_user"), [(1, 0, True), (0, 0, False), (1, 1, False)]
)
def test_a_process_that_hides_its_files_counts_if_the_run_may_have_started_it(
    monkeypatch, is_younger, is_of_login, is_user
):
    monkeypatch.setattr(folder_reuse, "_reaches", Mock(side_effect=PermissionError))
    before_s = folder_reuse.uptime_s()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as hidden:
        monkeypatch.setattr(folder_reuse, "_processes", lambda: {str(hidden.pid)})
        if is_of_login:  # its parent is another user's
            monkeypatch.setattr(folder_reuse, "_is_ours", lambda process: process.name == str(hidden.pid))
        assert (
            folder_reuse.becomes_unused("kept-1", before_s if is_younger else folder_reuse.uptime_s() + 1)
            != is_user
        )
