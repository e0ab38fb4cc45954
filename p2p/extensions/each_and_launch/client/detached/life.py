"""One life of a detached script, as the task of a launch.

Makes files, and runs the script.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from mapreduce.context import task
from mapreduce.extensions.each_and_launch.launch import Script, count_as_failed
from mapreduce.extensions.each_and_launch.mentions import paths_in
from mapreduce.extensions.each_and_launch.second_opinion import try_elsewhere
from mapreduce.plan import PROJECT_VARIABLE
from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.system.our_files import OUR_ROOT
from mapreduce.system.sharing.paths import is_below
from mapreduce.tasks.noticing.notices import UNREACHED, Notice
from mapreduce.tasks.noticing.this_machine import host_name, value_mark
from p2p.extensions.each_and_launch.client.changes import Start
from p2p.extensions.each_and_launch.client.detached.findings import (
    MISSES_NAME,
    command_row,
    failures_in_life,
    notices_in,
    rows_of,
)
from p2p.extensions.each_and_launch.client.detached.folder import LifeFolder
from p2p.extensions.each_and_launch.client.detached.notes import write_note
from p2p.extensions.each_and_launch.client.detached.plan import SIDE_FILE, Plan, content_name
from p2p.extensions.each_and_launch.client.detached.watching import Situation

# Those of `p2p.extensions.stand_in.python_start.sitecustomize`.
START_FOLDER = os.path.join(OUR_ROOT, "p2p", "extensions", "stand_in", "python_start")
START_VARIABLE = "_RINGREDUCE_PYTHON"
_STATE = "/.ringreduce-state"  # takes the trash of the script's pools, on the mount of their files


@dataclass(frozen=True, slots=True)
class DetachedScript(Script):
    """A `Script` whose command and files are in a `Plan`. `words` only name it; `share` are checkpoints."""

    def _rows(self, top: str, staging: str, life: int) -> Iterator[Any]:
        side_file = task.side_file(SIDE_FILE)
        plan = Plan.read(side_file)
        with closing(LifeFolder(plan, top, work=os.path.dirname(top))) as folder:
            folder.fill(side_file)
            situation = _situation(plan, folder, self.variables)
            if refused := _unreached_arguments(situation):
                try_elsewhere(self.words[0], failures_in_life(refused, {})[0])
                yield from _counting_failures(rows_of(refused, {}, self.words[0]))
                yield "exit", 1
                return
            states = {item.name: item.state for item in plan.items if item.state}
            start = Start(folder.path, folder.project, states, folder.is_no_result)
            command = _command(plan, folder, situation, side_file)
            saver = self._saver(life, folder.path, staging)
            try:
                variables = {"PYTHONPATH": os.pathsep.join(sys.path)}
                with closing(self._run(command, folder.project, variables, saver)) as rows:
                    yield from self._second_guessed(rows)
                found = notices_in(situation.misses_file) + notices_in(situation.file)
                if refused := [notice for notice in found if notice.kind == UNREACHED]:
                    try_elsewhere(self.words[0], failures_in_life(refused, {})[0])
                yield from _counting_failures(rows_of(found, plan.variable_marks, self.words[0]))
                if found:
                    yield command_row(found, plan.variable_marks, plan.command_start, plan.words)
                folder.note_mounts()
                yield from (("warning", text) for text in folder.doubts())
                yield from start.rows()
            finally:
                folder.close()  # a life that was stopped does not return from the next line
                saver.finish()


def _counting_failures(rows: Iterable[Any]) -> Iterator[Any]:
    for row in rows:
        if row[0] == "failed":
            count_as_failed()
        yield row


def _situation(plan: Plan, folder: LifeFolder, sent: Iterable[str]) -> Situation:
    on_host = f", or run there: {folder.remedy}" if folder.remedy else ""
    own = (os.path.dirname(folder.notes), sys.prefix, sys.base_prefix, *filter(os.path.isabs, sys.path))
    return Situation(
        file=os.path.join(folder.notes, "findings"),
        misses_file=folder.location(MISSES_NAME),
        share=folder.shared_by_pools(),
        seen=folder.seen,
        folder=folder.path,
        is_mounted=not folder.obstacle,
        own=tuple(
            one for one in own if not any(is_below(os.sep + place, one) for place in folder.seen.places)
        ),
        unreached=folder.unreached,
        obstacle=f"{host_name()} cannot show shared files at their paths, since {folder.obstacle}: "
        f"give it relative paths{on_host}",
        left_behind=plan.left_behind,
        variables=_other_variables(plan, sent),
        arguments=tuple(path for path in paths_in(plan.arguments) if os.sep in path),
    )


def _other_variables(plan: Plan, sent: Iterable[str]) -> dict[str, str]:
    """Return the user's mark of each variable that this process has otherwise."""
    not_sent = os.environ.keys() - {*sent, *plan.variables}
    marks = dict.fromkeys((name for name in not_sent if not is_exempt(name, Exempt.LIBRARY_WARNING)), "")
    marks |= plan.variable_marks
    return {name: mark for name, mark in marks.items() if value_mark(os.environ.get(name)) != mark}


