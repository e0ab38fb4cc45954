"""Names stay right while peers are behind, away, cut off or lost."""

from __future__ import annotations

import errno
from typing import Any

import pytest
from msgspec.structs import replace

from p2p.files.catalogue import REMOVAL_KEPT_S
from p2p.files.history import CONFLICTS
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.keys import DISK_META
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.ring_puts import entry_of, put

WEEKS_S = 3 * REMOVAL_KEPT_S


def ask(ring: MemorySwarm, at: str, question: Any) -> Any:
    """Ask as a client does: again while the peer is catching up."""
    for _ in range(30):
        answer = Asker(ring).ask(ring.nodes[at], question)
        if not answer.is_behind:
            return answer
    raise AssertionError(f"{at} stays behind")


def name(ring: MemorySwarm, at: str, file: str, called: str = "x", *, replaces: bool = True) -> str:
    """Name an empty file; return why not."""
    entry = entry_of(called, b"", file * 40, 1)
    return str(ask(ring, at, f.NameFile(number=1, entry=entry, replaces=replaces, patience_s=2.0)).reason)


def remove(ring: MemorySwarm, at: str, file: str, called: str = "x") -> str:
    entry = Entry(name=called, version=0, file=file * 40, is_removal=True, expires_at_s=REMOVAL_KEPT_S)
    return str(ask(ring, at, f.NameFile(number=1, entry=entry, replaces=True, patience_s=2.0)).reason)


def read(ring: MemorySwarm, at: str, called: str = "x") -> str:
    """Return the first digit of a name's file, "" if it has none, or why the peer does not say."""
    answer = ask(ring, at, f.AskFile(number=1, name=called, patience_s=2.0))
    return str(answer.reason) or (answer.entry.file[0] if answer.entry else "")


def listed(ring: MemorySwarm, at: str) -> list[str]:
    answer = ask(ring, at, f.AskFiles(number=1, prefix="", after="", patience_s=2.0))
    assert not answer.reason
    return [row.name for row in answer.rows]


def start(ring: MemorySwarm, names: str) -> None:
    ring.start(*names)
    settle(ring)


def settle(ring: MemorySwarm) -> None:
    def is_settled() -> bool:
        lists = {node.engine.parts.ring_files.confirming.voters.own for node in ring.nodes.values()}
        return [one.nodes for one in lists] == [tuple(sorted(ring.nodes))]

    assert ring.run(20, is_settled)


def restart(ring: MemorySwarm, names: str) -> None:
    for one in names:
        ring.add(one, [node.end.address for node in ring.nodes.values()])


def stop(ring: MemorySwarm, one: str) -> None:
    """Shut a peer down gracefully, and keep its disk."""
    peer = ring.nodes[one].peer
    assert ring.run(30, lambda: peer.leave(ring.now) or peer.has_left)
    ring.crash(one)


def cut_off(ring: MemorySwarm, one: str) -> None:
    for other in ring.nodes.keys() - {one}:
        ring.network.cut(ring.nodes[one].end.address, ring.nodes[other].end.address)


def kill_in_sight_of(ring: MemorySwarm, survivor: str) -> None:
    swim = ring.nodes[survivor].peer.swim
    for node in [node for node in ring.nodes.values() if node.id != survivor]:
        ring.crash(node.id)
        swim.hung_up(node.id, ring.now)
        swim.refused(node.end.address, ring.now)


def weeks_pass(ring: MemorySwarm) -> None:
    """All peers are off meanwhile. Afterwards those that ran have forgotten all removals."""
    up = "".join(ring.nodes)
    for one in up:
        ring.crash(one)
    ring.clock_errors_s = dict.fromkeys("abcde", WEEKS_S)
    restart(ring, up)
    ring.run(40)


# -- reads ----------------------------------------------------------------------------------------------


