"""Random chains of ready-made steps give DuckDB's rows. The long form is `python -m tools.chains`."""

from __future__ import annotations

import pytest

from p2p.client.local_swarm import LocalSwarm
from tools.chains.answers import disagreements

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(25))
def test_columns_and_plain_python_agree_with_duckdb(seed: int) -> None:
    assert disagreements(seed, None) == []


@pytest.mark.slow
def test_peers_agree_with_duckdb() -> None:
    with LocalSwarm(2, slots=1) as swarm:
        assert [text for seed in range(30, 34) for text in disagreements(seed, swarm)] == []


@pytest.mark.slow
def test_numbers_that_are_compared_as_text_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.steps.csv_fields._is_untyped", lambda *_: False)
    assert any(disagreements(seed, None) for seed in range(60))
