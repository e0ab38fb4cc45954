"""The advice for a value that cannot be pickled fits the value."""

from __future__ import annotations

import pickle
import threading

import pytest

from mapreduce.extensions.calls.unsendable import note_on_unsendable


class Logger:
    def __init__(self) -> None:
        self.lock = threading.Lock()


def test_a_logger_gets_no_advice_about_locks_and_queues() -> None:
    with pytest.raises(TypeError) as raised:
        pickle.dumps(Logger())
    note = note_on_unsendable("an argument", Logger(), raised.value)
    assert "create the logger inside the function" in note
    assert "queue" not in note
