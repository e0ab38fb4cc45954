"""`up --slurm`, with an `srun` that runs its task here."""

from __future__ import annotations

import os
import socket
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2p.cli import cli
from p2p.errors import NoPeerReached
from p2p.extensions.hosts.slurm import cpus_per_node, slurm_ring

PROGRAMS = {
    "scontrol": """[ "$2" = hostnames ] && echo n1 n2 ||
printf 'NodeName=n%s Arch=x NodeAddr=127.0.0.1\\n' 1 2""",
    "srun": """while [ "${1#--}" != "$1" ]; do
[ "$1" != "--nodelist=$BROKEN" ] || { echo no memory >&2; exit 1; }
shift; done; exec "$@" """,
}
SCRIPT = """import os, subprocess, sys
open("peers", "w").write(os.environ["RINGREDUCE_PEER"])
sys.exit(7 + subprocess.call([sys.executable, "-m", "p2p.cli", "health", "--min-peers=2", "--timeout=30",
    "--peer", os.environ["RINGREDUCE_PEER"].split(",")[1]]))"""


@pytest.fixture
def allocation(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("SLURM_JOB_NODELIST", "n[1-2]")
    monkeypatch.setenv("SLURM_JOB_CPUS_PER_NODE", "1(x2)")
    monkeypatch.delenv("SLURM_JOB_ID", raising=False)
    monkeypatch.chdir(tmp_path)


def test_repeated_cpu_counts_are_expanded() -> None:
    assert cpus_per_node("4(x2),8,16(x1)") == [4, 4, 8, 16]


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["true"], "needs an allocation"),
        ([], "needs a command"),
        (["--port=9", "true"], "--port has no effect"),
    ],
)
def test_bad_usage_starts_nothing(words: list[str], complaint: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SLURM_JOB_NODELIST", raising=False)
    result = CliRunner().invoke(cli, ["up", "--slurm", *words])
    assert (result.exit_code, complaint in result.stderr) == (2, True)


@pytest.mark.usefixtures("allocation")
def test_the_command_does_not_run_without_all_peers(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("BROKEN", "n1")
    result = CliRunner().invoke(cli, ["up", "--slurm", "touch", "ran"])
    assert (result.exit_code, Path("ran").exists()) == (3, False)
    assert "n1: the peer did not start: no memory" in result.stderr


@pytest.mark.parametrize(
    ("generic", "gpus"),
    [
        ("", []),
        ("gpu:2(IDX:0-1)", ["--gpus=2"]),
        ("gpu:a:1(IDX:0),gpu:b:1(IDX:1)\n   TresPerJob=gres:gpu:2", ["--gpus=2"]),
        ("gpu:a:1(IDX:0),gpu:b:1(IDX:1)\n   TresPerJob=gres:gpu:a:1,gres:gpu:b:1", ["--gpus=a:1,b:1"]),
        ("gpu:3090:2(IDX:0-1)\n   TresPerTask=cpu=2,gres/gpu:3090=1", ["--gpus=3090:2"]),
        ("gpu:a:1(IDX:0),gpu:b:1(IDX:1)\n   TresPerNode=gres/gpu:a:1", ["--gpus=2"]),  # with --exclusive
        ("gpu:a100:2(IDX:0,2),nic:4,gpu:1g.5gb:1(IDX:3)", ["--gpus=3"]),
        ("gpu:3090:1(IDX:0)", ["--gpus=1"]),
    ],
)
@pytest.mark.usefixtures("allocation")
def test_a_peer_gets_its_nodes_share_and_no_options_of_single_tasks(
    generic: str, gpus: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    details = f"JobId=7\n   NumNodes=2\n     Nodes=n[1-2] CPU_IDs=0-1 Mem=1000 GRES={generic}"
    sibling = "JobId={} ArrayJobId=7\n     Nodes=n1 CPU_IDs=2 Mem=9000 GRES=gpu:9(IDX:4-12)"
    details = "\n\n".join([sibling.format(77), details, sibling.format(8)])
    first = f'[ "$1 $2" = "show --details" ] && exec echo "{details}"'
    Path("scontrol").write_text(f"#!/bin/sh\n{first}\n{PROGRAMS['scontrol']}\n")
    cleared = [
        f"SLURM_{name}" for name in ("GPUS_PER_TASK", "NTASKS_PER_GPU", "CPU_BIND", "STDINMODE", "DEBUG")
    ]
    cleared += ["SRUN_INPUT", "SRUN_OUTPUT", "SRUN_ERROR"]
    Path("srun").write_text(f'#!/bin/sh\necho "$@" ${" $".join(cleared)} >asked\n')
    for name in ("SLURM_JOB_ID", *cleared):
        monkeypatch.setenv(name, "7")
    with pytest.raises(NoPeerReached), slurm_ring({"--slots": "2"}, print):
        pass
    words = Path("asked").read_text().split()
    assert [word for word in words if word.startswith("--gpus")] == gpus
    assert (f"--memory={400 << 20}" in words, words[-1]) == (True, "--slots=2")


@pytest.mark.slow
@pytest.mark.usefixtures("allocation")
def test_the_ring_lasts_as_long_as_the_command_whose_exit_code_is_kept() -> None:
    result = CliRunner().invoke(cli, ["up", "--slurm", "--", sys.executable, "-c", SCRIPT])
    assert result.exit_code == 7, result.stderr
    for address in Path("peers").read_text().split(","):
        with socket.socket() as probe:
            assert probe.connect_ex(("127.0.0.1", int(address.partition(":")[2]))) != 0


def test_nodes_that_scontrol_hides_are_found_by_their_names(allocation: None) -> None:
    Path("scontrol").write_text('#!/bin/sh\n[ "$2" = hostnames ] && echo 127.0.0.2 127.0.0.3\n')
    Path("srun").write_text('#!/bin/sh\necho "$@" >>asked\n')
    with pytest.raises(NoPeerReached), slurm_ring({}, print):
        pass
    assert "--nodelist=127.0.0." in Path("asked").read_text()
