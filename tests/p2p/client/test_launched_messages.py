"""A launched script's actions are kept under names of ours, of which its user is told nothing."""

import os

import pytest

from mapreduce.interfaces.jobs import Job
from mapreduce.packing.specs.options import checked
from mapreduce.system.warning_lines import ReuseLine
from p2p.client.sending import launched


def test_only_lines_about_our_own_keep_are_left_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(launched.LAUNCH_VARIABLE, f"5c0ffee0 {os.getppid()}")
    monkeypatch.setenv(launched.LAUNCH_ACTIONS_VARIABLE, "")
    monkeypatch.setattr(launched, "_kept", lambda _peers: None)
    monkeypatch.setattr("sys.excepthook", lambda *_: None)
    told: list[str] = []
    options = checked({"on_message": told.append})
    (ours,) = launched.reusable(Job(lambda line: [(line, 1)]), options, ()).kept_names
    for line in (ReuseLine("ours").about(ours), ReuseLine("theirs").about("clean"), f"printed {ours}"):
        options["on_message"](line)
    assert told == ["theirs", f"printed {ours}"]
