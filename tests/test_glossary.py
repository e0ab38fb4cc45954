"""The files that a newcomer reads first use the glossary's words, and explain their state.

They are the files that the architecture page lists, and those that wrap a user's function. A comment
introduces a term in *italics*; a heading in italics begins with a capital.
"""

from __future__ import annotations

import ast
import io
import re
import tokenize
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
GLOSSARY = (ROOT / "docs/reference/glossary.md").read_text("utf-8")
LISTED = re.findall(
    r"(?m)^\d+\. `([\w/]+\.py)`", (ROOT / "docs/internals/architecture.md").read_text("utf-8")
)
CALL_PATH = [
    str(path.relative_to(ROOT))
    for folder in ("calls", "division", "caching")
    for path in (ROOT / "mapreduce/tasks" / folder).glob("*.py")
]
SOURCES = {path: (ROOT / path).read_text("utf-8") for path in sorted({*LISTED, *CALL_PATH})}

# Words that had several meanings, or none outside their file, and what to write instead.
RETIRED = {
    r"deal[st]?|dealing": "distribute",
    r"gates?": "rate limiter",
    r"(a|each|last|next|between) looks?": "check",
    r"leaves? word": "record",
    r"pile[sd]?": "ungrouped pairs",
    r"rows? of (peers|targets)": "target list",
    r"(a|its|this|the) share of": "fraction of",
    r"spots?": "cursor",
    r"stretch(es)?": "interval",
    r"takes? turns": "coordinate",
}
# Each has one meaning, which belongs to these folders.
ONLY_IN = {
    r"marks?": ("tasks/calls/", "tasks/division/"),
    r"trials?|witness(es)?": ("tasks/caching/", "tasks/calls/", "tasks/division/"),
    r"turns?(?! out|( \w+){1,4} into)": ("tasks/calls/",),
}


def comments_in(source: str) -> str:
    """Return the docstrings and comments, without the code that they quote."""
    tokens = tokenize.generate_tokens(io.StringIO(source).readline)
    texts = [one.string for one in tokens if one.type == tokenize.COMMENT or one.string.startswith('"""')]
    return " ".join(re.sub(r"`[^`]*`", "`", " ".join(texts)).replace("#", "").split())


def undefined_terms(source: str) -> list[str]:
    defined = {term.lower() for term in re.findall(r"\*([\w -]+)\*", GLOSSARY)}
    terms = re.findall(r"(?<![\w*])\*([a-z][\w -]*)\*", comments_in(source))
    return [term for term in terms if defined.isdisjoint({term, re.sub("ies$", "y", term).removesuffix("s")})]


def misplaced_words(path: str, source: str) -> list[str]:
    foreign = [word for word, folders in ONLY_IN.items() if not any(one in path for one in folders)]
    pattern = rf"(?i)\b({'|'.join([*RETIRED, *foreign])})\b"
    return [found[0] for found in re.finditer(pattern, comments_in(source))]


def fields_of(kind: ast.ClassDef) -> Iterator[tuple[str, ast.stmt]]:
    """Yield the fields that can change, with the statements that set them at first."""
    decorators = " ".join(map(ast.unparse, kind.decorator_list))
    for node in kind.body:
        if isinstance(node, ast.AnnAssign) and "dataclass" in decorators and "frozen" not in decorators:
            yield ast.unparse(node.target), node
        if not (isinstance(node, ast.FunctionDef) and node.name == "__init__"):
            continue
        for one in ast.walk(node):
            if isinstance(one, ast.Assign | ast.AnnAssign):
                stored = (field for field in ast.walk(one) if isinstance(field, ast.Attribute))
                yield from ((field.attr, one) for field in stored if is_set_on_self(field))


def is_set_on_self(field: ast.Attribute) -> bool:
    return isinstance(field.ctx, ast.Store) and ast.unparse(field.value) == "self"


def unexplained_fields(source: str) -> list[str]:
    """A field needs a comment on or above its line, or an entry in its class's docstring."""
    lines = source.splitlines()
    missing = []
    for kind in ast.walk(ast.parse(source)):
        if isinstance(kind, ast.ClassDef):
            entries = re.findall(r"(?m)^    ([\w, ]+): ", ast.get_docstring(kind) or "")
            named = {name for entry in entries for name in entry.split(", ")}
            for name, statement in fields_of(kind):
                above, own = lines[statement.lineno - 2 : statement.lineno]
                has_comment = "  # " in own or above.lstrip().startswith("# ")
                if not has_comment and named.isdisjoint({name, name.lstrip("_")}):
                    missing.append(f"{kind.name}.{name}")
                named.add(name)  # a later assignment needs no second comment
    return missing


@pytest.mark.parametrize("path", SOURCES)
def test_a_file_uses_the_words_of_the_glossary(path: str) -> None:
    assert undefined_terms(SOURCES[path]) == []
    assert misplaced_words(path, SOURCES[path]) == [], f"write instead: {RETIRED}"


@pytest.mark.parametrize("path", SOURCES)
def test_each_field_of_a_stateful_class_is_explained(path: str) -> None:
    assert unexplained_fields(SOURCES[path]) == []


def test_the_page_and_the_call_path_are_found() -> None:
    assert len(LISTED) >= 19
    assert "mapreduce/tasks/calls/window.py" in CALL_PATH


def test_a_new_term_a_retired_word_and_a_bare_field_are_noticed() -> None:
    source = '''
class Reader:
    """Puts *tapes* into a *hopper*, and leaves a mark at each spot."""

    def __init__(self):
        self.count = 0  # of the rows so far
        self.level = 0
'''
    assert undefined_terms(source) == ["hopper"]
    assert misplaced_words("mapreduce/tasks/caching/new.py", source) == ["mark", "spot"]
    assert unexplained_fields(source) == ["Reader.level"]
