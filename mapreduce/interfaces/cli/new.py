"""`ringreduce new`: a job file and its test, to start from.

Shell: writes files.
"""

from __future__ import annotations

import keyword
import os
import re
from contextlib import ExitStack
from pathlib import Path

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.packing.user_code.code import module_name
from mapreduce.system.shell_words import quoted

_JOB = '''\
"""Count how often each word occurs.

ringreduce run {name}.py INPUT -o OUTPUT
"""

from collections.abc import Iterable, Iterator

from ringreduce import Job, task


def mapper(line: str) -> Iterator[tuple[str, int]]:
    """Yield (key, value) pairs for one line of input."""
    task.counters["lines"] += 1
    for word in line.split():
        yield word.lower(), 1


def reducer(word: str, counts: Iterable[int]) -> Iterator[tuple[str, int]]:
    """Yield the output for one key and all its values."""
    yield word, sum(counts)


# The combiner adds up within each map task. Remove it if your reducer cannot take its own output as input.
job = Job(mapper=mapper, combiner=reducer, reducer=reducer)

if __name__ == "__main__":
    job.main()
'''

_TEST = '''\
"""Run with: pytest test_{name}.py"""

from {name} import job, mapper


def test_the_mapper_ignores_case() -> None:
    assert list(mapper("To be")) == [("to", 1), ("be", 1)]


def test_the_job_counts_words() -> None:
    # inline=True runs the job in this process, so breakpoint() and coverage work.
    with job.run(lines=["to be or", "not to be"], inline=True) as result:
        assert dict(result) == {{"be": 2, "not": 1, "or": 1, "to": 2}}
        assert result.counters["lines"] == 2
'''


@click.command(cls=Command, short_help="Create a job file and its test.")
@click.argument("path", metavar="NAME")
def new(path: str) -> None:
    """Create NAME.py with a small job, and test_NAME.py beside it.

    NAME may include a directory. Hyphens become underscores. Existing files are never overwritten.
    """
    directory, given = os.path.split(path)
    name = given.removesuffix(".py").replace("-", "_")
    if not re.fullmatch(r"[A-Za-z][A-Za-z0-9_]*", name) or keyword.iskeyword(name):
        raise UsageError(f"{given!r} is not a valid module name: choose one such as count_words")
    if module_name(f"{name}.py") != name or name in ("pytest", "conftest"):
        raise UsageError(f"{name}.py would conflict with the module {name}: choose another name")
    job = Path(directory, f"{name}.py")
    test = Path(directory, f"test_{name}.py")
    try:
        job.parent.mkdir(parents=True, exist_ok=True)
        with ExitStack() as undo:
            for target, template in ((job, _JOB), (test, _TEST)):
                with target.open("x", encoding="utf-8") as file:
                    undo.callback(target.unlink)
                    file.write(template.format(name=name))
            undo.pop_all()
    except FileExistsError as error:
        raise UsageError(f"{error.filename} already exists: choose another name") from None
    except OSError as error:
        raise UsageError(f"cannot create {error.filename or job}: {error.strerror}") from None
    click.echo(f"{job}\n{test}")
    click.echo(f"run it:   ringreduce run {quoted(str(job))} INPUT", err=True)
    click.echo(f"test it:  pytest {quoted(str(test))}", err=True)
