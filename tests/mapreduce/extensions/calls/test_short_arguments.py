"""An error shows the short arguments of its call."""

from __future__ import annotations

from pathlib import Path

from mapreduce.extensions.calls.short_arguments import describe_arguments, short_arguments
from mapreduce.system.masks import Mask


def test_long_mutable_and_surplus_arguments_are_left_out() -> None:
    noted = short_arguments([4, Path("a.png"), "x" * 81, 10**5000, []], {"scale": 0.5, "last": 1})
    assert describe_arguments(noted, Mask([])) == "4, 'a.png', ..., ..., ..., scale=0.5, ..."


def test_a_secret_is_masked_before_it_is_escaped() -> None:
    secret = "correct\\horse-battery-9"
    assert "horse" not in describe_arguments(short_arguments([secret], {}), Mask([secret]))
