"""Failpoints: the table and the code agree, off means off, and one armed file hurts one process once."""

from __future__ import annotations

import ast
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from mapreduce.system import failpoints
from mapreduce.system.failpoints import failpoint
from tools.chaos.drills.failpoints import hurting
from tools.chaos.injectors import hook
from tools.chaos.injectors.hook import FAILPOINTS

ROOT = Path(__file__).parents[3]
PACKAGES = ("membership", "mapreduce", "p2p")
# Only `ringreduce chaos` uses these; the drills run jobs.
OF_CALLS = ("call.rehearsal", "call.done", "batch.done")
ARRIVES = "from mapreduce.system.failpoints import failpoint\nfailpoint('grant.send')\nprint('went on')"


def names_in_the_code() -> Iterator[str]:
    """Every text in the sources that looks like a failpoint's name and is one, or is given to `failpoint`."""
    for package in PACKAGES:
        for path in (ROOT / package).rglob("*.py"):
            if path.name == "failpoints.py" or path == ROOT / "p2p/chaos/hook.py":
                continue
            for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
                match node:
                    case ast.Call(func=ast.Name(id="failpoint"), args=[ast.Constant(value=str(name))]):
                        is_known = name in FAILPOINTS or name in OF_CALLS
                        assert is_known, f"{path}, line {node.lineno}: {name} is not in the table"
                    case ast.Constant(value=str(name)) if name in FAILPOINTS:
                        yield name


@pytest.mark.slow
def test_every_failpoint_stands_in_the_code_exactly_once_or_is_the_moment_of_a_message() -> None:
    of_messages = [*hook._BEFORE_SENDING.values(), *hook._ON_HEARING.values()]
    on_tables_too = ["attempt.map", "attempt.reduce"]
    at_urls_too = on_the_ring_too = for_folders_too = ["publish.rename", "publish.mark"]
    with_local_files_too = ["push.take", "publish.rename"]
    assert Counter([*names_in_the_code(), *of_messages]) == Counter(
        [*FAILPOINTS, *on_tables_too, *at_urls_too, *on_the_ring_too, *for_folders_too, *with_local_files_too]
    )


def test_no_pure_module_holds_a_failpoint() -> None:
    for path in (ROOT / "membership").rglob("*.py"):
        assert "failpoint" not in path.read_text(encoding="utf-8"), path


def test_nothing_is_armed_without_the_variable() -> None:
    failpoint("grant.send")
    assert failpoints.around("a transport") == "a transport"


@pytest.mark.parametrize(
    "text", ["grant.send", "grant.send=", "nowhere=kill", "grant.send=sing", "grant.send=cut:x"]
)
def test_an_arming_that_means_nothing_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"failpoint|float"):
        hook.parse(text)


def test_an_arming_says_what_where_how_long_and_when() -> None:
    assert hook.parse("push.chunk=cut:2.5@3\n") == ("push.chunk", "cut", 2.5, 3)
    assert hook.parse("push.chunk=kill") == ("push.chunk", "kill", 0.0, 1)


@pytest.fixture
def armed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The file that arms failpoints in this process."""
    path = tmp_path / "armed"
    monkeypatch.setattr(failpoints, "_module", hook.__name__)
    monkeypatch.setattr(hook, "_file", str(path))
    monkeypatch.setattr(hook, "_state", hook._State())
    return path


def test_the_nth_arrival_is_hurt_and_leaves_a_proof(armed: Path) -> None:
    armed.write_text("vote.sync=eio@3")
    failpoint("vote.sync")
    failpoint("vote.save")
    failpoint("vote.sync")
    assert armed.exists()
    with pytest.raises(OSError, match="Input/output error"):
        failpoint("vote.sync")
    assert not armed.exists()
    assert armed.with_suffix(".fired").read_text().split() == [str(os.getpid()), "vote.sync", "eio"]


def test_a_broken_disk_stays_broken_until_something_else_is_armed(armed: Path) -> None:
    armed.write_text("vote.sync=eio")
    for _ in range(3):
        with pytest.raises(OSError, match="Input/output error"):
            failpoint("vote.sync")
    armed.write_text("vote.save=slow:0")
    failpoint("vote.sync")


def test_only_one_process_wins_an_armed_file(armed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    armed.write_text("vote.sync=eio")
    win = hook._win

    def somebody_was_faster(arming: hook._Arming) -> bool:
        armed.unlink()
        return win(arming)

    monkeypatch.setattr(hook, "_win", somebody_was_faster)
    failpoint("vote.sync")
    assert not armed.with_suffix(".fired").exists()


def test_a_cut_ends_by_itself(armed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    now = [100.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    armed.write_text("push.chunk=cut:2")
    failpoint("push.chunk")
    assert hook.is_cut()
    now[0] = 102.5
    assert not hook.is_cut()


@pytest.mark.slow
def test_kill_ends_the_process_at_once(tmp_path: Path) -> None:
    armed = tmp_path / "armed"
    armed.write_text("grant.send=kill")
    environment = {**os.environ, **dict(hurting(armed))}
    run = [sys.executable, "-c", ARRIVES]
    first = subprocess.run(run, capture_output=True, check=False, cwd=ROOT, env=environment)
    again = subprocess.run(run, capture_output=True, check=False, cwd=ROOT, env=environment)
    assert (first.returncode, first.stdout) == (-signal.SIGKILL, b"")
    assert (again.returncode, again.stdout) == (0, b"went on\n")
