"""Opens a user's files without releasing the locks that the user's program holds on them.

Theory
------
When a process closes *any* descriptor of a file, it loses all its POSIX locks on that file; see fcntl(2).
SQLite and `lockf` use such locks. Our code runs in the user's process, so a mere look at a database would let
another program remove its live log.

So whatever opens a user's file is a function that `keeping_locks` runs. It runs here if that is harmless:
this is the main thread, so the program is waiting for us, and the process has no descriptor of the file, so
it has no lock. Otherwise a helper process runs it. A helper serves one thread at a time, is kept for the next
request, and exits when its socket closes.

Not covered: a further thread of the program that opens and locks a file while the main thread reads it here;
and a program in which `sys.executable` is no Python, as in uWSGI. It has no helper, so everything runs here.

Shell: starts processes, and looks at this one's descriptors.
"""

from __future__ import annotations

import atexit
import errno
import os
import pickle
import sys
import threading
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cache
from types import GeneratorType
from typing import Any, TypeVar, cast

from mapreduce.system.optional_files import names_in

Result = TypeVar("Result")
Step = TypeVar("Step")
_Inode = tuple[int, int]  # with its device

# A helper finds modules where this process does, but the user's never hide those of the standard library.
_BOOT = f"import sys; sys.path += sys.argv[2:]; from {__name__} import _serve; _serve(int(sys.argv[1]))"
_DESCRIPTORS = "/proc/self/fd" if sys.platform == "linux" else "/dev/fd"
_OF_THIS_PROCESS = ("/dev/", "/proc/self/")  # such a path may mean another file in a helper

LISTING_S = 0.01

_RETURNED = "returned"
_YIELDED = "yielded"
_RAISED = "raised"

own_folders: set[str] = set()
"""Folders of our own temporary files, which are written once, and which no program locks or maps."""

_idle_helpers: list[_Helper] = []
_all_helpers: set[_Helper] = set()
_disowned_helpers: list[_Helper] = []  # collecting one would close a descriptor that may be another's by now
_may_hold_locks = True
_listings: list[_Listing] = []  # one while the program waits


def declare_no_locks() -> None:
    """Declare that no code of a user runs in this process, so that it needs no helper."""
    global _may_hold_locks  # noqa: PLW0603 - a fact about the whole process
    _may_hold_locks = False


def is_own_file(path: str) -> bool:
    """Whether a file is in one of `own_folders`."""
    return path.rpartition(os.sep)[0] in own_folders


def keeping_locks(function: Callable[..., Result], path: str, *arguments: object) -> Result:
    """Return `function(path, *arguments)`, which may open the file at `path`.

    The function must be importable. Its arguments, result and exception must survive pickling. It may run in
    another working directory: `path` is then made absolute, and other paths must be so already.
    """
    if _may_open_here([path]):
        return function(path, *arguments)
    location = _location_of(path)
    return cast("Result", _run_in_helper(function, (location, *arguments), {location: path}, on_step=id))


def keeping_locks_of_all(
    function: Callable[..., Generator[Step, None, Result]],
    paths: Sequence[str],
    *arguments: object,
    on_step: Callable[[Step], object] = id,
    inodes: Iterable[_Inode] | None = None,
) -> Result:
    """Like `keeping_locks`, for a generator that opens many files. It pauses while `on_step` runs.

    Args:
        inodes: Pass the device and inode of each file if they have just been read.
    """
    with program_waits():
        if _may_open_here(paths, inodes):
            return _run_here(function(paths, *arguments), on_step)
    locations = [_location_of(path) for path in paths]
    spellings = dict(zip(locations, paths, strict=True))
    return cast("Result", _run_in_helper(function, (locations, *arguments), spellings, on_step))


@contextmanager
def program_waits() -> Iterator[None]:
    """List this process's open files less often, in a block in which none of the program's code runs."""
    if _listings or not _may_hold_locks or not _is_main_thread():
        yield
        return
    _listings.append(_Listing())
    try:
        yield
    finally:
        _listings.clear()


def descriptors_of(path: str) -> list[int]:
    """Return this process's descriptors of a file."""
    inode = _inode_of(path)
    if _listings and _is_main_thread() and inode not in _listings[0].inodes():
        return []
    return [descriptor for descriptor, opened in _open_files().items() if opened == inode]


def open_inodes() -> set[_Inode]:
    """Return the device and inode of each file of which this process has a descriptor."""
    return (_listings[0] if _listings and _is_main_thread() else _Listing()).inodes()


@atexit.register
def end_helpers() -> None:
    """End the idle helpers. The next request starts a new one."""
    with suppress(IndexError):  # other threads take from the list too
        while True:
            _idle_helpers.pop().end()


def _may_open_here(paths: Sequence[str], inodes: Iterable[_Inode] | None = None) -> bool:
    if not _may_hold_locks:
        return True
    of_user = [path for path in paths if not is_own_file(path)]
    if not of_user:
        return True
    if _is_main_thread() and open_inodes().isdisjoint(inodes or map(_inode_of, of_user)):
        return True
    return not _can_run_helper(sys.executable)


@cache
def _can_run_helper(_executable: str) -> bool:
    """Raises `OSError` if no process can start just now."""
    try:
        _run_in_helper(os.getpid, (), {}, on_step=id)
    except _NoHelper:
        return False
    return True


