"""Observes which variables and files a process reads for the cached functions of its job; see `reads`.

Theory
------
The `Observer` of `mapreduce.tasks.noticing` says what is used, and this is its `Scope`. A use counts

- for all caches, while the job is loaded or its initializer runs, and within a function that has
  `functools.cache`: any function may get what those have built;
- for one cache, while one of its calls runs, or its class is built;
- otherwise for none, so the function that parses a stored answer may read what it likes.

Left out are API keys, the files of the machine and of installed packages, side files, what was written since
the job began, and a file that only one row names. If a peer lacks a row's file, its folder is noted instead.
So it is for a missing word of a command line, which may be an API key rather than a path.

Each name costs a few inspections of the stack, and only so many names are inspected. So a call costs as much
as ever.

Shell: listens to this process, and looks at files.
"""

from __future__ import annotations

import os
import re
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from types import FrameType
from typing import Any, NamedTuple

from mapreduce.context import task
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.whose_code import is_installed
from mapreduce.system.machine import current_directory
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import is_below
from mapreduce.tasks.caching.named_by_rows import is_named_by
from mapreduce.tasks.caching.read_states import (
    is_secret,
    is_value_of_secret,
    state_of_file,
    state_of_variable,
)
from mapreduce.tasks.caching.reads import FILE, LIBRARY, NEEDED, PEER, UNNAMED, USER, VARIABLE, WRITTEN, Read
from mapreduce.tasks.child.shared_folder import current_folder
from mapreduce.tasks.noticing import frame_owners, hooks, notices
from mapreduce.tasks.noticing.frame_owners import CALLER, owner_of
from mapreduce.tasks.noticing.observer import NO_FILES, Access, Observer, PathUse
from mapreduce.tasks.noticing.other_spellings import first_missing

__all__ = ["CallReads", "ReadWatch", "setting_up", "watch_job"]

MAX_NOTED = 32  # notes for each cache, of one kind (file or variable) and one origin (see `reads`)
MAX_NAMES = 10_000  # of paths and variables that are inspected, for each cache
MAX_INSPECTIONS = 4  # of one of them, since a library may ask first
MAX_LISTINGS = 64  # of the environment
MAX_USES = 1_000  # so many files are compared with the rows in flight
_ALL_CACHES = ""
# Some functions take a path or its content, and try both. No note may hold that text.
_CONTENT = re.compile(r'[\n"]|^.{256}')
# These say how a machine connects or computes, and not what.
_OF_MACHINE = re.compile(r"(?i)proxy|^ssl|_ca_bundle$|_threads$|^tz$")
_IN_HIDDEN_FOLDER = re.compile(r"(^|/)\.(?!\./)[^/]+/")
_CODE = (".py", ".pyc", ".so")


class _Found(NamedTuple):
    state: bytes
    origin: str
    missing_path: str = ""  # in this process


_IS_WRITTEN = _Found(b"", WRITTEN)
# A note of the second replaces one of the first.
_CLOSER_ORIGINS = {(LIBRARY, NEEDED), (LIBRARY, PEER), (LIBRARY, USER), (NEEDED, PEER), (UNNAMED, PEER)}


class CallReads:
    """What a process has found for one cache, or for all.

    Attributes:
        rows: It has the rows of the calls in flight, by their keys.
        found: It has each state by kind and name.
        has_news: `found` has changed since `ReadWatch.news` was last called.
    """

    def __init__(self) -> None:
        self.rows: dict[bytes, Any] = {}
        self.found: dict[tuple[str, str], _Found] = {}
        self.has_news = True

    def takes(self, kind: str, name: str, origin: str) -> bool:
        """Whether a use is new, and there is room for its note."""
        earlier = self.found.get((kind, name))
        if earlier is not None and (earlier.origin, origin) not in _CLOSER_ORIGINS:
            return False
        alike = sum((key[0], one.origin) == (kind, origin) for key, one in list(self.found.items()))
        return alike < MAX_NOTED


