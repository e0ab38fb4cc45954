"""What is wrong with a job's code that does not load: one line with its location in the user's code.

Where the line cannot say enough, the traceback follows as a note, without the frames that are ours.

Shell: knows by their files which frames are the user's.
"""

from __future__ import annotations

import sys
from collections.abc import Collection

from mapreduce.errors import Cause, JobDefinitionError
from mapreduce.packing.user_code.user_frames import frames_of, is_users, near_path

# How dynamic loaders word a library that does not load, and how packages quote the error that they caught.
_OF_IMPORTS = ("shared object", "invalid ELF header", "dlopen(", "ImportError")


def refusal(label: str, error: BaseException, passed_over: Collection[str]) -> JobDefinitionError:
    """Return what a user is told of an exception from a job's code while that is loaded.

    Args:
        label: It names what was being loaded.
        passed_over: These modules beside the job are hidden by others of the same name.
    """
    frames = [part for part in frames_of(error.__traceback__) if is_users(part.tb_frame.f_code.co_filename)]
    # Code without a file is generated, as the `__init__` of a dataclass is.
    frames = [part for part in frames if part.tb_frame.f_code.co_filename != "<string>"] or frames
    place = label
    if frames:
        place = f"{near_path(frames[-1].tb_frame.f_code.co_filename)}, line {frames[-1].tb_lineno}"
    cause = Cause.OTHER
    match error:
        case JobDefinitionError():
            cause = error.cause_code
            message = f"{place}: {error}" if frames else str(error)
        case SyntaxError():  # in a module that the job imports
            message = f"{syntax_error(error, label)} (imported from {place})"
        case ModuleNotFoundError(name=str(name)):
            cause = Cause.IMPORT_FAILED
            message = (
                f"{place}: there is no module {name!r}: install it for {sys.executable}, "
                "put it beside the job file, or list its package in the file's script block (PEP 723)"
            )
        case ImportError(name=str(name)) if name in passed_over:
            message = (
                f"{place}: {error}: the file {name}.py beside the job is shadowed by another module of "
                "that name; rename it"
            )
        case ImportError() if "relative import" in str(error):
            message = (
                f"{place}: {error}: a job file that is part of a package is run by its module name, from "
                "the directory that holds the package: ringreduce run PACKAGE.MODULE"
            )
        case SystemExit():
            message = (
                f"{place}: the job file exits (SystemExit: {error}) while it is loaded; move that code "
                'under  if __name__ == "__main__":'
            )
        case _:
            text = " ".join(str(error).split())
            refused = JobDefinitionError(f"{place}: {type(error).__name__}{f': {text}' if text else ''}")
            refused.add_note(_traceback_text(error))
            if isinstance(error, ImportError) or any(words in text for words in _OF_IMPORTS):
                cause = Cause.IMPORT_FAILED
            return refused.because(cause)
    return JobDefinitionError(message).because(cause)


def syntax_error(error: SyntaxError | ValueError, path: str) -> str:
    """Return where a file is no Python, and why."""
    if not isinstance(error, SyntaxError) or error.lineno is None:
        return f"{path}: {error}"
    text = f": {error.text.strip()}" if error.text else ""
    return f"{near_path(error.filename or path)}, line {error.lineno}: {error.msg}{text}"


def _traceback_text(error: BaseException) -> str:
    import traceback

    frames = [f for f in traceback.extract_tb(error.__traceback__) if is_users(f.filename)]
    lines = ["Traceback (most recent call last):\n", *traceback.format_list(frames)]
    return "".join([*lines, *traceback.format_exception_only(error)]).rstrip("\n")
