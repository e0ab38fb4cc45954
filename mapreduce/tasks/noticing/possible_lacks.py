"""Lets a peer tell whether a job's tasks may have lacked what its absent submitter has.

Only the submitter can judge notices. So it sends along the `known_names` of its variables, and of the entries
of its current directory. These are digests, and say nothing of values or contents. A task that has missed
another name has lacked nothing. Any other miss is left to a client that can ask the `judge`.

Shell: looks at this machine's variables and current directory.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from hashlib import blake2b
from pathlib import PurePosixPath

from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.system.optional_files import names_in
from mapreduce.tasks.noticing import notices as kinds
from mapreduce.tasks.noticing.notices import Notice, parsed

__all__ = ["known_names", "possible_lacks"]

MAX_ENTRIES = 1_000  # a fuller directory counts as having every name
_NO_DATA = (".git", ".hg", "__pycache__")
_NO_NAMES = "0"  # the `listing_mark` of a glob that has found nothing


def known_names() -> bytes:
    """Return the joined digests of the names that tasks could lack."""
    variables = [f"${name}" for name in os.environ if not is_exempt(name, Exempt.LIBRARY_WARNING)]
    entries = names_in(os.curdir)
    if len(entries) > MAX_ENTRIES:
        entries = [os.curdir]
    exclusions = Exclusions()
    entries = [name for name in entries if name not in _NO_DATA and not exclusions.covers(name)]
    absolute = [os.path.normpath(os.path.join(current_directory(), name)) for name in entries]
    return b"".join(sorted(map(_digest, (*variables, *entries, *absolute, os.pardir))))


def possible_lacks(lines: Iterable[str], known: bytes) -> list[str]:
    """Return the variables, paths and programs among a job's notices that its submitter may have."""
    return [notice.subject for notice in parsed(lines) if _may_be_lack(notice, known)]


def _may_be_lack(notice: Notice, known: bytes) -> bool:
    found = notice.mark.partition("@")[0]
    match notice.kind:
        case kinds.VARIABLE | kinds.DEFAULT:
            return not notice.mark and _digest(f"${notice.subject}") in known
        case kinds.READ | kinds.NAMED | kinds.GIVEN | kinds.MAYBE_KEY:
            return not found and _may_have(notice.subject, known)
        case kinds.GLOBBED:
            is_current = os.path.normpath(notice.subject) == os.curdir
            return found == _NO_NAMES and (is_current or _may_have(notice.subject, known))
        case kinds.PROGRAM:
            return notice.mark != kinds.SOUGHT
    return notice.kind == kinds.LEFT_BEHIND


def _may_have(subject: str, known: bytes) -> bool:
    path = PurePosixPath(os.path.normpath(subject))
    return any(_digest(str(one)) in known for one in (path, *path.parents))


def _digest(name: str) -> bytes:
    return blake2b(os.fsencode(name), digest_size=8).digest()
