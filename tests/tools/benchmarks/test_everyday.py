"""All sides of the everyday benchmark give the same answers."""

import pytest

from tools.benchmarks.everyday.__main__ import OPERATIONS, main


@pytest.mark.slow
@pytest.mark.parametrize(
    "operation",
    OPERATIONS,
)
def test_a_script_a_pool_duckdb_and_the_embedded_engine_agree(operation, tmp_path, capsys):
    sides = ["--sides", "script", "pool", "duckdb", "embedded"]
    assert (
        main(
            [
                f"--operations={operation}",
                *sides,
                "--sizes=20kB",
                "--slots=2",
                "--rounds=1",
                f"--cache={tmp_path}",
            ]
        )
        == 0
    )
    assert f"| {operation} |" in capsys.readouterr().out
