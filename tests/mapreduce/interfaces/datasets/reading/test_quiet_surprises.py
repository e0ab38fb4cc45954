"""Spaces after delimiters stay in the rows and get a warning with the option."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

Read = Callable[..., tuple[list[Any], str]]


@pytest.fixture
def read(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Read]:
    def rows_and_warnings(*texts: str, **options: Any) -> tuple[list[Any], str]:
        for number, text in enumerate(texts):
            (tmp_path / f"{number}.csv").write_text(text)
        return rr.read_csv(tmp_path / "*.csv", **options).collect(), capfd.readouterr().err

    with rr.session(inline=True):
        yield rows_and_warnings


@pytest.mark.parametrize("sign", ",;\t|")
@pytest.mark.parametrize(
    ("header", "options"),
    [("id, city, n\n", {}), ("id,city,n\n", {}), ("", {"header": ("id", "city", "n")})],
)
def test_a_space_after_each_delimiter_stays_until_the_advised_option_is_given(
    read: Read, sign: str, header: str, options: dict[str, Any]
) -> None:
    text = f"{header}1, Oslo, 5\n2, Lima,\n".replace(",", sign)
    options = {**options, "delimiter": sign} if sign == "|" or options else options
    rows, warnings = read(text, **options)
    assert [[*row.values()][1] for row in rows] == [" Oslo", " Lima"]
    assert "as in ' Oslo'; to remove it, pass skipinitialspace=True" in warnings
    rows, warnings = read(text, **options, skipinitialspace=True)
    assert ([row["city"] for row in rows], warnings) == (["Oslo", "Lima"], "")


@pytest.mark.parametrize(
    ("texts", "options", "warns"),
    [
        (["id,city\n1,Oslo\n", "id,city\n2, Lima\n"], {}, True),
        (["id, n\n1, 5\n"], {}, True),
        (["id,city\n1, Oslo\n"], {"types": {"city": str}}, True),
        (["id, city\n1, Oslo\n"], {"skipinitialspace": False}, False),
        (["id,n\n1, 5\n2, 7\n"], {}, False),
        (["id,city\n1, Oslo\n2,Lima\n"], {}, False),
        (["id,city,land\n1, Oslo,NO\n"], {}, False),
        (["city\n Oslo\n"], {}, False),
    ],
)
def test_only_spaces_after_all_delimiters_of_a_file_that_show_in_its_rows_count(
    read: Read, texts: list[str], options: dict[str, Any], warns: bool
) -> None:
    assert ("skipinitialspace" in read(*texts, **options)[1]) == warns
