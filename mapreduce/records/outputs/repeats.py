"""Keeps a repeated job from being applied to its own result.

Theory of operation
-------------------
A user repeats a run that has failed or was interrupted. If that run had begun to replace its own input, the
repeat finds the new rows. The steps of `mapreduce.records.outputs.remote_outputs` leave proof of that:

==============================  ==================  ====================================================
the repeat finds                the parts are       it
==============================  ==================  ====================================================
a journal without `_SUCCESS`    old and new         completes the journal, and announces the earlier run
otherwise, a *stamp*            new                 removes the stamp, and announces the earlier run
neither                         old                 runs
==============================  ==================  ====================================================

Why it is safe
--------------
A journal beside `_SUCCESS` proves nothing, since that may be the old `_SUCCESS` or the new. So the publisher
writes the stamp, an empty file, between the last part and `_SUCCESS`, and removes it with its last request.
The announcement is an error if the job reads the output, and otherwise a warning.

A publisher that is interrupted once it has sent that last request has finished, and leaves no proof. A stamp
that stays after a successful run stops one job needlessly.

A local output is replaced in one step, so it needs only a stamp (`mapreduce.records.outputs.replacing`).
A `ring:` output has none. Peers publish it without the client, so an interrupted client is a detached one.

Shell: resolves paths, and writes to stderr.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from fnmatch import fnmatchcase

from mapreduce.errors import OutputError
from mapreduce.records.inputs.local_files import with_home
from mapreduce.records.inputs.names import is_url, links_of, shown, without_secrets
from mapreduce.system.warning_lines import warn


def stamp_name(token: str) -> str:
    """Return the name of a publisher's stamp. It has only hex digits, so that all releases skip it."""
    return f"_temporary.{token}0000"


def is_stamp(name: str) -> bool:
    """Whether a name in an output is that of a stamp."""
    return re.fullmatch(r"_temporary\.[0-9a-f]{16}0000", name) is not None


def announce_earlier_run(output: str, inputs: Iterable[str], *, shown_as: str) -> None:
    """Say that an output holds an interrupted run's result. Raise `OutputError` if the inputs include it."""
    news = f"{shown_as}: an earlier run was interrupted while publishing, and its output is now complete"
    if any(may_read(given, output) for given in inputs):
        raise OutputError(
            f"{news}. That run has already been applied, so this job, which reads the output, has not run. "
            "Run it again only to apply it to the new rows"
        )
    warn(news)


@contextmanager
def already_written(output: str) -> Iterator[None]:
    """If Ctrl-C interrupts the block, say that it came too late for this output, unless that is ""."""
    try:
        yield
    except KeyboardInterrupt:
        if output:
            warn(f"{shown(without_secrets(output))}: has already been written, so do not repeat this job")
        raise


def may_read(given: str, output: str) -> bool:
    """Whether an input names an output, a file in it or a folder above it, perhaps by a pattern."""
    given = _as_url(given)
    output = _as_url(output)
    if given.startswith("file://") != output.startswith("file://"):
        return False
    for pattern, name in zip(_levels(given), _levels(output), strict=False):
        if "**" in pattern:
            return True
        if pattern != name and not fnmatchcase(name, pattern):
            return False
    return True


def name_within(path: str, output: str) -> str:
    """Return a path relative to an output, however each is spelt; "" if it is not inside."""
    inner = _levels(_as_url(path))
    outer = _levels(_as_url(output))
    return "/".join(inner[len(outer) :]) if inner[: len(outer)] == outer else ""


def _as_url(path: str) -> str:
    """Return the innermost URL of a chain. All spellings of a local path give the same one."""
    if is_url(path):
        path = links_of(path)[-1].removeprefix("file://").removeprefix("local://")
    return path if is_url(path) else f"file://{os.path.realpath(with_home(path))}"


def _levels(url: str) -> list[str]:
    """Return a URL's folders. A bucket has several protocols, and a host has several logins and ports."""
    protocol, _, rest = url.partition("://")
    host, *folders = rest.split("/")
    is_azure = protocol in ("abfs", "abfss", "az")  # CONTAINER@ACCOUNT
    host = host.partition("@")[0] if is_azure else host.rpartition("@")[2].partition(":")[0]
    return [level for level in (host, *folders) if level not in ("", ".")]
