"""The error of a job, as the user of a dataset should see it.

Shell: looks for classes among the modules of this process, and for files and variables.
"""

from __future__ import annotations

import os
import re
from collections.abc import Collection
from typing import Any

from mapreduce.errors import JobError, TaskFailed
from mapreduce.records.values.class_lookup import find
from mapreduce.system.next_command import Options, command_with
from mapreduce.system.sharing.paths import SharedPaths

__all__ = ["advise_option", "cause_of", "reword"]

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
    error: JobError, shared: SharedPaths | None, *, is_users_session: bool, sent: Collection[str] = ()
) -> None:
    """Add the option of a session on a ring that would avoid its error, as a line to paste if possible.

    Args:
        sent: The job has sent these variables.
    """
    text = error.args[0] if error.args else None
    if not isinstance(text, str):
        return
    first_line = text.partition("\n")[0]
    is_from_users_code = isinstance(error, TaskFailed) or bool(re.search(_OF_IMPORT_ON_PEER, first_line))
    command = ""
    if not is_from_users_code:
        option = "pickled=True" if re.search(_UNSENT_CLASS, text) else ""
        purpose = "to send it as a pickle instead, which lets the peers run code here"
    elif shared is None and (paths := _paths_missed(first_line)):
        option, purpose = f"share={paths}", "to give the peers this machine's files"
        command = command_with(Options(share=tuple(paths)))
    else:
        names = [name for name in _variables_missed(first_line) if name not in sent]
        option, purpose = f"env={names}" if names else "", "to give the peers this machine's variable"
        command = command_with(Options(env=tuple(names)))
    if option and is_users_session:
        error.add_note(f"{purpose}, add {option} to your session(…)")
    elif command:
        error.add_note(f"{purpose}, run: {command}")
    elif option:
        line = f"import ringreduce; ringreduce.session({option}).open()"
        error.add_note(f"{purpose}, paste this line below your imports:\n\n{line}\n")


def _paths_missed(message: str) -> list[str]:
    """Return the files here that an error may miss. Compiled code raises no `FileNotFoundError`."""
    if not re.search(_OF_MISSING_FILE, message):
        return []
    words = (word.rstrip(".") for word in re.findall(r"[\w./~+-]+", message))
    files = [word for word in words if "." in word and not word.endswith(".py") and os.path.isfile(word)]
    return list(dict.fromkeys(map(_with_neighbours, files)))


def _with_neighbours(file: str) -> str:
    """Return its folder if that lies in the project, since the next row would miss the next file."""
    folder = os.path.dirname(os.path.normpath(file))
    return file if not folder or folder.startswith((os.sep, os.pardir)) else folder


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
