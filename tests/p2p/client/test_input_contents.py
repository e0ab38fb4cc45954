"""A repeated id compares what the inputs hold, and not when or where they were written."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import fsspec
import pytest

from mapreduce import Job
from mapreduce.packing.specs.spec import SideInput
from mapreduce.records.inputs.remote import content_tag
from mapreduce.records.inputs.split_planning import InputSource, expand
from p2p.client.local_swarm import LocalSwarm
from p2p.client.sending.input_contents import contents_digest
from p2p.client.sending.submit_client import SubmissionRefused
from p2p.client.swarm import Swarm


def source(path: str, name: str, version: str = "") -> InputSource:
    return InputSource(path=path, name=name, size_bytes=4, splittable=True, version=version)


def digests_of(write: Callable[[bytes], object], given: str) -> list[str]:
    found = []
    for content in (b"old\n", b"old\n", b"new\n"):
        write(content)
        found.append(contents_digest(expand([given]), (), {}))
    return found


def test_a_local_file_counts_by_its_content(tmp_path: Path) -> None:
    def check_out(content: bytes) -> None:
        (tmp_path / "fresh").write_bytes(content)
        os.replace(tmp_path / "fresh", tmp_path / "in")

    first, again, changed = digests_of(check_out, str(tmp_path / "in"))
    assert first == again != changed


def test_a_url_whose_version_is_only_a_time_is_read() -> None:
    files = fsspec.filesystem("memory")
    first, again, changed = digests_of(lambda data: files.pipe("/chosen/in", data), "memory://chosen/in")
    files.rm("/chosen", recursive=True)
    assert first == again != changed


@pytest.mark.parametrize(
    ("version", "tag"),
    [
        ("4 ETag abc", "abc"),
        ("4 mtime 17.5", ""),
        ("4  ", ""),
        ("", ""),
        ('|"abc"', '"abc"'),
        ('4 Mon, 01 Jan 2024 00:00:00 GMT|"abc"', '"abc"'),
        ("4 Mon, 01 Jan 2024 00:00:00 GMT|", ""),
    ],
)
def test_no_time_is_taken_for_a_tag(version: str, tag: str) -> None:
    assert content_tag(version) == tag


def test_a_url_with_a_tag_is_not_read() -> None:
    def digest(version: str) -> str:
        url = "memory://absent"
        return contents_digest([source(url, url, version)], (), {})

    assert digest("4 ETag a") == digest("4 ETag a") != digest("4 ETag b")


def test_files_on_peers_count_by_their_digests_and_blobs_by_their_names() -> None:
    def of_input(path: str, digest: str) -> str:
        return contents_digest([source(path, "ring:in")], (), {path: digest})

    def of_side_file(path: str, **on_peers: str) -> str:
        return contents_digest([], [SideInput(name="model", path=path)], on_peers)

    assert of_input("put1", "old") == of_input("put2", "old") != of_input("put1", "new")
    assert of_side_file("put1", put1="old") == of_side_file("put2", put2="old")
    assert of_side_file("blob1") != of_side_file("blob2")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["local", "ring", "output", "peers", "items", "lines", "side folder"])
def test_a_repeated_id_finds_its_job_only_with_equal_contents(
    shared_ring: LocalSwarm, tmp_path: Path, kind: str
) -> None:
    chosen = os.urandom(16).hex()
    path = tmp_path / "data" / "in"
    path.parent.mkdir()

    def submit(word: str) -> tuple[str, ...]:
        path.unlink(missing_ok=True)
        path.write_text(f"{word}\n")
        given: dict[str, Any] = {}
        inputs = {"local": [str(path)], "peers": [f"peers:{path}"]}.get(kind, [])
        if kind == "ring":
            ring.put(path, chosen, replaces=True)
            inputs = [f"ring:{chosen}"]
        elif kind == "output":
            inputs = [f"ring:{chosen}"]
            Job(lambda line: [(line, 1)]).run(lines=[word], output=inputs[0], overwrite=True, on=ring)
        elif kind == "items":
            given = {"records": [word * 2_000_000]}
        elif kind == "lines":
            given = {"lines": [word]}
        elif kind == "side folder":
            given = {"lines": ["x"]}
        sides = {"data": str(path.parent)} if kind == "side folder" else {}
        handle = ring.submit(
            Job(lambda row: [(len(row), 1)], side_files=sides), *inputs, job_id=chosen, **given
        )
        handle.wait()
        return tuple(handle.warnings)

    with Swarm(shared_ring.peers[0], keys=shared_ring.keys_directory) as ring:
        submit("old")
        assert submit("old") == ()
        with pytest.raises(SubmissionRefused, match="its input differs"):
            submit("new")
