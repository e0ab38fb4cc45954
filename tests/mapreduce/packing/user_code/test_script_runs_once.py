"""No worker runs the script, unless the job's code imports it."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

# A second run stops at once, so that a fault starts no endless chain of workers.
SCRIPT = """
import os, pickle, ringreduce as rr
with open("runs", "a") as file:
    file.write(".")
if os.environ.setdefault("FIRST_PID", str(os.getpid())) == str(os.getpid()):
    class Page:
        number = 7
    with rr.session(workers=1):
        try:
            print({action})
        except rr.JobError as error:
            print(error)
LIMIT = 3
"""


def run(folder: Path, action: str) -> tuple[str, int]:
    """Return a script's output, and how often it has run."""
    (folder / "crawl.py").write_text(SCRIPT.format(action=action))
    done = subprocess.run(
        [sys.executable, "crawl.py"], cwd=folder, capture_output=True, text=True, check=True
    )
    return done.stdout.strip(), len((folder / "runs").read_text())


@pytest.mark.slow
def test_a_class_that_only_the_items_use_travels(tmp_path: Path) -> None:
    action = "rr.items([Page()]).repartition(2).map(lambda page: page.number).collect()"
    assert run(tmp_path, action) == ("[7]", 1)


@pytest.mark.slow
def test_the_classes_of_a_broadcast_table_travel_with_its_join(tmp_path: Path) -> None:
    right = "rr.items([1]).map(lambda key: (key, Page())).union(rr.items([(2, Page())]))"
    action = f"rr.items([(1, 0), (2, 0)]).join({right}, broadcast=True).count()"
    assert run(tmp_path, action) == ("2", 1)


@pytest.mark.slow
def test_a_pickle_that_names_an_unsent_class_fails_and_names_it(tmp_path: Path) -> None:
    output, runs = run(tmp_path, r"rr.items([b'ccrawl\nPage\n.']).map(pickle.loads).count()")
    assert "Page" in output
    assert "move it to a module" in output
    assert runs == 1


@pytest.mark.slow
def test_a_module_may_still_import_the_script(tmp_path: Path) -> None:
    (tmp_path / "helper.py").write_text("def limit(_):\n    from crawl import LIMIT\n    return LIMIT\n")
    assert run(tmp_path, "rr.items([1]).map(__import__('helper').limit).collect()") == ("[3]", 2)