class _Listing:
    """This process's open files. Other threads may open more, so they are listed again after a moment."""

    def __init__(self) -> None:
        self._inodes: set[_Inode] = set()
        self._expires_at = 0.0

    def inodes(self) -> set[_Inode]:
        if time.monotonic() >= self._expires_at:
            self._inodes = set(_open_files().values())
            self._expires_at = time.monotonic() + LISTING_S
        return self._inodes


def _is_main_thread() -> bool:
    return threading.current_thread() is threading.main_thread()


def _open_files() -> dict[int, _Inode]:
    found = {}
    for descriptor in map(int, names_in(_DESCRIPTORS)):
        with suppress(OSError):  # closed meanwhile, like that of the listing
            status = os.fstat(descriptor)
            found[descriptor] = status.st_dev, status.st_ino
    return found


def _inode_of(path: str) -> _Inode | None:
    try:
        status = os.stat(path)
    except (OSError, ValueError):
        return None
    return status.st_dev, status.st_ino


def _location_of(path: str) -> str:
    location = path if os.path.isabs(path) else os.path.join(os.getcwd(), path)
    return os.path.realpath(location) if location.startswith(_OF_THIS_PROCESS) else location


def _run_here(steps: Generator[Step, None, Result], on_step: Callable[[Step], object]) -> Result:
    try:
        while True:
            on_step(next(steps))
    except StopIteration as end:
        return cast("Result", end.value)
    finally:
        steps.close()


def _run_in_helper(
    function: Callable[..., object],
    arguments: tuple[object, ...],
    spellings: dict[str, str],
    on_step: Callable[[Any], object],
) -> object:
    helper = _take_helper()
    try:
        outcome, value = helper.ask((function, arguments))
        while outcome == _YIELDED:
            on_step(value)
            outcome, value = helper.ask(None)
    except BaseException:  # such as Ctrl-C: the helper is in the middle of a request
        helper.end()
        raise
    _idle_helpers.append(helper)
    if outcome == _RETURNED:
        return value
    for name in ("filename", "path"):  # an error names a file as the caller does
        if getattr(value, name, None) in spellings:
            setattr(value, name, spellings[getattr(value, name)])
    raise value


def _take_helper() -> _Helper:
    with suppress(IndexError):
        while True:
            helper = _idle_helpers.pop()
            if helper.is_alive():
                return helper
            helper.end()
    return _Helper()


class _NoHelper(OSError):
    """The helper's program is missing, or has ended without an answer."""


class _Helper:
    """A child process that runs `_serve`."""

    def __init__(self) -> None:
        import socket
        import subprocess

        root = os.path.dirname(sys.modules["mapreduce"].__path__[0])
        module_path = [root, *(entry for entry in sys.path if isinstance(entry, str))]
        self._socket, other_end = socket.socketpair()
        with other_end:
            try:
                self._process = subprocess.Popen(
                    [sys.executable or "", "-P", "-c", _BOOT, str(other_end.fileno()), *module_path],
                    stdin=subprocess.DEVNULL,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    pass_fds=[other_end.fileno()],
                    start_new_session=True,  # after Ctrl-C, files are still copied back
                )
            except OSError as error:  # it must not pass for an error of the user's file
                self._socket.close()
                kind = _NoHelper if isinstance(error, FileNotFoundError | PermissionError) else OSError
                raise kind(errno.EIO, f"cannot start a process to read files: {error}") from None
        self._socket.setblocking(True)  # whatever the program's default timeout
        self._answers = self._socket.makefile("rb")
        _all_helpers.add(self)

    def is_alive(self) -> bool:
        return self._process.poll() is None

    def ask(self, request: object) -> tuple[str, Any]:
        """Send a function and its arguments, or None for a generator's next step."""
        try:
            self._socket.sendall(pickle.dumps(request))
            answer: tuple[str, Any] = pickle.load(self._answers)
        except (OSError, EOFError, pickle.UnpicklingError):
            raise _NoHelper(errno.EIO, "the process that reads files has ended") from None
        return answer

    def end(self) -> None:
        _all_helpers.discard(self)
        self._process.kill()
        self._process.wait()
        self._answers.close()
        self._socket.close()

    def disown(self) -> None:
        """In a forked copy of the process: leave the helper to the original."""
        self._process.returncode = 0
        with open(os.devnull, "rb") as nothing:  # `close` would wait for a lock of a thread that is gone
            os.dup2(nothing.fileno(), self._socket.fileno(), inheritable=False)


def _disown_helpers() -> None:
    for helper in _all_helpers:
        helper.disown()
    _disowned_helpers.extend(_all_helpers)
    _all_helpers.clear()
    _idle_helpers.clear()


os.register_at_fork(after_in_child=_disown_helpers)


def _serve(descriptor: int) -> None:
    declare_no_locks()
    os.chdir("/")  # it must not keep a folder busy
    running: Any = None
    with (
        suppress(EOFError, ConnectionError),
        open(descriptor, "rb") as requests,
        open(os.dup(descriptor), "wb") as answers,
    ):
        while True:
            request = pickle.load(requests)
            try:
                if request is not None:
                    function, arguments = request
                    running = function(*arguments)
                is_generator = isinstance(running, GeneratorType)
                answer = (_YIELDED, next(running)) if is_generator else (_RETURNED, running)
            except StopIteration as end:
                answer = _RETURNED, end.value
            except Exception as error:
                answer = _RAISED, error
            pickle.dump(answer, answers)
            answers.flush()
