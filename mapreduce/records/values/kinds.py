"""Types beyond msgpack's that values and keys keep: how each is taken apart, and built again.

Theory of operation
-------------------
A `Kind` turns a value into *content*, which consists of simpler values, and back.
`mapreduce.records.values.columns` packs the content as a msgpack extension of the kind's code;
`mapreduce.records.values.keeping` takes a mutable value apart and builds it again at once, and has a copy.
So a copy is what a value would be after its way to another process, by construction, and no job can see
whether its values have travelled.

Types that have no code of their own travel as the plain type that they stand for: a `Word(str)` is a string,
a bytearray is bytes. A subclass that replaces a method of its base would compute something else there, so it
travels as a pickle, or is refused.

Kinds are found by the names in a type's method resolution order, so nothing is imported to look at a value.
"""

from __future__ import annotations

from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, MappingView, Sequence, Set
from contextlib import contextmanager
from contextvars import ContextVar
from functools import cache, partial
from typing import Any, Final, NamedTuple

from mapreduce.errors import BadValue
from mapreduce.records.values import csv_marks, pickled
from mapreduce.system.warning_lines import warn

PLAIN_KINDS: Final = frozenset({type(None), bool, int, float, str, bytes})
# Types whose values never change, the plain ones and those of other kinds that were met.
ATOMS: Final[set[type]] = set(PLAIN_KINDS)

# What an instance of a subclass holds, whatever it says of itself: of `class Colour(str, Enum)`, str() gives
# "Colour.RED" and msgpack the string.
HELD: tuple[tuple[type, Callable[[Any], Any]], ...] = (
    (str, str.__str__),
    (bytes, bytes.__bytes__),
    (int, int.__int__),
    (float, float.__float__),
)


class OtherRow:
    """Among the pairs of a dataset's reducer, the value that holds a row which is no pair."""

    __slots__ = ("row",)

    def __init__(self, row: Any) -> None:
        self.row = row


class Kind(NamedTuple):
    """How the values of a type travel.

    Attributes:
        code: It identifies the msgpack extension. With 0, `apart` returns a plain value that is sent instead.
        apart: It turns a value into its content.
        is_atom: The type's values are immutable, and are decoded unchanged.
        loss: It says why the type cannot travel as this kind, and what to do.
    """

    name: str
    code: int
    apart: Callable[[Any], Any]
    is_atom: bool = False
    loss: str = ""


_module = cache(__import__)  # a job without dates should not wait for their imports
_kinds: dict[type, Kind] = {}
_base_kinds: dict[type, Kind] = {}
_without_kind: set[type] = set()
_is_written = ContextVar("is_written", default=False)
_PICKLE: Final = Kind("pickle", pickled.CODE, pickled.pickle_of)
# The methods of these modules and classes answer as those of their bases do.
_MILD: Final = frozenset(
    {"mapreduce", "typing", "abc", "collections.abc", "bs4", "freezegun"}
    | {"numpy.memmap", "numpy.rec.recarray", "numpy.recarray", "torch.Size"}
)
# These attributes make, copy or describe an object. No later result depends on them.
_HARMLESS: Final = frozenset(
    {"__new__", "__init__", "__init_subclass__", "__class_getitem__", "__subclasshook__", "__class__"}
    | {"__module__", "__doc__", "__dict__", "__slots__", "__weakref__", "__annotations__"}
    | {"__firstlineno__", "__static_attributes__", "__abstractmethods__", "__dir__", "__sizeof__", "__repr__"}
    | {"__reduce__", "__reduce_ex__", "__getstate__", "__setstate__", "__getnewargs__", "__hash__"}
    | {"__copy__", "__deepcopy__", "copy", "__getattribute__", "__setattr__", "__delattr__"}
    | {"__array_finalize__", "__array_priority__", "__array_wrap__"}
)
# No base has these, but it would go on without them in silence.
_SILENTLY_MISSED: Final = ("__missing__", "nanosecond")


def kind_of(value_type: type) -> Kind:
    """Return how the values of a type travel.

    Raises:
        BadValue: they cannot; the message says what to do.
    """
    found = _kinds.get(value_type)
    if found is None:
        if value_type in _without_kind and pickled.is_pickling():
            return _PICKLE
        try:
            found = base_kind_of(value_type)
            if found.loss and _is_written.get() and not pickled.is_pickling():
                return found
            if found.loss:
                raise BadValue(found.loss)
        except BadValue:
            if not pickled.is_pickling():
                raise
            _without_kind.add(value_type)
            return _PICKLE
        _kinds[value_type] = found
        if found.is_atom:
            ATOMS.add(value_type)
    return found


