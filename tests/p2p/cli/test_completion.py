"""The shell gets commands, examples, paths and job ids, and never an error."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from p2p.client.local_peers import LocalPeers

pytestmark = pytest.mark.slow


def complete(ringreduce: Any, line: str) -> list[str]:
    words = f"ringreduce {line}"
    done = ringreduce(
        _RINGREDUCE_COMPLETE="bash_complete", COMP_WORDS=words, COMP_CWORD=str(words.count(" "))
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout.split()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("sub", ["plain,submit"]),
        ("run log_v", ["plain,log_visitors"]),
        ("submit jobs/", ["file,jobs/"]),
        ("run wordcount bo", ["file,bo"]),
        ("run -o ou", ["file,ou"]),
        ("status --token broken ", []),
        ("nonsense x", []),
    ],
)
def test_a_line_is_completed(ringreduce: Any, line: str, expected: list[str]) -> None:
    assert complete(ringreduce, line) == expected


def test_job_ids_come_from_the_named_peer(ringreduce: Any, local: LocalPeers, tmp_path: Path) -> None:
    (tmp_path / "in").write_text("a\n")
    peer, job = local.peers[0].address, "ab" * 16
    ringreduce(
        "submit", "wordcount", str(tmp_path / "in"), "--peer", peer, "--job-id", job
    ).check_returncode()
    # Completion gives up after a second, which a loaded machine may need.
    assert any(complete(ringreduce, f"report --peer {peer} a") == [f"plain,{job}"] for _ in range(10))


def test_the_script_calls_the_command(ringreduce: Any) -> None:
    assert "_RINGREDUCE_COMPLETE=zsh_complete ringreduce" in ringreduce("completion", "zsh").stdout
