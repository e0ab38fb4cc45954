"""The command of the container image."""

import os
import subprocess
from pathlib import Path

import pytest

START_PEER = Path(__file__).parents[2] / "tools/deploy/start-peer"


@pytest.mark.parametrize(
    ("addresses", "advertised"),
    [("fd00::2 10.0.0.2", "10.0.0.2"), ("10.0.0.2 10.0.1.2", "10.0.0.2"), ("fd00::2", "fd00::2")],
)
def test_a_container_prefers_its_first_ipv4_address(tmp_path: Path, addresses: str, advertised: str) -> None:
    for name, text in {"hostname": addresses, "ringreduce": "$RINGREDUCE_ADVERTISE"}.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho {text}\n")
        (tmp_path / name).chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.defpath}", "HOME": str(tmp_path)}
    assert subprocess.check_output(["sh", START_PEER], env=variables, text=True) == f"{advertised}\n"
