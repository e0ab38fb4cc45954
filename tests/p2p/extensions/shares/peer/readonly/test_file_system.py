"""What the kernel gets from a FUSE server."""

from __future__ import annotations

import errno
import os
import shutil
import struct
from zlib import crc32

import pytest

from p2p.extensions.shares.peer.readonly import kernel
from p2p.extensions.shares.peer.readonly.kernel import ROOT, Op, Request
from p2p.extensions.shares.peer.readonly.names import MISSES_PER_PAGE
from p2p.extensions.shares.peer.readonly.pipe import Failed, Written
from p2p.messages.readonly import PAGE_NODES
from tests.p2p.extensions.shares.peer.readonly.played_server import Network, Unanswered

WRITE_ONLY = 1
READ_AND_WRITE = 2


def test_replies_have_the_sizes_of_the_kernels_structures() -> None:
    attributes = kernel.Attributes(1, 1, -1, -1, 0, 0, 0)
    init = kernel.init_reply(Request(Op.INIT, 1, 0, 0, struct.pack("=4I", 7, 45, 1 << 17, 0xFFFFFFFF)))
    replies = (
        init,
        kernel.entry_reply(2, attributes),
        kernel.attributes_reply(attributes),
        kernel.statfs_reply(0, 0, 0),
    )
    assert list(map(len, replies)) == [64, 128, 104, 80]
    assert struct.unpack_from("=2I", init) == (7, 31)


def test_a_file_has_the_clients_change_time(network: Network) -> None:
    network.files = {b"data/a": b"x"}
    [server] = network.start("a")
    times = struct.unpack_from("=40x3q3I", server.ask(Op.GETATTR, server.look_up(b"data/a")))
    assert (times[1::3], times[2::3]) == ((0, 0), divmod(crc32(b"x"), 10**9))


def test_a_mount_has_the_size_of_the_peers_disk(network: Network) -> None:
    [server] = network.start("a")
    blocks, block_bytes = struct.unpack_from("=Q40xI", server.ask(Op.STATFS, kernel.ROOT))
    assert 0 <= shutil.disk_usage(network.directory).total - blocks * block_bytes < block_bytes


def test_one_file_is_read_without_listing_its_folder(network: Network) -> None:
    network.files = {b"data/a/%d" % number: b"x" for number in range(100)}
    [server] = network.start("a")
    assert server.content(b"data/a/7") == b"x"
    with pytest.raises(FileNotFoundError):
        server.look_up(b"data/a/none")
    assert network.sent_names == 0


def test_a_listing_spans_pages_and_a_later_run_has_them_only_confirmed(network: Network) -> None:
    names = [b"%05d" % number for number in range(PAGE_NODES + 5)]
    network.files = {b"data/" + name: b"" for name in names}
    for _run in range(2):
        [server] = network.start("a")
        assert server.listing(b"data") == [b".", b"..", *names]
    assert network.sent_names == len(names)


def test_a_changed_file_is_withdrawn_and_gets_another_node(network: Network) -> None:
    network.files = {b"data/f": b"old"}
    [server] = network.start("a")
    old = server.look_up(b"data/f")
    server.listing(b"data")
    network.change(b"data/f", b"newer")
    network.change(b"data/g", b"")
    assert server.notices == [kernel.forget_node(old), kernel.forget_entry(ROOT, b"f")]
    assert server.look_up(b"data/f") != old
    assert server.content(b"data/f") == b"newer"
    assert server.listing(b"data")[2:] == [b"f", b"g"]
    with pytest.raises(OSError, match="ESTALE"):
        server.ask(Op.GETATTR, old)


def test_a_replaced_folder_keeps_its_node_and_withdraws_all_below_it(network: Network) -> None:
    network.files = {b"data/a/b/f": b"old"}
    [server] = network.start("a")
    folder, file = server.look_up(b"data/a"), server.look_up(b"data/a/b/f")
    network.files = {b"data/a/b/f": b"newer"}
    server.sources.names.forget({b"data/a"})
    server.system.withdraw({b"data/a"})
    assert kernel.forget_node(file) in server.notices
    assert server.look_up(b"data/a") == folder
    assert server.content(b"data/a/b/f") == b"newer"


