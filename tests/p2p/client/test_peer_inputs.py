"""`peers:` inputs at submission: whom the client asks, and which splits it makes of the answers."""

from __future__ import annotations

import gzip
import os
from pathlib import Path

import pytest

from mapreduce import Job
from mapreduce.engines.ring.replicas.environment_rules import MACHINE_META
from mapreduce.errors import InputError, UsageError
from mapreduce.packing.specs.spec import InputSplit, JobCode
from mapreduce.packing.specs.spec_building import DEFAULTS, spec_of
from mapreduce.records.inputs.names import is_on_peers, is_url
from mapreduce.records.inputs.remarks import Remarks
from mapreduce.records.readers import Csv
from membership.bounds import NodeId
from membership.features import said_of_us
from membership.view import Member, Status
from p2p.client.local_swarm import LocalSwarm
from p2p.client.sending.peer_inputs import Listed, PeerSources, _parsed, check_none_is_absent, chosen
from p2p.errors import NoPeerReached
from p2p.messages.own_files import MachineRow, OwnFileRow, OwnFilesAre

GIVEN = "peers:/logs/*"


def member(node: str, host: str, status: Status = Status.ALIVE) -> Member:
    return Member(NodeId(node), f"{host}:7700", status=status, meta=said_of_us())


def listed(node: str, host: str, *names: str, disk: str = "", size: int = 5, head: bytes = b"") -> Listed:
    rows = [
        OwnFileRow(
            path=f"/logs/{name}".encode(),
            size_bytes=size,
            inode=1,
            modified_ns=1,
            sample="ab",
            place=f"{disk or host} {name}".encode(),
            head=head,
        )
        for name in names
    ]
    return Listed(member(node, host), rows, OwnFilesAre(number=0, node=NodeId(node), host=host))


def splits(directory: Path, *listings: Listed, told: list[str] | None = None) -> tuple[InputSplit, ...]:
    job = Job(lambda line: [(line, 1)])
    inputs = PeerSources(None, str(directory), (told if told is not None else []).append)  # type: ignore[arg-type]
    sources = inputs.planned(inputs.sources(GIVEN, listings, Remarks()))
    code = JobCode(job=b"", files={}, file=None, digest="")
    spec = spec_of(job, code, sources, {**DEFAULTS, "split_bytes": 10_000})
    return inputs.pinned(job, spec).plan.steps[0].splits


def test_a_file_counts_once_for_each_machine_however_many_peers_run_there(tmp_path: Path) -> None:
    told: list[str] = []
    listings = listed("c", "m2", "a"), listed("a", "m1", "a"), listed("b", "m1", "a"), listed("d", "m3")
    found = splits(tmp_path, *listings, told=told)
    assert [(one.name, one.peers) for one in found] == [("m1:/logs/a", ("a", "b")), ("m2:/logs/a", ("c",))]
    assert told == [f"{GIVEN}: 2 files, 10 B, on m1, m2", f"warning: {GIVEN}: no file matches on m3"]


def test_machines_that_share_a_name_are_both_read_and_told_apart(tmp_path: Path) -> None:
    found = splits(tmp_path, listed("a", "m", "x", disk="1"), listed("b", "m", "x", disk="2"))
    assert [one.name for one in found] == ["m@a:/logs/x", "m@b:/logs/x"]


def test_small_files_share_a_task_only_within_a_machine(tmp_path: Path) -> None:
    names = [f"{number:03d}" for number in range(301)]
    found = splits(tmp_path, listed("a", "m1", *names), listed("b", "m2", *names))
    read = [(file.name, split.peers) for split in found for file in split.each]
    assert read == [
        (f"{host}:/logs/{name}", (node,)) for node, host in (("a", "m1"), ("b", "m2")) for name in names
    ]
    assert len(found) < 256


def test_a_file_is_split_unless_its_beginning_shows_that_it_is_compressed(tmp_path: Path) -> None:
    assert len(splits(tmp_path, listed("a", "m1", "x", size=30_000, head=b"text\n"))) == 3
    assert len(splits(tmp_path, listed("a", "m1", "x", size=30_000, head=gzip.compress(b"text\n")))) == 1


def test_no_match_anywhere_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(InputError, match="no file matches on m1, m2"):
        splits(tmp_path, listed("a", "m1"), listed("b", "m2"))


def test_a_named_host_must_be_up() -> None:
    members = [member("a", "m1"), member("b", "m2", Status.DEAD), member("c", "m1", Status.DEAD)]
    with pytest.raises(NoPeerReached, match=r"peer b on m2 is down.*'peers:m1:/logs/\*'"):
        chosen("peers:m1,m2:/logs/*", members)
    assert chosen("peers:m1:/logs/*", members) == members[:1]


def test_a_machine_that_any_peer_misses_stops_the_submission_unless_the_others_are_named() -> None:
    listings = [listed("a", "m1"), listed("c", "m3")]
    check_none_is_absent(GIVEN, listings)
    listings[1].machines.append(MachineRow(node=NodeId("b"), address="10.0.0.2:7700", host="m2"))
    with pytest.raises(NoPeerReached, match=r"peer b on m2 .*forget-absent.*'peers:m1,m3:/logs/\*'"):
        check_none_is_absent(GIVEN, listings)
    check_none_is_absent("peers:m1,m3:/logs/*", listings)


def test_a_name_that_an_absent_machine_shares_fails_and_the_advice_gives_addresses() -> None:
    here = Listed(Member(NodeId("a"), "10.0.0.1:7700", meta=((MACHINE_META, "3.11 pi"),)))
    here.machines.append(MachineRow(node=NodeId("b"), address="10.0.0.2:7700", host="pi"))
    with pytest.raises(NoPeerReached, match=r"'peers:10\.0\.0\.1:/x'"):
        check_none_is_absent("peers:pi:/x", [here])
    check_none_is_absent("peers:10.0.0.1:/x", [here])


@pytest.mark.parametrize(
    ("given", "complaint"),
    [
        ("peers:logs", "a whole path"),
        ("peers://m1/logs", "a whole path"),
        ("peers:m9:/x", "'m9'"),
    ],
)
def test_what_cannot_be_asked_is_refused_by_name(given: str, complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint):
        chosen(given, [member("a", "m1"), Member(NodeId("b"), "m2:7700")])


def test_three_slashes_mean_the_same_as_one() -> None:
    assert (is_on_peers("peers:///logs/*"), is_url("peers:///logs/*")) == (True, False)
    assert _parsed("peers:///logs/*") == _parsed("peers:/logs/*")


@pytest.mark.slow
def test_peers_read_their_files_once_in_splits_with_headers_and_compressed(
    shared_ring: LocalSwarm, tmp_path: Path
) -> None:
    def mapper(row: dict[str, str]) -> list[tuple[str, int]]:
        from mapreduce import task

        return [(task.input_path.rpartition("/")[2] + " " + task.input_path.partition(":")[0], int(row["n"]))]

    table = "n\n" + "".join(f"{number}\n" for number in range(5_000))
    (tmp_path / "a.csv").write_text(table)
    (tmp_path / "b.csv.gz").write_bytes(gzip.compress(table.encode()))
    job = Job(mapper, lambda key, values: [(key, sum(values))], reader=Csv(multiline=False))
    result = job.run(f"peers:{tmp_path}/*.csv*", on=shared_ring, split_bytes=5_000)
    host = os.uname().nodename
    assert dict(result) == {f"{name} {host}": sum(range(5_000)) for name in ("a.csv", "b.csv.gz")}
    assert result.report()["map_tasks"] > 2
