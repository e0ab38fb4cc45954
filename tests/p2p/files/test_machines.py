"""A machine belongs to the ring, however it left, until it is drained or forgotten."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce.engines.ring.replicas.environment_rules import MACHINE_META
from membership.bounds import NodeId
from membership.view import Member, Status, View
from p2p.files import machines
from p2p.files.absences import DRAINED, REPAIR_AFTER_META
from p2p.files.roster import Roster, answering
from p2p.messages.files import ForgetAbsent
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.peer.test_draining import Operator, ask


def peer(
    node: str, host: str, status: Status = Status.ALIVE, *, life: int = 1, wait: str = "", ip: str = ""
) -> Member:
    meta = [(MACHINE_META, f"3.11 {host}"), *([(REPAIR_AFTER_META, wait)] if wait else [])]
    return Member(NodeId(node), f"{ip or host}:7700", incarnation=life, status=status, meta=tuple(meta))


A, B = peer("a", "m1"), peer("b", "m2")


def having_seen(*views: list[Member], directory: Path | None = None) -> Roster:
    roster = Roster(directory and str(directory))
    for members in views:
        roster.follow(View.of(members))
    roster.save()
    return roster


def absent(*rosters: Roster, here: tuple[Member, ...] = (A,)) -> list[str]:
    rows = [row for roster in rosters for row in roster.machines.values()]
    return [row.node for row in machines.absent(rows, here)]


@pytest.mark.parametrize("wait", ["", "300"])
@pytest.mark.parametrize("status", [Status.LEFT, Status.DEAD])
def test_a_machine_is_absent_however_it_left_and_after_a_restart(
    tmp_path: Path, status: Status, wait: str
) -> None:
    views = [A, peer("b", "m2", wait=wait)], [A, peer("b", "m2", status, wait=wait)]
    assert absent(having_seen(*views, directory=tmp_path)) == ["b"]
    assert absent(having_seen([A], directory=tmp_path)) == ["b"]


def test_a_peer_that_joins_later_learns_of_a_dead_machine() -> None:
    assert absent(having_seen([A, peer("b", "m2", Status.DEAD)], [A])) == ["b"]


def test_a_forgotten_machine_stays_so_until_it_returns(tmp_path: Path) -> None:
    dead = [A, peer("b", "m2", Status.DEAD)]
    was_off = having_seen([A, B])
    roster = having_seen([A, B], dead, directory=tmp_path)
    assert roster.keep_only(answering(View.of(dead))) == {"b"}
    roster.save()
    forgot = having_seen(dead, directory=tmp_path)
    assert absent(forgot, was_off) == absent(was_off, forgot) == []
    saw_it_return = having_seen([A, peer("b", "m2", life=2)], [A], directory=tmp_path)
    assert absent(saw_it_return, forgot) == ["b"]


def test_a_new_peer_on_the_same_machine_replaces_an_absent_one_and_may_be_drained() -> None:
    old, new = peer("b", "m2", Status.LEFT), peer("new", "m2")
    assert absent(having_seen([A, B], [A, old, new]), here=(A, new)) == []
    assert set(having_seen([A, B], [A, new]).machines) == {"a", "new"}
    drained = peer("new", "m2", Status.LEFT, life=2, wait=DRAINED)
    assert absent(having_seen([A, B], [A, old, new], [A, old, drained], [A])) == []


@pytest.mark.parametrize("heir", [peer("c", "m3", ip="m2"), peer("c", "m2", ip="10.0.0.9")])
def test_a_peer_with_only_its_address_or_only_its_name_replaces_no_machine(heir: Member) -> None:
    assert absent(having_seen([A, B], [A, heir]), here=(A, heir)) == ["b"]


def test_the_roster_of_an_earlier_release_names_its_machines(tmp_path: Path) -> None:
    (tmp_path / "roster.json").write_text('{"format": 1, "peers": [["b", "m2:7700", "m2"]]}')
    assert absent(having_seen([A], directory=tmp_path)) == ["b"]


def test_released_rows_are_dropped_first(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machines, "MAX_ROWS", 2)
    assert absent(having_seen([B], [A, peer("c", "m3", Status.LEFT, wait=DRAINED)])) == ["b"]


def test_peers_without_a_wait_are_released_by_a_drain_or_an_operator(ring: MemorySwarm) -> None:
    def expected() -> set[str]:
        rows = ring.nodes["a"].engine.parts.ring_files.shortfalls.machines()
        return {row.node for row in rows if not row.is_released}

    ring.start(*"abcd")
    Operator(ring).ask(ring.nodes["a"], ask("d"))
    assert ring.run(20, lambda: ring.nodes["d"].peer.has_left)
    ring.run(2)
    ring.leave("c")
    ring.run(2)
    assert expected() == set("abc")
    Operator(ring).ask(ring.nodes["b"], ForgetAbsent(number=1))
    ring.run(1)
    assert expected() == set("ab")
