"""A header never becomes an edge without a word."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce import JobError
from mapreduce.examples import degrees


def nodes(path: Path, text: str) -> list[str]:
    path.write_text(text)
    return [node for node, _ in degrees.job.run(path, inline=True)]


@pytest.mark.parametrize("header", ["follower,followee", "follower followee", "id_1,id_2", "id1\tid2"])
def test_common_headers_are_skipped(tmp_path: Path, header: str) -> None:
    assert nodes(tmp_path / "a", f"{header}\n10,20\n") == ["10", "20"]


def test_words_above_numbers_are_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    nodes(tmp_path / "a", "buyer,seller\n10,20\n")
    assert "buyer seller is read as an edge" in capsys.readouterr().err


@pytest.mark.slow
def test_row_numbers_are_refused(tmp_path: Path) -> None:
    with pytest.raises(JobError, match="index=False"):
        nodes(tmp_path / "a", ",source,target\n0,10,20\n")
