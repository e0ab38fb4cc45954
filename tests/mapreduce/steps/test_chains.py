"""Random chains of ready-made steps give DuckDB's rows. The long form is `python -m tools.checks.chains`."""

from __future__ import annotations

import pytest

from p2p.client.local_swarm import LocalSwarm
from tests.seeds import seeds
from tools.checks.chains.answers import disagreements

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", seeds(8))
def test_columns_and_plain_python_agree_with_duckdb(seed: int) -> None:
    assert disagreements(seed, None) == []


@pytest.mark.parametrize("seed", seeds(2, fixed=30))
def test_peers_agree_with_duckdb(shared_ring: LocalSwarm, seed: int) -> None:
    assert disagreements(seed, shared_ring) == []


def test_numbers_that_are_compared_as_text_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.steps.csv_fields._is_untyped", lambda *_: False)
    assert any(disagreements(seed, None) for seed in range(60))
