"""A test that releases share runs once, and one that differs in anything that it uses runs for each."""

from __future__ import annotations

import pytest

from tools.release.compat.answers import select_new_tests

TEST = "tests/p2p/test_a.py"
SUITE = {
    TEST: """
from released_examples import count
from tests.helpers import expected
CASES = [10]
for case in [11]: CASES.append(case)
UNUSED = 20

@pytest.mark.slow
def test_a(text):
    "words"
    assert count.job(text, CASES) == expected() + 12
""",
    "tests/helpers.py": "LIMIT = 13\ndef expected(): return LIMIT\ndef unused(): return 21",
    "tests/p2p/conftest.py": "def text(): return 14\n@fixture(autouse=True)\ndef always(): return 15",
    "released_examples/count.py": "job = Job(16)",
}


def selected_after(tmp_path, first, second):
    covered = set()
    for release, files in (("first", first), ("second", second)):
        for name, text in files.items():
            path = tmp_path / release / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
    assert select_new_tests(tmp_path / "first", covered) == [f"{TEST}::test_a"]
    return select_new_tests(tmp_path / "second", covered)


def edited(old, new):
    return {name.replace(old, new): text.replace(old, new) for name, text in SUITE.items()}


@pytest.mark.parametrize("used", range(10, 17))
def test_a_test_runs_again_if_something_that_it_uses_differs(tmp_path, used):
    assert selected_after(tmp_path, SUITE, edited(str(used), "99")) == [f"{TEST}::test_a"]


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("20", "99"),
        ("21", "99"),
        ("words", "prose"),
        ("slow", "gate"),
        ("helpers", "moved"),
        ("a.py", "b.py"),
    ],
)
def test_a_test_runs_once_if_only_its_surroundings_differ(tmp_path, old, new):
    assert selected_after(tmp_path, SUITE, edited(old, new)) == []


@pytest.mark.parametrize("read", ["Path(__file__).parent", "ROOT / name", "open('docs/a.md')"])
def test_a_test_that_reads_the_files_of_its_release_always_runs(tmp_path, read):
    suite = edited("13", read)
    assert selected_after(tmp_path, suite, suite) == [f"{TEST}::test_a"]
