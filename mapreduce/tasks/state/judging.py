"""Says whether a change of plain data is a load, a login or state. The first line that applies holds.

To *fill* is to give a value to what was missing, empty, None or False, or to add entries to a container.

=========================================================================  =============================
the change                                                                 is
=========================================================================  =============================
gives a name an equal value, or drops a library's object                   nothing
is of a variable that the code assigns from its row (see "row flow")           state, but see below
has happened in `SUCCESSIVE_CALLS` calls in succession                     state
takes its container beyond `MOST_LOADS` entries after the first fill       state
adds a library's object for each row, or patterns that the rows have       state
fills with a library's object, or with something that holds one            a load
has its texts, or else its numbers, from the row                           state
is of a token, a key, a header or a cookie, by its name, and no number     a login
replaces a library's object, in calls that connect or read a file          a login: it has reconnected
fills with more than the rows have, in calls that connect or read a file   a load
fills with what stands in such a file, unless an object was loaded too     a load
is of an expiry, by its name, beside a login                               a login
gives a name its first value, beside a load                                a load; a set or a `Counter`
                                                                           is doubtful
fills a container or changes a value there, or is a token's number         doubtful
is of a container, an object or a flag, in calls that read a file          as beside a load
is any other                                                               state
=========================================================================  =============================

A doubtful change stays if the next call leaves it alone, as with `size = model.size`. Otherwise it is state.
A file that the row names does not count. A login of code without effects needs a file or an expiry.
A token, a cookie or an expiry may come with the answer to a row, so it is state only if it is a part of one.

Shell: `Calls` reads files.
"""

from __future__ import annotations

import builtins
import inspect
import re
from collections import Counter, defaultdict, deque
from collections.abc import Hashable, Sequence, Sized
from dataclasses import replace
from enum import Enum, IntEnum, auto
from functools import lru_cache, partial
from itertools import islice
from types import CodeType, FunctionType, MethodType
from typing import Any

from mapreduce.equality import equal_values
from mapreduce.instances import Constructor
from mapreduce.packing.user_code.state.bytecode import single_steps
from mapreduce.tasks.state.holders import UNKNOWN, Change
from mapreduce.tasks.state.plain_data import Sort, is_blank, is_library_object, leaves_of, sort_of
from mapreduce.tasks.state.seen_calls import SAMPLED_THINGS, Calls

SUCCESSIVE_CALLS = 3  # two may be a first login and an early expiry
MOST_LOADS = 32

_LOGIN = (
    r"token|secret|auth(?!or)|authori[sz]|bearer|jwt|cookie|credential|creds|passw|login"
    r"|(api|access|session)\W?_?key"
)
# A parser has these too, so they count only in calls that connect.
_MAYBE_LOGIN = r"key|header|session"
_EXPIRY = r"expir|valid|until|deadline|issued|ttl|refresh|renew|time|_at\b|exp\b"
_FOR_GATHERING = (Counter, defaultdict, deque, set)


class ChangeKind(Enum):
    """See the module's table."""

    NOTHING = auto()
    LOAD = auto()
    LOGIN = auto()
    DOUBTFUL = auto()
    STATE = auto()