@pytest.mark.parametrize("is_announced", [True, False])
def test_an_open_file_that_has_changed_gives_no_answer_and_fails_the_mount(
    network: Network, is_announced: bool
) -> None:
    network.files = {b"data/f": b"old"}
    [server] = network.start("a")
    node = server.open(b"data/f")
    network.files[b"data/f"] = b"newer"
    if is_announced:
        network.change(b"data/f", b"newer")
    assert not server.reports
    with pytest.raises(Unanswered):
        server.read(node, 0, 3)
    assert [type(report) for report in server.reports] == [Failed]


def test_an_open_file_does_not_go_on_with_another_content_of_its_size_and_time(network: Network) -> None:
    network.files = {b"data/f": b"old"}
    [server] = network.start("a")
    node = server.open(b"data/f")
    assert server.read(node, 0, 1) == b"o"
    network.change(b"data/f", b"new")
    with pytest.raises(Unanswered):
        server.read(node, 1, 2)
    assert [type(report) for report in server.reports] == [Failed]


def test_an_open_file_outlasts_a_new_version_of_the_same_state(network: Network) -> None:
    network.files = {b"data/f": b"young"}
    [server] = network.start("a")
    node = server.open(b"data/f")
    network.salt = b"unsettled"
    network.change(b"data/f", b"young")
    assert server.read(node, 0, 5) == b"young"
    assert not server.reports


def test_a_file_that_the_script_may_not_read_cannot_be_opened(network: Network) -> None:
    network.files = {b"data/f": b"secret"}
    network.forbidden = {b"data/f"}
    [server] = network.start("a")
    with pytest.raises(PermissionError):
        server.open(b"data/f")
    assert not server.reports


@pytest.mark.parametrize(
    ("op", "body"),
    [
        (Op.CREATE, bytes(16)),
        (Op.MKDIR, bytes(8)),
        (Op.UNLINK, b""),
        (Op.RENAME, bytes(8)),
        (Op.SYMLINK, b""),
    ],
)
def test_a_change_is_refused_and_reported_unless_it_is_bytecode(
    network: Network, op: Op, body: bytes
) -> None:
    [server] = network.start("a")
    for name in b"f", b"__pycache__":
        with pytest.raises(OSError, match="EROFS"):
            server.ask(op, ROOT, body + name + b"\0other\0")
    assert server.reports == [Written(b"data/f")]


def test_only_a_database_of_sqlite_can_be_opened_for_writing_and_not_written(network: Network) -> None:
    network.files = {b"data/array": b"numbers", b"data/db": b"SQLite format 3\0"}
    [server] = network.start("a")
    node = server.open(b"data/db", READ_AND_WRITE)
    assert not server.reports
    with pytest.raises(OSError, match="EROFS"):
        server.ask(Op.WRITE, node)
    for path, flags in (b"data/array", READ_AND_WRITE), (b"data/db", WRITE_ONLY):
        with pytest.raises(OSError, match="EROFS"):
            server.open(path, flags)
    assert server.reports == [Written(b"data/db"), Written(b"data/array"), Written(b"data/db")]


def test_only_a_signal_that_kills_interrupts_a_request(network: Network) -> None:
    network.files = {b"data/f": b"x"}
    network.is_client_silent = True
    [server] = network.start("a")
    with pytest.raises(Unanswered):
        server.look_up(b"data/f")
    waiting = server.last_unique
    server.system.take(Request(Op.INTERRUPT, waiting + 1, 0, 0, struct.pack("=Q", waiting)))
    assert not server.replies
    server.dying = server.system.waiting_threads()
    server.system.release_the_dying()
    network.is_client_silent = False
    network.settle()
    assert server.replies == {waiting: (b"", errno.EINTR)}


