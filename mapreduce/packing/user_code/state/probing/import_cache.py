"""Remembers on disk what importing modules gave, so that a script's next run need not import them twice.

An entry confirms that a value is unchanged. That a value is changed, it says only if two imports have agreed
on that variable; otherwise a new process is asked. A false answer needs an import that now gives another
value. So an entry is named after the interpreter, the module path, the working directory and all environment
variables. It is stored only if the import's other inputs are known
(`mapreduce.packing.user_code.state.probing.import_inputs`), and used only while they are as recorded.

Shell: reads and writes files in the user's cache directory.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile
from typing import NamedTuple

from xxhash import xxh3_128_hexdigest

from mapreduce.packing.user_code.state.probing.import_inputs import Input, renewed
from mapreduce.system.cache_entries import read_entry, trim_entries, write_entry
from mapreduce.system.machine import current_directory
from mapreduce.system.optional_files import cache_directory
from mapreduce.system.our_files import OUR_ROOT

MAX_ENTRIES = 64  # beyond that, the oldest are removed
MAX_BYTES = 256 << 20


class Answer(NamedTuple):
    """What a new process says about some variables.

    Attributes:
        marks: Each value has one (`mapreduce.packing.user_code.state.probing.marks`). It is "" if the import
            has failed.
        inputs: The imports have used these paths.
        is_repeatable: The values follow from `inputs` and from the environment.
        reads_arguments: The import of an own module has read `sys.argv`.
        findings: They say what the imports would have deleted or overwritten
            (`mapreduce.packing.user_code.repeated_imports`).
        steady: A second import has confirmed the marks with these indexes.
    """

    marks: list[str]
    inputs: list[Input]
    is_repeatable: bool
    reads_arguments: bool = False
    findings: Sequence[str] = ()
    steady: Sequence[int] = ()


def entry_for(question: object) -> str:
    """Return the path of the entry that answers a question for this process."""
    interpreter = os.uname().nodename, sys.executable, sys.version, OUR_ROOT
    key = question, interpreter, current_directory(), sorted(os.environ.items())
    return os.path.join(cache_directory(), "values-2", xxh3_128_hexdigest(ascii(key).encode()))


def cached_answer(entry: str) -> Answer | None:
    """Return a stored answer, if its inputs have not changed."""
    with suppress(TypeError, ValueError):
        answer = Answer(*json.loads(read_entry(entry) or b""))
        recorded = [(use, path, state) for use, path, state in answer.inputs]
        inputs = list(takewhile(bool, map(renewed, recorded)))
        if len(inputs) == len(recorded):
            if inputs != recorded:  # or each later run would compile the edited sources again
                store_answer(entry, answer._replace(inputs=list(filter(None, inputs))))
            return answer
    return None


def store_answer(entry: str, answer: Answer) -> None:
    """Store an answer, if the cache can be written."""
    directory = os.path.dirname(entry)
    with suppress(OSError):
        os.makedirs(directory, mode=0o700, exist_ok=True)  # a short secret can be guessed from its digest
    write_entry(entry, json.dumps(answer).encode())
    trim_entries(directory, MAX_ENTRIES, MAX_BYTES)