class Judge:
    """Follows the module's table for the looks at one function. Its tables go by the place of a change."""

    def __init__(self, function: Any = None) -> None:
        self._function = function
        self._rows = 0
        self._in_succession: dict[Hashable, int] = {}  # it has changed in so many of the latest calls
        self._first_growths: dict[Hashable, Change] = {}
        self._added: Counter[Hashable] = Counter()  # entries, behind those of the first growth
        self._unread: set[Hashable] = set()  # it has got objects for which no file was read

    def kinds(self, changes: Sequence[Change], calls: Calls) -> list[ChangeKind]:
        """Judge what one look has found."""
        self.count(changes, calls)
        if calls.are_offline and any("expir" in change.name.lower() for change in changes):
            calls = replace(calls, are_offline=False)  # they may sign their own tokens
        has_object = any(map(loads_object, changes))
        alone = [self._kind_alone(change, calls, has_object=has_object) for change in changes]
        return [kind or _kind_beside(one, alone, calls) for one, kind in zip(changes, alone, strict=True)]

    def growing_with_rows(self) -> list[Change]:
        """Return the first growth of each container that has got an object for each row."""
        growths = (self._first_growths[place] for place in self._first_growths if place in self._unread)
        return [one for one in growths if len(one.new) + self._added[one.place] >= max(2, self._rows)]

    def count(self, changes: Sequence[Change], calls: Calls) -> None:
        """Note a look. `kinds` does that too."""
        self._rows += calls.count
        if changes or calls.count:
            earlier = self._in_succession if calls.count <= 1 else {}
            self._in_succession = {change.place: earlier.get(change.place, 0) + 1 for change in changes}
        for change in (one for one in changes if one.is_growth):
            if self._first_growths.setdefault(change.place, change) is not change:
                self._added[change.place] += len(change.new)

    def _kind_alone(self, change: Change, calls: Calls, *, has_object: bool) -> ChangeKind | None:
        """Return None if that depends on the other changes."""
        if not change.is_in_place and _is_nothing(change.old, change.new):
            return ChangeKind.NOTHING
        if change.old is UNKNOWN or self._is_endless(change) or self._is_made_from_row(change, calls):
            return ChangeKind.STATE
        if loads_object(change):
            if change.is_growth and not calls.other_files:
                self._unread.add(change.place)
            return ChangeKind.STATE if _remembers_rows(change, calls) else ChangeKind.LOAD
        is_number = type(change.new) in (int, float)
        if is_number and is_named_as_login(change, calls):
            is_expiry = re.search(_EXPIRY, change.name, re.IGNORECASE)  # another number may count tokens
            return ChangeKind.LOGIN if calls.has_failed and is_expiry else None
        if calls.have_given(_content_of(change)):
            return ChangeKind.STATE
        if is_named_as_login(change, calls) or _reconnects(change, calls):
            return ChangeKind.LOGIN
        return ChangeKind.LOAD if _is_from_outside(change, calls, has_object=has_object) else None

    def _is_made_from_row(self, change: Change, calls: Calls) -> bool:
        names = [] if change.is_in_place else [change.name]
        if change.is_growth and isinstance(change.new, dict):
            keys = (key for key in islice(change.new, SAMPLED_THINGS) if type(key) is str)
            names = [change.name + BY_ROW, *(f"{change.name}[{key!r}]" for key in keys)]
        flows = flows_of(self._function)
        return any(
            flows.get(name) is Flow.PARSED
            or (flows.get(name) is Flow.COMPUTED and not _may_come_with_answer(name, calls))
            for name in names
        )

    def _is_endless(self, change: Change) -> bool:
        if change.is_growth:
            return self._added[change.place] > MOST_LOADS
        return self._in_succession[change.place] >= SUCCESSIVE_CALLS


def _kind_beside(change: Change, others: Sequence[ChangeKind | None], calls: Calls) -> ChangeKind:
    is_value = sort_of(type(change.new)) is Sort.VALUE
    if is_value and ChangeKind.LOGIN in others and re.search(_EXPIRY, change.name, re.IGNORECASE):
        return ChangeKind.LOGIN
    if is_value and is_named_as_login(change, calls):  # it may count the tokens of a model
        return ChangeKind.DOUBTFUL
    # A library may have read the file for itself, as for a time zone. A flag may stand for what it holds now.
    may_be_from_file = calls.other_files and (not is_value or type(change.new) is bool)
    if not (ChangeKind.LOAD in others or may_be_from_file) or _changes_by_itself(change.new):
        return ChangeKind.STATE
    if is_blank(change.old) and not change.is_in_place and not isinstance(change.new, _FOR_GATHERING):
        return ChangeKind.LOAD
    return ChangeKind.DOUBTFUL if _fills(change) or is_value else ChangeKind.STATE


def loads_object(change: Change) -> bool:
    """Whether it fills with a library's object."""
    return _fills(change) and any(map(_is_loaded, leaves_of(change.new, SAMPLED_THINGS)))


