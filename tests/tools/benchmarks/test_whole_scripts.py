"""The benchmark of whole scripts gives a time only for a right answer."""

from __future__ import annotations

import pytest

from tools.benchmarks import whole_scripts

pytestmark = [pytest.mark.slow, pytest.mark.thorough]

LOSSY = """
import multiprocessing.pool

class Pool(multiprocessing.pool.ThreadPool):
    def map(self, function, items):
        return [function(item) for item in items[1:]]

    imap_unordered = map
"""


@pytest.mark.parametrize("script", whole_scripts.SCRIPTS)
def test_a_pool_that_loses_an_item_fails_and_the_other_side_is_still_timed(
    script: str, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(whole_scripts.Checkout, "prepare", lambda _: {"bytecode": "cached"})
    monkeypatch.setattr(whole_scripts, "SIDES", {"lossy": LOSSY, "whole": LOSSY.replace("[1:]", "")})
    assert whole_scripts.main(["--scripts", script, "--rounds", "1"]) == 1
    printed = capsys.readouterr()
    assert f"| {script} | failed | " in printed.out
    assert printed.out.count("failed") == 1
    assert "the answer is wrong" in printed.err
