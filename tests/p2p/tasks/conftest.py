"""Children of these tests do not sample themselves."""

import pytest


@pytest.fixture(autouse=True)
def without_sampling(monkeypatch: pytest.MonkeyPatch) -> None:
    """These tests list a child's events, and samples would come at random moments."""
    monkeypatch.setenv("RINGREDUCE_SAMPLING", "off")
