"""A worker writes the last step's parts to the output's staging folder (`mapreduce.records.outputs.staging`).

In a shared directory the task itself writes there. For a URL it writes a local file, which is then uploaded.

Shell: reads and writes local and remote files.
"""

from __future__ import annotations

import os
from pathlib import Path

from mapreduce.errors import EnvironmentFailed
from mapreduce.extensions.backends.store import unique_name
from mapreduce.records.inputs.names import is_url, one_line, shown
from mapreduce.records.outputs.staging import PROBE, StagedPart, Staging, stage
from mapreduce.records.outputs.url_outputs import UrlStorage


def why_not_writable(staging: Staging) -> str:
    """Return why this machine cannot stage parts; "" if it can."""
    probe = f"{staging.folder}/{PROBE}"
    test = f"{staging.folder}/test-{unique_name()}"
    try:
        if is_url(staging.output):
            storage = UrlStorage(staging.output)
            if storage.read(probe) == staging.token.encode():
                storage.write(test, b"")
                return ""
        elif Path(staging.output, probe).read_text() == staging.token:
            Path(staging.output, test).touch()
            return ""
    except FileNotFoundError:
        pass
    except Exception as error:  # each service's client library raises its own
        return f"{type(error).__name__}: {one_line(error)}"
    return "it does not find the test file there"


def part_directory(staging: Staging | None, own: str) -> str:
    """Return the directory in which a task writes; `own` is the worker's."""
    if staging is None or is_url(staging.output):
        return own
    return os.path.join(staging.output, staging.folder)


def stage_part(staging: Staging, path: str) -> StagedPart:
    """Stage a part that a task has written in its `part_directory`."""
    name = os.path.basename(path)
    if not is_url(staging.output):
        return StagedPart.of(path, name, staging)
    try:
        return stage(UrlStorage(staging.output), staging, path, name)
    except Exception as error:
        reason = f"{type(error).__name__}: {one_line(error)}"
        raise EnvironmentFailed(f"{shown(staging.output)}: cannot be written: {reason}") from error
    finally:
        os.unlink(path)
