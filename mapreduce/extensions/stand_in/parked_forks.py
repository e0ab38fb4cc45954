"""Forks the workers of an executor at its first call, and keeps them waiting in case its pool falls back.

Only forks of that moment have the state that the script's calls would see under `python`. While they wait,
they are not among `active_children()`, ignore Ctrl-C, and end with the script however it ends.

Shell: starts and ends processes.
"""

from __future__ import annotations

import itertools
import multiprocessing.process
import os
import signal
from collections.abc import Callable
from functools import partial
from typing import Any

_write_ends: set[int] = set()  # no fork may keep one, or the waiting ones would miss the script's end


class ParkedForks:
    """The waiting workers of one `ProcessPoolExecutor` that has had no call."""

    def __init__(self) -> None:
        self._read_end, self._write_end = os.pipe()
        _write_ends.add(self._write_end)
        self._parked: dict[int, Any] = {}
        self._is_open = True

    def initializer(self, then: Callable[[], object]) -> Callable[[], None]:
        """Return what the executor must have as its initializer."""
        return partial(_wait, self._read_end, then)

    def launch(self, executor: Any) -> None:
        """Fork them."""
        try:
            executor._launch_processes()
        finally:
            self._parked = dict(executor._processes)
            executor._processes.clear()
            _children().difference_update(self._parked.values())

    def are_alive(self) -> bool:
        """Whether all of them still wait."""
        return bool(self._parked) and all(process.is_alive() for process in self._parked.values())

    def release(self, executor: Any) -> None:
        """Let them run the initializer, and serve the executor."""
        executor._processes.update(self._parked)
        _children().update(self._parked.values())
        os.write(self._write_end, bytes(len(self._parked)))
        self._parked = {}
        executor._start_executor_manager_thread()  # so that `shutdown` ends them, even without a call

    def dismiss(self) -> None:
        """End those that still wait."""
        parked, self._parked = self._parked, {}
        for process in parked.values():
            process.kill()
        for process in parked.values():
            process.join()
        if self._is_open:
            self._is_open = False
            _write_ends.remove(self._write_end)
            os.close(self._write_end)
            os.close(self._read_end)

    def give_numbers_back(self) -> None:
        """Let the next processes have their numbers, unless another has been made since."""
        numbers = [process._identity[-1] for process in self._parked.values()]
        names = vars(multiprocessing.process)
        following = next(names["_process_counter"])
        is_latest = bool(numbers) and following == min(numbers) + len(numbers)
        names["_process_counter"] = itertools.count(min(numbers) if is_latest else following)


def _wait(read_end: int, then: Callable[[], object]) -> None:
    handler = signal.signal(signal.SIGINT, signal.SIG_IGN)
    if not os.read(read_end, 1):
        os._exit(0)
    os.close(read_end)
    signal.signal(signal.SIGINT, signal.SIG_DFL if handler is None else handler)
    then()


def _children() -> set[object]:
    children: set[object] = vars(multiprocessing.process)["_children"]
    return children


def _close_write_ends() -> None:
    while _write_ends:
        os.close(_write_ends.pop())


os.register_at_fork(after_in_child=_close_write_ends)
