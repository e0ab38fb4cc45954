"""Starts the interpreter of a child process, if possible before the engine is imported.

A small job takes about as long as its imports: first those of the command, then those of a child.  So the
first child starts *early*, and both import at the same time.  This module imports little for that reason.

A child runs no user code until its pool has taken it, limited its memory and started its guard.  If this
process dies before that, the child finds its socket closed and exits.

A job file may change the environment or the directory when it is loaded, and children must inherit that.
So may a script before its first call, and also its limits, user or cores.  The early child is then discarded.

Once the job is known to use Arrow, the early child imports that too.  It may then become a template.
Likewise for datasets and ready-made steps, if the program has imported them.

Shell: starts and ends processes.
"""

from __future__ import annotations

import _socket
import atexit
import os
import subprocess
import sys
from contextlib import ExitStack, contextmanager, suppress

from mapreduce.system.optional_files import bytes_in
from mapreduce.system.secret_settings import without_secrets
from mapreduce.tasks.starting import IMPORT_ARROW, IMPORT_DATASETS, IMPORT_STEPS, LIMIT_BYTES

TYPE_CHECKING = False
if TYPE_CHECKING:
    import socket
    from collections.abc import Iterator, Mapping

    from mapreduce.planned import PlannedJob


PACKAGE_ROOT = os.path.abspath(os.path.join(__file__, *[os.pardir] * 4))
_BOOT = (
    "import gc, sys; gc.disable(); sys.path.append({root!r}) if {root!r} not in sys.path else None; "
    "from mapreduce.tasks.child.main import main, preload; preload(for_calls={for_calls}); {start}"
)
_AS_CHILD = "main({})"
_AS_TEMPLATE = "from mapreduce.tasks.starting.template import serve; main(serve({}))"
_DEFAULTS = {
    # Arrow's default allocator reserves 1 GB, which counts against a task's memory limit.
    "ARROW_DEFAULT_MEMORY_POOL": "system",
    # numpy's idle threads spin for 2 ** 20 cycles, not 2 ** 28: other tasks need those cores.
    "OPENBLAS_THREAD_TIMEOUT": "20",
}
_OPTIONS_WITHOUT_CHILDREN = frozenset({"-h", "--help", "--inline", "--on"})
_INHERITED = (b"Umask:", b"Uid:", b"Gid:", b"Groups:", b"Cpus_allowed:")
_WORD_BY_MODULE = {"mapreduce.interfaces.datasets.chains": IMPORT_DATASETS, "mapreduce.steps": IMPORT_STEPS}
_early: list[Started] = []


class Started:
    """Starts a child's process, or a template (`mapreduce.tasks.starting.template`).

    Attributes:
        process: It leads a session of its own.
        output_fd: It is our end of the pipe to which the child prints.
        inherited: It records what the child has inherited from this process, so that a later change can be
            noticed.
        has_arrow: The child was told to import Arrow.
        is_for_calls: The child imports what calls need, instead of what tasks need.

    Raises:
        OSError: there is no room for another process or descriptor; nothing is left behind.
    """

    def __init__(
        self,
        *,
        as_template: bool = False,
        for_calls: bool = False,
        variables: Mapping[str, str] | None = None,
    ) -> None:
        self.inherited = _inheritance()
        self.has_arrow = False
        self.is_for_calls = for_calls
        with ExitStack() as passed_on, ExitStack() as undo:
            self._channel, theirs = _socket.socketpair()
            undo.callback(self._channel.close)
            passed_on.callback(theirs.close)
            self.output_fd, output = os.pipe()
            undo.callback(os.close, self.output_fd)
            passed_on.callback(os.close, output)
            self.process = subprocess.Popen(
                child_command(theirs.fileno(), as_template=as_template, for_calls=for_calls),
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=(theirs.fileno(),),
                start_new_session=True,
                # Sets and dicts of strings in user code iterate alike in every attempt and every run.
                env={**_DEFAULTS, **without_secrets(os.environ), **(variables or {}), "PYTHONHASHSEED": "0"},
            )
            undo.pop_all()

    def tell(self, word: bytes) -> None:
        """Send one of the words that may precede the memory limit."""
        self.has_arrow |= word == IMPORT_ARROW
        with suppress(ConnectionError):  # it has died, which its pool will report
            self._channel.sendall(word)

    def connect(self, memory_limit_bytes: int) -> socket.socket:
        """Send the child its memory limit, and hand over the socket for its orders."""
        import socket

        self.tell(min(memory_limit_bytes, sys.maxsize).to_bytes(LIMIT_BYTES))
        return socket.socket(fileno=self._channel.detach())

    def discard(self) -> None:
        """End a child that no pool has taken."""
        self.process.kill()
        self.process.wait()
        self._channel.close()
        os.close(self.output_fd)


