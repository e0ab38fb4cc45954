"""Written files reach the client whole, and before the results."""

from __future__ import annotations

import mmap
import os
import sys
from collections.abc import Callable
from hashlib import sha256
from pathlib import Path
from unittest.mock import Mock

import pytest

from mapreduce.system.sharing.path_claims import Act, Claim, claim
from mapreduce.system.sharing.worker_files import NOTES
from p2p.messages import shares as s
from tests.p2p.extensions.shares.peer.played import JOB, PlayedPeer

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux says which files are open")


def test_a_result_waits_until_the_client_has_stored_its_files(peer: PlayedPeer) -> None:
    peer.is_storing = False
    peer.call({"a": b"a"})
    peer.call({})
    assert not peer.released
    peer.channel.send(s.HarvestStored(1))
    peer.turn()
    assert len(peer.released) == 2


def test_a_change_names_the_version_that_it_replaces(peer: PlayedPeer) -> None:
    peer.update({"a": b"1"})
    peer.call({"a": b"2"})
    peer.call({"a": b"3"})
    bases = [message.origin.base for message in peer.seen(s.FileBegan)]
    assert bases == [sha256(b"1").hexdigest(), sha256(b"2").hexdigest()]


def test_a_file_that_stays_open_comes_home_when_the_folder_falls_idle(peer: PlayedPeer) -> None:
    first = peer.begin()
    with open(peer.root / "log", "wb", buffering=0) as log:
        log.write(b"line")
        peer.call({})
        second = peer.begin()
        peer.report(first)
        peer.turn()
        assert not peer.home
        peer.report(second)
        peer.turn()
        assert peer.home == {"log": b"line"}
    assert [message.paths for message in peer.seen(s.FilesLeftOpen)] == [(b"log",), ()]


