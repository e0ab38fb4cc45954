"""Offers to share the paths that are all that keeps a pool here, so that the same run can use the ring.

The user agrees at the terminal, or has agreed in `ringreduce.toml`. After one no, the process asks no more.
It never asks for a variable or a hidden path, which may hold secrets: the user must name those.

Shell: asks, measures folders, and changes the installation and the settings file.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import takewhile

from mapreduce.errors import RingreduceError
from mapreduce.extensions.stand_in.installation import current_installation
from mapreduce.interfaces.sessions.session import current_session
from mapreduce.reports.report.waits import wait_line
from mapreduce.system import yes_or_no
from mapreduce.system.difference_rule import Difference, project
from mapreduce.system.next_command import Options
from mapreduce.system.plain_text import size_text
from mapreduce.system.settings_file import SETTINGS_FILE
from mapreduce.system.sharing import kept_answers
from mapreduce.system.sharing.patterns import is_usual_name
from mapreduce.system.warning_lines import warn

MAX_WIDENINGS = 5  # a worker that has got some paths may miss further ones
MEASURING_S = 2.0


class _Process:
    lock = threading.Lock()  # one question at a time
    was_refused = False
    agreed: list[Options] = []  # noqa: RUF012  # of this process


def is_shared_now(found: Sequence[Difference]) -> bool:
    """Whether the installation has got a new session that removes these differences of a first look."""
    installation = current_installation()
    needed = Options().joined(*(difference.options for difference in found))
    if installation is None or not all(one.options for one in found) or not _are_only_open_paths(needed):
        return False
    with _Process.lock:
        is_hopeless = needed in _Process.agreed or len(_Process.agreed) >= MAX_WIDENINGS
        if is_hopeless or current_session() is not installation.session:
            return False
        is_kept = kept_answers.is_kept(needed, project())
        if not is_kept and (_Process.was_refused or not yes_or_no.can_ask()):
            return False
        try:
            adopt = installation.prepare_sharing(needed)
        except RingreduceError:  # the engine cannot share, or a path is read-only already
            return False
        if not is_kept and not _agrees(needed):
            _Process.was_refused = True
            return False
        adopt()
        _Process.agreed.append(needed)
        return True


def _are_only_open_paths(needed: Options) -> bool:
    paths = (*needed.share, *needed.readonly)
    return bool(paths) and not needed.env and not needed.temporary_folder and not any(map(_is_hidden, paths))


def _is_hidden(path: str) -> bool:
    behind_links = os.path.relpath(os.path.realpath(os.path.join(project(), path)), project())
    names = {*path.split(os.sep), *behind_links.split(os.sep)} - {"", os.curdir, os.pardir}
    return not all(map(is_usual_name, names))


def _agrees(needed: Options) -> bool:
    deadline = time.monotonic() + MEASURING_S
    paths = [f"{path} ({_size_of(path, deadline)})" for path in needed.share]
    paths += (f"{path} ({_size_of(path, deadline)}, read-only)" for path in needed.readonly)
    them = "it" if len(paths) == 1 else "them"
    with _without_waits():
        if not yes_or_no.is_yes(f"ringreduce: to use the ring, calls need {', '.join(paths)}. Share {them}?"):
            return False
        if yes_or_no.is_yes(f"ringreduce: keep that in {SETTINGS_FILE}?"):
            try:
                kept_answers.keep(needed, project())
            except (OSError, ValueError, TypeError, RingreduceError) as error:
                warn(f"cannot keep that in {SETTINGS_FILE}: {getattr(error, 'strerror', None) or error}")
    return True


@contextmanager
def _without_waits() -> Iterator[None]:
    wait_line.pause()
    try:
        yield
    finally:
        wait_line.resume()


def _size_of(path: str, deadline: float) -> str:
    location = os.path.join(project(), path)
    if not os.path.isdir(location):
        return size_text(os.path.getsize(location)) if os.path.exists(location) else "new"
    size_bytes = 0
    for folder, _, names in os.walk(location):
        for name in takewhile(lambda _: time.monotonic() < deadline, names):
            with suppress(OSError):
                size_bytes += os.path.getsize(os.path.join(folder, name))
        if time.monotonic() >= deadline:
            return f"at least {size_text(size_bytes)}"
    return size_text(size_bytes)