def _unreached_arguments(situation: Situation) -> list[Notice]:
    """Compiled code would use these unobserved."""
    return [
        Notice(UNREACHED, path, situation.obstacle)
        for path in situation.arguments
        if any(is_below(os.path.normpath(path), os.sep + place) for place in situation.unreached)
    ]


def _command(plan: Plan, folder: LifeFolder, situation: Situation, side_file: str) -> list[str]:
    """Return the command that enters the folder, and there becomes `ringreduce python`."""
    situation_file = os.path.join(folder.notes, "situation")
    write_note(situation_file, situation)
    env = [
        f"{name}={os.environ[name]}" if name in plan.fixed_variables else name
        for name in plan.options.get("env", ())
    ]
    options = plan.options | {"life": situation_file, "readonly": []} | ({"env": env} if env else {})
    module_path = os.pathsep.join([*map(folder.for_script, plan.module_path), *sys.path])
    only_at_start = {
        "PYTHONDONTWRITEBYTECODE": "1",
        "PYTHONHASHSEED": plan.hash_seed,
        "PYTHONUNBUFFERED": "1",
    }
    later_values = {name: plan.variables.get(name, os.environ.get(name)) for name in only_at_start}
    later_values["PYTHONPATH"] = module_path
    directory = folder.for_script(plan.seen.project)
    variables = {
        **plan.variables,
        **only_at_start,
        START_VARIABLE: json.dumps([options, plan.command_start, later_values]),
        "PYTHONPATH": os.pathsep.join([START_FOLDER, module_path]),
        "PWD": directory,
        PROJECT_VARIABLE: plan.seen.project,
        "XDG_STATE_HOME": folder.for_script(_STATE),
    }
    entrance = replace(
        folder.entrance(),
        directory=directory,
        words=_words(plan, folder, side_file),
        variables=tuple(variables.items()),
    )
    return entrance.command(os.path.join(folder.notes, "entrance"))


def _words(plan: Plan, folder: LifeFolder, side_file: str) -> tuple[str, ...]:
    """Return Python's words, with the script where this host has it."""
    words = list(plan.words)
    if not plan.script:
        return plan.words
    at = len(words) - len(plan.arguments) - 1
    spelt = os.path.normpath(os.path.join(plan.seen.project, words[at]))
    if not os.path.lexists(folder.location(plan.script)):
        words[at] = os.path.join(folder.notes, os.path.basename(plan.script))
        Path(words[at]).write_bytes(Path(side_file, content_name(plan.script)).read_bytes())
    elif spelt != os.sep + plan.script or (folder.obstacle and os.path.isabs(words[at])):
        words[at] = folder.for_script(os.sep + plan.script)
    return tuple(words)
