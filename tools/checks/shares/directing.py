"""Runs a listed race (`tools.checks.shares.races`) on the played ring, where nothing is left to chance."""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable, Iterator
from itertools import count
from random import Random
from types import FrameType
from typing import Any, assert_never
from unittest.mock import patch

from mapreduce.errors import ShareFailed
from p2p.extensions.shares.peer.updates import Update
from p2p.messages.shares import Entry
from tools.checks.shares.judging import Result, Verdict, _empty_trash, differences_of
from tools.checks.shares.operations import Operation, perform, tree
from tools.checks.shares.played_peer import PlayedPeer
from tools.checks.shares.played_ring import PlayedRing, played_ring
from tools.checks.shares.programs import Ending, Submit
from tools.checks.shares.races import TOP, Event, Race, new_project, on_one_machine

_SURVEY = Operation("list", TOP)
_WITHOUT_SYSTEM_CALL = ("fspath", "_path_normpath", "_path_splitroot_ex")


def verdicts_of(race: Race) -> Iterator[Verdict]:
    """Yield the verdict on a race. If it has a step inside an update, there is one for each system call."""
    for point in count():
        verdict, system_call = _judge(race, point)
        if system_call:
            yield Verdict(verdict.kind, (*verdict.details, f"the step came before {system_call}"))
        else:
            yield verdict
            return


def _judge(race: Race, point: int) -> tuple[Verdict, str]:
    right = on_one_machine(race.own, race.rival)
    with (
        new_project(),
        _empty_trash(),
        patch("os.fsync"),  # no power fails here
        played_ring(0, _Steady(), size=2) as ring,
    ):
        director = _Director(ring, race, point)
        try:
            ending = director.run()
        except ShareFailed as error:
            lines = tuple(str(error).splitlines())
            verdict = Verdict("needless failure" if right.are_apart else "ShareFailed", lines)
        except Exception:
            verdict = Verdict("other error", tuple(traceback.format_exc().splitlines()))
        else:
            if differences := min((tuple(differences_of(one, ending)) for one in right.endings), key=len):
                verdict = Verdict("silent difference", differences)
            else:
                verdict = Verdict("stale folder" if director.stale else "equal", tuple(director.stale))
    return verdict, director.system_call


class _Steady(Random):
    """Every actor takes every turn, nothing pauses, and the peers have inotify."""

    def random(self) -> float:
        return 0.2

    def choice(self, seq: Any) -> Any:
        return seq[0]


class _Director:
    """The script of one race. The call runs on the near peer, and its retry and rival on the far one.

    Attributes:
        system_call: the one with the number `point`, if an update has had so many.
        stale: how the peers' files differ from the script's at the end.
    """

    _submit: Callable[[Submit], Result]

    def __init__(self, ring: PlayedRing, race: Race, point: int) -> None:
        self.system_call = ""
        self.stale: list[str] = []
        self._ring = ring
        self._race = race
        self._calls_left = point
        self._near, self._far = ring.peers
        self._results: dict[str, Result] = {}
        self._outcomes: dict[str, list[str]] = {}

    def run(self) -> Ending:
        race = self._race
        with self._ring.pool([TOP]) as self._submit:
            # A later submit would bring an update of its own.
            self._start("call", race.own, self._near)
            if race.is_rival_a_call:
                self._start("rival", (race.rival,), self._far)
            if "look" in race.order:
                self._start("look", (), self._near)
            for event in race.order:
                self._take(event)
            self._survey()
        return Ending(self._outcomes, tree([TOP]))

    def _take(self, event: Event) -> None:
        match event:
            case "step":
                self._near.advance("call")
            case "rival" if not self._race.is_rival_a_call:
                self._outcomes["rival"] = [perform(self._race.rival)]
            case "rival" | "look":
                self._finish(event)
            case "update":
                self._update()
            case "inside":
                self._update_with_step()
            case "result":
                self._finish("call")
            case "death":
                self._ring.places["call"] = self._far
                self._near.kill_workers(most=1)
                self._finish("call")
            case _:
                assert_never(event)

    def _start(self, name: str, operations: tuple[Operation, ...], peer: PlayedPeer) -> None:
        self._ring.places[name] = peer
        peer.paused.add(name)
        self._results[name] = self._submit(Submit(name, operations))
        self._ring.scheduler.wait(lambda: peer.is_running(name))

    def _finish(self, name: str) -> list[str]:
        for peer in self._ring.peers:
            peer.paused.discard(name)
        self._outcomes[name] = self._results.pop(name)()
        return self._outcomes[name]

    def _update(self) -> None:
        """The far peer's result brings no look on the near one."""
        self._start("update", (), self._far)
        self._finish("update")
        self._ring.scheduler.wait(lambda: self._near.is_settled)

    def _update_with_step(self) -> None:
        take = Update._take

        def take_observed(update: Update, path: str, entry: Entry) -> None:
            sys.setprofile(self._observe if self._near.owns(update._tree.root) else None)
            try:
                take(update, path, entry)
            finally:
                sys.setprofile(None)

        with patch.object(Update, "_take", take_observed):
            self._update()

    def _observe(self, frame: FrameType, event: str, function: Any) -> None:
        if event != "c_call" or function.__module__ != "posix" or function.__name__ in _WITHOUT_SYSTEM_CALL:
            return
        self._calls_left -= 1
        if self._calls_left == -1:
            steps = [
                one.name for one in traceback.extract_stack(frame) if one.filename.endswith("updates.py")
            ]
            self.system_call = f"{function.__name__} in {steps[-1]}"
            self._near.advance("call")

    def _survey(self) -> None:
        at_home = perform(_SURVEY)
        for peer in self._ring.peers:
            self._start(peer.name, (_SURVEY,), peer)
            (seen,) = self._finish(peer.name)
            if seen != at_home:
                self.stale.append(f"a peer has [{seen}], and the script [{at_home}]")
