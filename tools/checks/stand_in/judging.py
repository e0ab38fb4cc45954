"""Runs a plan with `python` and with `ringreduce python`, each in a project of its own, and compares them."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Literal, get_args

from tools.checks.stand_in.plans import Plan, smaller

PROJECT = Path(__file__).parent / "project"
RUN_LIMIT_S = 120.0
RUNS_HERE = "runs on this machine"
CAME_HOME = "runs on this machine from now on"
OUR_ERROR = "mapreduce.errors."  # in the last line of a traceback

Right = Literal["equal", "equal, here", "equal, came home"]
Kind = Right | Literal["error", "needless refusal", "silent difference", "crash", "hang"]


@dataclass(frozen=True, slots=True)
class Verdict:
    """How a program has ended on a ring, and the lines that explain it."""

    kind: Kind
    details: tuple[str, ...] = ()

    @property
    def is_wrong(self) -> bool:
        """Whether the stand-in has broken its promise."""
        return self.kind not in (*get_args(Right), "error")


@dataclass(frozen=True, slots=True, kw_only=True)
class _Ending:
    exit_code: int
    output: list[str]
    messages: tuple[str, ...]
    files: dict[str, str]


def judge(plan: Plan, command: Sequence[str], variables: Mapping[str, str]) -> Verdict:
    """Run a plan both ways.

    Args:
        plan: the program.
        command: `ringreduce python`, with the options that name the ring.
        variables: are added to its environment.
    """
    with tempfile.TemporaryDirectory() as folder:
        plain, ours = _project(Path(folder, "plain"), plan), _project(Path(folder, "ours"), plan)
        verdict = Verdict("equal")
        for run in range(plan.runs):
            words = ["main.py", json.dumps(asdict(plan)), str(run)]
            right = _run([sys.executable, *words], plain, {})
            assert right.exit_code == 0, right.messages
            try:
                found = _run([*command, "--share=.", *plan.options, *words], ours, variables)
            except subprocess.TimeoutExpired:
                return Verdict("hang")
            latest = _compare(plan, right, found)
            if latest.kind not in get_args(Right):
                return latest
            verdict = latest if verdict.kind == "equal" else verdict
        return verdict


def shrink(
    plan: Plan, verdict: Verdict, command: Sequence[str], variables: Mapping[str, str]
) -> tuple[Plan, Verdict]:
    """Drop parts of a plan for as long as the kind of the verdict stays."""
    for candidate in smaller(plan):
        found = judge(candidate, command, variables)
        if found.kind == verdict.kind:
            return shrink(candidate, found, command, variables)
    return plan, verdict


def _compare(plan: Plan, right: _Ending, found: _Ending) -> Verdict:
    if found.exit_code:
        if not any(line.startswith((OUR_ERROR, "error: ")) for line in found.messages):
            return Verdict("crash", (f"exit code {found.exit_code}", *found.messages))
        return Verdict("needless refusal" if plan.must_use_ring else "error", found.messages)
    if differences := tuple(_differences(right, found)):
        return Verdict("silent difference", differences + found.messages)
    if any(RUNS_HERE in line for line in found.messages):
        if plan.must_use_ring:
            return Verdict("needless refusal", found.messages)
        has_come_home = any(CAME_HOME in line for line in found.messages)
        return Verdict("equal, came home" if has_come_home else "equal, here", found.messages)
    return Verdict("equal", found.messages)


def _differences(right: _Ending, found: _Ending) -> Iterator[str]:
    if len(right.output) != len(found.output):
        yield f"it prints {len(found.output)} lines, with python {len(right.output)}"
    for here, there in zip(right.output, found.output, strict=False):
        if here != there:
            yield f"it prints {there!r}, with python {here!r}"
    for path in sorted(right.files.keys() | found.files.keys()):
        here, there = right.files.get(path, "missing"), found.files.get(path, "missing")
        if here != there:
            yield f"{path} is {there}, with python {here}"


def _project(home: Path, plan: Plan) -> Path:
    project = home / "project"
    for folder in ("project/data", "project/journals", "project/results", "input", "scratch"):
        (home / folder).mkdir(parents=True)
    (home / "input/beside").write_text("beside the project")
    (project / "table.csv").write_text("of an earlier day\n")
    (project / "results/earlier").write_text("of an earlier day")
    for number in range(1, 5):
        (project / f"data/{number}.amount").write_text(str(number))
    if plan.module:
        shutil.copy(PROJECT / f"{plan.module}.py", project)
    if plan.is_imported:
        shutil.copy(PROJECT / "program.py", project)
        (project / "main.py").write_text("import program\n\nif __name__ == '__main__':\n    program.main()\n")
    else:
        shutil.copy(PROJECT / "program.py", project / "main.py")
    return project


def _run(command: Sequence[str], project: Path, variables: Mapping[str, str]) -> _Ending:
    environment = {**os.environ, "OF_SHELL": "set in the shell", **variables}
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, cwd=project, env=environment, stdout=pipe, stderr=pipe, text=True, start_new_session=True
    ) as process:
        try:
            output, messages = process.communicate(timeout=RUN_LIMIT_S)
        except BaseException:
            os.killpg(process.pid, signal.SIGKILL)  # with its workers, which hold the pipes
            raise
    return _Ending(
        exit_code=process.returncode,
        output=output.splitlines(),
        messages=tuple(messages.splitlines()),
        files=dict(_files(project.parent)),
    )


def _files(home: Path) -> Iterator[tuple[str, str]]:
    """Hidden files count too: a walk of the user's would find one that we have put there."""
    for path in home.rglob("*"):
        is_for_temporary_files = path.is_dir() and path.parent == home / "scratch"
        if "__pycache__" not in path.parts and not is_for_temporary_files:
            yield str(path.relative_to(home)), "a folder" if path.is_dir() else repr(path.read_text())
