"""The beginning and the end of a long text."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from mapreduce.system.excerpts import Excerpt


def shown(*pieces: bytes, head: int = 20, tail: int = 20) -> list[str]:
    excerpt = Excerpt(head, tail)
    found = [lines for piece in pieces if (lines := excerpt.add(piece)) is not None]
    rest = excerpt.rest()
    return b"\n".join([*found, *([rest] if rest is not None else [])]).decode().split("\n")


def test_of_many_lines_the_first_and_the_last_are_kept_whole() -> None:
    lines = shown(*(b"line %d\n" % number for number in range(1000)))
    assert lines[:2] == ["line 0", "line 1"]
    assert lines[-2:] == ["line 998", "line 999"]
    left_out = sum(len(f"line {number}\n") for number in range(2, 998))
    assert lines[2:-2] == [f"(more was printed than is shown: {left_out:,} bytes are left out here)"]


def test_a_line_that_is_longer_than_all_that_is_kept_is_cut_and_says_so() -> None:
    first, notice, last = shown(b"x" * 100 + b"\n")
    assert first == "x" * 20 + " (this line is long and goes on)"
    assert "left out" in notice
    assert last == "(the end of a long line) " + "x" * 20


@given(st.lists(st.binary(max_size=12).map(lambda data: data.replace(b"a", b"\n")), max_size=8))
def test_a_text_that_fits_is_whole_however_it_comes(pieces: list[bytes]) -> None:
    text = b"".join(pieces)
    excerpt = Excerpt(200, 200)
    found = [lines for piece in pieces if (lines := excerpt.add(piece)) is not None]
    assert b"".join(lines + b"\n" for lines in found) + (excerpt.rest() or b"") == text


@given(st.lists(st.integers(0, 9), max_size=40), st.integers(1, 9))
def test_what_is_shown_of_short_lines_is_whole_lines_in_their_order(lengths: list[int], size: int) -> None:
    lines = [f"{number}:{'x' * length}" for number, length in enumerate(lengths)]
    text = "".join(f"{line}\n" for line in lines).encode()
    kept = shown(*(text[at : at + size] for at in range(0, len(text), size)), head=30, tail=30)
    kept = [line for line in kept if line and not line.startswith("(more")]
    assert kept == [line for line in lines if line in kept]
    assert not lines or (kept[0], kept[-1]) == (lines[0], lines[-1])
