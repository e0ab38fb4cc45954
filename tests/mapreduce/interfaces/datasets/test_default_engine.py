"""Where a script's datasets run if it does not say."""

from __future__ import annotations

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import click
import pytest
import ringreduce as rr

from mapreduce.interfaces.cli.job_flags import options_from
from mapreduce.interfaces.sessions import default_engine
from mapreduce.interfaces.sessions import session as sessions
from mapreduce.interfaces.sessions.displaying import Watch
from p2p.transport import keys, saved_ring

SCRIPT = """
import ringreduce as rr
kept = rr.items([1, 2]).map(lambda n: -n).keep()
print(kept.collect(), kept.take(1))
from mapreduce.interfaces.sessions.session import current_session
print(type(current_session().options["on"]).__name__)
"""


def ran(**variables: str) -> tuple[str, str]:
    Path("script.py").write_text(SCRIPT)
    done = subprocess.run(
        [sys.executable, "script.py"], env=os.environ | variables, capture_output=True, text=True, check=True
    )
    return done.stdout, done.stderr


@pytest.mark.slow
def test_a_variable_sends_an_unchanged_script_to_the_ring() -> None:
    with rr.LocalSwarm(2, slots=1) as swarm:
        out, err = ran(
            RINGREDUCE_ON="ring", RINGREDUCE_PEER=swarm.peers[0], RINGREDUCE_KEYS=str(swarm.keys_directory)
        )
        assert (out, err) == ("[-1, -2] [-1]\nSwarm\n", "")
        assert swarm.history()


@pytest.mark.slow
def test_a_script_that_runs_here_beside_a_ring_says_so_once(tmp_path: Path) -> None:
    variables = {"XDG_STATE_HOME": str(tmp_path)}
    directory = keys.default_directory(keys.DEFAULT_CLUSTER, variables)
    directory.mkdir(parents=True)
    hosts = [saved_ring.SavedHost(name=name, address=f"{name}:1", is_up=name != "c") for name in "abc"]
    saved_ring.store(saved_ring.SavedRing(hosts=hosts), directory)
    (line,) = ran(**variables)[1].splitlines()
    assert "RINGREDUCE_ON=ring uses your ring of 2 hosts" in line
    assert ran(**variables, RINGREDUCE_ON="local") == ("[-1, -2] [-1]\nNoneType\n", "")


@pytest.mark.slow
@pytest.mark.parametrize(("on", "expected"), [(None, ["idle ring"]), ("local", [])])
def test_an_executor_says_so_too_unless_it_was_told_to_run_here(
    on: str | None, expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("RINGREDUCE_ON", raising=False)
    monkeypatch.setattr(sessions, "_has_looked_for_ring", False)
    monkeypatch.setattr(sessions, "idle_ring_note", lambda: "idle ring")
    said: list[str] = []
    with rr.session(on_message=said.append), rr.Executor(1, on=on) as pool:
        assert list(pool.map(abs, [-1, -2])) == [1, 2]
    assert said == expected


def test_a_job_is_named_after_a_line_only_if_that_is_the_users() -> None:
    watch = Watch({})
    assert watch.names.take().endswith(f"#1, line {sys._getframe().f_lineno}")
    with ThreadPoolExecutor() as threads:
        assert threads.submit(watch.names.take).result().endswith("#2, in the background")


def test_the_program_outranks_the_variable_and_that_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("ringreduce.toml").write_text('on = "dask://file:1"\n[run]\nworkers = 1\n')
    assert rr.session().options["on"] == "dask://file:1"
    monkeypatch.setenv("RINGREDUCE_ON", "dask://variable:1")
    assert rr.session().options["on"] == "dask://variable:1"
    assert rr.session(on="local").options["on"] is None
    assert rr.session(inline=True).options["on"] is None


@pytest.mark.parametrize("name", ["ring", "swarm"])
def test_both_names_choose_the_ring(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    ring = object()
    monkeypatch.setattr(default_engine, "swarms", lambda: SimpleNamespace(connect=lambda: ring))
    assert default_engine.engine_named(name) is ring


def test_a_job_takes_the_names_that_a_session_takes(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = SimpleNamespace(run_job=lambda *_, **__: "on the ring")
    monkeypatch.setattr(default_engine, "swarms", lambda: SimpleNamespace(connect=lambda: ring))
    job = rr.Job(lambda line: [(line, 1)])
    assert job.run(lines=["a"], on="ring") == "on the ring"
    assert list(job.run(lines=["a"], on="local", inline=True)) == [("a", 1)]


@pytest.mark.parametrize("name", ["ring", "swarm"])
def test_run_ignores_a_setting_that_names_the_ring(name: str) -> None:
    with click.Context(click.Command("run")):
        assert options_from({"on": name})["on"] is None


def test_a_misspelt_engine_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGREDUCE_ON", "swam")
    with pytest.raises(rr.UsageError, match="expected ring, local"):
        rr.items([1]).collect()


def test_a_loop_shows_a_warning_of_its_jobs_once(capsys: pytest.CaptureFixture[str]) -> None:
    with rr.session(inline=True, replicas=3):
        for _ in range(2):
            rr.items([1]).collect()
    assert capsys.readouterr().err == "warning: replicas=3 has no effect without a ring\n"
