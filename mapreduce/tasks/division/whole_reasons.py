"""Why a task stays whole, with its remedy, which depends on how the user has given us the function."""

from __future__ import annotations

from typing import Final

__all__ = ["DATASETS", "JOBS", "MRJOB", "STREAMING", "Advised", "interface_of", "is_ours", "undeclared"]

JOBS: Final = "jobs"
DATASETS: Final = "datasets"
MRJOB: Final = "mrjobs"
STREAMING: Final = "streaming"


class Advised(str):
    """A reason to stay whole that ends with its remedy. For any other, the remedy is to make more tasks."""

    __slots__ = ()


def undeclared(reason: str) -> Advised:
    """Return a reason to stay whole that `divisible=True` overrules, with that advice."""
    return Advised(
        f"{reason}; if it needs no earlier rows and may run many times at once, pass divisible=True to its "
        "map, session, Step or Job (or --divisible)"
    )


def interface_of(function: object) -> str:
    """Return how a user has given us this mapper or reducer; "" for calls, scripts and our own work."""
    kind = type(getattr(function, "__self__", function))
    if not is_ours(kind):
        return JOBS
    inside = kind.__module__.removeprefix("mapreduce.interfaces.").removeprefix("mapreduce.extensions.")
    package = inside.partition(".")[0]
    return package if package in (DATASETS, MRJOB, STREAMING) else ""


def is_ours(definition: object) -> bool:
    """Whether a class or function belongs to the engine."""
    module = getattr(definition, "__module__", None) or ""
    return module.startswith("mapreduce.") and not module.startswith("mapreduce.examples.")
