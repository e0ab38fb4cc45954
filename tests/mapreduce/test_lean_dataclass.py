"""A lean dataclass behaves as an ordinary one does."""

import pickle
from dataclasses import dataclass, field, replace

import pytest

from mapreduce.lean_dataclass import lean_dataclass


@lean_dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    x: int
    note: str = field(default="", compare=False, repr=False)


def observed(decorator, **options):
    @decorator(**options)
    class Base:
        x: int
        note: str = field(default="", compare=False)
        secret: str = field(default="", repr=False)

    @decorator(**options)
    class Derived(Base):
        y: int = 0

    values = [
        Base(1),
        Base(1, "a"),
        Base(1, "", "b"),
        Base(2),
        Derived(1),
        Derived(1),
        Derived(1, y=2),
        (1, ""),
    ]
    distinct = None if Base.__hash__ is None else len(set(values))
    return [[one == other for other in values] for one in values], list(map(repr, values)), distinct


@pytest.mark.parametrize("options", [{}, {"frozen": True}, {"frozen": True, "slots": True}, {"eq": False}])
def test_it_compares_hashes_and_prints_like_a_dataclass(options):
    assert observed(lean_dataclass, **options) == observed(dataclass, **options)


def test_it_can_be_replaced_and_pickled():
    copy = pickle.loads(pickle.dumps(replace(Point(x=1), note="kept")))
    assert (copy, copy.note) == (Point(x=1), "kept")
    assert copy.__getstate__() == [1, "kept"]  # as of a frozen dataclass with slots


def test_methods_of_its_own_stay():
    @lean_dataclass(frozen=True)
    class Named:
        name: str

        def __repr__(self):
            return self.name

    assert repr(Named("mine")) == "mine"
