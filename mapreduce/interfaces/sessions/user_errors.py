"""The error of a job, as the user of a dataset should see it.

Shell: looks for classes among the modules of this process, and for files and variables.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from contextlib import suppress
from itertools import islice
from typing import Any

from mapreduce.errors import JobError, TaskFailed
from mapreduce.packing.specs.step_inputs import own_inputs
from mapreduce.planned import PlannedStep
from mapreduce.records.values.class_lookup import find
from mapreduce.system.machine_variables import is_peers_own
from mapreduce.system.next_command import Options, advised_by, arguments_for, command_with
from mapreduce.system.sharing.paths import SharedPaths

MAX_ROWS = 8  # of a step's items, in which paths are sought

_UNSENT_CLASS = r"cannot be sent: .*\(\S+ lists all types\)"
_WORDS = (
    (r"under key None: ", ""),
    (
        r"the mapper gave (.*); it must yield pairs, \(key, value\)",
        r"a row is \1; group takes pairs (key, value)",
    ),
    (_UNSENT_CLASS, r"\g<0>, or use session(pickled=True)"),
    (r"\bin a mapper\b", "in a map"),
    (r"\bthe mapper\b", "a function"),
)
_OF_MISSING_FILE = (
    r"(?i)no[ _]?such|not found|n[o']t exist|(?:not|n't|failed to|unable to) (?:open|load|find|read)"
)
_OF_IMPORT_ON_PEER = r"^not submitted: .*\(on peer "
_RAISED = r"^(?:([\w.]+)\.)?(\w+)(?:: (.*))?$"
_LINE_AS_DICT = r"line 1 \(byte 0\): TypeError: string indices must be integers, not 'str'"
_SHOW_ARGUMENTS = (Exception, KeyError, OSError, ImportError, NameError, AttributeError)
_PRINTING = {"__str__": Exception.__str__, "__repr__": Exception.__repr__}


def reword(error: JobError) -> None:
    """Put our own message into the words of a dataset, which has no mappers."""
    text = error.args[0] if error.args else None
    if not isinstance(text, str):
        return
    for pattern, words in () if isinstance(error, TaskFailed) else _WORDS:
        text = re.sub(pattern, words, text)
    text = re.sub(
        _LINE_AS_DICT, r"\g<0>; read() gives lines of text, read_csv() and read_json() give dicts", text
    )
    error.args = (text, *error.args[1:])


def advise_option(
    error: JobError,
    shared: SharedPaths | None,
    *,
    is_users_session: bool,
    sent: Collection[str] = (),
    steps: Collection[PlannedStep] = (),
) -> None:
    """Add the option of a session on a ring that would avoid its error, as a line to paste if possible.

    Args:
        sent: The job has sent these variables.
        steps: They are the job's.
    """
    text = error.args[0] if error.args else None
    if not isinstance(text, str):
        return
    first_line = text.partition("\n")[0]
    command = ""
    if isinstance(error, TaskFailed) or re.search(_OF_IMPORT_ON_PEER, first_line):
        noticed = advised_by(error)  # the error has named these already
        needed = _unsent(noticed.joined(_needed(first_line, noticed, steps)), shared, sent)
        if needed == _unsent(noticed, shared, sent):
            return
        option, purpose = ", ".join(arguments_for(needed)), "to send the peers what the job seems to need"
        command = command_with(needed)
    else:
        option = "pickled=True" if re.search(_UNSENT_CLASS, text) else ""
        purpose = "to send it as a pickle instead, which lets the peers run code here"
    if option and is_users_session:
        error.add_note(f"{purpose}, add {option} to your session(…)")
    elif command:
        error.add_note(f"{purpose}, run: {command}")
    elif option:
        line = f"import ringreduce; ringreduce.session({option}).open()"
        error.add_note(f"{purpose}, paste this line below your imports:\n\n{line}\n")


def _needed(message: str, noticed: Options, steps: Collection[PlannedStep]) -> Options:
    """Return the options for what an error and its job name; none unless a task seems to lack something."""
    # Few errors need these.
    from mapreduce.system.sharing.share_advice import options_for
    from mapreduce.tasks.noticing.named_needs import options_named_by

    variables = _variables_missed(message)
    if not (noticed or variables or re.search(_OF_MISSING_FILE, message)):
        return Options()
    needed = options_for(_paths_missed(message), os.getcwd())._replace(env=tuple(variables))
    with suppress(Exception):  # any object may have a class that raises anything
        functions = [function for step in steps for function in (step.mapper, step.reducer)]
        items = [own_inputs(step).items for step in steps]
        rows = [row for some in items if some is not None for row in islice(some.values, MAX_ROWS)]
        needed = needed.joined(options_named_by(functions, rows, noticed.env))
    return needed


def _unsent(options: Options, shared: SharedPaths | None, sent: Collection[str]) -> Options:
    def unshared(paths: tuple[str, ...]) -> tuple[str, ...]:
        if shared is None:
            return paths
        names = {path: shared.name_of(os.path.normpath(os.path.join(shared.project, path))) for path in paths}
        return tuple(path for path, name in names.items() if name is None or not shared.covers(name))

    env = tuple(name for name in options.env if name not in sent and not is_peers_own(name, sent))
    return Options(share=unshared(options.share), env=env, readonly=unshared(options.readonly))


def _paths_missed(message: str) -> list[str]:
    """Return the files here that an error may miss. Compiled code raises no `FileNotFoundError`."""
    if not re.search(_OF_MISSING_FILE, message):
        return []
    words = (word.rstrip(".") for word in re.findall(r"[\w./~+-]+", message))
    return [word for word in words if "." in word and not word.endswith(".py") and os.path.isfile(word)]


def _variables_missed(message: str) -> list[str]:
    """Return the variables here that a library's error asks for."""
    if not re.search(r"(?i)environment|variable", message) or "--env" in message:
        return []
    return [name for name in dict.fromkeys(re.findall(r"\b[A-Z]\w*_\w+", message)) if name in os.environ]


def cause_of(error: JobError) -> BaseException | None:
    """Return the user's exception. One from another process is made again from its class and its message.

    Only a class that is imported here is used, without its constructor: the name comes from a worker.
    So the attributes are missing. A class that may need them to be printed is replaced by a subclass.
    """
    if error.__cause__ is not None or not isinstance(error, TaskFailed):
        return error.__cause__
    lines = error.details.rpartition("Traceback (most recent call last):\n")[2].splitlines()
    raised = re.match(_RAISED, next((line for line in lines if not line.startswith(" ")), ""))
    if raised is None:
        return None
    kind = find(raised[1] or "builtins", raised[2])
    if not (isinstance(kind, type) and issubclass(kind, Exception)):
        return None
    base: Any = next(one for one in kind.__mro__ if one.__module__ == "builtins")
    try:
        if all(kind.__str__ is not one.__str__ for one in _SHOW_ARGUMENTS) or hasattr(kind, "__getattr__"):
            members = {**_PRINTING, "__getattr__": object.__getattribute__, "__module__": kind.__module__}
            kind = type(kind.__name__, (kind,), members)
        cause: Exception = base.__new__(kind)
        text_type = _Shown if base is KeyError else str
        cause.args = (text_type(raised[3]),) if raised[3] else ()
    except TypeError:  # it has a memory layout of its own
        return None
    return cause


class _Shown(str):
    """A message as it was shown: `KeyError` would put it in quotes again."""

    __slots__ = ()
    __repr__ = str.__str__
