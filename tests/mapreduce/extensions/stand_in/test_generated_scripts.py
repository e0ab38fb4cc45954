"""Random whole programs give the same under `python` and `ringreduce python`; see `tools.checks.stand_in`."""

from __future__ import annotations

import sys

import pytest

from tests.seeds import seeds
from tools.checks.stand_in.judging import judge
from tools.checks.stand_in.plans import generate


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3, found_bugs=[2460]))
def test_a_generated_program_gives_what_python_gives_or_fails(seed, shared_ring):
    ring = ["--peer", shared_ring.peers[0], "--keys", str(shared_ring.keys_directory)]
    verdict = judge(generate(seed), [sys.executable, "-m", "p2p", "python", *ring], {})
    assert not verdict.is_wrong, "\n".join([verdict.kind, *verdict.details])
