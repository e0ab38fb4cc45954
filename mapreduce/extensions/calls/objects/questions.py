"""What a worker asks of a shared object, and what the script answers. Both travel as pickled tuples."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from mapreduce.errors import UsageError

INITIALIZER = -1
STOP_WAITING = "#STOP"  # a method that does nothing; like any other, it ends its thread's earlier wait
OVER = "shared objects work only while a call or the initializer runs, and only in its own process"


class Unusable(UsageError):
    """A call uses a shared object in a way that only a standard pool allows."""


class Request(NamedTuple):
    """A worker's request for one operation on a shared object.

    Attributes:
        call: its index in the batch, or `INITIALIZER`.
        thread: tells the threads of a worker apart.
        target: the object's number.
        label: names the object and what is done to it, such as "Queue.put()"; see `label_of_call`.
        operation: the pickle of the method's name, its arguments and its keywords.
        is_log: it only hands over a record of `logging`.
    """

    call: int
    thread: int
    target: int
    label: str
    operation: bytes
    is_log: bool = False

    def calls(self, method: str) -> bool:
        """Return whether it calls this method, without opening `operation`, which may run the user's code."""
        return self.label.endswith(label_of_call("", method))


def label_of_call(name: str, method: str) -> str:
    """Return the label of a method's call."""
    return f"{name}.{method}()"


class Answer(NamedTuple):
    """The script's answer to a request: the pickle of a result or an exception.

    `with_code` is another pickle of it, for a worker that lacks its classes.
    """

    is_raised: bool
    value: bytes
    with_code: bytes = b""


class Trace(Enum):
    """What an operation has left behind in its object."""

    NONE = "it has only read, or has timed out"
    AS_AT_SUBMIT = "it has only read what the object held when its call was submitted"
    ACQUIRED = "its caller holds a lock once more"
    RELEASED = "a lock is held once less"
    CHANGED = "anything else"
