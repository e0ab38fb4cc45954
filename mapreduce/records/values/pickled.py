"""Values of any class, as pickles among other values.

Opening a pickle runs code. So both directions work only inside `pickling`, which is entered by the tasks of
a dataset and by the program that reads its rows, if its session allows it. Peers never enter it.
"""

from __future__ import annotations

import copyreg
import io
import pickle
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.system.sharing import translation

CODE = 40  # of the msgpack extension

_BufferCallback = Callable[[pickle.PickleBuffer], bool] | None
_Reducer = Callable[[object], tuple[Any, ...]]

_opener: ContextVar[Callable[[bytes], Any] | None] = ContextVar("opens pickles", default=None)
_sentinels: ContextVar[_Reducer | None] = ContextVar("reduces sentinels", default=None)
_OBJECT = pickle.SHORT_BINUNICODE + b"\x06object"  # the pickle of a plain object() has its class's name


@contextmanager
def pickling(opener: Callable[[bytes], Any] | None, sentinels: _Reducer | None = None) -> Iterator[None]:
    """Within the block, values without a form of their own travel as pickles; with None, they do not.

    Args:
        sentinels: It returns how to pickle a plain `object()`.
    """
    opening, reducing = _opener.set(opener), _sentinels.set(sentinels)
    try:
        yield
    finally:
        _sentinels.reset(reducing)
        _opener.reset(opening)


def is_pickling() -> bool:
    """Whether this thread is inside `pickling`."""
    return _opener.get() is not None


def pickle_of(value: Any, begin: Callable[[], _BufferCallback] = lambda: None) -> bytes:
    """Return a value's pickle, or raise `BadValue`. `begin` returns the `buffer_callback` of each attempt."""
    try:
        if not translation.to_client:
            data = pickle.dumps(value, protocol=5, buffer_callback=begin())
            if _sentinels.get() is None or _OBJECT not in data:
                return data
        return _with_reducers(value, pickle.Pickler, copyreg.dispatch_table, begin())
    except MemoryError:
        raise
    except Exception:  # lambdas and local classes, each with its own kind of error
        import cloudpickle

    try:
        return _with_reducers(value, cloudpickle.Pickler, cloudpickle.Pickler.dispatch_table, begin())
    except Exception as error:
        from mapreduce.records.values.coroutines import refuse_held_coroutine

        refuse_held_coroutine(value)
        raise BadValue(f"a {type(value).__qualname__} cannot be pickled: {error}") from None


def _with_reducers(
    value: Any, kind: type[pickle.Pickler], reducers: Mapping[type, Any], on_buffer: _BufferCallback
) -> bytes:
    stream = io.BytesIO()
    pickler = kind.__new__(kind)
    if (sentinels := _sentinels.get()) is not None:
        reducers = {**reducers, object: sentinels}
    # `__init__` reads the table.
    pickler.dispatch_table = {**reducers, **dict.fromkeys(translation.to_client, _reduce_path)}
    kind.__init__(pickler, stream, protocol=5, buffer_callback=on_buffer)
    pickler.dump(value)
    return stream.getvalue()


def _reduce_path(path: object) -> Any:
    return translation.as_on_client(path).__reduce__()


def unpickled(data: bytes) -> Any:
    """Open a pickle, or raise `BadValue` where that is not allowed."""
    if (opener := _opener.get()) is None:
        raise BadValue("the rows hold pickled objects; to open them, use session(pickled=True)")
    return opener(data)


def reopened(value: object, data: bytes, opener: Callable[[bytes], Any] = unpickled) -> Any:
    """Open the pickle that this process has just made of a value, or raise `BadValue`."""
    try:
        return opener(data)
    except MemoryError:
        raise
    except Exception as error:  # a user's class may fail in any way, and would in every attempt
        raise BadValue(f"a {type(value).__qualname__} cannot be unpickled: {error}") from None
