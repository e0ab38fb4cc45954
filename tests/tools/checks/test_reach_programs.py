"""Workers compute with a changed global, however a program hides it."""

from __future__ import annotations

from pathlib import Path

import pytest

from tools.checks.reach.programs import check


@pytest.mark.slow
@pytest.mark.guarantee
def test_workers_equal_inline_or_the_difference_is_reported(tmp_path: Path) -> None:
    outcome = check(range(60), tmp_path)
    assert outcome.failures == []
    assert outcome.counts["equal"] >= 50
