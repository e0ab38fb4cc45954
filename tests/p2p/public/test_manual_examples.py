"""The examples of the manual run, and give what their pages say."""

from __future__ import annotations

import gzip
import re
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from tests.transcripts import Terminal, blocks_of, terminal_in

DOCS = Path(__file__).parents[3] / "docs"


@pytest.fixture(autouse=True)
def inline_in_empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    with rr.session(on="local", inline=True):
        yield


@pytest.fixture
def logs(tmp_path: Path) -> None:
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/may.log").write_text("calm\npanic 1\npanic 2\n")


def source_of(page: str, heading: str) -> str:
    """Return the first Python block below a heading."""
    section = (DOCS / page).read_text("utf-8").split(f"# {heading}\n")[1]
    return re.findall(r"```python\n(.*?)```", section, re.DOTALL)[0]


def run_example(page: str, heading: str, **given: object) -> dict[str, Any]:
    """Run the first Python block below a heading, and return its variables."""
    variables = {"__name__": "__main__", "rr": rr, "steps": rr.steps, "Csv": rr.Csv, **given}
    exec(source_of(page, heading), variables)
    return variables


@pytest.mark.slow
def test_a_pool_runs_a_command_for_each_combination() -> None:
    outputs = run_example("pools/each.md", "Run commands that are not for one file")["outputs"]
    assert outputs == ["1 A\n", "1 B\n", "2 A\n", "2 B\n"]


@pytest.mark.slow
def test_a_call_is_submitted_when_its_input_has_arrived() -> None:
    heading = "Chain calls"
    futures = run_example("pools/calls.md", heading, ringreduce=rr, score=lambda depth: depth + 1)[
        "second_round"
    ]
    assert sorted(future.result() for future in futures) == [2, 3, 4, 5, 6]


@pytest.mark.slow
def test_a_loop_of_short_rounds_sends_only_what_changes() -> None:
    assert round(run_example("pools/calls.md", "Run a loop of short rounds", ringreduce=rr)["slope"], 2) == 3


@pytest.mark.usefixtures("logs")
def test_inputs_are_folders_globs_and_members_of_archives() -> None:
    may = ["calm", "panic 1", "panic 2"]
    Path("logs/april.log.gz").write_bytes(gzip.compress(b"old\n"))
    shutil.make_archive("logs", "zip", "logs")
    datasets = run_example("jobs/inputs.md", "Name files, folders and globs")
    assert datasets["everything"].collect() == ["old", *may]
    assert datasets["some"].collect() == [*may, "old"]
    assert run_example("jobs/inputs.md", "Archives")["lines"].collect() == may


@pytest.mark.usefixtures("logs")
def test_the_reader_decides_what_a_record_is() -> None:
    Path("sales.csv").write_text("zip,amount\n007,5\n101,?\n")
    Path("notes.txt").write_text("a\nb.\n\nc")
    files = run_example("jobs/inputs.md", "Readers")["files"]
    assert files.collect() == [("logs/may.log", b"calm\npanic 1\npanic 2\n")]
    assert [row["amount"] for row in run_example("jobs/inputs.md", "Tables")["sales"]] == [5, None]
    assert run_example("jobs/inputs.md", "Custom formats")["notes"].collect() == ["a\nb.", "c"]


@pytest.mark.slow
def test_a_bad_record_is_skipped_and_listed() -> None:
    Path("numbers.txt").write_text("1\ntwo\n3\n")
    assert run_example("jobs/inputs.md", "Bad records")["numbers"] == [1, 3]
    assert "'two'" in Path("bad.txt").read_text()


# What the pages leave to their readers.
COUNT = "import ringreduce as rr\njob = rr.Job(lambda line: [(line, 1)], lambda key, ns: [(key, sum(ns))])\n"
SHRINK = """
from multiprocessing import Pool
from pathlib import Path

def shrink(path):
    Path("small", path.name).write_text(path.read_text()[:2])

if __name__ == "__main__":
    with Pool() as pool:
        pool.map(shrink, list(Path("photos").iterdir()))
"""
FILES = {
    **dict.fromkeys(["books.txt", "books/a.txt", "logs/a.log", "photos/a", "data/a", "small/old"], "calm\n"),
    "lookup.json": "{}",
    "count.py": COUNT,
    "top.py": "import ringreduce as rr\njob = rr.Job(lambda *record: [('records', 1)])\n",
    "thumbs.py": SHRINK,
    "compress.py": SHRINK,
    "train.py": source_of("pools/detach.md", "Survive a lost machine"),
    "models/last.txt": "97",
}
GIVEN = """
import ringreduce, ringreduce as rr
settings = [1, 2]
score = lambda number: number + 1
fit = lambda number: number + len(open("lookup.json").read())
"""


@pytest.mark.slow
class TestOnRing:
    """The examples that use a ring, and that no test of a whole page runs."""

    @pytest.fixture(scope="class")
    @staticmethod
    def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Terminal]:
        home = tmp_path_factory.mktemp("home")
        with terminal_in(home, home) as terminal:
            terminal.start_ring()
            yield terminal

    @pytest.fixture
    def terminal(self, ring: Terminal, tmp_path: Path) -> Terminal:
        for name, text in FILES.items():
            (tmp_path / name).parent.mkdir(exist_ok=True)
            (tmp_path / name).write_text(text)
        ring.run(f"cd {tmp_path}")
        return ring

    @pytest.mark.parametrize(
        ("page", "words", "result", "content"),
        [
            ("rings/files.md", "ringreduce put books|ringreduce get books.txt", "copy/a.log", "calm\n"),
            ("jobs/outputs.md", "-o ring:counts", None, None),
            ("jobs/writing-jobs.md", "ringreduce submit", "counts/part-00000", "calm\t1\n"),
            ("pools/each.md", "gzip -k", "logs/a.log.gz", None),
            ("pools/python.md", "thumbs.py", "small/a", "ca"),
            ("pools/share.md", "--share photos", "small/a", "ca"),
            ("pools/share.md", "--readonly photos", "small/a", "ca"),
            ("pools/detach.md", "python --detach", "small/a", "ca"),
            ("pools/detach.md", "launch --detach", "results/models/last.txt", "99"),
        ],
    )
    def test_commands(
        self, terminal: Terminal, page: str, words: str, result: str | None, content: str | None
    ) -> None:
        blocks = "".join(text for _, text in blocks_of(DOCS / page) if re.search(words, text))
        commands = re.findall(r"(?m)^(?:\$ )?(ringreduce (?!run ).*)", blocks)
        assert commands
        script = re.sub(r".*--detach.*", r"job=$(\g<0>)", "\n".join(commands)).replace("5c0ffee0", "$job")
        assert "warning" not in terminal.output_of(script)  # such as that of a pool that has left the ring
        assert result is None or Path(result).exists()
        assert content is None or Path(result).read_text() == content

    @pytest.mark.parametrize(
        ("page", "heading", "claim"),
        [
            ("datasets/datasets.md", "Run on a ring", "models == [3, 4]"),
            ("pools/each.md", "Run commands that are not for one file", "outputs[-1] == '2 B\\n'"),
            ("pools/calls.md", "Chain calls", "sum(future.result() for future in second_round) == 20"),
            ("pools/calls.md", "Run a loop of short rounds", "round(slope, 2) == 3"),
        ],
    )
    def test_programs(self, terminal: Terminal, page: str, heading: str, claim: str) -> None:
        Path("example.py").write_text(f"{GIVEN}{source_of(page, heading)}assert {claim}\n")
        assert "warning" not in terminal.output_of("ringreduce python example.py")
