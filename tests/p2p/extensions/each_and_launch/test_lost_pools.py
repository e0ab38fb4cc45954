"""A new life of a launched script frees the slots of the pools that earlier ones have left open."""

from __future__ import annotations

import os
import pickle
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.context import task
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.extensions.each_and_launch.launch import Script
from mapreduce.plan import OWN_PEER_VARIABLE
from p2p.extensions.each_and_launch.client import saver
from p2p.extensions.each_and_launch.client.saver import cancel_pools


def test_a_new_life_cancels_only_the_open_pools_of_its_script() -> None:
    jobs = {
        "lost": ("s #1, a pool's calls, launch 5c0ffee0", JobStatus.RUNNING),
        "ended": ("s #2, a pool's calls, launch 5c0ffee0", JobStatus.COMMITTED),
        "reusable": ("s #3, count, launch 5c0ffee0", JobStatus.RUNNING),
        "another's": ("s #1, a pool's calls, launch 0ddba110", JobStatus.RUNNING),
    }
    rows = [
        SimpleNamespace(job=job, name=name, state=state, is_carrier="pool" in name)
        for job, (name, state) in jobs.items()
    ]
    cancelled: list[str] = []
    client: Any = SimpleNamespace(jobs=lambda: SimpleNamespace(jobs=rows), cancel=cancelled.append)
    cancel_pools(client, "5c0ffee0")
    assert cancelled == ["lost"]


def test_a_plain_launch_ends_them_before_its_script_starts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(OWN_PEER_VARIABLE, "unused")
    for name, value in vars(type(task)()).items():
        monkeypatch.setattr(task, name, value)
    (tmp_path / "script.py").touch()
    task._side_files = {"script.py": os.fspath(tmp_path / "script.py")}
    task._directory = os.fspath(tmp_path)
    task._lock = lambda _: nullcontext(1)
    events: list[str] = []
    monkeypatch.setattr(saver, "_own_peer", lambda: SimpleNamespace(close=lambda: None))
    monkeypatch.setattr(saver, "end_lost_pools", events.append)
    monkeypatch.setattr(saver.Saver, "start", lambda *_: events.append("started"))
    make_saver = pickle.dumps(partial(saver.Saver, replicas=1, ttl_s=60.0))
    list(Script("5c0ffee0", ("script.py",), ("script.py",), (), (), (), (), saver=make_saver)(0))
    assert events == ["5c0ffee0", "started"]
