"""Each warning in the sources is classified in `warnings.toml`, and warnings.md explains that list.

A warning is a call of `warn` or a like method, or a text that begins with "warning: ". It is known by its
first words, or by its function if its text is made elsewhere.
"""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from functools import cache

import pytest

from tests.test_architecture import ROOT, SOURCES

PREFIX = "warning: "
KEY_WORDS = 5
MOST_DOUBTS = 42  # lower it when you mend one
SECTIONS = {
    "cost": "Cost",
    "progress": "Progress",
    "safety": "Safety",
    "chosen": "Chosen risks",
    "slip": "Slips",
    "doubt": "Doubts",
}
_WARNS = ("warn", "_warn", "_warn_once", "warn_at_once", "warn_of", "Warn")
_MAY_WARN = re.compile(r'(?i)\b_?warn(_once|_at_once|_of)?\(|"warning[:"]|warning_lines import.*PREFIX')

LISTED: dict[str, dict[str, list[str]]] = tomllib.loads((ROOT / "tests/warnings.toml").read_text("utf-8"))
PAGE = (ROOT / "docs/reference/warnings.md").read_text("utf-8")


def text_of(node: ast.AST) -> str:
    """Return a literal text, with … for what is filled in."""
    match node:
        case ast.Constant(value=str(text)):
            return text
        case ast.FormattedValue(value=ast.Name(id="PREFIX")):
            return PREFIX
        case ast.JoinedStr(values=parts):
            return "".join(map(text_of, parts))
    return "…"


def said_by(node: ast.AST) -> ast.AST | None:
    """Return the text of the warning that a node gives, if it gives one."""
    match node:
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name), args=[*_, text]) if name in _WARNS:
            return text
        case ast.Call(func=ast.Attribute(attr="event"), args=[ast.Constant(value="warning"), _, text, *_]):
            return text
        case ast.Tuple(elts=[ast.Constant(value="warning"), text]):
            return text
        case ast.BinOp(left=ast.Name(id="PREFIX"), right=text):
            return text
        case ast.Constant() | ast.JoinedStr() if text_of(node).startswith(PREFIX):
            return node
    return None


def key_of(text: str) -> str:
    return " ".join(re.findall(r"[\w-]+", text)[:KEY_WORDS])


def warnings_in(node: ast.AST, function: str = "") -> Iterator[str]:
    """Yield the key of each warning below a node."""
    if (text := said_by(node)) is not None:
        key = key_of(text_of(text).removeprefix(PREFIX))
        yield key if " " in key else f"{function}()"
        return
    function = node.name if isinstance(node, ast.FunctionDef) else function
    for child in ast.iter_child_nodes(node):
        yield from warnings_in(child, function)


@cache
def printable() -> set[tuple[str, str]]:
    """Return the module and the key of each warning."""
    return {
        (module, key)
        for module, source in SOURCES.items()
        if _MAY_WARN.search(source) and module != "mapreduce.system.warning_lines"
        for key in warnings_in(ast.parse(source))
    }


def listed(*classes: str) -> list[tuple[str, str]]:
    return [(module, key) for one in classes for module, keys in LISTED[one].items() for key in keys]


@cache
def written() -> str:
    """Return all sources, with the pieces of a long text joined."""
    return re.sub(r'"\n\s*f?"', "", "\n".join(SOURCES.values()))


@pytest.mark.slow
def test_each_warning_has_one_class() -> None:
    found = listed(*LISTED)
    assert sorted(printable() - set(found)) == [], "add these to tests/warnings.toml"
    assert sorted(set(found) - printable()) == [], "remove these from tests/warnings.toml"
    assert len(found) == len(set(found))


def test_no_further_warning_says_that_the_answer_may_be_wrong() -> None:
    assert len(listed("doubt")) <= MOST_DOUBTS


def test_the_page_has_a_section_for_each_class() -> None:
    assert re.findall(r"(?m)^## (.+)", PAGE) == [SECTIONS[one] for one in LISTED if one != "relay"]


@pytest.mark.slow
@pytest.mark.parametrize("one_class", SECTIONS)
def test_a_section_quotes_only_what_the_product_prints_in_that_class(one_class: str) -> None:
    section = PAGE.split(f"## {SECTIONS[one_class]}\n")[1].split("\n## ")[0]
    quotes = [quote for quote in re.findall(r"`([^`]+)`", section) if " " in quote]
    assert quotes
    assert [quote for quote in quotes if quote not in written()] == []
    others = [key for _, key in listed(*(one for one in LISTED if one != one_class))]
    assert [quote for quote in quotes if key_of(quote) in others] == []


@pytest.mark.parametrize(
    ("source", "key"),
    [
        ('warn(f"{path} is old, so it is read again")', "is old so it is"),
        ('def tell(text): say(f"warning: {text}")', "tell()"),
        ('self._out.event("warning", node, "no room", now)', "no room"),
        ('say(PREFIX + "no room")', "no room"),
    ],
)
def test_a_new_warning_is_found(source: str, key: str) -> None:
    assert list(warnings_in(ast.parse(source))) == [key]
