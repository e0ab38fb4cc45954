"""Judges a job by how many rows have gone to a `fallback=`, for both engines.

Tasks count those rows, and whether any other has a result. Counters are exact, and a leader sees them without
opening the job. It judges them at the end of a stage, before the job can replace an earlier output.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

__all__ = ["MOST_ROWS", "counter_names", "fallback_warnings", "why_nothing_works"]

MOST_ROWS = 10  # so many may fall back without any sign that the function can work

_FALLEN = "ringreduce: fell back\t"
_RESULTS = "ringreduce: has results\t"


def counter_names(step: str, number: int, place: str) -> tuple[str, str]:
    """Return the counters of a step's function: of the rows that fell back, and of signs that others work."""
    function = f"{step:.70}\t{number}\t{place.encode(errors='replace').decode():.150}"
    return _FALLEN + function, _RESULTS + function


def why_nothing_works(counters: Mapping[str, int]) -> str:
    """Return why a job fails whose stage has ended with these counters; "" if it goes on."""
    for function, rows in _fallen(counters):
        if rows > MOST_ROWS and not counters.get(_RESULTS + function):
            return (
                f"{_place(function)} has failed for all {rows:,} rows, so fallback= would hide that nothing "
                "works; its warning names the first error"
            )
    return ""


def fallback_warnings(counters: Mapping[str, int]) -> list[str]:
    """Return a line for each function whose fallback has run in a job."""
    return [
        f"warning: {_place(function)} gave {rows:,} {'row' if rows == 1 else 'rows'} to its fallback"
        for function, rows in _fallen(counters)
    ]


def _fallen(counters: Mapping[str, int]) -> Iterator[tuple[str, int]]:
    names = sorted(name for name in counters if name.startswith(_FALLEN))
    return ((name.removeprefix(_FALLEN), counters[name]) for name in names)


def _place(function: str) -> str:
    return function.split("\t", 2)[-1]
