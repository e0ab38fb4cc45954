"""Stands in for `mrjob.step`: the steps that an `MRJob` lists, and the error of a failed one."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from typing import Any

__all__ = [
    "GENERIC_ARGS",
    "INPUT",
    "OUTPUT",
    "JarStep",
    "MRStep",
    "SparkJarStep",
    "SparkScriptStep",
    "SparkStep",
    "StepFailedException",
]

INPUT = "<input>"
OUTPUT = "<output>"
GENERIC_ARGS = "<generic args>"

STAGES = ("mapper", "combiner", "reducer")
STAGE_PARAMS = (
    *(f"{stage}{part}" for stage in STAGES for part in ("", "_init", "_final", "_cmd", "_pre_filter")),
    "mapper_raw",
)


class StepFailedException(Exception):
    """A step of a job has failed.

    Args:
        reason: It gives the cause in one line.
        step_num: Steps are numbered from 0.
        num_steps: The job has this many steps.
        step_desc: The message calls the step by this name instead of its number.
    """

    def __init__(
        self,
        reason: str | None = None,
        step_num: int | None = None,
        num_steps: int | None = None,
        step_desc: str | None = None,
        **_more: Any,
    ) -> None:
        super().__init__(reason)
        self.reason = reason
        self.step_num = step_num
        self.num_steps = num_steps
        self.step_desc = step_desc

    def __str__(self) -> str:
        which = self.step_desc or "Step"
        if not self.step_desc and self.step_num is not None:
            which += f" {self.step_num + 1}" + (f" of {self.num_steps}" if self.num_steps else "")
        return f"{which} failed: {self.reason}" if self.reason else f"{which} failed"


class MRStep:
    """A step of functions and commands.

    Args:
        functions: The keywords work like a job's methods of the same names. They are `mapper_raw`, and
            `mapper`, `combiner` and `reducer`, each also with the suffix `_init`, `_final`, `_cmd` or
            `_pre_filter`. The keyword `jobconf` sets Hadoop properties.
    """

    def __init__(self, **functions: Any) -> None:
        for name in functions:
            if name not in STAGE_PARAMS and name != "jobconf":
                raise TypeError(f"MRStep() got an unexpected keyword argument {name!r}")
        if not functions.keys() & set(STAGE_PARAMS):
            raise ValueError("Step has no mappers and no reducers")
        self._given = {name: value for name, value in functions.items() if value is not None}
        for stage in STAGES:
            others = sorted(name for name in self._given if name.startswith(stage) and name != f"{stage}_cmd")
            if f"{stage}_cmd" in self._given and others:
                raise ValueError(f"Can't specify both {stage}_cmd and {others[0]}")
        for name in ("mapper", "mapper_pre_filter"):
            if "mapper_raw" in self._given and name in self._given:
                raise ValueError(f"Can't specify both mapper_raw and {name}")

    def has(self, stage: str) -> bool:
        """Whether the step defines any part of a stage: "mapper", "combiner" or "reducer"."""
        return any(name.startswith(stage) for name in self._given)

    def __getitem__(self, name: str) -> Any:
        if name not in self._given:
            if name == "mapper":
                return _identity_mapper
            if name in ("combiner", "reducer") and self.has(name):
                return _identity_reducer
        return self._given.get(name)

    def command(self, stage: str) -> str | None:
        """Return a stage's command; None if the stage is Python code."""
        command = self._given.get(f"{stage}_cmd")
        return command if command is None or isinstance(command, str) else shlex.join(map(str, command))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, MRStep) and self._given == other._given

    def __repr__(self) -> str:
        return f"MRStep({', '.join(f'{name}={value!r}' for name, value in self._given.items())})"

    def description(self, step_num: int = 0) -> dict[str, Any]:
        """Describe the step as a JSON-compatible dict."""
        found: dict[str, Any] = {"type": "streaming"}
        for stage in STAGES:
            # A first step reads the job's input protocol, so it always has a mapper.
            if not (self.has(stage) or (stage == "mapper" and (step_num == 0 or self.has("combiner")))):
                continue
            command = self.command(stage)
            before = self._given.get(f"{stage}_pre_filter")
            found[stage] = {"type": "script"} if command is None else {"type": "command", "command": command}
            if before:
                found[stage]["pre_filter"] = before
        if "mapper_raw" in self._given:
            found["input_manifest"] = True
        if self._given.get("jobconf"):
            found["jobconf"] = self._given["jobconf"]
        return found


def _identity_mapper(key: Any, value: Any) -> Iterator[tuple[Any, Any]]:
    yield key, value


def _identity_reducer(key: Any, values: Iterable[Any]) -> Iterator[tuple[Any, Any]]:
    for value in values:
        yield key, value


class _UnsupportedStep:
    """A step that another system runs; a job may have one, but cannot run here."""

    kind = ""

    def __init__(self, *arguments: Any, **options: Any) -> None:
        self.arguments = arguments
        self.options = options

    def description(self, step_num: int = 0) -> dict[str, Any]:  # noqa: ARG002  # all steps are asked alike
        """Say what the step is."""
        return {"type": self.kind}


class JarStep(_UnsupportedStep):
    """A step that runs a JAR file."""

    kind = "jar"


class SparkStep(_UnsupportedStep):
    """A function that uses Spark."""

    kind = "spark"


class SparkJarStep(_UnsupportedStep):
    """A program for Spark in Java."""

    kind = "spark_jar"


class SparkScriptStep(_UnsupportedStep):
    """A script for Spark."""

    kind = "spark_script"
