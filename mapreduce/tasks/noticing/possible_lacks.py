"""Lets a peer tell whether a job's tasks may have lacked what its absent submitter has.

Only the submitter can judge notices. So it sends along its `known_names`: digests of facts about its machine.
They name its variables, the entries of its current directory and its home, and its exclusions. They say
nothing of contents or passwords. What these facts cannot clear is left to a client that can ask the `judge`.

Shell: looks at this machine's variables and current directory.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from hashlib import blake2b
from pathlib import PurePosixPath

from mapreduce.system.difference_rule import REPORTED
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.system.masks import MASK
from mapreduce.system.optional_files import names_in
from mapreduce.system.secret_names import holds_secret, looks_issued, names_password
from mapreduce.tasks.noticing import notices as kinds
from mapreduce.tasks.noticing.notices import Notice, parsed
from mapreduce.tasks.noticing.this_machine import directory_mark, dotenv_names, host_name, value_mark

MAX_ENTRIES = 1_000  # a fuller directory counts as having every name
_NO_DATA = (".git", ".hg", "__pycache__")


def known_names() -> bytes:
    """Return the joined digests of the facts."""
    exclusions = Exclusions()
    facts = [
        *_of_variables(),
        *_of_entries(exclusions),
        *(f"~/{name}" for name in names_in(os.path.expanduser("~"))[:MAX_ENTRIES] if name[0] != "."),
        *(f"excluded {pattern.strip('/')}" for pattern in exclusions.patterns[:MAX_ENTRIES]),
        f"folder {current_directory()}",
        f"host {host_name()}",
        f"host {host_name()} in {directory_mark()}",
    ]
    return b"".join(sorted(map(_digest, facts)))


def _of_variables() -> Iterator[str]:
    for name, value in os.environ.items():
        if not is_exempt(name, Exempt.LIBRARY_WARNING):
            yield f"${name}"
            if not _may_be_guessed(name, value):
                yield f"${name}={value_mark(value)}"
    yield from (f"dotenv ${name}" for name in sorted(dotenv_names())[:MAX_ENTRIES])


def _may_be_guessed(name: str, value: str) -> bool:
    """A mark has 16 bits. They would help to guess a password, but not a key that a service has made."""
    if holds_secret(name, value):
        return names_password(name) or not looks_issued(value) or "@" in value
    return re.search("[:/][^:/]*@", value) is not None or ("://" in value and "@" in value)


def _of_entries(exclusions: Exclusions) -> list[str]:
    entries = names_in(os.curdir)
    if len(entries) > MAX_ENTRIES:
        entries = [os.curdir]
    excluded = set(filter(exclusions.covers, entries))
    entries = [name for name in entries if name not in _NO_DATA and name not in excluded]
    absolute = [os.path.normpath(os.path.join(current_directory(), name)) for name in entries]
    return [*entries, *absolute, os.pardir, *(f"excluded {name}" for name in excluded)]


def possible_lacks(lines: Iterable[str], known: bytes) -> list[str]:
    """Return the variables, paths and programs among a job's notices that may differ for its submitter."""
    notices = parsed(lines)
    lacks_dotenv = any(notice.kind == kinds.NO_DOTENV for notice in notices)
    doubted = (notice for notice in notices if _may_differ(notice, known, lacks_dotenv=lacks_dotenv))
    return [notice.subject.removeprefix(kinds.UNKNOWN_WRITER) for notice in doubted]


def _may_differ(notice: Notice, known: bytes, *, lacks_dotenv: bool) -> bool:
    path = PurePosixPath(os.path.normpath(notice.subject))
    match notice.kind:
        case kinds.VARIABLE | kinds.DEFAULT:
            return _may_have_other_value(notice, known, lacks_dotenv=lacks_dotenv)
        case kinds.READ | kinds.NAMED | kinds.GIVEN | kinds.MAYBE_KEY | kinds.GLOBBED:
            # A masked value of `--env` may be any folder. The judge accepts what a peer has there.
            is_masked_miss = MASK in notice.subject and not notice.mark.partition("@")[0]
            may_have = not path.parts or is_masked_miss or _may_have(path, known)
            return may_have and "__pycache__" not in path.parts and not _was_at_home(notice, known)
        case kinds.WROTE | kinds.LOST:
            is_wanted = not path.is_absolute() or any(
                _digest(f"folder {one}") in known for one in path.parents
            )
            return is_wanted and not _is_excluded(path, known) and not _was_at_home(notice, known)
        case kinds.PROGRAM:
            return notice.mark != kinds.SOUGHT
    return notice.kind == kinds.LEFT_BEHIND or (notice.kind, notice.mark) == (kinds.WARNING, REPORTED)


def _may_have_other_value(notice: Notice, known: bytes, *, lacks_dotenv: bool) -> bool:
    name = notice.subject
    if _digest(f"${name}") in known:
        return _digest(f"${name}={notice.mark}") not in known
    if not notice.mark:
        return lacks_dotenv and _digest(f"dotenv ${name}") in known
    is_peers_own = is_exempt(name, Exempt.LIBRARY_WARNING) or name.endswith("_THREADS")
    return notice.kind == kinds.VARIABLE and not is_peers_own


def _may_have(path: PurePosixPath, known: bytes) -> bool:
    return any(_digest(str(one)) in known for one in (path, *path.parents))


def _was_at_home(notice: Notice, known: bytes) -> bool:
    """Whether a task has looked at the submitter's own disk. A glob does not tell where it has started."""
    found, directory, *_ = (*notice.mark.split("@"), "")
    if os.path.isabs(notice.subject):
        return bool(found) and _digest(f"host {notice.host}") in known
    return _digest(f"host {notice.host} in {directory}") in known


def _is_excluded(path: PurePosixPath, known: bytes) -> bool:
    """Try the usual patterns, since a digest cannot be matched."""
    patterns = (str(path), *path.parts, re.sub(r"\d+", "*", path.name), f"*{path.suffix}")
    return any(_digest(f"excluded {pattern}") in known for pattern in patterns)


def _digest(name: str) -> bytes:
    return blake2b(os.fsencode(name), digest_size=8).digest()