def test_a_forgotten_node_is_not_withdrawn(network: Network) -> None:
    network.files = {b"data/f": b"x"}
    [server] = network.start("a")
    node = server.look_up(b"data/f")
    server.look_up(b"data/f")
    server.system.take(Request(Op.BATCH_FORGET, 0, 0, 0, struct.pack("=I4xQQ", 1, node, 2)))
    network.change(b"data/f", b"y")
    assert not server.notices


def test_the_kernel_is_told_to_drop_the_oldest_files_unless_they_are_open(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.extensions.shares.peer.readonly.file_system.MAX_FILE_NODES", 2)
    network.files = {b"data/%d" % number: b"x" for number in range(4)}
    [server] = network.start("a")
    server.open(b"data/0")
    for path in network.files:
        server.look_up(path)
    assert server.notices == [kernel.forget_entry(ROOT, b"1")]


def test_a_folder_that_workers_need_of_their_host_has_a_mount_point(network: Network) -> None:
    network.files = {b"data/f": b"x"}
    network.exempt = (b"data/.envs/main",)
    [server] = network.start("a")
    assert server.listing(b"data/.envs/main") == [b".", b".."]
    assert server.listing(b"data")[2:] == [b"f"]


def test_an_open_file_is_withdrawn_when_a_lookup_finds_its_change_before_the_client_announces_it(
    network: Network,
) -> None:
    network.files = {b"data/f": b"old"}
    [server] = network.start("a")
    node = server.open(b"data/f")
    assert server.read(node, 0, 3) == b"old"
    network.files[b"data/f"] = b"newer"
    network.change(b"data/sibling", b"")  # the folder's names are asked for again
    assert server.look_up(b"data/f") != node
    network.change(b"data/f", b"newer")
    assert kernel.forget_node(node) in server.notices
    with pytest.raises(Unanswered):
        server.read(node, 0, 3)
    assert [type(report) for report in server.reports] == [Failed]


def test_access_denies_what_the_script_may_not_read_or_run(network: Network) -> None:
    network.files = {b"data/plain": b"x", b"data/secret": b"y"}
    network.forbidden = {b"data/secret"}
    [server] = network.start("a")

    def access(path: bytes, wanted: int) -> None:
        server.ask(Op.ACCESS, server.look_up(path), struct.pack("=I4x", wanted))

    access(b"data", os.R_OK | os.X_OK)
    access(b"data/plain", os.R_OK)
    access(b"data/secret", os.F_OK)
    for path, wanted in (b"data/plain", os.X_OK), (b"data/secret", os.R_OK):
        with pytest.raises(PermissionError):
            access(path, wanted)


def test_folders_that_were_listed_in_part_are_forgotten_too(
    network: Network, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.extensions.shares.peer.readonly.names.MAX_KNOWN_NAMES", PAGE_NODES)
    network.files = {b"data/%d/%05d" % (folder, n): b"" for folder in (1, 2) for n in range(PAGE_NODES + 1)}
    [server] = network.start("a")
    for folder in 1, 2:
        for number in range(MISSES_PER_PAGE + 1):
            server.look_up(b"data/%d/%05d" % (folder, number))
    assert network.sent_names == 2 * PAGE_NODES
    assert not server.sources.names.following(b"data/1/00000", 1)
    assert len(server.listing(b"data/1")) == 2 + PAGE_NODES + 1


def test_a_small_file_that_is_here_is_handed_over_at_its_first_opening_only(network: Network) -> None:
    network.files = {b"data/f": b"small"}
    [server] = network.start("a")
    server.content(b"data/f")
    server.open(b"data/f")  # a READ of the first opening might wait, with its page locked
    assert not server.stores
    [server] = network.start("a")
    node = server.open(b"data/f")
    server.open(b"data/f")
    assert server.stores == [kernel.store(node, b"small")]
