"""What the README and docs/ say of tests and code is true: each test, file, name and link exists."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[1]
BESIDE_CODE = ("tools/README.md", "tools/benchmarks/README.md", "membership/README.md")
PAGES = {
    path.relative_to(ROOT).as_posix(): path.read_text(encoding="utf-8")
    for path in (
        ROOT / "README.md",
        *(ROOT / page for page in BESIDE_CODE),
        *sorted((ROOT / "docs").rglob("*.md")),
    )
}
ALL = "\n".join(PAGES.values())
TESTS = sorted(set(re.findall(r"`(tests/[\w/]+\.py)::(\w+)`", ALL)))
FILES = sorted(set(re.findall(r"`((?:mapreduce|membership|p2p|tools|tests)/[\w/]+\.py)`", ALL)))
NAMES = sorted(set(re.findall(r"`((?:mapreduce|membership|p2p)/[\w/]+\.py)`\s+`(\w+)`", ALL)))
LINKS = [
    (page, link) for page, text in PAGES.items() for link in re.findall(r"\]\(((?!https?:)[^)]+)\)", text)
]
FRONT_PAGES = ("README.md", "docs/index.md", *BESIDE_CODE)
PROMISES = [f"G{number}" for number in range(1, 16)]


def defined_in(path: str) -> set[str]:
    """The functions and classes of a file, and what it gives names to."""
    tree = ast.parse((ROOT / path).read_text(encoding="utf-8"))
    named = {node.name for node in tree.body if isinstance(node, ast.FunctionDef | ast.ClassDef)}
    assigned = {
        target.id
        for node in tree.body
        if isinstance(node, ast.Assign | ast.AnnAssign)
        for target in (node.targets if isinstance(node, ast.Assign) else [node.target])
        if isinstance(target, ast.Name)
    }
    return named | assigned


def section(page: str, title: str) -> str:
    return PAGES[page].split(f"## {title}\n")[1].split("\n## ")[0]


def anchors(page: str) -> set[str]:
    titles = re.findall(r"^#+ (.+)$", re.sub(r"(?ms)^```.*?^```", "", PAGES[page]), flags=re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-") for title in titles}


def leads_somewhere(page: str, link: str) -> bool:
    path, _, anchor = link.partition("#")
    target = (ROOT / page).parent / path if path else ROOT / page
    return target.exists() and (
        not anchor or anchor in anchors(target.resolve().relative_to(ROOT).as_posix())
    )


@pytest.mark.slow
def test_links_lead_somewhere() -> None:
    assert [found for found in LINKS if not leads_somewhere(*found)] == []


def test_the_index_lists_each_page_once() -> None:
    links = re.findall(r"\]\(([^)]+\.md)\)", section("docs/index.md", "All pages"))
    assert sorted(f"docs/{link}" for link in links) == sorted(PAGES.keys() - set(FRONT_PAGES))


def figures_in(text: str) -> set[str]:
    """The numbers that are written in digits, without those of links' targets and of numbered lists."""
    return set(re.findall(r"\d+(?:[.,]\d+)*", re.sub(r"(?m)\]\([^)]+\)|^\d+\. ", "", text)))


def test_each_figure_of_the_readme_stands_on_a_page_that_its_line_links_to() -> None:
    for line in re.sub(r"(?ms)^```.*?^```", "", PAGES["README.md"]).splitlines():
        linked = "\n".join(PAGES[page] for page in re.findall(r"\]\(([\w/-]+\.md)", line))
        assert figures_in(line) - figures_in(linked) == set(), line


@pytest.mark.slow
def test_pages_that_messages_and_comments_name_exist() -> None:
    named = {
        link
        for package in ("membership", "mapreduce", "p2p", "tools")
        for path in (ROOT / package).rglob("*.py")
        for link in re.findall(r"docs/[\w/-]+\.md(?:#[\w-]+)?", path.read_text(encoding="utf-8"))
    }
    assert [link for link in named if not leads_somewhere("README.md", link)] == []


def test_files_that_are_named_exist() -> None:
    assert [path for path in FILES if not (ROOT / path).is_file()] == []


@pytest.mark.slow
def test_tests_and_other_names_stand_in_their_files() -> None:
    assert [(path, name) for path, name in TESTS + NAMES if name not in defined_in(path)] == []


@pytest.mark.parametrize("promise", PROMISES)
def test_each_promise_has_a_test_that_shows_it(promise: str) -> None:
    rows = section("docs/internals/contributing.md", "What shows each guarantee").splitlines()
    (row,) = [line for line in rows if line.startswith(f"| {promise} |")]
    assert re.search(r"`tests/[\w/]+\.py::\w+`", row)


def marks_of(path: str, test: str) -> str:
    """The source of a test's decorators, and of its file's `pytestmark`."""
    marks: list[ast.AST] = []
    for node in ast.parse((ROOT / path).read_text(encoding="utf-8")).body:
        if isinstance(node, ast.FunctionDef) and node.name == test:
            marks += node.decorator_list
        elif isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "pytestmark":
            marks.append(node.value)
    return " ".join(map(ast.unparse, marks))


@pytest.mark.slow
def test_the_tests_that_show_the_guarantees_are_in_the_gate() -> None:
    table = section("docs/internals/contributing.md", "What shows each guarantee")
    marks = {test: marks_of(path, test) for path, test in re.findall(r"`(tests/[\w/]+\.py)::(\w+)`", table)}
    slow = [test for test in marks if "mark.slow" in marks[test]]
    assert [test for test in slow if not re.search(r"mark\.guarantee|\bseeds\(", marks[test])] == []


@pytest.mark.parametrize("what", ["rumour", "ballot"])
def test_the_way_of_each_thing_is_told_by_names_that_are_checked(what: str) -> None:
    steps = section("membership/README.md", f"The way of a {what}")
    assert len(re.findall(r"`[\w/]+\.py`\s+`\w+`", steps)) >= 7


@pytest.mark.slow
def test_the_journey_is_told_by_names_that_stand_in_their_files() -> None:
    names = re.findall(r"`([\w/]+\.py)`\s+`(\w+)`", PAGES["docs/internals/journey.md"])
    assert len(names) >= 40
    assert [(path, name) for path, name in names if name not in defined_in(path)] == []


def test_short_names_in_tables_stand_beside_the_file_that_is_named_before_them() -> None:
    for row in ALL.splitlines():
        if row.startswith("| ") and ".py`" in row:
            package = ""
            for path, name in re.findall(r"`((?:\w+/)*)(\w+\.py)`", row):
                package = path or package or "mapreduce/"
                assert (ROOT / package / name).is_file(), f"{name} in {row}"
