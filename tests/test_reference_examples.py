"""The examples of docs/reference print what their pages show. Each runs in an empty folder.

    pytest tests/test_reference_examples.py -m slow -k columns   # one page

An example is one of these:

- A `python` block, followed directly by a `text` block with its exact standard output. It runs as
  `python example.py`, and must exit with code 0.
- A `console` block of one-line `$ ` commands, each with lines of its output, in their order.

In both, `…` stands for any text within a line. A `python` block that begins with a line like `# count.py` is
saved under that name for the examples of its section. Other blocks are ignored.

The line `<!-- needs peers -->` before an example gives it a ring of three peers in `RINGREDUCE_PEER`, which
`127.0.0.1:7700` in its text also stands for. The examples share that ring, so they must not stop a peer, and
must store under names of their own. For all other examples, that address refuses connections.

An example after `<!-- needs dask -->` runs only under `python -m tools.checks.engines dask`, on its cluster.
"""

from __future__ import annotations

import re
import socket
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.transcripts import DONE, exchanges_in, terminal_in

REFERENCE = Path(__file__).parents[1] / "docs" / "reference"
SHOWN_ADDRESS = "127.0.0.1:7700"
PIECE = re.compile(
    r"^#+ (?P<heading>[^\n]+)$"
    r"|(?:^<!-- needs (?P<needs>peers|dask) -->\n+)?^```(?P<kind>[^\n]*)\n(?P<text>.*?)^```$",
    re.MULTILINE | re.DOTALL,
)
OUTPUT = re.compile(r"\n+```text\n(.*?)^```$", re.MULTILINE | re.DOTALL)


class Example(NamedTuple):
    name: str
    text: str
    output: str | None  # a `console` block has none
    files: dict[str, str]
    needs: str | None = None


def examples_in(page: str, markdown: str) -> Iterator[Example]:
    section, files = page, {}
    seen: Counter[str] = Counter()
    for piece in PIECE.finditer(markdown):
        if piece["heading"]:
            section, files = "-".join([page, *re.findall(r"\w+", piece["heading"].lower())]), {}
            continue
        is_python = piece["kind"] == "python"
        if is_python and (named := re.match(r"# (\w+\.py)\n", piece["text"])):
            files[named[1]] = piece["text"]
        output = OUTPUT.match(markdown, piece.end()) if is_python else None
        if output or piece["kind"] == "console":
            seen[section] += 1
            name = section if seen[section] == 1 else f"{section}-{seen[section]}"
            yield Example(name, piece["text"], output[1] if output else None, files, piece["needs"])


EXAMPLES = [
    example
    for page in sorted(REFERENCE.glob("*.md"))
    for example in examples_in(page.stem, page.read_text("utf-8"))
]


class Place(NamedTuple):
    """Where an example looks for peers, and the home that has their keys."""

    address: str
    home: Path


@pytest.fixture(scope="module")
def ring(tmp_path_factory):
    home = tmp_path_factory.mktemp("ring")
    with terminal_in(home, home) as terminal:
        yield Place(terminal.start_ring(), home)


@pytest.fixture
def no_ring(tmp_path_factory):
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))  # without `listen`, so it refuses connections
        yield Place(f"127.0.0.1:{held.getsockname()[1]}", tmp_path_factory.mktemp("home"))


def check(example: Example, folder: Path, place: Place) -> None:
    def placed(text: str) -> str:
        return text.replace(SHOWN_ADDRESS, place.address)

    for name, text in example.files.items():
        (folder / name).write_text(placed(text), "utf-8")
    with terminal_in(folder, place.home) as terminal:
        terminal.run(f"export RINGREDUCE_PEER={place.address} PYTHONUTF8=1")
        if example.output is None:
            for command, expected in exchanges_in(placed(example.text)):
                terminal.replay(command, expected)
            return
        (folder / "example.py").write_text(placed(example.text), "utf-8")
        errors = folder.with_suffix(".stderr")
        shown = terminal.run(f"python example.py 2> {errors} || echo exit code $?").removesuffix(f"{DONE}\n")
    pattern = ".*".join(map(re.escape, placed(example.output).split("…")))
    assert re.fullmatch(pattern, shown), f"it printed:\n{shown}\nand to stderr:\n{errors.read_text('utf-8')}"


@pytest.mark.slow
@pytest.mark.parametrize(
    "example", [one for one in EXAMPLES if one.needs != "dask"], ids=lambda one: one.name
)
def test_an_example_prints_what_its_page_shows(example, tmp_path, request):
    check(example, tmp_path, request.getfixturevalue("ring" if example.needs == "peers" else "no_ring"))


def test_examples_are_told_from_other_blocks():
    markdown = (
        "## Two words\n```python\n# no heading\n```\nProse.\n```text\nno output\n```\n"
        "```python\nprint(1)\n```\n\n```text\n1\n```\n"
        "<!-- needs peers -->\n```console\n$ true\n```\n"
    )
    assert list(examples_in("page", markdown)) == [
        Example("page-two-words", "print(1)\n", "1\n", {}),
        Example("page-two-words-2", "$ true\n", None, {}, needs="peers"),
    ]


@pytest.mark.parametrize("program", ["print(2)", "print(1); print(1)", "print(1); raise SystemExit(1)"])
def test_an_example_with_another_outcome_is_noticed(program, tmp_path, no_ring):
    with pytest.raises(AssertionError, match="it printed"):
        check(Example("wrong", program, "1\n", {}), tmp_path, no_ring)
