"""Lets a peer tell whether a job's tasks may have lacked what its absent submitter has.

Only the submitter can judge notices. So it sends along its `known_names`: digests of facts about its machine.
They name its variables, its files and its exclusions. They say nothing of contents or passwords.

A job that publishes without a client carries them in its plan, and its leader fails it at the first report
that they cannot clear. So such a job is published if it is committed. If the client of another job has gone,
they keep peers from publishing what that client has not judged.

Shell: looks at this machine's variables and folders.
"""

from __future__ import annotations

import os
import re
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from hashlib import blake2b
from itertools import islice
from pathlib import PurePosixPath

from mapreduce.system.difference_rule import REPORTED
from mapreduce.system.exclusions import Exclusions
from mapreduce.system.machine import current_directory
from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.system.masks import MASK
from mapreduce.system.plain_text import some_of
from mapreduce.system.secret_names import holds_secret, looks_issued, names_password
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.shell_words import line_of
from mapreduce.tasks.noticing import notices as kinds
from mapreduce.tasks.noticing.notices import Notice, parsed
from mapreduce.tasks.noticing.this_machine import (
    directory_mark,
    dotenv_names,
    file_mark,
    host_name,
    value_mark,
)

MAX_ENTRIES = 2_000  # of the project, of the home, and of the rest
_NO_DATA = (".git", ".hg", "__pycache__")
_OF_VARIABLES = (kinds.VARIABLE, kinds.DEFAULT)
_HOME = "~"


def known_names(*, is_thorough: bool = False) -> bytes:
    """Return the joined digests of the facts. Unless `is_thorough`, only two folders are listed."""
    exclusions = Exclusions()
    facts = [
        *_of_variables(),
        *_of_tree(os.curdir, exclusions, levels=MAX_ENTRIES if is_thorough else 1),
        *_of_tree(_HOME, exclusions, levels=1),  # macOS asks its user before it lists some folders there
        *_of_tree(os.sep, exclusions, levels=2 if is_thorough else 0),
        *(f"excluded {pattern.strip('/')}" for pattern in exclusions.patterns[:MAX_ENTRIES]),
        os.curdir,
        os.pardir,
        f"{os.curdir} is {current_directory()}",
        f"{_HOME} is {os.path.expanduser(_HOME)}",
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


def _of_tree(top: str, exclusions: Exclusions, *, levels: int) -> Iterator[str]:
    """Yield the paths nearest to a folder, and say which folders have no others."""
    room = MAX_ENTRIES
    is_root = top == os.sep or (top, current_directory()) == (os.curdir, os.sep)
    folders = deque([(top, 1)] if levels else [])
    while folders and room:
        folder, level = folders.popleft()
        entries = _entries_of(os.path.expanduser(folder) if folder == _HOME else folder, room + 1)
        if entries is None or len(entries) > room:
            continue
        room -= len(entries)
        yield f"listed {folder}"
        for entry in entries:
            path = os.path.normpath(os.path.join(folder, entry.name))
            is_hidden = entry.name.startswith(".")
            if entry.name in _NO_DATA or (is_hidden and top != os.curdir):
                continue
            if exclusions.covers(entry.path):
                yield f"excluded {path}"
            elif not (is_root and is_system_folder(os.path.join(os.sep, path, "any"))):
                yield path
                if top == os.curdir and levels > 1:
                    yield f"{path}={file_mark(path)}"
                if level < levels and not is_hidden and entry.is_dir(follow_symlinks=False):
                    folders.append((path, level + 1))


def _entries_of(folder: str, most: int) -> list[os.DirEntry[str]] | None:
    with suppress(OSError), os.scandir(folder) as entries:
        return sorted(islice(entries, most), key=lambda entry: entry.name)
    return None


def possible_lacks(lines: Iterable[str], known: bytes) -> list[Notice]:
    """Return those of a job's notices that may show a difference from its submitter's machine."""
    notices = parsed(lines)
    lacks_dotenv = any(notice.kind == kinds.NO_DOTENV for notice in notices)
    doubted = (notice for notice in notices if _may_differ(notice, known, lacks_dotenv=lacks_dotenv))
    return [notice._replace(subject=notice.subject.removeprefix(kinds.UNKNOWN_WRITER)) for notice in doubted]


def objection(lines: Iterable[str], known: bytes) -> str:
    """Return why no peer may publish the result of tasks with these notices, with the remedy; else ""."""
    lacks = possible_lacks(lines, known)
    names = sorted({one.subject for one in lacks if one.kind in _OF_VARIABLES})
    programs = sorted({one.subject for one in lacks if one.kind == kinds.PROGRAM})
    texts = [one.subject for one in lacks if one.kind == kinds.WARNING]
    of_paths = (one for one in lacks if one.kind not in (*_OF_VARIABLES, kinds.PROGRAM, kinds.WARNING))
    paths = sorted({os.path.normpath(one.subject) for one in of_paths})
    if programs:
        texts.append(f"tasks need {some_of(programs)}: install that on the peers")
    if paths:
        own = [f"peers:{path}" if os.sep in path else f"peers:./{path}" for path in paths]
        texts.append(
            f"tasks did not use your {some_of([*map(repr, paths)])}: add {_flags('--env', own)} if each peer "
            f"has its own; else send side files, or follow the job with {_flags('--share', paths)}"
        )
    if names:
        own = [f"peers:{name}" for name in names]
        texts.append(
            f"tasks read {some_of(names)}, which you did not send: add {_flags('--env', own)} if each peer "
            f"has its own; else add {_flags('--env', names)}"
        )
    return "; ".join(texts)


def _flags(flag: str, values: Iterable[str]) -> str:
    return line_of([word for value in values for word in (flag, value)])


def _may_differ(notice: Notice, known: bytes, *, lacks_dotenv: bool) -> bool:
    path = _as_known(PurePosixPath(os.path.normpath(notice.subject)), known)
    match notice.kind:
        case kinds.VARIABLE | kinds.DEFAULT:
            return _may_have_other_value(notice, known, lacks_dotenv=lacks_dotenv)
        case kinds.READ | kinds.NAMED | kinds.GIVEN | kinds.MAYBE_KEY | kinds.GLOBBED:
            # A masked value of `--env` may be any folder. The judge accepts what a peer has there.
            found = notice.mark.partition("@")[0]
            if _digest(f"{path}={found}") in known:  # both see one disk
                return False
            may_have = (MASK in notice.subject and not found) or _may_have(path, notice, known)
            return may_have and "__pycache__" not in path.parts and not _was_at_home(notice, known)
        case kinds.WROTE | kinds.LOST:
            is_wanted = not path.is_absolute() and path.parts[:1] != (_HOME,)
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


def _as_known(path: PurePosixPath, known: bytes) -> PurePosixPath:
    """Spell an absolute path from the submitter's current directory or home, if it leads through one."""
    for start in (os.curdir, _HOME):
        for folder in (path, *path.parents):
            if _digest(f"{start} is {folder}") in known:
                return start / path.relative_to(folder)
    return path


def _may_have(path: PurePosixPath, notice: Notice, known: bytes) -> bool:
    """The nearest folder decides. Elsewhere than in the project, what a peer has found is its own."""
    is_elsewhere = path.is_absolute()
    if _digest(str(path)) in known:
        return not is_elsewhere or notice.mark.startswith("@")
    for folder in path.parents:
        if _digest(f"listed {folder}") in known:
            return False
        if _digest(str(folder)) in known:
            return not is_elsewhere or notice.mark == kinds.NO_FOLDER
    return False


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
