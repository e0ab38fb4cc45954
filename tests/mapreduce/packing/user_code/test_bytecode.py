"""Bytecode gives the same answers in each version of Python, and is analysed once."""

import pytest

from mapreduce.packing.user_code.state.bytecode import FILLS, changes_of, nested, uses_of


@pytest.mark.parametrize(
    ("statement", "filled"),
    [
        ("table[key] = value", "table"),
        ("table[key] = 1", "table"),
        ("table[key] += value", "table"),
        ("table[key.name][-key] = value", "table"),
        ("table.rows[key] = value", "table.rows"),
        ("key = 1; del table[key]", "table"),
        ("key = 1; TABLE[key, value] = value", "TABLE"),
    ],
)
def test_a_change_of_an_item_fills_its_container_and_nothing_else(statement: str, filled: str) -> None:
    _, function = nested(compile(f"def change(table, key, value): {statement}", "script.py", "exec"))
    assert changes_of(function) == [(FILLS, tuple(filled.split(".")))]


@pytest.mark.slow
def test_a_program_with_thousands_of_functions_is_analysed_once() -> None:
    module = compile("".join(f"def f{number}(): pass\n" for number in range(6000)), "script.py", "exec")
    _, *functions = nested(module)
    first = [(uses_of(function), changes_of(function)) for function in functions]
    for function, (uses, changes) in zip(functions, first, strict=True):
        assert uses_of(function) is uses
        assert changes_of(function) is changes
