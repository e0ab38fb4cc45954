"""Commands and lists of paths as people write them."""

from __future__ import annotations

import pytest

from mapreduce.errors import UsageError
from mapreduce.extensions.streaming.words import command_words, expand_braces, split_paths


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("python  map.py  x", ["python", "map.py", "x"]),
        ("awk '{ print $1 }'", ["awk", "{ print $1 }"]),
        ('tool --name="a b" c', ["tool", "--name=a b", "c"]),
        (r"awk -F\t x", ["awk", r"-F\t", "x"]),
        ("echo ''", ["echo", ""]),
    ],
)
def test_a_command_falls_into_words_but_not_within_quotes(command: str, words: list[str]) -> None:
    assert command_words(command) == words


def test_an_open_quote_is_an_error() -> None:
    with pytest.raises(UsageError, match="not closed"):
        command_words("echo 'a")


def test_paths_are_cut_at_commas_outside_of_braces() -> None:
    assert split_paths("a,b/{c,d},e") == ["a", "b/{c,d}", "e"]


def test_alternatives_in_braces_are_written_out() -> None:
    written = expand_braces("x{1,2}/{a,b{c,d}}")
    assert sorted(written) == ["x1/a", "x1/bc", "x1/bd", "x2/a", "x2/bc", "x2/bd"]
