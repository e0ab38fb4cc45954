"""Which reducers have a digest of their state, and that each change of the state shows in it."""

from __future__ import annotations

import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any

import pytest

from mapreduce.context import TaskContext, task
from mapreduce.tasks.access_tracing.hooks import listening
from mapreduce.tasks.ranges.state import State, Unverifiable, shared_digest

HEAD = """
import collections, dataclasses, datetime, decimal, difflib, enum, fractions, functools, hashlib, heapq, io
import itertools, json, math, operator, os, random, re, statistics, sys, time, types, typing
import mapreduce
from mapreduce import task
"""
NUMPY = "import numpy as np, numpy.random\n"
CLASS = "class C:\n    n = 0\n    def add(self): self.n += 1\n"

# The module's own lines, and the body of its function.
UNCHANGED = {
    "builtins": ("", "return sorted(map(str.lower, 'Ab'), key=len), str.maketrans('a', 'b')"),
    "a table": ("T = {n: [n, {n}] for n in range(99)}", "return T[3], list(T.items())"),
    "a helper": ("def g(n, k=2): return n and g(n - 1)", "return g(3)"),
    "libraries": (
        "",
        "return math.sqrt(2), statistics.mean([1]), json.dumps(1), hashlib.sha256(b'').digest()",
    ),
    "more libraries": (
        "",
        "return difflib.SequenceMatcher(), itertools.combinations, heapq.nlargest, time.time()",
    ),
    "constants": (
        "K = re.compile('a').match, decimal.Decimal(1), datetime.date.min, fractions.Fraction(1), object()",
        "return K[0]('a')",
    ),
    "callables": (
        "K = operator.itemgetter(0), functools.partial(max, 1), str.lower, dict.fromkeys",
        "return K",
    ),
    "counter": ("K = collections.Counter('ab'), collections.defaultdict(list)", "return K[0]['z']"),
    "an import inside": ("", "import math, os; from itertools import chain; return os.getpid()"),
    "the task": ("", "task.counters['n'] += 0; return mapreduce.task.params, os.environ.get('A')"),
    "printing": ("", "print(end='', file=sys.stderr)"),
    "its own generator": ("", "return random.Random(1).random()"),
    "a namedtuple": ("P = collections.namedtuple('P', 'x'); p = P(1)", "return P(2), p.x"),
    "a typed namedtuple": ("class P(typing.NamedTuple):\n    x: int", "return P(2)"),
    "a dataclass": (
        "@dataclasses.dataclass(frozen=True, slots=True, order=True)\n"
        "class D:\n    x: list = dataclasses.field(default_factory=list)\nd = D()",
        "return repr(D()), d",
    ),
    "an enum": ("class E(enum.Enum):\n    A = 1\nclass F(enum.IntEnum):\n    A = 1", "return E(1), F.A"),
    "a new object": (CLASS, "C().add()"),
    "a cache": ("@functools.cache\ndef g(n): return n, 'a'", "return g(5)"),
    "a recursive cache": ("@functools.cache\ndef g(n): return n and g(n - 1)", "print(g(5))"),
    "a cache with keywords": ("@functools.lru_cache(9)\ndef g(n): return n", "return g(n=5)"),
    "a bounded cache": ("@functools.lru_cache(9)\ndef g(n, m): return n", "return g(5, 6)"),
    "numpy": (NUMPY + "A = np.eye(3).T", "return np.linalg.norm(np.sqrt(np.dot(A, np.array(A))))"),
    "numpy's own generator": (NUMPY, "return np.random.default_rng(1).random()"),
}
CHANGED = {
    "a global": ("n = 0", "global n; n += 1"),
    "a new global": ("", "global n; n = 1"),
    "a set": ("seen = set()", "seen.add(1)"),
    "a bound method": ("add = set().add", "add(1)"),
    "deep in a table": ("T = {1: ([0],)}", "T[1][0][0] = 0.0"),
    "in a comprehension": ("L = []", "[(lambda: L.append(1))() for _ in 'a']"),
    "a default": ("def g(held=[]): held.append(1)", "g()"),
    "a closure": (
        "def h():\n    n = 0\n    def g():\n        nonlocal n; n += 1\n    return g\ng = h()",
        "g()",
    ),
    "an attribute of a function": ("", "f.n = 1"),
    "an object": (CLASS + "c = C()", "c.add()"),
    "an object that hides it": (CLASS + "    def __getstate__(self): pass\nc = C()", "c.add()"),
    "a slot": ("class C: __slots__ = ('n',)\nc = C()", "c.n = 1"),
    "a class": (CLASS + "class D(C): pass", "D.__mro__[1].n += 1"),
    "a made class": ("D = dataclasses.make_dataclass('D', [])", "D.n = 1"),
    "a property": ("L = []\nclass C:\n    p = property(lambda _: L.append(1))", "C().p"),
    "a subclass of dict": ("class D(dict): pass\nd = D(a=1)", "d['b'] = d.pop('a')"),
    "a defaultdict": ("D = collections.defaultdict(int)", "D[1]"),
    "an order": ("D = collections.OrderedDict(a=1, b=1)", "D.move_to_end('a')"),
    "a deque": ("D = collections.deque('ab')", "D.rotate()"),
    "a namespace": ("N = types.SimpleNamespace(n=0)", "N.n += 1"),
    "a partial": ("g = functools.partial(list.append, [])", "g(1)"),
    "a module": ("m = types.ModuleType('m'); m.n = 0", "m.n += 1"),
    "a module passed on": ("m = types.ModuleType('m')\ndef g(held): held.n = 1", "g(m)"),
    "a disguised function": ("L = []\ng = functools.wraps(math.sqrt)(lambda: L.append(1))", "g()"),
    "a cached list": ("g = functools.cache(lambda: []); g()", "g().append(1)"),
    "a cached dict": ("g = functools.lru_cache(1)(lambda: {}); g()", "g()[1] = 1"),
    "a cache that counts": ("@functools.cache\ndef g(n): task.counters['misses'] += 0", "g(1)"),
    "a cache that warns once": ("g = functools.cache(lambda: h()); h = lambda: print(end='')", "g()"),
    "a cache of new ids": ("from uuid import uuid4 as u; g = functools.cache(lambda n: u().hex)", "g(1)"),
    "random": ("", "random.random()"),
    "random behind the scenes": ("", "statistics.NormalDist().samples(1)"),
    "a shared generator": ("R = random.Random(1)", "R.random()"),
    "the parameters": ("", "task.params['n'] = 1"),
    "an array": (NUMPY + "A = np.zeros(3)", "A[1] = 1"),
    "numpy's random": (NUMPY, "np.random.sample()"),
    "a generator of numpy": (NUMPY + "R = np.random.default_rng(1)", "R.random()"),
}
REFUSED = {
    "an iterator": ("ids = itertools.count()", "next(ids)"),
    "its method": ("g = itertools.count().__next__", "g()"),
    "a generator": ("ids = (n for n in range(9))", "next(ids)"),
    "a file": ("out = io.StringIO()", "out.write('a')"),
    "a running hash": ("H = hashlib.md5()", "H.update(b'a')"),
    "a subclass of a C type": ("class R(random.Random): pass\nr = R()", "r.random()"),
    "a database": ("import sqlite3", "sqlite3.connect(':memory:')"),
    "the level of a logger": ("import logging; log = logging.getLogger('job')", "log.setLevel(1)"),
    "the system": ("", "os.write(9, b'')"),
    "globals()": ("", "globals()['n'] = 1"),
    "a computed attribute": ("m = types.ModuleType('m')", "setattr(m, 'n', 1)"),
    "a later import": ("", "import not_imported_yet"),
    "decimal's context": ("", "decimal.getcontext().prec += 1"),
    "shared memory": (NUMPY + "import mmap; A = np.frombuffer(mmap.mmap(-1, 8))", "A[0] += 1"),
}