def test_a_peer_that_missed_a_put_fetches_it_before_it_answers(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == name(ring, "a", "2", "y") == ""
    ring.run(0.5)
    catalogue = ring.nodes["c"].engine.parts.ring_files.catalogue
    catalogue.forget("x")
    assert read(ring, "c") == "1"
    catalogue.forget("y")
    assert listed(ring, "c") == ["x", "y"]


def test_a_new_peer_lists_all_names_however_long_it_takes_to_learn_them(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(u, "NAMES_AT_A_TIME", 1)
    monkeypatch.setattr("p2p.files.catching_up.LONGEST_S", 1.0)
    ring.start("a")
    names = [f"n{number:02}" for number in range(40)]
    for called in names:
        assert name(ring, "a", "1", called) == ""
    restart(ring, "b")
    assert listed(ring, "b") == names


def test_a_peer_that_is_cut_off_from_the_majority_neither_reads_nor_names(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    cut_off(ring, "c")
    assert name(ring, "a", "2") == ""
    assert (read(ring, "c"), name(ring, "c", "3")) == ("quorum", "quorum")
    ring.network.mend()
    settle(ring)
    assert read(ring, "c") == "2"


@pytest.mark.parametrize(("paused_s", "found"), [(0.0, "1"), (3.0, "quorum")])
def test_the_last_peer_serves_reads_if_it_saw_the_others_being_killed(
    ring: MemorySwarm, paused_s: float, found: str
) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    ring.run(0.5)
    ring.now += paused_s
    kill_in_sight_of(ring, "c")
    assert (read(ring, "c"), name(ring, "c", "2")) == (found, "quorum")


def test_the_last_peer_does_not_serve_a_name_whose_put_it_saw_begin_but_not_end(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == name(ring, "a", "2", "y") == ""
    ring.run(0.5)
    monkeypatch.setattr(ring.nodes["c"].engine.parts.ring_files, "_on_entry", lambda *_: None)
    assert name(ring, "a", "3") == ""
    kill_in_sight_of(ring, "c")
    assert (read(ring, "c", "y"), read(ring, "c")) == ("2", "quorum")
    assert ask(ring, "c", f.AskFiles(number=1, prefix="", after="", patience_s=2.0)).reason == "quorum"


def test_the_last_peer_serves_nothing_if_its_disk_has_refused_a_name(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    ring.run(0.5)
    full = OSError(errno.ENOSPC, "No space left on device")
    names = ring.nodes["c"].engine.parts.ring_files._writing._names
    monkeypatch.setattr(names, "save_all", lambda entries: {entry.name: full for entry in entries})
    assert name(ring, "a", "2") == ""
    ring.run(20)
    kill_in_sight_of(ring, "c")
    assert read(ring, "c") == "quorum"


def test_the_last_peer_looks_for_the_others_after_a_pause_before_it_serves_reads(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    ring.run(0.5)
    kill_in_sight_of(ring, "c")
    ring.run(20)
    ring.now += 60.0  # in which the others may have returned
    assert Asker(ring).ask(ring.nodes["c"], f.AskFile(number=1, name="x", patience_s=2.0)).is_behind
    assert read(ring, "c") == "1"


def test_a_peer_that_cannot_store_what_it_missed_says_so(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    start(ring, "abc")
    full = OSError(errno.ENOSPC, "No space left on device")
    names = ring.nodes["c"].engine.parts.ring_files._writing._names
    monkeypatch.setattr(names, "save_all", lambda entries: {entry.name: full for entry in entries})
    assert name(ring, "a", "1") == ""
    assert "No space left" in ask(ring, "c", f.AskFile(number=1, name="x", patience_s=2.0)).text


# -- outages --------------------------------------------------------------------------------------------


def test_the_first_peer_up_waits_for_a_majority_or_for_an_operator(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    ring.run(0.5)
    for one in "abc":
        ring.crash(one)
    restart(ring, "cd")  # a new peer makes no majority either
    assert (read(ring, "c"), read(ring, "d"), name(ring, "c", "2")) == ("quorum",) * 3
    assert name(ring, "c", "3", ".inputs/1/0/in") == ""
    ring.nodes["c"].engine.parts.ring_files.confirming.forget_absent(ring.now)
    settle(ring)
    assert (read(ring, "d"), name(ring, "c", "2")) == ("1", "")


@pytest.mark.parametrize("lose", [MemorySwarm.crash, stop])
def test_a_ring_shrinks_to_one_peer_which_the_others_wait_for_when_they_return(
    ring: MemorySwarm, lose
) -> None:
    start(ring, "abcd")
    for number, one in enumerate("abc"):
        lose(ring, one)
        settle(ring)
        assert name(ring, "d", str(number)) == ""
    ring.crash("d")
    restart(ring, "abc")
    assert read(ring, "a") == "quorum"
    restart(ring, "d")
    assert read(ring, "a") == "2"


def test_the_last_peer_to_shut_down_keeps_its_list_of_voters(ring: MemorySwarm) -> None:
    start(ring, "abc")
    last = ring.nodes["c"]
    voters = last.engine.parts.ring_files.confirming.voters
    before = voters.own
    for one in "ab":
        ring.crash(one)
    ring.run(30)
    last.peer.swim.leave(ring.now)
    last.engine.parts.ring_files.tick(ring.now)
    assert voters.own == before
    ring.crash("c")
    restart(ring, "c")
    assert read(ring, "c") == "quorum"


def test_most_peers_may_leave_at_once(ring: MemorySwarm) -> None:
    start(ring, "abc")
    peers = [ring.nodes[one].peer for one in "ab"]
    assert ring.run(30, lambda: all([peer.leave(ring.now) or peer.has_left for peer in peers]))  # noqa: C419 - both leave
    for one in "ab":
        ring.crash(one)
    assert name(ring, "c", "1") == ""
    ring.crash("c")
    restart(ring, "ab")
    assert read(ring, "a") == "quorum"


def test_a_voter_from_a_backup_makes_no_majority(ring: MemorySwarm, meta: dict[str, str]) -> None:
    start(ring, "abc")
    for one in "abc":
        ring.crash(one)
    restart(ring, "a")
    meta[DISK_META] = "0" * 16
    restart(ring, "b")
    assert "(absent: c)" in ask(ring, "a", f.AskFile(number=1, name="x", patience_s=2.0)).text
    del meta[DISK_META]
    restart(ring, "c")
    assert read(ring, "b") == ""


def test_a_peer_from_a_backup_does_not_serve_its_old_names_alone(
    ring: MemorySwarm, meta: dict[str, str]
) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == ""
    for one in "abc":
        ring.crash(one)
    meta[DISK_META] = "0" * 16
    restart(ring, "a")
    assert read(ring, "a") == "quorum"
    restart(ring, "b")  # the whole ring is being restored
    settle(ring)
    assert read(ring, "a") == "1"


# -- long absences --------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_peer_that_was_away_for_weeks_brings_no_old_name_back(ring: MemorySwarm) -> None:
    start(ring, "abc")
    for file, called in (("1", "x"), ("2", "x"), ("3", "removed"), ("4", "kept")):
        assert name(ring, "a", file, called) == ""
    stop(ring, "c")
    assert remove(ring, "a", "5") == remove(ring, "a", "6", "removed") == ""
    weeks_pass(ring)
    assert ring.nodes["a"].engine.parts.ring_files.catalogue.known("x") is None
    assert name(ring, "a", "7") == ""
    restart(ring, "cd")
    assert (read(ring, "c", "removed"), read(ring, "c")) == ("", "7")
    ring.run(11)
    assert [listed(ring, one) for one in "abcd"] == [["kept", "x"]] * 4


def test_a_returning_peer_catches_up_with_a_slow_voter_that_dropped_it_later(
    ring: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    start(ring, "abc")
    stop(ring, "c")
    settle(ring)
    restart(ring, "c")
    settle(ring)
    slow, returning = (ring.nodes[one].engine.parts.ring_files.confirming for one in "bc")
    parting = slow.voters.partings["c"]
    slow.voters.partings["c"] = later = replace(parting, dropped_at_s=parting.dropped_at_s + 0.002)
    answer = slow.on_check
    delayed = []
    monkeypatch.setattr(slow, "on_check", lambda message, sender, _now: delayed.append((message, sender)))
    for _ in range(60):
        due, delayed[:] = list(delayed), []
        ring.run(0.2)
        for message, sender in due:
            answer(message, sender, ring.now)
    assert returning.voters.returned_s == later.dropped_at_s


def test_after_weeks_apart_two_peers_keep_what_each_has_put_and_removed(ring: MemorySwarm) -> None:
    start(ring, "ab")
    for called in ("kept", "x", "y"):
        assert name(ring, "a", "1", called) == ""
    cut_off(ring, "b")
    assert ring.run(
        20, lambda: all(len(node.peer.swim.view.ring_members) == 1 for node in ring.nodes.values())
    )
    assert name(ring, "a", "2", "of a") == name(ring, "b", "3", "of b") == ""
    assert remove(ring, "a", "4", "x") == remove(ring, "b", "5", "y") == ""
    for one in "ab":
        ring.crash(one)
    ring.clock_errors_s = dict.fromkeys("ab", WEEKS_S)
    ring.add("a")
    ring.run(40)
    ring.crash("a")
    ring.add("b")
    ring.run(40)
    restart(ring, "a")
    settle(ring)
    ring.run(11)
    assert listed(ring, "a") == listed(ring, "b") == ["kept", "of a", "of b"]


def test_a_peer_that_goes_on_alone_with_a_slow_clock_keeps_what_it_puts(ring: MemorySwarm) -> None:
    ring.clock_errors_s = dict.fromkeys("ab", 3600.0)
    start(ring, "ab")
    assert name(ring, "a", "1") == ""
    cut_off(ring, "b")
    ring.run(20)
    for one in "ab":
        ring.crash(one)
    ring.clock_errors_s = {}
    ring.add("b")
    assert name(ring, "b", "2", "of b") == ""
    ring.crash("b")
    ring.clock_errors_s = dict.fromkeys("ab", WEEKS_S)
    ring.add("a")
    ring.run(40)
    restart(ring, "b")
    settle(ring)
    ring.run(11)
    assert listed(ring, "a") == listed(ring, "b") == ["of b", "x"]


# -- repeats and conflicts ------------------------------------------------------------------------------


def test_a_put_and_a_removal_that_are_repeated_later_change_nothing(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert name(ring, "a", "1") == remove(ring, "a", "2") == ""
    assert (name(ring, "b", "1"), read(ring, "c")) == ("", "")
    assert name(ring, "a", "3") == ""
    assert (remove(ring, "b", "2"), name(ring, "c", "1", replaces=False), read(ring, "a")) == ("", "", "3")


@pytest.mark.slow
def test_both_sides_of_a_cut_pair_take_puts_and_the_loser_keeps_a_name(ring: MemorySwarm) -> None:
    start(ring, "ab")
    assert name(ring, "a", "1") == name(ring, "a", "2", "y") == name(ring, "a", "3", "later") == ""
    cut_off(ring, "b")
    assert read(ring, "a") == read(ring, "b") == "1"
    assert ring.run(
        20, lambda: all(len(node.peer.swim.view.ring_members) == 1 for node in ring.nodes.values())
    )
    assert put(ring, "x", b"of a", file="4" * 40, replaces=True).reason == ""
    assert name(ring, "b", "5") == name(ring, "b", "6", "later") == ""
    ring.network.mend()
    settle(ring)
    kept = f"{CONFLICTS}{'4' * 12}/x"
    assert listed(ring, "a") == listed(ring, "b") == [kept, "later", "x", "y"]
    assert (read(ring, "a"), read(ring, "b", kept)) == ("5", "4")
    assert any("conflict" in line and kept in line for line in ring.nodes["a"].log)
    ring.run(70)
    assert all(node.engine.parts.ring_files.blocks.holds("4" * 40, 0) for node in ring.nodes.values())


def test_the_survivor_of_two_that_shall_wait_reads_but_takes_no_put(
    ring: MemorySwarm, meta: dict[str, str]
) -> None:
    meta["alone"] = "wait"
    start(ring, "ab")
    assert name(ring, "a", "1") == ""
    ring.crash("a")
    assert (read(ring, "b"), name(ring, "b", "2")) == ("1", "quorum")
