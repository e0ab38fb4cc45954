"""Compares a value with one of another process, or of an earlier moment, by a *mark*.

A mark is the hash of the value's pickle, or its digest. Pickling runs at the speed of C, but equal values may
pickle differently, for example sets. So the slower digest decides whenever the pickles differ.

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

from functools import lru_cache
from pickle import PickleBuffer, Pickler, PicklingError
from types import FunctionType
from typing import Any

from xxhash import xxh3_128

from mapreduce.packing.user_code.state.definitions import is_own, module_of
from mapreduce.packing.user_code.state.digests import digest_of
from mapreduce.packing.user_code.state.plain_tables import is_plain_table

LARGE_BYTES = 64 << 10  # the digest of a smaller value takes milliseconds
_OF_PICKLE = "pickle-"
_PICKLING_HOOKS = frozenset({"__getstate__", "__reduce__", "__reduce_ex__"})


class ValueSnapshot:
    """The marks of a value, which must not change while this object is used.

    Args:
        earlier: This is what `known` has returned for the same variable before.
        is_table: The caller has already found that `is_plain_table` holds for the value.

    Attributes:
        pickle_hash: It is "" if the value has no pickle that holds all of its content.
    """

    def __init__(
        self, value: object, earlier: tuple[str, str] | None = None, *, is_table: bool = False
    ) -> None:
        self._value = value
        sink = _HashingSink()
        pickler = _ContentPickler(sink, protocol=5)
        pickler.fast = is_table or is_plain_table(value)
        try:
            pickler.dump(value)
            self.pickle_hash = _OF_PICKLE + sink.state.hexdigest()
        except Exception:  # whatever the object's own code raises
            self.pickle_hash = ""
        self._is_large = sink.size_bytes > LARGE_BYTES
        earlier_hash, earlier_digest = earlier or ("", "")
        self._digest = earlier_digest if self.pickle_hash and self.pickle_hash == earlier_hash else ""

    def digest(self) -> str:
        """Return the mark that equal values have in every process."""
        if not self._digest:
            self._digest = digest_of(self._value)
        return self._digest

    def matches(self, mark: str) -> bool:
        """Whether a mark is one of this value."""
        return mark == (self.pickle_hash if mark.startswith(_OF_PICKLE) else self.digest())

    def baseline(self) -> str:
        """Return the mark to compare later values with.

        A large value is not digested just for that. If only its pickle changes, it is sent needlessly.
        """
        if self._is_large and self.pickle_hash and not self._digest:
            return self.pickle_hash
        return self.digest()

    def known(self) -> tuple[str, str]:
        """Return the marks that have been computed."""
        return self.pickle_hash, self._digest


class _HashingSink:
    def __init__(self) -> None:
        self.state = xxh3_128()
        self.size_bytes = 0

    def write(self, data: bytes) -> None:
        with PickleBuffer(data).raw() as view:
            self.state.update(view)
            self.size_bytes += len(view)


class _ContentPickler(Pickler):
    """Refuses what a pickle would not hold: the code of own functions, and what own classes leave out."""

    def reducer_override(self, value: object) -> Any:
        if isinstance(value, FunctionType):
            is_incomplete = is_own(module_of(value))
        else:
            kind: type = type(value)
            is_incomplete = _may_omit_content(kind)
        if is_incomplete:
            raise PicklingError
        return NotImplemented


@lru_cache(1024)  # a table may hold millions of objects of one class
def _may_omit_content(kind: type) -> bool:
    is_cached_function = kind is type(_may_omit_content)
    own_bases = (base for base in kind.__mro__ if is_own(module_of(base)))
    return is_cached_function or any(_PICKLING_HOOKS & vars(base).keys() for base in own_bases)
