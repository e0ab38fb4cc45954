"""Loads a job in a child process, with the setup of its script.

Shell: runs user code.
"""

from __future__ import annotations

import os
import sys
from functools import partial

from mapreduce.errors import JobError
from mapreduce.packing.user_code import held_sources
from mapreduce.packing.user_code.code import Code, carried_module, executing_user_code, unpack
from mapreduce.packing.user_code.inherited.preamble import setup_in, without_setup
from mapreduce.packing.user_code.inherited.script_setup import adopt
from mapreduce.packing.user_code.pickles import opened
from mapreduce.packing.user_code.repeated_imports import protecting_files
from mapreduce.packing.user_code.revised import updating
from mapreduce.packing.user_code.revised.revisions import Revision
from mapreduce.planned import PlannedJob
from mapreduce.system.difference_rule import Difference, report_prevented
from mapreduce.system.sharing.worker_files import MOUNT_POINT
from mapreduce.system.warning_lines import warn
from mapreduce.tasks.child.shared_folder import adopt_script, current_folder
from mapreduce.tasks.noticing import hooks


def load_as_the_script(code: Code, revision: Revision | None) -> PlannedJob | JobError:
    """Return the job or its error, in a process of its own. Its imports protect the user's files."""
    with protecting_files(partial(_is_users, code), hooks.unheard) as findings:
        job = _load_with_setup(code, revision)
    for finding in findings:
        report_prevented(Difference(finding))
    if findings and isinstance(job, JobError):  # the import may have failed for what was left out
        return type(job)(f"{findings[0]}; without that: {job}").because(job.cause_code)
    return job


def _is_users(code: Code, location: str) -> bool:
    """Whether a path is the submitter's too. An import may well rewrite a file that is only its host's."""
    if not code.environment.is_elsewhere:
        return True
    from mapreduce.records.inputs.identities import network_source
    from mapreduce.system.sharing.paths import is_below

    folder = current_folder()
    if folder is not None and (name := folder.name_of(location)) is not None:
        return folder.shared.copies_back(name)
    if any(own and is_below(location, os.path.realpath(own)) for own in (code.work_folder, code.sys_path[0])):
        return False
    with hooks.unheard():
        return _has_submitters_files(code) or bool(network_source(os.lstat(location).st_dev))


def _has_submitters_files(code: Code) -> bool:
    if (folder := current_folder()) is not None:
        return bool(folder.host.originals)
    origin = dict(code.origins).get("", "")
    return os.path.isdir(origin) and not os.path.exists(os.path.join(origin, MOUNT_POINT))


def _load_with_setup(code: Code, revision: Revision | None) -> PlannedJob | JobError:
    setup = setup_in(code.job)
    if setup is None:
        return load(code, revision)
    adopt(setup, is_loaded=False)
    job = load(code, revision)
    if isinstance(job, JobError) and len(setup.argv) > 1:
        job = _load_without_arguments(code, revision, job)
    adopt(setup, is_loaded=True, script=carried_module())
    updating.restore_initializers_setup()
    return job


def _load_without_arguments(
    code: Code, revision: Revision | None, first_error: JobError
) -> PlannedJob | JobError:
    """Try again, since a module may open a file that an argument names and only the client has.

    The globals that depend on the arguments come with the job
    (`mapreduce.packing.user_code.state.imported_values`).
    """
    del sys.argv[1:]
    job = load(code, revision)
    if isinstance(job, JobError):
        return first_error
    warn(
        "workers import your modules without the script's arguments, and get only the globals computed from "
        f"them; read arguments in the script to avoid this error: {first_error}"
    )
    return job


def load(code: Code, revision: Revision | None = None) -> PlannedJob | JobError:
    """Return the job, or the error that answers its first order."""
    try:
        is_update = updating.can_update(revision)
        with updating.loading(revision):
            job = _opened_in_place(code) if is_update else unpack(code)
            if revision is not None and revision.named:
                updating.name_definitions(vars(job.steps[job.last_step].mapper)["definitions"])
        adopt_script()
        for name, step in job.steps.items():
            # Import Arrow now, so that a peer can preload it, or say that it is missing.
            if step.uses_tables or (step.then is not None and step.then.uses_tables):
                from mapreduce.tasks.attempts.row_attempt import attempt_class

                attempt_class(job, name)
        return job
    except JobError as error:
        return error


def _opened_in_place(code: Code) -> PlannedJob:
    held_sources.serve(code.sources)
    with executing_user_code(code.file or "the job"):
        job: PlannedJob = opened(without_setup(code.job))
    return job