def child_command(socket_fd: int, *, as_template: bool = False, for_calls: bool = False) -> list[str]:
    """Return the command line of a child, or a template, that inherits its socket under this number."""
    start = (_AS_TEMPLATE if as_template else _AS_CHILD).format(socket_fd)
    # -P: a file of the user's called socket.py must not become the standard library's.
    return [sys.executable, "-P", "-c", _BOOT.format(root=PACKAGE_ROOT, for_calls=for_calls, start=start)]


def start_for_command() -> None:
    """Start the first child of `ringreduce run`, unless the command line shows that it needs none."""
    if _OPTIONS_WITHOUT_CHILDREN.isdisjoint(argument.partition("=")[0] for argument in sys.argv):
        _start_early()


def start_for_script() -> None:
    """Do the same for `Job.main`, if the running script itself calls it."""
    if sys._getframe(2).f_globals.get("__name__") == "__main__":
        start_for_command()


def start_for_calls() -> None:
    """Start the first child of an executor. It waits for the first call."""
    from mapreduce.system.machine import raise_descriptor_limit

    raise_descriptor_limit()  # as the pool does, for the children to inherit
    _start_early(for_calls=True)


@contextmanager
def early_child(options: Mapping[str, object]) -> Iterator[None]:
    """Within the block, which runs a job with these options, the first child is starting already."""
    if not options.get("inline") and options.get("on") is None:
        _start_early()
    try:
        yield
    finally:
        discard_early()


def expect_job(job: PlannedJob) -> None:
    """Have the early child import Arrow if the job will."""
    if _early and uses_installed_arrow(job) and (early := _take_early()) is not None:
        early.tell(IMPORT_ARROW)  # no other thread's job can take it meanwhile
        _early.append(early)


def uses_installed_arrow(job: PlannedJob) -> bool:
    """Whether a job needs the Arrow and numpy that a new interpreter finds without the job's path."""
    steps = job.steps_with_sides.values()
    reads_parquet = any(getattr(step.reader, "is_columnar", False) for step in steps)
    if not (reads_parquet or any(step.uses_tables for step in steps)):
        return False
    import site
    from importlib.util import find_spec

    from mapreduce.records.columns import has_arrow
    from mapreduce.records.columns.checks import runs_on_arrow

    if not (has_arrow() and (reads_parquet or any(runs_on_arrow(job, step) for step in steps))):
        return False
    installed = tuple(os.path.join(folder, "") for folder in site.getsitepackages())
    origins = (getattr(find_spec(name), "origin", None) or "" for name in ("numpy", "pyarrow"))
    return all(origin.startswith(installed) for origin in origins)


def early_or_new(*, may_have_arrow: bool, for_calls: bool) -> Started:
    """Return the early child if it is like one that would start now, and else a new one."""
    if (early := _take_early()) is not None:
        has_right_modules = early.is_for_calls == for_calls and (may_have_arrow or not early.has_arrow)
        if has_right_modules and early.inherited == _inheritance() and early.process.poll() is None:
            return _told_imports(early)
        early.discard()
    return _told_imports(Started(for_calls=for_calls))


def discard_early() -> None:
    """End the early child if no pool has taken it."""
    if (early := _take_early()) is not None:
        early.discard()


def _told_imports(started: Started) -> Started:
    for module, word in _WORD_BY_MODULE.items():
        if module in sys.modules and not started.is_for_calls:
            started.tell(word)
    return started


def _take_early() -> Started | None:
    try:
        return _early.pop()
    except IndexError:
        return None


def _start_early(*, for_calls: bool = False) -> None:
    # Once the pool or a child's code is imported, there is nothing left to overlap.
    is_cold = not {"mapreduce.tasks.parent.child_pool", "mapreduce.tasks.child.main"}.intersection(
        sys.modules
    )
    # The socket would take the number of a closed standard stream.
    if is_cold and not _early and None not in (sys.stdin, sys.stdout, sys.stderr):
        with suppress(OSError):  # the pool will try again, and report the error
            _early.append(_told_imports(Started(for_calls=for_calls)))
            atexit.register(discard_early)


def _inheritance() -> object:
    try:
        directory = os.getcwd()
    except OSError:
        directory = ""
    status = [line for line in bytes_in("/proc/self/status").splitlines() if line.startswith(_INHERITED)]
    # A pool raises the limit of open files by itself.
    limits = [line for line in bytes_in("/proc/self/limits").splitlines() if b"open files" not in line]
    return os.getpid(), directory, dict(os.environ), status, limits, os.getpriority(os.PRIO_PROCESS, 0)
