"""A story about `ringreduce launch`: a script that submits jobs, and loses one peer after another.

The job, its lock and the reuse of actions are the product's. The script is a function in the task's process.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Generator, Iterable
from contextlib import ExitStack, suppress
from itertools import count
from types import SimpleNamespace
from typing import Any

import ringreduce as rr

from mapreduce.engines.ring.worker import slots
from mapreduce.extensions.each_and_launch import launch
from mapreduce.own_inputs import Items, OwnInputs
from mapreduce.packing.specs import configuring
from mapreduce.packing.specs.given_records import Records
from mapreduce.plan import LAUNCH_STEP, LAUNCH_VARIABLE
from mapreduce.planned import PlannedStep
from p2p.client import swarm as swarms
from p2p.client.sending import launched
from p2p.errors import NoPeerReached
from p2p.extensions.each_and_launch.cli.launch import MAX_LAUNCH_ATTEMPTS
from tools.simulation.peers.kernel import Process
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINE_BYTES, LINES, Users
from tools.simulation.peers.machines import TOKEN

LAUNCH_ID = "1a" * 16
LOSSES = 2
ACTIONS_A_LIFE = 2
TASK_S = 1.0

_SCRIPT = SimpleNamespace(run=None, is_held=False)  # a pickled mapper finds its story here


class _Script(launch.Script):
    def _rows(self, top: str, staging: str, life: int) -> Generator[Any, None, None]:  # noqa: ARG002
        yield "exit", _SCRIPT.run()


def _drawn(line: str) -> list[tuple[str, str]]:
    """Give a random row, so that an action that is computed again shows it."""
    time.sleep(TASK_S)
    while sys.modules[__name__]._SCRIPT.is_held:  # as a global, it would be sent with the job
        time.sleep(TASK_S)
    return [(line, os.urandom(8).hex())]


def _all(line: str, values: Iterable[str]) -> list[tuple[str, str]]:
    return [(line, value) for value in values]


class _Lives:
    """Runs the script's lives, and checks them.

    Attributes:
        rows: of each action that some life has finished.
        current: the process of the life that runs, if one does.
        allowed: a life waits before the action with this number.
        action: the number of the latest life's action.
    """

    def __init__(self, ring: Ring, environ: dict[str, str]) -> None:
        self.rows: list[list[Any]] = []
        self.current: Process | None = None
        self.allowed = ACTIONS_A_LIFE
        self.action = 0
        self._ring, self._environ = ring, environ

    @property
    def running(self) -> Process | None:
        """The process of the life that runs."""
        life = self.current
        return None if life is None or life.is_over or life.is_killed else life

    def run(self) -> int:
        """Run one life; return the number of its actions."""
        world = self._ring.world
        me = world.kernel.current
        assert me is not None
        if (other := self.running) is not None:
            world.fail(f"the script runs on {other.host.name} and on {me.host.name} at once")
        world.note(f"a life begins on {me.host.name}")
        self.current, self.action, launched._actions = me, 0, count(1)
        launched._kept.cache_clear()
        self._environ[LAUNCH_VARIABLE] = f"{LAUNCH_ID} 0"
        try:
            with swarms.Swarm([me.host.address], token=TOKEN) as swarm:
                for number in range((LOSSES + 1) * ACTIONS_A_LIFE):
                    while number >= self.allowed:
                        time.sleep(0.5)
                    self._act(swarm, number)
        except NoPeerReached:
            raise  # it ends the life, and not the script
        except Exception as error:
            world.fail(f"the script on {me.host.name} ends with {type(error).__name__}: {error}")
        finally:
            self.current = None if self.current is me else self.current
        return len(self.rows)

    def _act(self, swarm: swarms.Swarm, number: int) -> None:
        world, self.action = self._ring.world, number
        job = rr.Job(mapper=_drawn, reducer=_all, partitions=2)
        rows = sorted(job.run(["ring:input"], on=swarm, split_bytes=LINE_BYTES, on_message=world.note))
        world.note(f"action {number} has ended")
        if len(dict(rows)) != LINES or len(rows) != LINES:
            world.fail(f"action {number} gave {rows}")
        if rows in self.rows[:number]:
            world.fail(f"action {number} got the rows of action {self.rows.index(rows)}")
        if number == len(self.rows):
            self.rows.append(rows)
        elif rows != self.rows[number]:
            world.fail(f"action {number} had ended in an earlier life, and was computed again")


def launched_script(ring: Ring, users: Users) -> None:
    """The script's peer is lost, restarted or cut off twice. A ring of one shows that it takes no slot."""
    random, world, replace = ring.random, ring.world, ring.interception.replace
    environ: dict[str, str] = {}
    lives, held = _Lives(ring, environ), ExitStack()
    replace(slots, "EXTRA_SLOTS", 0)  # they would hide a script that takes a slot
    replace(configuring, "pack", packed)
    replace(_SCRIPT, "run", lives.run)
    replace(_SCRIPT, "is_held", False)
    replace(launch, "_held", held)
    replace(launched, "_actions", count(1))
    replace(sys, "excepthook", lambda *_: None)
    replace(launched, "os", SimpleNamespace(environ=environ, getppid=lambda: 0))
    replace(swarms, "os", SimpleNamespace(**{**vars(os), "environ": environ}))
    ring.found(random.choice((1, 3, 3, 4, 5)))
    users.finish(users.put("input", must=True))
    ring.heal()
    step = PlannedStep(
        mapper=_Script(LAUNCH_ID, ("script.py",), (), (), (), (), (), saver=b""),
        inputs=OwnInputs(items=Items([0], 1)),
        reader=Records(),
        max_attempts=MAX_LAUNCH_ATTEMPTS,
        backups=False,
    )

    def submit(addresses: list[str]) -> str:
        with swarms.Swarm(addresses, token=TOKEN) as swarm:
            return swarm.submit(rr.Job(steps={LAUNCH_STEP: step}), job_id=LAUNCH_ID, on_message=world.note).id

    def attach(addresses: list[str]) -> object:
        with swarms.Swarm(addresses, token=TOKEN) as swarm:
            rows = [tuple(row) for _, row in swarm.job(LAUNCH_ID).result()]
        if rows != [("exit", lives.allowed)]:
            world.fail(f"the launch gave {rows}")
        return rows

    try:
        users.finish(users.call("launch", submit, must=True))
        for _ in range(LOSSES):
            ring.until(lambda: "" if len(lives.rows) == lives.allowed else "the script does not get on")
            ring.heal()
            lives.allowed += ACTIONS_A_LIFE
            _SCRIPT.is_held = random.random() < 0.3
            ring.wait(6.0 if _SCRIPT.is_held else random.uniform(0.0, 6.0) * TASK_S)
            if (life := lives.running) is not None:
                _strike(ring, lives, life)
            if _SCRIPT.is_held:
                _expect_to_join(ring, lives)
        ring.settle()
        users.finish(users.call("attach", attach, must=True))
    finally:
        launched._kept.cache_clear()
        with suppress(Exception):  # their tasks are gone
            held.close()


def _expect_to_join(ring: Ring, lives: _Lives) -> None:
    """An action's job is still running when the next life gets there. That must not submit a second one."""
    world = ring.world
    ring.wait(12.0)  # a life that was cut off may still lose its lock
    ring.until(lambda: "" if lives.running and lives.action == len(lives.rows) else "no life gets as far")
    ring.wait(5.0)
    if len(running := world.winners.running() - {LAUNCH_ID}) != 1:
        world.fail(f"action {lives.action} is computed by the jobs {sorted(job[:12] for job in running)}")
    _SCRIPT.is_held = False


def _strike(ring: Ring, lives: _Lives, life: Process) -> None:
    victim = life.host
    kind = ring.random.choice(("restart", "lose", "cut")) if len(ring.peers) > 1 else "restart"
    if kind == "restart":
        ring.restart([victim])
    elif kind == "lose":
        ring.replace(victim, gracefully=False)
    else:
        ring.cut([victim])
        ring.wait(ring.random.choice((3.0, 12.0, 40.0)), lambda: lives.running not in (life, None))
        ring.mend()
