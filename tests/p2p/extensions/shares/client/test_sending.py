"""A `submit` sends the shared files although the script goes on changing them."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pytest

from mapreduce.errors import ShareFailed
from p2p.extensions.shares.client.folders import Folders
from p2p.extensions.shares.client.manifest import MAX_INLINE_BYTES
from p2p.extensions.shares.client.ring_share import UNASKED_BYTES
from tools.checks.shares.operations import Operation, perform
from tools.checks.shares.played_ring import played_ring
from tools.checks.shares.programs import Submit


@pytest.fixture
def ring(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    with played_ring(0) as ring:
        yield ring


def remove_a_file_in_each_upload(ring, count: int) -> None:
    def upload(blobs):
        paths.pop().unlink()
        plain_upload(blobs)

    Path("out").mkdir()
    paths = [Path(f"out/{number}") for number in range(count)]
    for number, path in enumerate(paths):
        path.write_bytes(bytes([number]) * (MAX_INLINE_BYTES + 1))
    plain_upload = ring.upload
    ring.upload = upload


def test_a_busy_pool_takes_calls_while_a_loop_removes_its_results(ring):
    with ring.pool() as submit:
        submit(Submit("first", ()))
        remove_a_file_in_each_upload(ring, 10)
        assert submit(Submit("second", ()))() == []


def test_an_idle_pool_soon_refuses_files_that_keep_changing(ring):
    remove_a_file_in_each_upload(ring, 10)
    with pytest.raises(ShareFailed, match="has changed while it was sent"), ring.pool() as submit:
        submit(Submit("first", ()))


@pytest.mark.usefixtures("as_command")
def test_a_script_that_ignores_a_peer_without_room_ends_with_the_next_command(ring, monkeypatch):
    monkeypatch.setattr(Folders, "ask_room", lambda _: {"small": UNASKED_BYTES})
    Path("out").mkdir()
    Path("out/large").write_bytes(bytes(2 * UNASKED_BYTES))
    ending = "small has room for 1.0 MiB; .*; run: rr --readonly out x.py$"
    with pytest.raises(ShareFailed, match=ending), ring.pool() as submit, suppress(ShareFailed):
        submit(Submit("first", ()))


@pytest.mark.slow
def test_after_an_edit_kept_folders_get_only_its_bucket_and_a_new_peer_gets_the_rest(ring):
    def upload(blobs):
        sizes.extend(blob.path.size_bytes for blob in blobs)
        plain_upload(blobs)

    def is_seen_everywhere(submit) -> bool:
        survey = Operation("list", "out")
        results = [submit(Submit("survey", (survey,))) for _ in range(6)]
        return all(result() == [perform(survey)] for result in results)

    Path("out").mkdir()
    for number in range(20):
        Path(f"out/{number}").write_text(f"{number:<1000}")
    with ring.pool() as submit:
        assert is_seen_everywhere(submit)
    ring.end_process()
    Path("out/7").write_text("edited")
    sizes = []
    plain_upload = ring.upload
    ring.upload = upload
    with ring.pool() as submit:
        assert is_seen_everywhere(submit)
        assert sizes == [len("edited")]
        for peer in list(ring.peers):
            ring.replace(peer)
        assert is_seen_everywhere(submit)
