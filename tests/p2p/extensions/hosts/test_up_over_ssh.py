"""`up`, `--via` and `down` with OpenSSH, on machines that share no files."""

from __future__ import annotations

import json
import os
import sys
from functools import partial
from pathlib import Path

import pytest

from tools.chaos.injectors.hosts import LAPTOP, Host, Hosts, why_no_ssh

pytestmark = pytest.mark.slow


def run(hosts: Hosts, laptop: Host, *words: str, code: int = 0) -> str:
    with (laptop.disk / "stderr").open("wb") as stderr:
        process = hosts.start(laptop, *words, stderr=stderr)
        output, _ = process.communicate(timeout=180)
    assert process.returncode == code, (laptop.disk / "stderr").read_text()
    return output.decode()


def test_a_ring_starts_grows_and_stops_from_a_laptop(tmp_path: Path) -> None:
    if reason := why_no_ssh():
        pytest.skip(reason)
    with Hosts(tmp_path) as hosts:
        laptop, machines = hosts.add(LAPTOP), [hosts.add(number) for number in range(2)]
        names = [hosts.serve_ssh(machine, laptop) for machine in machines]
        ringreduce = partial(run, hosts, laptop)

        def pids() -> dict[str, int]:
            return {row["address"]: row["pid"] for row in json.loads(ringreduce("members", "--format=json"))}

        options = ("--python", os.path.realpath(sys.executable), "--slots=1")
        ringreduce("up", names[0], *options)
        first = pids()
        ringreduce("up", names[1], *options)
        assert pids().keys() == {machine.address for machine in machines}
        assert first.items() <= pids().items()

        (laptop.disk / "in.txt").write_text("a b a\n")
        assert sorted(ringreduce("submit", "wordcount", "in.txt").splitlines()) == ["a\t2", "b\t1"]
        ringreduce("put", "in.txt", "kept")
        ringreduce("down")
        ringreduce("health", "--peer", machines[0].address, code=3)
        ringreduce("up")

        hosts.separate(laptop, machines[1])
        ringreduce("get", "kept", "-o", "back.txt", "--via", names[0], "--peer", machines[1].address)
        assert (laptop.disk / "back.txt").read_text() == "a b a\n"
        ringreduce("members", "--via", names[0], "--peer", "127.0.0.1:1", code=3)  # a closed port there
        ringreduce("down", names[0], "--delete-data")
        assert [len(list(machine.disk.glob(".local/state/*/*/peer-*"))) for machine in machines] == [0, 1]


def test_peers_that_dial_through_ssh_run_a_job_and_leave_no_key_behind(tmp_path: Path) -> None:
    if reason := why_no_ssh():
        pytest.skip(reason)
    with Hosts(tmp_path) as hosts:
        laptop, machines = hosts.add(LAPTOP), [hosts.add(number) for number in range(2)]
        names = [hosts.serve_ssh(machine, laptop) for machine in machines]
        ringreduce = partial(run, hosts, laptop)
        files = [machine.disk / ".ssh/authorized_keys" for machine in machines]

        ringreduce("up", *names, "--over-ssh", "--python", os.path.realpath(sys.executable), "--slots=1")
        assert [file.read_text().count("permitopen") for file in files] == [2, 2]
        (laptop.disk / "in.txt").write_text("a b a\n")
        assert sorted(ringreduce("submit", "wordcount", "in.txt").splitlines()) == ["a\t2", "b\t1"]
        ringreduce("up", names[1], "--keys=second")  # as another computer
        ringreduce("down", "--keys=second")
        assert [file.read_text() for file in files] == ["", ""]
