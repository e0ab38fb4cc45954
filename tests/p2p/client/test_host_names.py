"""Messages name hosts, and say which hosts of `up` are missing."""

from __future__ import annotations

import io
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

from mapreduce.reports.report.progress import Reporter
from mapreduce.system import peer_names
from mapreduce.system.warning_lines import forget_warnings
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.cli import cli
from p2p.client.drain import member_of
from p2p.client.host_names import hear_of, missing_text, names_of, without_repeats
from p2p.client.local_peers import LocalPeers
from p2p.errors import PeerError
from p2p.transport import saved_ring
from p2p.transport.saved_ring import SavedHost, SavedRing


@pytest.fixture(autouse=True)
def _fresh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer_names, "_names", {})
    monkeypatch.setattr(saved_ring, "in_use", set())
    monkeypatch.setattr(saved_ring, "_origins", {})
    monkeypatch.setattr(saved_ring, "_defaults", {})
    forget_warnings()


def member(digit: int, address: str, host: str = "", status: Status = Status.ALIVE) -> Member:
    return Member(NodeId(f"{digit}a" * 8), address, status=status, meta=(("machine", f"3.11 {host}"),))


def save(directory: Path, **addresses: str) -> None:
    hosts = [SavedHost(name=name, address=one, is_up=name != "stopped") for name, one in addresses.items()]
    saved_ring.store(SavedRing(hosts=hosts), directory)
    saved_ring.in_use.add(directory)


def test_a_peer_has_the_name_that_up_was_given_or_else_one_that_tells_it_apart(tmp_path: Path) -> None:
    save(tmp_path, gpu="10.0.0.1:7700")
    places = [("10.0.0.1:7700", "node17"), ("10.0.0.2:1", "b"), ("10.0.0.3:1", "c"), ("10.0.0.3:3", "c")]
    places += [("10.0.0.4:1", "gpu"), ("127.0.0.1:1", "here"), ("10.0.0.5:1", "")]
    names = names_of([member(digit, *place) for digit, place in enumerate(places)])
    assert list(names.values()) == ["gpu", "b", "10.0.0.3:1", "10.0.0.3:3", "10.0.0.4:1"]


def test_errors_and_messages_name_hosts_but_paths_and_job_ids_stay() -> None:
    members = [member(1, "10.0.0.1:1", "m1"), member(2, "10.0.0.2:1", "m2")]
    hear_of(members)
    one, shown = members[0].id, io.StringIO()
    assert str(PeerError(f"failed on {one}: see {one[:8]}.")) == "failed on m1: see m1."
    Reporter(shown).message(f"{one} leads job {one[:12]} in /data/{one}")
    assert shown.getvalue() == f"m1 leads job {one[:12]} in /data/{one}\n"
    assert member_of(members, "m2") is members[1]


@pytest.mark.parametrize(("wanted", "place"), [("m1", 0), ("10.0.0.1", 0), ("gpu", 0), ("10.0.0.2", 1)])
def test_a_peer_is_found_by_the_host_or_ip_that_members_shows(
    tmp_path: Path, wanted: str, place: int
) -> None:
    save(tmp_path, gpu="10.0.0.1:1")
    members = [member(1, "10.0.0.1:1", "m1"), member(2, "10.0.0.2:1", "gpu")]
    hear_of(members)
    assert member_of(members, wanted) is members[place]


def test_only_hosts_of_this_ring_that_should_run_are_missing(tmp_path: Path) -> None:
    save(tmp_path, m1="10.0.0.1:1", dead="10.0.0.2:1", forgotten="10.0.0.3:1", stopped="10.0.0.4:1")
    members = [member(1, "10.0.0.1:1"), member(2, "10.0.0.2:1", status=Status.DEAD)]
    assert missing_text(members).startswith("the ring lacks dead, forgotten (2 of 3 hosts)")
    assert missing_text([member(3, "10.9.9.9:1")]) == ""
    save(tmp_path, m1="10.0.0.1:1")
    assert missing_text(members) == ""


def test_a_host_is_not_missed_while_up_restarts_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    save(tmp_path, m1="10.0.0.1:1", m2="10.0.0.2:1")
    with saved_ring.locked(tmp_path):
        hear_of([member(1, "10.0.0.1:1")])
    assert not capsys.readouterr().err
    hear_of([member(1, "10.0.0.1:1")])
    assert "lacks m2" in capsys.readouterr().err


def test_peers_warn_of_an_absence_only_if_the_list_of_hosts_does_not_explain_it(tmp_path: Path) -> None:
    warnings = ["a disk is full", "start the others"]
    save(tmp_path, m1="10.0.0.1:1", m2="10.0.0.2:1")
    assert without_repeats(warnings, warnings[1], [member(1, "10.0.0.1:1")]) == ["a disk is full"]
    save(tmp_path, m1="10.0.0.1:1")
    assert without_repeats(warnings, warnings[1], [member(1, "10.0.0.1:1")]) == warnings


@pytest.mark.slow
def test_commands_on_a_ring_of_up_take_and_show_hosts(
    local: LocalPeers, keys_directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    save(keys_directory, m1=local.peers[0].address, m2="127.0.0.1:1")
    saved_ring.in_use.clear()
    monkeypatch.delenv("RINGREDUCE_PEER", raising=False)

    def run(*words: str) -> tuple[str, str]:
        forget_warnings()
        result = CliRunner().invoke(cli, [*words, "--keys", str(keys_directory)])
        assert result.exit_code == 0, result.output
        return result.stdout, result.stderr

    assert run("jobs")[1].count("warning: the ring lacks m2 (1 of 2 hosts)") == 1
    assert run("why", "m1")[0].startswith(f"m1 at {local.peers[0].address} is alive")
    assert run("health")[0].startswith("ok: peer m1,")
    told = json.loads(run("health", "--format=json")[0])
    assert (told["id"], "lacks m2" in told["warnings"][0]) == (local.peers[0].id, True)