def base_kind_of(value_type: type) -> Kind:
    """Like `kind_of`, for an output, which has no use for methods: a subclass counts as its base."""
    found = _base_kinds.get(value_type)
    if found is None:
        found = _base_kinds[value_type] = _classified(value_type)
    return found


@contextmanager
def only_written(is_so: bool) -> Iterator[None]:
    """Within the block, values go to an output and to no other code, so a subclass counts as its base."""
    token = _is_written.set(is_so)
    try:
        yield
    finally:
        _is_written.reset(token)


def forget_kinds() -> None:
    """Let go of the classes that `kind_of` has met."""
    _kinds.clear()
    _base_kinds.clear()
    _without_kind.clear()


def _classified(value_type: type) -> Kind:
    from mapreduce.records.values import named, numpy_values

    bases = {f"{base.__module__}.{base.__qualname__}": base for base in value_type.__mro__}
    if "enum.Enum" in bases and (kind := named.enum_kind(value_type)):
        return kind
    if "numpy.generic" in bases or "numpy.ndarray" in bases:
        base, kind = numpy_values.kind_of_numpy(value_type)
        return _of_subclass(value_type, base, kind)
    if issubclass(value_type, tuple):
        return named.namedtuple_kind(value_type) or _of_subclass(value_type, tuple, _TUPLE)
    for base, value_of in HELD:
        if issubclass(value_type, base):
            return _of_subclass(value_type, base, Kind(base.__name__, 0, value_of))
    for base, kind in _BY_BASE.items():
        if issubclass(value_type, base):
            return _of_subclass(value_type, base, kind)
    if value_type.__name__ == "NaTType":  # a subclass of datetime that holds no date
        raise BadValue("pandas.NaT cannot be sent: yield None for a missing time")
    for name, kind in _BY_NAME.items():
        if name in bases:
            if value_type is bases[name]:
                return kind
            return _of_subclass(value_type, bases[name], kind._replace(is_atom=False))
    if hasattr(value_type, "__dataclass_fields__"):
        return named.dataclass_kind(value_type)
    raise BadValue(
        f"{_with_article(value_type)} cannot be sent: yield {_instead_of(value_type)} "
        "(docs/jobs/types.md lists all types)"
    )


def _of_subclass(value_type: type, base: type, kind: Kind) -> Kind:
    """Note the loss of a method that the base answers in its own way. Any other one fails when it is used."""
    if any(one.__module__ == "enum" for one in value_type.__mro__):  # its members stand for their values
        return kind
    own = (one for one in value_type.__mro__ if one not in base.__mro__ and not _is_mild(one))
    replaced = {name for one in own for name in vars(one)} & {*dir(base), *_SILENTLY_MISSED}
    lost = replaced - _HARMLESS - set(getattr(value_type, "_fields", ()))
    if not lost:
        return kind
    return kind._replace(
        loss=f"{_with_article(value_type)} cannot be sent: it would arrive as a plain {base.__name__}, "
        f"without its own {min(lost)}; yield the plain {base.__name__}, and convert that where you use it"
    )


def _is_mild(one: type) -> bool:
    return not _MILD.isdisjoint({one.__module__.partition(".")[0], one.__module__, full_name(one)})


def _with_article(value_type: type) -> str:
    name = full_name(value_type)
    return f"{'an' if name[0].lower() in 'aeiou' else 'a'} {name}"


def _instead_of(value_type: type) -> str:
    """Say what to yield instead of a value of a type that cannot be sent."""
    if hasattr(value_type, "to_dict"):  # pandas
        return "what its to_dict() gives"
    if hasattr(value_type, "model_dump"):  # pydantic
        return "what its model_dump() gives"
    if hasattr(value_type, "__iter__") and hasattr(value_type, "keys"):
        return "dict(…) of it"
    # Any other iterable may have more than its items.
    if issubclass(value_type, Iterator | MappingView | Sequence | Set):
        return "list(…) of it"
    return "what it holds as a string, a number, a tuple, a dict or a dataclass"


