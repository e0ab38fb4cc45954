"""Peers write a result to ring files or a URL, and the client only publishes it."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace
from ringreduce import Job, LocalSwarm, Pairs

from mapreduce.errors import InputError, OutputError
from mapreduce.records.inputs.remarks import JOURNAL
from mapreduce.records.outputs.staging import Staging
from mapreduce.records.outputs.styles import Style
from p2p.client.receiving import direct_outputs
from p2p.client.results import SwarmResult
from p2p.messages.deliveries import Deliver, DeliveredPart, DeliveryIs
from p2p.messages.jobs import PartRow
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture

COUNT = Job(lambda line: [(int(line) % 7, 1)], lambda key, ones: [(key, sum(ones))])
LINES = [str(number) for number in range(50)]


class FakePeers:
    """Peers a, b and c, of which `failing` cannot write."""

    def __init__(self, *failing: str) -> None:
        self.failing = failing
        self.asked: list[dict[str, tuple[int, ...]]] = []
        self.ids: list[str] = []

    def peers(self) -> list[str]:
        return ["a", "b", "c"]

    def run(self, requests: dict[str, Deliver]) -> dict[str, DeliveryIs]:
        self.asked.append({address: request.parts for address, request in requests.items()})
        self.ids += [request.delivery for request in requests.values()]
        return {
            address: DeliveryIs(
                number=0,
                is_over=True,
                error="denied" * (address in self.failing),
                parts=tuple(DeliveredPart(size_bytes=5) for _ in request.parts),
            )
            for address, request in requests.items()
        }


def staged_by(peers: Any, told: list[str]) -> list[int]:
    rows = [
        PartRow(part=part, stage=1, attempt=1, digest=b"", size_bytes=5, holders=("old", "a", "b"))
        for part in range(2)
    ]
    staging = Staging("s3://b/out", "folder", "token")
    return sorted(direct_outputs.stage_on_peers(peers, "0" * 32, rows, staging, Style(), told.append))


def test_holders_share_the_parts_and_a_failed_peer_is_replaced() -> None:
    peers, told = FakePeers("a"), []
    assert (staged_by(peers, told), told) == ([0, 1], [])
    assert peers.asked == [{"a": (0,), "b": (1,)}, {"b": (0,)}]
    assert len(set(peers.ids)) == 3


def test_parts_that_no_peer_can_write_are_left_to_the_client() -> None:
    told: list[str] = []
    assert staged_by(FakePeers("a", "b", "c"), told) == []
    assert told == [
        "warning: the peers cannot write 10 B to s3://b/out, so this machine does (peer c: denied)"
    ]


# -- real peers ---------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def swarm(shared_ring: LocalSwarm) -> LocalSwarm:
    return shared_ring


@pytest.fixture
def no_fetching(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SwarmResult, "_fetch", lambda *_: pytest.fail("a part came to the client"))


def expected(directory: Path, **options: Any) -> dict[str, bytes]:
    COUNT.run(lines=LINES, output=directory, overwrite=True, inline=True, **options)
    return {path.name: path.read_bytes() for path in directory.iterdir()}


def on_ring(swarm: LocalSwarm, name: str) -> dict[str, bytes | None]:
    return {row.name.removeprefix(name): swarm.get(row.name) for row in swarm.ls(name)}


@pytest.mark.slow
@pytest.mark.usefixtures("no_fetching")
def test_a_ring_output_is_written_replaced_and_read(swarm: LocalSwarm, tmp_path: Path) -> None:
    assert COUNT.run(lines=LINES, partitions=9, output="ring:a/out", on=swarm).output == "ring:a/out"
    assert on_ring(swarm, "a/out/") == expected(tmp_path, partitions=9)
    with pytest.raises(OutputError, match="ring:a/out: is not empty"):
        COUNT.run(lines=LINES, output="ring:a/out", on=swarm)
    again = Job(lambda key, value: [(key, value)], reader=Pairs())
    assert swarm.submit(again, "ring:a/out").result().report()["output_records"] == 7
    COUNT.run(lines=LINES, by_key=True, output="ring:a/out/", overwrite=True, on=swarm)
    assert on_ring(swarm, "a/out/") == expected(tmp_path, by_key=True)
    swarm.put(__file__, "a/empty/_SUCCESS")
    with pytest.raises(InputError, match="the directory has no files to read"):
        COUNT.run("ring:a/empty", on=swarm)


@pytest.mark.slow
def test_other_ring_files_are_not_replaced_and_half_an_output_is_not_read(
    swarm: LocalSwarm, tmp_path: Path
) -> None:
    swarm.put(__file__, "b/part-00000")
    for output, reason in (("b", "no job has written"), ("b/part-00000", "is a file"), ("", "it is empty")):
        with pytest.raises(OutputError, match=reason):
            COUNT.run(lines=LINES, output=f"ring:{output}", overwrite=True, on=swarm)
    swarm.put(__file__, f"b/{JOURNAL}")
    for given in ("ring:b", "ring:b/", "ring:b/part-*"):
        with pytest.raises(InputError, match="b: is incomplete"):
            COUNT.run(given, on=swarm)
    with pytest.raises(InputError, match="b: is incomplete"):
        swarm.get("b/", tmp_path)


@pytest.mark.slow
def test_a_peer_writes_the_ring_output_of_a_detached_job(swarm: LocalSwarm, tmp_path: Path) -> None:
    from p2p.transport.keys import Token

    with swarm.client() as client:
        variables = {"RINGREDUCE_TOKEN": Token(client.keys).to_text(), "RINGREDUCE_PEER": client.addresses[0]}
    (tmp_path / "in").write_text("b a b\n")
    command = [sys.executable, "-m", "p2p", "submit", "wordcount", str(tmp_path / "in"), "--detach"]
    command += ["--ttl", "1"]  # over before the keepers begin
    subprocess.run([*command, "-o", "ring:c"], env=os.environ | variables, check=True, capture_output=True)
    deadline = time.monotonic() + 120
    while [row.name for row in swarm.ls("c/")] != ["c/_SUCCESS", "c/part-00000"]:
        assert time.monotonic() < deadline
        time.sleep(0.1)
    assert swarm.get("c/part-00000") == b"a\t1\nb\t2\n"


@pytest.mark.slow
def test_a_detached_delivery_that_comes_late_leaves_a_later_output_alone(
    swarm: LocalSwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    earlier = swarm.submit(
        COUNT, lines=["1"], partitions=1, output="ring:late", overwrite=True, job_id="d" * 32
    )
    earlier.wait()
    COUNT.run(lines=["2"], partitions=1, output="ring:late", overwrite=True, on=swarm)
    publish = direct_outputs._publish_on_peer
    monkeypatch.setattr(  # so that its end is awaited
        direct_outputs,
        "_publish_on_peer",
        lambda client, one: publish(client, replace(one, is_detached=False)),
    )
    direct_outputs.detach_output(earlier, "ring:late", overwrite=True)
    assert swarm.get("late/part-00000") == b"2\t1\n"


@pytest.mark.slow
@pytest.mark.usefixtures("no_fetching")
def test_peers_that_reach_a_url_upload_the_parts(bucket: Any, tmp_path: Path) -> None:
    with LocalSwarm(peers=1, slots=1) as peers:
        COUNT.run(lines=LINES, partitions=3, output="s3://bkt/out", on=peers)
    found = {name.removeprefix("bkt/out/"): data for name, data in bucket.objects.items() if name != "bkt"}
    assert found == expected(tmp_path, partitions=3)


@pytest.mark.slow
def test_a_result_of_pairs_is_saved_as_text(swarm: LocalSwarm, tmp_path: Path) -> None:
    swarm.submit(COUNT, lines=LINES, out_format="").result().save("ring:d")
    assert on_ring(swarm, "d/") == expected(tmp_path)


@pytest.mark.slow
@pytest.mark.usefixtures("no_fetching")
@pytest.mark.parametrize("stored_as", ["text", ""])
def test_many_small_parts_beside_a_large_one_each_get_their_own_bytes(
    swarm: LocalSwarm, tmp_path: Path, stored_as: str
) -> None:
    job = Job(lambda line: [(line, "x" * (2 << 20) if line == "7" else line)], lambda key, one: [(key, *one)])
    job.run(lines=LINES, partitions=40, output=tmp_path, overwrite=True, inline=True)
    swarm.submit(job, lines=LINES, partitions=40, out_format=stored_as).result().save(f"ring:many{stored_as}")
    assert on_ring(swarm, f"many{stored_as}/") == {one.name: one.read_bytes() for one in tmp_path.iterdir()}


@pytest.mark.slow
def test_an_output_that_is_too_large_for_one_entry_is_published_file_by_file(
    swarm: LocalSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    COUNT.run(lines=LINES, partitions=2, output="ring:e", on=swarm)
    monkeypatch.setattr("p2p.files.outputs.MAX_LIST_BYTES", 0)
    told: list[str] = []
    COUNT.run(lines=LINES, partitions=1, output="ring:e", overwrite=True, on=swarm, on_message=told.append)
    assert any("published one by one" in line for line in told)
    assert on_ring(swarm, "e/") == expected(tmp_path, partitions=1)
    swarm.rm("e/")
    assert swarm.ls("e/") == []
