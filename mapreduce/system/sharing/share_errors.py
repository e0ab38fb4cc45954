"""Makes sure that a file which was not copied back is noticed, and likewise a difference under the stand-in.

The action or call that wrote it fails. But a script that only wants files seldom reads its results, or logs
their errors and goes on. So the end of the session's `with` block raises the error again. If the main thread
never gets there, the process prints the error at its exit, and ends with code 1.

Shell: prints, and sets the exit code.
"""

from __future__ import annotations

import atexit
import os
import sys
import threading
from collections.abc import Callable, Iterable

from mapreduce.errors import ShareFailed
from mapreduce.system.exit_code import set_exit_code
from mapreduce.system.line_starts import say
from mapreduce.system.next_command import Options, ending_with, without_ring
from mapreduce.system.peer_names import named
from mapreduce.system.plain_text import plain_lines

MAX_SHOWN = 10

_unanswered: set[Failures] = set()


class Failures:
    """The failures of one session's shared paths. Any thread may use it.

    Attributes:
        count: It counts all failures so far.
        last_stop: This is the number of the latest failure that `stops_jobs`.
        undoing: It is set when a change could not be copied back. It returns the command that restores the
            user's files, or "".
    """

    def __init__(self) -> None:
        self.count = 0
        self.last_stop = 0
        self.undoing: Callable[[], str] | None = None
        self._answered_count = 0
        self._numbers: dict[str, int] = {}  # of each text's latest failure; a few texts for each file
        self._options: dict[str, Options] = {}  # of the texts that advise some
        self._texts_by_cause: dict[object, str] = {}
        self._of_batches: dict[int, str] = {}
        self._lock = threading.Lock()

    def add(
        self,
        text: str,
        batches: Iterable[int] = (),
        cause: object = None,
        *,
        options: Options | None = None,
        stops_jobs: bool = False,
    ) -> None:
        """Note a failure, and the batches of calls that may have written the file.

        Of the failures with one `cause`, the first stands for all.
        The error will end with a command that has the `options`.
        With `stops_jobs`, running jobs end too, since their tasks would only repeat.
        """
        text = plain_lines(named(text))
        with self._lock:
            if cause is not None:
                text = self._texts_by_cause.setdefault(cause, text)
            self.count += 1
            self._numbers[text] = self.count
            if options:
                self._options.setdefault(text, options)
            if stops_jobs:
                self.last_stop = self.count
            for batch in batches:
                self._of_batches.setdefault(batch, text)
            _unanswered.add(self)

    def of_batch(self, batch: int) -> ShareFailed | None:
        """Return the error with which a batch must end, once."""
        text = self._of_batches.pop(batch, None)
        return None if text is None else self._error([text])

    def since(self, count: int) -> ShareFailed | None:
        """Return one error for all failures but the first `count`."""
        with self._lock:
            lines = [text for text, number in self._numbers.items() if number > count]
        return self._error(lines) if lines else None

    def _error(self, lines: list[str]) -> ShareFailed:
        """If no option lets the changes be copied back, only plain Python runs the program unedited."""
        advised = [self._options[line] for line in lines if line in self._options]
        ending = ending_with("", Options().joined(*advised))
        if ending:  # those that the command answers stand next to it
            lines.sort(key=self._options.__contains__)
        if len(lines) > MAX_SHOWN:
            lines[MAX_SHOWN:] = [f"and {len(lines) - MAX_SHOWN:,} more"]
        text = "\n".join(lines)
        if ending or self.undoing is None:
            return ShareFailed(text + ending)
        return ShareFailed(without_ring(text, self.undoing()))

    def unanswered(self) -> ShareFailed | None:
        """Return the error that the end of a `with` block would raise now."""
        self._take_over(of_process)
        return self.since(self._answered_count)

    def end_block(self, raised: type[BaseException] | None) -> None:
        """Raise the failures at the end of a `with` block, unless the block has `raised` an exception."""
        error = self.unanswered()
        if error is None or raised not in (None, ShareFailed):
            return
        if threading.current_thread() is threading.main_thread():  # no other thread sets the exit code
            self._answered_count = self.count
            _unanswered.discard(self)
        if raised is None:
            raise error

    def _take_over(self, other: Failures) -> None:
        with other._lock:
            taken = {text: other._options.pop(text, None) for text in other._numbers}
            other._numbers.clear()
            other._texts_by_cause.clear()
            _unanswered.discard(other)
        for text, options in taken.items():
            self.add(text, options=options)


of_process = Failures()  # those whose session is unknown; the next block that ends raises them


def _fail_process() -> None:
    if not _unanswered:
        return
    set_exit_code(ShareFailed.exit_code)
    if not isinstance(getattr(sys, "last_value", None), ShareFailed):
        for failures in list(_unanswered):
            say(f"error: {failures.since(failures._answered_count)}")


atexit.register(_fail_process)
os.register_at_fork(after_in_child=_unanswered.clear)
os.register_at_fork(after_in_child=of_process._numbers.clear)