def fills_container(change: Change) -> bool:
    """Whether an empty container has got entries, or a name has got its first container."""
    is_container = sort_of(type(change.new)) is not Sort.VALUE and not is_library_object(change.new)
    return is_blank(change.old) and is_container


def may_be_late_load(change: Change, calls: Calls) -> bool:
    """Whether what has filled a container is more than a memo, such as that of a mirror that is down."""
    if calls.have_given(change.new):
        return False
    has_several = isinstance(change.new, Sized) and len(change.new) > 1
    return bool(calls.other_files) or has_several or loads_object(change)


def _may_come_with_answer(name: str, calls: Calls) -> bool:
    return calls.has_connected and bool(re.search(f"{_LOGIN}|expir|headers", name, re.IGNORECASE))


def _remembers_rows(loaded: Change, calls: Calls) -> bool:
    if loaded.is_growth and len(loaded.new) > MOST_LOADS and calls.count != 1 and not calls.other_files:
        return True
    objects = list(filter(_is_loaded, leaves_of(loaded.new, SAMPLED_THINGS)))
    if all(isinstance(one, re.Pattern) for one in objects) and calls.have_given(
        [one.pattern for one in objects]
    ):
        return True
    return loaded.is_growth and calls.are_keys_of(loaded.new)


def _fills(change: Change) -> bool:
    return change.is_growth or is_blank(change.old)


def _is_nothing(old: Any, new: Any) -> bool:
    if is_library_object(old):
        return new is None
    return type(old) is type(new) and sort_of(type(new)) is not Sort.OBJECT and equal_values(old, new)


def _is_loaded(value: Any) -> bool:
    """A new generator with a fixed seed would give all workers the same numbers."""
    if sort_of(type(value)) is not Sort.GENERATOR:
        return is_library_object(value)
    entropy = getattr(getattr(getattr(value, "bit_generator", None), "seed_seq", None), "entropy", None)
    return type(entropy) is int and entropy.bit_length() > 64


def _changes_by_itself(value: Any) -> bool:
    sorts = (sort_of(type(one)) for one in leaves_of(value, SAMPLED_THINGS))
    return any(sort in (Sort.GENERATOR, Sort.ITERATOR) for sort in sorts)


def _content_of(change: Change) -> Any:
    """Return what must not come from the row. A key may, if it chooses a table or a host's token."""
    if not (change.is_growth and isinstance(change.new, dict)):
        return change.new
    return list(change.new.values() if all(map(_is_content, change.new.values())) else change.new)


def _is_content(value: Any) -> bool:
    return type(value) in (str, bytes) or sort_of(type(value)) is not Sort.VALUE


def is_named_as_login(change: Change, calls: Calls) -> bool:
    """Whether a name says that the change is of a token, a key, a header or a cookie."""
    if calls.are_offline and not calls.other_files:  # a file may hold a new token
        return False
    names = change.name
    if change.is_growth and isinstance(change.new, dict) and any(map(_is_content, change.new.values())):
        names += " ".join(map(str, list(change.new)[:SAMPLED_THINGS]))
    elif change.is_in_place or _changes_by_itself(change.new):  # such as the tokens that a tokenizer has seen
        return False
    words = f"{_LOGIN}|{_MAYBE_LOGIN}" if calls.has_connected else _LOGIN
    return bool(re.search(words, names, re.IGNORECASE))


def _reconnects(change: Change, calls: Calls) -> bool:
    is_replaced = is_library_object(change.old) and is_library_object(change.new)
    return is_replaced and bool(calls.has_connected or calls.other_files)


def _is_from_outside(change: Change, calls: Calls, *, has_object: bool) -> bool:
    """Beside a loaded model, its file may hold the labels that a `Counter` has got."""
    if not _fills(change) or _changes_by_itself(change.new):
        return False
    has_source = calls.other_files or (calls.has_connected and is_blank(change.old))
    if has_source and calls.are_smaller_than(change.new):
        return True
    return not has_object and calls.have_read(_content_of(change))


# -- row flow -------------------------------------------------------------------------------------------
#
# Reads from a function's bytecode which variables it assigns from its row.
#
# A worker cannot see whether `Template(text)` was made from a constant or from the row, but the code shows
# it. This only decides about a change that a worker has observed. It follows local variables in the order of
# the code, and does not enter other functions. `models[language] = load(language)` assigns no variable.

