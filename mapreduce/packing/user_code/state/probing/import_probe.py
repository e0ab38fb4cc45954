"""The process that imports modules anew for `mapreduce.packing.user_code.state.imported_values`.

It reads the request from stdin, and writes an `Answer` to stdout, both as JSON.

Shell: imports user code.
"""

from __future__ import annotations

import gc
import json
import os
import sys
from contextlib import suppress
from importlib import import_module
from typing import Any

from mapreduce.packing.user_code.code import executing_user_code, load_file
from mapreduce.packing.user_code.held_sources import Source, serve
from mapreduce.packing.user_code.inherited.watched_arguments import WatchedArguments
from mapreduce.packing.user_code.repeated_imports import protecting_files
from mapreduce.packing.user_code.state.definitions import is_own
from mapreduce.packing.user_code.state.kept_analyses import analyses
from mapreduce.packing.user_code.state.probing.import_cache import Answer
from mapreduce.packing.user_code.state.probing.import_inputs import InputWatch, importing_module
from mapreduce.packing.user_code.state.probing.marks import ValueSnapshot


class _ArgumentReads:
    has_read = False

    def note(self, argv: list[str], *, name: bool = True, arguments: bool = True) -> None:  # noqa: ARG002
        if arguments and is_own(importing_module()):
            self.has_read = True


def main() -> None:
    """Answer one request, and exit."""
    gc.set_threshold(100_000)  # nearly all that imports make stays alive
    analyses.uses_disk = False
    sys.path[:], job_file, places, hashes, argv, edited = json.load(sys.stdin)
    serve(Source(module, path, text.encode("latin-1")) for module, path, text in edited)
    reads = _ArgumentReads()
    sys.argv = WatchedArguments(argv, reads)
    with open(os.dup(1), "w", encoding="ascii") as output:
        os.dup2(2, 1)  # for what the modules print
        watch = InputWatch()
        modules = {}
        with protecting_files() as findings:
            if job_file is not None:
                load_file(job_file)
            for module in dict.fromkeys(module for module, _ in places):
                with suppress(Exception), executing_user_code("a module"):  # so that it starts no job
                    modules[module] = import_module(module)
        marks = [
            _mark(_value(modules[module], name), expected) if module in modules else ""
            for (module, name), expected in zip(places, hashes, strict=True)
        ]
        inputs = watch.finish({name.partition(".")[0] for _, name in places})
        is_repeatable = watch.is_complete and not findings and not reads.has_read
        output.write(json.dumps(Answer(marks, inputs, is_repeatable, reads.has_read, findings)))
    os._exit(0)  # without waiting for threads that the modules have started


def _mark(value: object, expected_hash: str) -> str:
    snapshot = ValueSnapshot(value)
    return snapshot.baseline() if snapshot.pickle_hash == expected_hash else snapshot.digest()


def _value(holder: Any, name: str) -> Any:
    try:
        for part in name.split("."):
            if isinstance(holder, type):  # the attribute itself, not what it gives
                holder = vars(holder)[part]
            else:
                holder = holder[int(part)] if part.isdigit() else getattr(holder, part)
    except (AttributeError, LookupError, TypeError, ValueError):  # the program has added it
        return NotImplemented
    return holder
