"""The command that runs the job of a file that was written for mrjob, on this machine or on a ring.

The file is executed as `python FILE` would, so whatever it does besides running its job happens too.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import chain
from types import ModuleType
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import InputError, JobError, UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.packing.user_code.environment import of_file, use_packages, variables_set
from p2p.extensions.streaming.cli import chosen_peers, engine_options, run_job

if TYPE_CHECKING:
    from argparse import Namespace


@dataclass(frozen=True)
class _Launcher:
    """Runs jobs where the command line says, with the progress and summary of other commands.

    Attributes:
        given: These options came before the job's file on the command line.
    """

    given: dict[str, Any]

    def is_remote(self, options: Namespace) -> bool:
        """Whether the job runs on a ring."""
        return self._settings(options)["peer"] is not None

    def run(
        self, job: Any, inputs: list[str], output: str, options: Namespace, stdin_copy: str | None
    ) -> Mapping[str, int]:
        """Run a job into a directory; return its counters."""
        settings = self._settings(options) | {"output": output, "compress": None}
        is_named = options.output_dir is not None
        code, counters = run_job(job, inputs, settings, tells_output=is_named, stdin_copy=stdin_copy)
        if code:
            sys.exit(code)
        return counters

    def _settings(self, options: Namespace) -> dict[str, Any]:
        """Merge the options before the job's file with those after it."""
        later = mrjob.make_context("ringreduce mrjob", [*chain.from_iterable(options.engine_args), "FILE"])
        settings = dict(self.given)
        for name in settings:
            if later.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE:
                settings[name] = later.params[name]
        settings["env"] = (*self.given["env"], *settings["env"])
        settings["quiet"] = settings["quiet"] or bool(options.quiet)
        settings["workers"] = options.num_cores or settings["workers"]
        settings["temp_dir"] = options.local_tmp_dir or settings["temp_dir"]
        settings["local"] = settings["local"] or options.runner is not None
        settings["peer"] = chosen_peers(settings)
        return settings


@click.command(
    cls=Command,
    params=[option for option in engine_options() if option.name != "detach"],
    context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False},
)
@click.argument("file", metavar="FILE")
@click.argument("arguments", metavar="[INPUT…]", nargs=-1, type=click.UNPROCESSED)
@click.option("-o", "--output", metavar="DIR", help="Write parts into this directory.")
def mrjob(file: str, arguments: tuple[str, ...], **given: Any) -> int:
    """Run a job that was written for mrjob, which need not be installed.

    FILE is what 'python FILE' would run. The job's own options follow it, and INPUT: files, directories or
    globs; without any, standard input is read.
    """
    import traceback

    from mapreduce.extensions.mrjobs import provide
    from mapreduce.records.inputs.local_files import absolute
    from p2p.errors import PeerError

    provide()
    from mapreduce.extensions.mrjobs.runner import MRJobRunner

    if not os.path.isfile(file):
        hint = "; put the job's file before its options" if file.startswith("-") else ""
        raise InputError(f"{file}: no such file{hint}")
    if given["output"] is not None:
        arguments = ("--output-dir", given.pop("output"), *arguments)
    MRJobRunner.launcher = _Launcher({**given, "detach": False})
    sys.argv = [file, *arguments]
    # If the file is a link, Python imports the modules beside its target.
    sys.path[:0] = dict.fromkeys(map(os.path.dirname, (os.path.realpath(file), absolute(file))))
    main = sys.modules["__main__"]
    try:
        use_packages(of_file(file).packages)
        with variables_set(given["env"]):
            _run_script(absolute(file))
    except (JobError, PeerError, click.ClickException, BrokenPipeError):
        raise
    except Exception as error:  # the script's own: print it as Python would, from the script's first frame
        trace = error.__traceback__
        while trace is not None and trace.tb_frame.f_code.co_filename == __file__:
            trace = trace.tb_next
        traceback.print_exception(type(error), error, trace)
        return 1
    finally:
        sys.modules["__main__"] = main
    return 0


def _run_script(path: str) -> None:
    """Execute a file as `__main__`; if it does not start a job, run the last one that it defines."""
    from mapreduce.extensions.mrjobs.job import MRJob

    script = sys.modules["__main__"] = ModuleType("__main__")
    script.__file__ = path
    with open(path, "rb") as file:
        code = compile(file.read(), path, "exec", dont_inherit=True)
    exec(code, vars(script))
    if MRJob._was_instantiated:
        return
    classes = [value for value in vars(script).values() if isinstance(value, type)]
    jobs = [job for job in classes if issubclass(job, MRJob) and job is not MRJob]
    if not jobs:
        raise UsageError(f"{path} defines no subclass of MRJob; for other jobs use 'ringreduce run'")
    ([job for job in jobs if job.__module__ == "__main__"] or jobs)[-1].run()