def function_of(case: tuple[str, str], monkeypatch: pytest.MonkeyPatch) -> Callable[[], Any]:
    if NUMPY in case[0]:
        pytest.importorskip("numpy")
    module = ModuleType("some_job")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    monkeypatch.setattr(sys, "__stdout__", sys.stdout)
    monkeypatch.setattr(sys, "__stderr__", sys.stderr)
    monkeypatch.setattr("mapreduce.context.task.params", {})
    exec(f"{HEAD}{case[0]}\ndef f():\n    {case[1]}", vars(module))
    function: Callable[[], Any] = module.f
    return function


@pytest.mark.parametrize("name", [*UNCHANGED, *CHANGED])
def test_the_digest_changes_if_and_only_if_the_state_does(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function = function_of({**UNCHANGED, **CHANGED}[name], monkeypatch)
    state = State([function])
    assert state.is_unchanged()
    function()
    assert state.is_unchanged() == (name in UNCHANGED)


@pytest.mark.parametrize("name", REFUSED)
def test_state_that_cannot_be_examined_is_refused(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    function = function_of(REFUSED[name], monkeypatch)
    with pytest.raises(Unverifiable):
        State([function])


def test_a_digest_ends_at_its_time_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(Unverifiable, match="in time"):
        State([function_of(UNCHANGED["a table"], monkeypatch)], limit_s=-1.0)


def test_our_wrapper_of_open_counts_as_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdout", sys.__stdout__)
    monkeypatch.setattr(sys, "stderr", sys.__stderr__)
    plain = shared_digest([open], 60)
    with listening({"wrapped io.open": lambda *_, **__: None}):
        assert State([open]).may_write_files
        assert shared_digest([open], 60) == plain


@pytest.mark.parametrize("name", [name for name in vars(TaskContext()) if name.startswith("_")])
def test_what_the_engine_puts_into_the_task_is_no_state(name, monkeypatch):
    state = State([function_of(UNCHANGED["the task"], monkeypatch)])
    monkeypatch.setattr(task, name, iter(()))
    assert state.is_unchanged()