def test_writes_through_a_memory_map_come_home(peer: PlayedPeer) -> None:
    peer.update({"array": b"00"})
    with open(peer.root / "array", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        for content in (b"10", b"11"):
            mapped[:] = content
            peer.call({})
            assert peer.home == {"array": content}


def test_a_mapped_file_counts_as_left_open_though_its_status_is_unchanged(peer: PlayedPeer) -> None:
    peer.update({"array": b"00"})
    with open(peer.root / "array", "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[:] = b"10"
        peer.call({})
        first = peer.begin()
        mapped[:] = b"11"
        peer.call({})
        peer.begin()
        peer.report(first)
        peer.turn()
        assert peer.seen(s.FilesLeftOpen) == [s.FilesLeftOpen((b"array",))]


def test_a_file_that_changes_while_it_is_read_is_abandoned(peer: PlayedPeer) -> None:
    writer = peer.begin()
    (peer.root / "a").write_bytes(bytes(3 << 20))
    peer.report(peer.begin())
    peer.turn(3)
    (peer.root / "a").write_bytes(b"short")
    peer.turn()
    assert peer.seen(s.FileAbandoned)
    peer.report(writer)
    peer.turn()
    assert peer.home == {"a": b"short"}


def test_a_first_call_that_renames_a_file_sends_both_halves_in_one_harvest(peer: PlayedPeer) -> None:
    peer.update({"in/a": b"1"})
    attempt = peer.begin()
    (peer.root / "in").rename(peer.root / "done")
    peer.report(attempt)
    peer.turn()
    deleted = {message.path: message.origin.base for message in peer.seen(s.PathDeleted)}
    assert deleted == {b"in/a": sha256(b"1").hexdigest(), b"in": s.FOLDER}
    assert [(moved.source, moved.header.path) for moved in peer.seen(s.FileMoved)] == [(b"in/a", b"done/a")]
    assert len(peer.seen(s.Harvested)) == 1


def test_links_travel_as_links_and_files_outside_the_named_paths_are_only_named(peer: PlayedPeer) -> None:
    peer.connect(b"out")
    (peer.root / "out").mkdir(0o700)
    (peer.root / "out/link").symlink_to("../outside")
    (peer.root / "out/rooted").symlink_to(peer.root / "out/link")
    peer.call({"outside": b"x"})
    assert not peer.home
    assert [(made.path, made.mode) for made in peer.seen(s.FolderMade)] == [(b"out", 0o700)]
    links = [made.link for made in peer.seen(s.LinkMade)]
    assert links == [s.Link(b"../outside"), s.Link(b"out/link", is_rooted=True)]
    assert [message.path for message in peer.seen(s.PathStranded)] == [b"outside"]


def append(path: Path) -> None:
    with path.open("ab") as file:
        file.write(b"+")


def replace(path: Path, content: bytes) -> None:
    path.with_name("new").write_bytes(content)
    path.with_name("new").replace(path)


def remove_and_write(path: Path) -> None:
    path.unlink()
    path.write_bytes(b"anew")


@pytest.mark.parametrize(
    ("change", "uses_base", "is_edit"),
    [
        (lambda path: path.write_bytes(b"anew"), False, True),
        (lambda path: path.write_bytes(path.read_bytes().upper()), True, True),
        (append, True, True),
        (lambda path: replace(path, b"anew"), False, False),
        (lambda path: replace(path, path.read_bytes().upper()), True, False),
        (remove_and_write, False, False),
    ],
)
def test_a_change_says_whether_it_has_used_the_old_file(
    peer: PlayedPeer, change: Callable[[Path], object], uses_base: bool, is_edit: bool
) -> None:
    if os.statvfs(peer.root).f_flag & os.ST_NOATIME:
        pytest.skip("this file system has no access times")
    peer.update({"a": b"old"})
    peer.call({})
    change(peer.root / "a")
    peer.call({})
    (began,) = peer.seen(s.FileBegan)
    assert (began.origin.uses_base, began.origin.is_edit) == (uses_base, is_edit)


def test_a_call_that_read_a_file_before_an_update_names_the_version_that_it_read(peer: PlayedPeer) -> None:
    peer.update({"count": b"0"})
    attempt = peer.begin()
    count = int((peer.root / "count").read_bytes())
    peer.update({"count": b"5"})
    (peer.root / "count").write_bytes(b"%d" % (count + 1))
    peer.report(attempt)
    peer.turn()
    assert peer.seen(s.FileBegan)[0].origin.base == sha256(b"0").hexdigest()


def test_a_claim_names_the_call_and_explains_only_one_change(peer: PlayedPeer) -> None:
    (peer.root / NOTES).mkdir()
    attempt = peer.begin()
    claim(str(peer.root), "a", Claim(attempt, 3, Act.CHANGE))
    peer.call({"a": b"1", "b": b"1"})
    peer.call({"a": b"2"})
    calls = [[author.call for author in began.origin.authors] for began in peer.seen(s.FileBegan)]
    assert calls == [[3], [], []]


@pytest.mark.parametrize(
    ("act", "data", "uses_base"),
    [(Act.CREATE, b"", True), (Act.APPEND, b"1", True), (Act.APPEND, b"", False), (Act.CHANGE, b"1", False)],
)
def test_a_new_file_uses_its_absence_if_it_is_exclusive_or_appended_to(
    peer: PlayedPeer, act: Act, data: bytes, uses_base: bool
) -> None:
    (peer.root / NOTES).mkdir()
    claim(str(peer.root), "a", Claim(peer.begin(), 0, act))
    peer.call({"a": data})
    assert peer.seen(s.FileBegan)[0].origin.uses_base == uses_base


def test_a_link_that_is_looked_at_again_is_sent_once(peer: PlayedPeer) -> None:
    (peer.root / "link").symlink_to("a")
    peer.call({})
    (peer.root / "link").rename(peer.root / "away")
    (peer.root / "away").rename(peer.root / "link")
    peer.call({})
    assert len(peer.seen(s.LinkMade)) == 1


def test_where_nobody_knows_which_files_are_open_they_wait_for_their_possible_writers(
    peer: PlayedPeer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mapreduce.system.sharing.watcher.is_open_for_writing", lambda *_, **__: None)
    monkeypatch.setattr("mapreduce.system.sharing.events.INotify", Mock(side_effect=OSError))
    peer.connect()
    slow = peer.begin()
    (peer.root / "large").write_bytes(b"ha")
    peer.call({"small": b"whole"})
    assert not peer.home
    assert not peer.released
    (peer.root / "large").write_bytes(b"half and half")
    peer.report(slow)
    peer.turn()
    assert peer.home == {"large": b"half and half", "small": b"whole"}
    assert len(peer.released) == 2


def test_a_result_at_the_clients_own_path_is_reported(peer: PlayedPeer, tmp_path: Path) -> None:
    peer.connect(b"out", roots=(bytes(tmp_path / "project"),))
    (tmp_path / "project/out").mkdir(parents=True)
    (tmp_path / "project/out/result").touch()
    peer.call({})
    assert [message.path for message in peer.seen(s.PathMisplaced)] == [b"out/result"]


def test_a_worker_is_not_read_while_much_is_held(peer: PlayedPeer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.extensions.shares.peer.work.MAX_HELD_BYTES", 3)
    attempt = peer.begin()
    peer.report(attempt, b"large", is_last=False)
    peer.turn(1)
    peer.runner.throttle.assert_called_with(JOB, attempt, is_throttled=True)
    peer.turn()
    peer.runner.throttle.assert_called_with(JOB, attempt, is_throttled=False)


@pytest.mark.parametrize("edited", [b"", b"first script "])
def test_an_open_log_still_comes_home_after_the_client_has_edited_it(peer: PlayedPeer, edited: bytes) -> None:
    with open(peer.root / "log", "ab", buffering=0) as log:
        log.write(b"first ")
        peer.call({})
        peer.update({"log": edited})
        log.write(b"second")
        peer.call({})
    assert peer.home == {"log": edited + b"second"}
    assert peer.seen(s.FileBegan)[-1].origin.base == sha256(edited).hexdigest()