BY_ROW = "[the row]"  # it follows the name of a dict that gets the whole row as a key
_PARSERS = frozenset({*vars(builtins), "csv", "json", "re"})
_LOADS = ("LOAD_FAST", "LOAD_DEREF", "LOAD_CLOSURE", "LOAD_GLOBAL")
_ENDS_OF_STATEMENTS = ("POP_", "JUMP_IF_", "RETURN_", "RAISE_", "DELETE_", "STORE_")


class Flow(IntEnum):
    """What a value owes to the row."""

    NONE = 0
    COMPUTED = 1  # other code has had a part in it, as in `fetch(row)`
    PARSED = 2  # it comes from the row alone, as `row.split()[0]` does


def flows_of(function: Any) -> dict[str, Flow]:
    """Return what a mapper or reducer assigns from its arguments, by the names that a `Change` has."""
    given, keywords = 0, set[str]()
    while isinstance(function, partial):
        if not isinstance(function, Constructor):
            given, keywords = given + len(function.args), keywords | function.keywords.keys()
        function = function.func
    if isinstance(function, MethodType):
        function, given = function.__func__, given + 1
    elif not isinstance(function, FunctionType):
        kind = function if isinstance(function, type) else type(function)
        function, given = kind.__call__, given + 1
    function = inspect.unwrap(function)
    if not isinstance(function, FunctionType):
        return {}
    code = function.__code__
    required = code.co_varnames[given : code.co_argcount - len(function.__defaults__ or ())]
    return _flows(code, frozenset(required) - keywords)


@lru_cache(256)
def _flows(code: CodeType, rows: frozenset[str]) -> dict[str, Flow]:
    of_locals = dict.fromkeys(rows, Flow.PARSED)
    assigned: dict[str, Flow] = {}
    loaded: list[str] = []  # the variables that this statement has loaded so far
    path = ""  # the last of them, with the attributes and constant keys behind it
    earlier_path = previous = ""
    for step in single_steps(code):
        operation, target = step.opname, ""
        if previous.startswith(_ENDS_OF_STATEMENTS) and not _is_further_target(previous, operation):
            loaded = []
        if operation.startswith(_LOADS):
            loaded.append(step.argval)
            earlier_path, path = path, step.argval
        elif operation == "LOAD_ATTR":
            path += f".{step.argval}"
        elif operation == "LOAD_CONST":
            path += f"[{step.argval!r}]"
        elif operation == "STORE_ATTR":
            target, flow = f"{path}.{step.argval}", _flow_of(loaded[:-1], of_locals)
        elif operation == "STORE_SUBSCR" and previous == "LOAD_CONST":
            target, flow = path, _flow_of(loaded[:-1], of_locals)
        elif operation == "STORE_SUBSCR" and previous.startswith(_LOADS) and path in rows:
            target, flow = earlier_path + BY_ROW, Flow.COMPUTED
        elif operation == "STORE_GLOBAL" or (operation == "STORE_DEREF" and step.argval in code.co_freevars):
            target, flow = step.argval, _flow_of(loaded, of_locals)
        elif operation.startswith(("STORE_FAST", "STORE_DEREF")):
            names = step.argval if isinstance(step.argval, tuple) else (step.argval,)
            of_locals |= dict.fromkeys(names, _flow_of(loaded, of_locals))
        if target:
            assigned[target] = max(flow, assigned.get(target, Flow.NONE))
        previous = operation
    return assigned


def _is_further_target(previous: str, operation: str) -> bool:
    """Whether the instructions assign two names in one statement, as in `key, value = row`."""
    return previous.startswith("STORE_") and operation.startswith("STORE_")


def _flow_of(loaded: Sequence[str], of_locals: dict[str, Flow]) -> Flow:
    flows = [of_locals.get(name, Flow.NONE) for name in loaded if name in of_locals or name not in _PARSERS]
    if not any(flows):
        return Flow.NONE
    return Flow.PARSED if min(flows) is Flow.PARSED else Flow.COMPUTED
