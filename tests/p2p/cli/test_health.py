"""`ringreduce health` tells a probe whether a peer is ready."""

from __future__ import annotations

import json
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner, Result

from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
from membership.bounds import NodeId
from membership.view import Member
from p2p.cli.health import health, own_problems
from p2p.cli.options import Where
from p2p.client.local_peers import LocalPeers
from p2p.messages.questions import MembersAre


@pytest.mark.slow
def test_the_exit_code_follows_the_peer(ringreduce: Any, keys_directory: Path) -> None:
    with LocalPeers(options=["--keys", str(keys_directory)], quiet=True) as local:
        (peer,) = local.start(1)
        ask = ("health", "--peer", peer.address, "--timeout", "20")
        ready, lonely = ringreduce(*ask), ringreduce(*ask, "--min-peers", "2", "--format", "json")
    assert (ready.returncode, ready.stdout) == (0, f"ok: peer {peer.id}, 1 in the ring\n")
    assert lonely.returncode == 3
    assert json.loads(lonely.stdout)["problems"] == ["its ring has 1 of 2 required peers"]
    assert ringreduce(*ask, "--live", "--timeout", "0.1").returncode == 3


@pytest.mark.slow
def test_health_and_ls_say_how_long_copies_wait_for_a_stopped_peer(
    ringreduce: Any, keys_directory: Path, tmp_path: Path
) -> None:
    options = ["--keys", str(keys_directory), "--repair-after", "36000"]
    with LocalPeers(data=tmp_path / "peers", options=options, quiet=True) as local:
        staying, leaving = local.start(2)
        assert ringreduce("put", __file__, "x", "--peer", staying.address).returncode == 0
        leaving.process.terminate()
        leaving.process.wait(30)
        checked, listing = (ringreduce(name, "--peer", staying.address) for name in ("health", "ls"))
    assert (checked.returncode, listing.returncode) == (0, 0)
    assert "1/2" in listing.stdout
    for told in (checked.stderr, listing.stderr):
        assert f"copies on peer {leaving.id}" in told
        assert "about 10.0 h left" in told


@pytest.mark.parametrize(
    ("mark", "cut_off", "problems"),
    [
        (FULL, "", []),
        (DRAINING, "", ["it is draining"]),
        (FAILING, "another version", ["its disk is failing", "another version"]),
    ],
)
def test_only_some_marks_make_a_peer_unready(mark: str, cut_off: str, problems: list[str]) -> None:
    me = SimpleNamespace(id="a", status=SimpleNamespace(in_ring=True), meta=[(mark, "")])
    assert own_problems(SimpleNamespace(me="a", members=[me], cut_off=cut_off)) == problems


@pytest.mark.parametrize("format", ["text", "json"])
def test_full_and_failing_peers_are_named_on_standard_error_alone(
    format: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def told(*metas: tuple[tuple[str, str], ...]) -> Result:
        members = tuple(
            Member(NodeId(f"n{n}"), f"h:{n}", meta=meta) for n, meta in enumerate([(), (), *metas])
        )
        answer = MembersAre(
            number=0,
            me=members[0].id,
            cluster="c",
            members=members,
            counters={},
            health=0,
            ring_digest=b"",
            refused={},
        )
        client = SimpleNamespace(ask_shortfall=lambda: answer)
        monkeypatch.setattr(Where, "ring_client", lambda _self: nullcontext(client))
        return CliRunner().invoke(health, ["--format", format])

    sound, marked = told((), ()), told(((FULL, "1"),), ((FAILING, "Read-only file system"),))
    assert (marked.exit_code, marked.stdout, sound.stderr) == (0, sound.stdout, "")
    assert "n2 has a nearly full disk" in marked.stderr
    assert "n3 cannot write to its disk (Read-only file system)" in marked.stderr