class ReadWatch:
    """The `Scope` of cached calls. `code` is None if the job runs in its client's process.

    Attributes:
        is_setting_up: All that is read now counts for all caches.
    """

    def __init__(self, code: Code | None = None) -> None:
        self.is_setting_up = False
        # It lacks the user's files and variables.
        self._is_on_peer = code is not None and code.environment.is_elsewhere
        self._sent = dict(code.environment.variables) if code else {}  # The client has sent these variables.
        # On a peer, the job's code lies there.
        self._code_folder = code.sys_path[0] if code and self._is_on_peer else ""
        # The client has that code there.
        self._script_folder = dict(code.origins).get("", "") if code else ""
        self._project = current_directory() or os.sep  # Paths below it are noted as relative ones.
        self._began_s = time.time()  # A file that is younger was written by the job.
        self._caches = {_ALL_CACHES: CallReads()}  # It has what was found, by the cache's name.
        # It counts how often each name was inspected, by the caches whose calls were running.
        self._inspections: defaultdict[tuple[str, ...], Counter[str]] = defaultdict(
            Counter
        )  # by running caches
        self._uses = 0  # So many uses of files have been compared with the rows.
        self._named_by: dict[str, set[bytes]] = {}  # It has the keys of the rows that have named each file.
        self._observer = Observer(self)  # It says what the process uses.
        self._heard = self._observer.handlers()  # They are the observer's hooks, by event.
        self._users: list[CallReads] = []  # The last variable was read for these caches.

    @staticmethod
    def current() -> ReadWatch:
        """Return that of the running job. Where no job was loaded, one listens until the attempt ends."""
        if _watches:
            return _watches[0]
        watch = ReadWatch()
        task._at_end.enter_context(hooks.listening(watch.handlers()))
        return watch

    def handlers(self) -> Mapping[str, Any]:
        """Return the hooks for `hooks.listening`."""
        others = {event: one for event, one in self._heard.items() if event != "module"}
        return others | {
            "variable": self._on_variable,
            "variable set": self._on_variable_set,
            "variables": self._on_variables,
        }

    def of_cache(self, name: str) -> CallReads:
        """Return what was found for one cache."""
        return self._caches.setdefault(name, CallReads())

    def news(self, own: CallReads, version: bytes) -> list[Read]:
        """Return all that a cache's results rest on so far."""
        own.has_news = False
        found = self._caches[_ALL_CACHES].found | own.found
        with hooks.unheard():  # what has appeared meanwhile was made by the calls, or by their programs
            return [
                Read.of(
                    *key, one.state, WRITTEN if os.path.lexists(one.missing_path) else one.origin, version
                )
                for key, one in found.items()
            ]

    def _on_variable(self, name: str, is_listed: bool) -> None:
        if is_listed or not isinstance(name, str) or not self._may_inspect(name):
            return
        if users := self._current_users():
            if users != self._users:  # the observer tells each variable once
                self._observer.begin_job()
            self._users = users
            self._heard["variable"](name, is_listed)

    def _on_variables(self, is_copy: bool) -> None:
        # Each class of settings lists them a few times.
        if not is_copy and self._may_inspect("=", MAX_LISTINGS) and self._current_users():
            self._heard["variables"](is_copy)

    def _on_variable_set(self, name: str) -> None:
        if name in self._sent:
            return
        self._heard["variable set"](name)
        _set_by_calls[name] = os.environ.get(name)
        for user in list(self._caches.values()):
            earlier = user.found.get((VARIABLE, name))
            if earlier is not None and not earlier.state and not is_secret(name):
                # The calls use the program's own default. The client may have set it too, by an import.
                user.found[VARIABLE, name] = _Found(state_of_variable(name, os.environ.get(name)), PEER)
                self._tell_all()

    def _may_inspect(self, name: str, most: int = MAX_INSPECTIONS) -> bool:
        if self.is_setting_up:
            return True
        inspections = self._current_inspections()
        if inspections[name] >= most or len(inspections) >= MAX_NAMES:
            return False
        inspections[name] += 1
        return True

    def _current_inspections(self) -> Counter[str]:
        return self._inspections[tuple([cache for cache, one in list(self._caches.items()) if one.rows])]

    def _current_users(self) -> list[CallReads]:
        if self.is_setting_up or _is_in_getter(sys._getframe()):
            return [self._caches[_ALL_CACHES]]
        return [one for one in list(self._caches.values()) if one.rows]

    def _add(self, kind: str, name: str, found: _Found) -> None:
        for user in self._current_users():
            if user.takes(kind, name, found.origin):
                user.found[kind, name] = found
                self._tell_all()

    def _note_write(self, name: str) -> None:
        for user in list(self._caches.values()):
            if user.found.get((FILE, name), _IS_WRITTEN) is not _IS_WRITTEN:
                user.found[FILE, name] = _IS_WRITTEN
                self._tell_all()

    def _tell_all(self) -> None:
        for one in list(self._caches.values()):
            one.has_news = True

    # -- the scope ---------------------------------------------------------------------------------------

    def keep(self, kind: str, subject: str, mark: str = "", *, replaces: bool = False) -> None:  # noqa: ARG002
        """See `Scope.keep`."""
        if kind == notices.NO_DOTENV and self._is_on_peer:
            self._add(FILE, subject, _Found(b"", LIBRARY))
        if kind not in (notices.VARIABLE, notices.DEFAULT, notices.LIBRARY_VARIABLE):
            return
        if replaces:  # a library has filled it in, from a file that is noted
            for user in self._current_users():
                user.found.pop((VARIABLE, subject), None)
            return
        is_left_over = subject in _set_by_calls and _set_by_calls[subject] == os.environ.get(subject)
        is_own = self._observer.has_set(subject) or is_left_over
        is_users = subject in self._sent or not (self._is_on_peer or is_own)
        if _OF_MACHINE.search(subject) or (is_users and is_secret(subject, os.environ.get(subject))):
            return
        state = state_of_variable(subject, os.environ.get(subject))
        origin = USER if is_users else LIBRARY if kind == notices.LIBRARY_VARIABLE else PEER
        if origin == LIBRARY and (self._observer.is_declared(subject) or (not state and is_secret(subject))):
            origin = NEEDED
        self._add(VARIABLE, subject, _Found(state, origin))

    def may_differ(self, path: str, access: Access) -> bool:
        """See `Scope.may_differ`."""
        if path.startswith(NO_FILES) or path.endswith(_CODE):
            return False
        if access in (Access.WRITE, Access.NEED):
            with suppress(OSError):  # the task may have removed its current directory
                self._note_write(self._on_client(path)[0])
            return False
        return self._uses < MAX_USES and self._may_inspect(path) and bool(self._current_users())

    def use(self, use: PathUse, *, is_word: bool = False) -> None:
        """See `Scope.use`. With `is_word`, the path is a guess from a command line."""
        with suppress(OSError):
            name, is_users = self._on_client(use.path)
            if not use.is_of_machine and self._counts(use, name):
                origin = USER if is_users else LIBRARY if use.by_library else PEER
                self._use(use, name, origin, is_word=is_word)

    def miss(self, path: str) -> None:
        """See `Scope.miss`. The use has come first."""

    def name(self, path: str) -> None:
        """See `Scope.name`."""
        if self.may_differ(path, Access.LOOK) and (os.sep in path or "." in path or os.path.isfile(path)):
            self.use(PathUse(path, Access.LOOK), is_word=True)

    def _counts(self, use: PathUse, name: str) -> bool:
        whole = os.path.abspath(use.path)
        left_out = os.path.dirname(sys.executable), *task._side_files.values()
        if is_installed(whole) or any(is_below(whole, folder) for folder in left_out):
            return False
        is_in_project = not os.path.isabs(name)
        if use.by_library:  # it keeps its downloads in hidden folders
            is_chosen = is_in_project or use.is_given or not os.path.isabs(use.path)
            return is_chosen and not _IN_HIDDEN_FOLDER.search(name)
        return is_in_project or not is_system_folder(whole)

    def _use(self, use: PathUse, name: str, origin: str, *, is_word: bool) -> None:
        self._uses += not self.is_setting_up
        rows = {key: row for one in list(self._caches.values()) for key, row in list(one.rows.items())}
        missing = first_missing(use.path)
        is_key = is_value_of_secret(use.path)
        if missing and (is_word or is_key or _CONTENT.search(use.path)):
            if origin != USER:
                folder = os.path.dirname(missing) or os.curdir
                self._add(FILE, self._on_client(folder)[0], _Found(b"", UNNAMED))
        elif missing and origin != USER:
            if missing == use.path and is_named_by(rows.values(), use.path):
                missing = os.path.dirname(missing) or os.curdir
                self._add(FILE, self._on_client(missing)[0], _Found(b"", origin))
            else:
                self._add(FILE, self._on_client(missing)[0], _Found(b"", origin, os.path.abspath(missing)))
        elif use.access is Access.LIST:
            if origin != USER and not os.path.isabs(name):  # it lacks the user's files
                self._add(FILE, name, _Found(b"", origin))
        elif is_key or is_secret(name) or self._is_of_one_row(use.path, rows):
            return
        elif missing:
            self._add(FILE, name, _Found(b"", origin, os.path.abspath(use.path)))
        elif self._is_older_file(use.path) and any(
            one.takes(FILE, name, origin) for one in self._current_users()
        ):
            self._add(FILE, name, _Found(state_of_file(use.path), origin))

    def _is_of_one_row(self, path: str, rows: Mapping[bytes, Any]) -> bool:
        """A prompt's name may equal a value of a row too, by chance or as its category."""
        frame = sys._getframe()
        if self.is_setting_up or _is_in_getter(frame) or _is_building(frame):
            return False
        naming = {key for key, row in rows.items() if is_named_by([row], path)}
        if not naming:
            return False
        self._current_inspections().pop(path, None)  # they are for the next row
        self._named_by[path] = naming | self._named_by.get(path, set())
        return len(self._named_by[path]) == 1

    def _is_older_file(self, path: str) -> bool:
        """A time in the future comes from another machine's clock, and not from this job."""
        return os.path.isfile(path) and not self._began_s <= os.path.getmtime(path) <= time.time()

    def _on_client(self, path: str) -> tuple[str, bool]:
        """Return what the client calls a path, and whether this process has the client's."""
        whole = os.path.abspath(path)
        if (folder := current_folder()) is not None and (name := folder.name_of(whole)) is not None:
            return folder.shared.shown(name), folder.shared.covers(name)
        if self._script_folder and self._code_folder and is_below(whole, self._code_folder):
            inside = os.path.relpath(whole, self._code_folder)
            return os.path.normpath(os.path.join(self._script_folder, inside)), False
        is_near = is_below(whole, self._project) or (self._is_on_peer and not os.path.isabs(path))
        return os.path.relpath(whole, self._project) if is_near else whole, not self._is_on_peer