def full_name(value_type: type) -> str:
    """Return a type's name, with its module unless it is a builtin."""
    if value_type.__module__ == "builtins":
        return value_type.__qualname__
    return f"{value_type.__module__}.{value_type.__qualname__}"


def in_one_order(elements: Iterable[Any]) -> list[Any]:
    """Return a set's elements in an order that depends on them alone."""
    some = list(elements)
    kinds = set(map(type, some))
    if len(some) == 1 or (len(kinds) == 1 and kinds <= {str, int, bytes}):
        some.sort()
        return some
    from mapreduce.records.values.columns import pack_marked

    return sorted(some, key=pack_marked)


# -- types of the standard library ---------------------------------------------------------------------


def plain_dict(value: Any) -> dict[Any, Any]:
    """Return the items of any dict in its own order, without calling a subclass's methods."""
    # `move_to_end` does not change the order of the underlying dict.
    return dict(OrderedDict.items(value) if isinstance(value, OrderedDict) else dict.items(value))


# Factories of defaultdicts that every process knows by name, also outside of tasks.
FACTORIES: Final[dict[str, Any]] = {
    kind.__name__: kind
    for kind in (int, float, str, bytes, bool, list, tuple, dict, set, frozenset, Counter, OrderedDict)
}


def _defaultdict_apart(value: defaultdict[Any, Any]) -> list[Any]:
    factory: Any = value.default_factory
    if factory is None or isinstance(factory, _Lost):
        name = None if factory is None else ""
    else:
        name = getattr(factory, "__name__", "")
        if FACTORIES.get(name) is not factory:
            from mapreduce.records.values import named

            name = named.factory_name(factory) or ""
            if not name:
                from mapreduce.records.values.factories import constant_of

                return ["", plain_dict(value), *constant_of(factory)]
    return [name, plain_dict(value)]


class _Lost:
    """Stands for a defaultdict's factory that has no name by which another process could find it."""

    def __call__(self) -> Any:
        raise LookupError(
            "this defaultdict has travelled between tasks without its default_factory, a lambda or a local "
            "function: give it a function of the module, or a type, or set default_factory again"
        )

    def __repr__(self) -> str:
        return "<a factory that could not travel>"


def _defaultdict_built(content: list[Any]) -> defaultdict[Any, Any]:
    name, items, *constant = content
    if constant:
        from mapreduce.records.values.factories import Copies

        return defaultdict(Copies(constant[0]), items)
    factory = None
    if name is not None:
        factory = FACTORIES.get(name)
        if factory is None and name:
            from mapreduce.records.values import named

            factory = named.factory(name)
        factory = factory or _Lost()
    return defaultdict(factory, items)


def _set_built(kind: Callable[[Any], Any], content: list[Any]) -> Any:
    try:
        return kind(content)
    except TypeError:  # a dataclass has come as a dict
        warn("a set of dataclasses arrives as a list of dicts: import their class before you read it")
        return list(content)


_TUPLE: Final = Kind("tuple", 0, lambda value: tuple(tuple.__iter__(value)))
_BY_BASE: Final[dict[type, Kind]] = {
    Counter: Kind("Counter", 10, plain_dict),
    defaultdict: Kind("defaultdict", 11, _defaultdict_apart),
    OrderedDict: Kind("OrderedDict", 12, plain_dict),
    dict: Kind("dict", 0, plain_dict),
    list: Kind("list", 0, lambda value: list(list.__iter__(value))),
    set: Kind("set", 13, in_one_order),
    frozenset: Kind("frozenset", 14, in_one_order),
    deque: Kind("deque", 18, lambda value: [value.maxlen, *value]),
    OtherRow: Kind("row", 41, lambda value: [value.row]),
    bytearray: Kind("bytearray", 0, bytes),
    memoryview: Kind("memoryview", 0, bytes),
}


def microseconds_of(span: Any) -> int:
    """Return the length of a timedelta."""
    return int((span.days * 86_400 + span.seconds) * 1_000_000 + span.microseconds)


def is_standard_time(value: Any) -> bool:
    """Whether a value is exactly a datetime or a time, and its zone, if any, travels as it is.

    Such a value is as good as an atom. Its type cannot be one, since any class may be a zone.
    """
    kind = type(value)
    if kind.__module__ != "datetime" or kind.__name__ not in ("datetime", "time"):
        return False
    zone = value.tzinfo
    if zone is None or type(zone) is _module("datetime").timezone:
        return True
    return full_name(type(zone)) == "zoneinfo.ZoneInfo" and zone.key is not None


