"""Random chains give plain Python's rows under any plan; `tools.checks.datasets.chains` runs many more."""

from __future__ import annotations

import pytest

pytest.importorskip("pyarrow")


@pytest.mark.slow
@pytest.mark.guarantee
@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize("seed", range(25))
def test_a_chain_equals_plain_python(seed: int) -> None:
    from tools.checks.datasets.chains import problem_of

    assert problem_of(seed) is None