_watches: list[ReadWatch] = []  # that of the loaded job, if it has caches
_set_by_calls: dict[str, str | None] = {}  # these variables outlast their job
_listening = ExitStack()


def watch_job(code: Code) -> None:
    """A worker is about to load a job: forget the last one, and listen if this one has caches."""
    _listening.close()
    _watches.clear()
    if code.has_caches:
        _watches.append(ReadWatch(code))
        _listening.enter_context(hooks.listening(_watches[0].handlers()))


@contextmanager
def setting_up() -> Iterator[None]:
    """Let what the block reads count for all caches of the job."""
    for watch in _watches:
        watch.is_setting_up = True
    try:
        yield
    finally:
        for watch in _watches:
            watch.is_setting_up = False


def _is_in_getter(frame: FrameType | None) -> bool:
    """Whether the user's code is importing a module, or running a function with `functools.cache`."""
    while frame is not None and owner_of(frame.f_code.co_filename) != CALLER:
        name = frame.f_code.co_name
        if name == "<module>" or hasattr(type(frame.f_globals.get(name)), "cache_info"):
            return True
        frame = frame.f_back
    return False


def _is_building(frame: FrameType | None) -> bool:
    """Whether the user's class is being built, rather than an object within a call."""
    outermost = ""
    while frame is not None and (owner := owner_of(frame.f_code.co_filename)) != CALLER:
        if owner == frame_owners.USER:
            outermost = frame.f_code.co_name
        frame = frame.f_back
    return outermost == "__init__"