@cache
def _zones() -> Any:
    from mapreduce.records.values import zones  # it imports datetime

    return zones


def _time_apart(value: Any) -> list[Any]:
    zone = None if value.tzinfo is None else _zones().zone_apart(value)
    return [value.hour, value.minute, value.second, value.microsecond, value.fold, zone]


def _datetime_apart(value: Any) -> list[Any]:
    return [value.year, value.month, value.day, *_time_apart(value)]


def _moment_built(kind: str, content: list[Any]) -> Any:
    *parts, fold, zone = content
    return getattr(_module("datetime"), kind)(*parts, tzinfo=zone and _zones().zone_built(zone), fold=fold)


def _timedelta_apart(value: Any) -> list[int]:
    return [value.days, value.seconds, value.microseconds]


def _timestamp_built(content: list[Any]) -> Any:
    """Without nanoseconds it is a plain datetime, as the rows of existing caches have it."""
    *parts, nanoseconds = content
    moment = _moment_built("datetime", parts)
    return _pandas().Timestamp(moment, nanosecond=nanoseconds) if nanoseconds else moment


def _span_built(content: list[int]) -> Any:
    *parts, nanoseconds = content
    span = _module("datetime").timedelta(*parts)
    return _pandas().Timedelta(microseconds_of(span) * 1000 + nanoseconds, "ns") if nanoseconds else span


def _pandas() -> Any:
    try:
        return _module("pandas")
    except ImportError:
        raise BadValue("a time with nanoseconds needs pandas; install it, or round the times") from None


_TIMESTAMP: Final = Kind("datetime", 26, lambda value: [*_datetime_apart(value), value.nanosecond])
_SPAN: Final = Kind("timedelta", 27, lambda value: [*_timedelta_apart(value), value.nanoseconds])

# By the name of the type, so that it need not be imported. A subclass comes before its base.
_BY_NAME: Final[dict[str, Kind]] = {
    "builtins.frozendict": Kind("dict", 0, dict),  # since Python 3.15; msgpack packs it so without asking
    "pandas.Timestamp": _TIMESTAMP,
    "pandas.Timedelta": _SPAN,
    "pandas._libs.tslibs.timestamps.Timestamp": _TIMESTAMP,  # before pandas 3
    "pandas._libs.tslibs.timedeltas.Timedelta": _SPAN,
    "datetime.datetime": Kind("datetime", 20, _datetime_apart),
    "datetime.date": Kind("date", 21, lambda value: value.toordinal(), is_atom=True),
    "datetime.time": Kind("time", 22, _time_apart),
    "datetime.timedelta": Kind("timedelta", 23, _timedelta_apart, is_atom=True),
    "decimal.Decimal": Kind("Decimal", 24, str, is_atom=True),
    "uuid.UUID": Kind("UUID", 25, lambda value: value.bytes, is_atom=True),
}

_BUILT: Final[dict[int, Callable[[Any], Any]]] = {
    10: Counter,
    11: _defaultdict_built,
    12: OrderedDict,
    13: partial(_set_built, set),
    14: partial(_set_built, frozenset),
    18: lambda content: deque(content[1:], content[0]),
    csv_marks.CODE: csv_marks.csv_row_of,
    20: partial(_moment_built, "datetime"),
    21: lambda ordinal: _module("datetime").date.fromordinal(ordinal),  # noqa: PLW0108  # imports late
    22: partial(_moment_built, "time"),
    23: lambda content: _module("datetime").timedelta(*content),
    24: lambda text: _module("decimal").Decimal(text),
    25: lambda data: _module("uuid").UUID(bytes=data),
    26: _timestamp_built,
    27: _span_built,
    pickled.CODE: pickled.unpickled,
    41: lambda content: OtherRow(*content),
}


def built(code: int, content: Any) -> Any:
    """Return the value that a kind's `apart` made this content of.

    Raises:
        ValueError: no kind has this code.
    """
    build = _BUILT.get(code)
    if build is not None:
        return build(content)
    from mapreduce.records.values import named, numpy_values

    build = named.BUILT.get(code) or numpy_values.BUILT.get(code)
    if build is None:
        raise ValueError(f"unknown record extension {code}: written by a newer version of ringreduce")
    return build(content)
