"""`ringreduce streaming` and `ringreduce mrjob` as processes: the same lines from here and from peers."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from mapreduce.extensions.mrjobs.options import ENGINE_FLAGS, ENGINE_VALUES
from p2p.client.local_swarm import LocalSwarm
from p2p.extensions.mrjobs.cli import mrjob

pytestmark = pytest.mark.slow

MAPPER = """#!/usr/bin/env python
import sys
from helper import words

for line in sys.stdin:
    for word in words(line):
        print(word, 1, sep="\\t")
"""

JOB = """
from mrjob.job import MRJob
from helper import words

class Count(MRJob):
    FILES = ["list"]

    def mapper_init(self):
        self.wanted = set(open("list").read().split())

    def mapper(self, _, line):
        for word in words(line):
            if word in self.wanted and len(word) < self.LONGEST:
                self.increment_counter("words", "wanted")
                yield word, 1

    def reducer(self, word, counts):
        yield word, sum(counts)

if __name__ == "__main__":
    Count.LONGEST = 5
    Count.run()
"""


@pytest.fixture(scope="module")
def address(shared_ring: LocalSwarm) -> str:
    return shared_ring.peers[0]


@pytest.fixture(scope="module")
def keys_directory(shared_ring: LocalSwarm) -> Path:
    return shared_ring.keys_directory


@pytest.fixture
def home(tmp_path: Path) -> Path:
    (tmp_path / "my mapper.py").write_text(MAPPER)
    (tmp_path / "helper.py").write_text("def words(line):\n    return line.split()\n")
    (tmp_path / "word-count.py").write_text(JOB)
    (tmp_path / "list").write_text("a b")
    (tmp_path / "in").write_text("b a c\na b\na\n")
    return tmp_path


def run(home: Path, *arguments: str, exit_code: int = 0) -> tuple[str, str]:
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RINGREDUCE_")}
    done = subprocess.run(
        [sys.executable, "-m", "p2p", *arguments],
        input="a b\n",
        capture_output=True,
        text=True,
        check=False,
        cwd=home,
        env={**environment, "PYTHONPATH": str(Path(__file__).parents[3])},
    )
    assert done.returncode == exit_code, done.stderr
    return done.stdout, done.stderr


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_streaming_job_takes_its_script_and_what_that_imports_along(
    home: Path, address: str, keys_directory: Path, is_remote: bool
) -> None:
    where = ("--peer", address, "--keys", str(keys_directory)) if is_remote else ()
    job = ("-input", "in", "-mapper", "my mapper.py", "-reducer", "uniq -c")
    output, _ = run(home, "streaming", *job, *where)
    assert output.split() == ["3", "a", "1", "2", "b", "1", "1", "c", "1"]


@pytest.mark.parametrize("is_remote", [False, True])
def test_a_job_of_mrjob_runs_though_no_import_can_reach_its_file(
    home: Path, address: str, keys_directory: Path, is_remote: bool
) -> None:
    where = ("--peer", address, "--keys", str(keys_directory)) if is_remote else ()
    output, told = run(home, "mrjob", *where, "word-count.py", "in")
    assert output == '"a"\t3\n"b"\t2\n'
    assert "words: wanted = 5" in told


def test_the_way_back_names_the_swarm_that_was_given_after_the_file(
    home: Path, address: str, keys_directory: Path
) -> None:
    (home / "word-count.py").write_text(JOB.replace('open("list")', f'open("{home}/fifo")'))
    os.mkfifo(home / "fifo")  # the task waits there until it is cancelled
    where = ["--peer", address, "--keys", str(keys_directory)]
    _, told = run(home, "mrjob", "word-count.py", "in", *where, "--timeout", "0.001", exit_code=4)
    job, *flags = told.partition("ringreduce attach ")[2].split()
    run(home, "cancel", job, *where)
    assert flags == where


STATEFUL = """
from mrjob.job import MRJob

WANTED = open("list").read().split()

class Seen(MRJob):
    FILES = ["list"]
    seen = []

    def mapper(self, _, line):
        self.seen += [word for word in line.split() if word in WANTED]

    def mapper_final(self):
        yield "seen", len(self.seen)

    def reducer(self, key, counts):
        yield key, sum(counts)

Seen.run()
"""


@pytest.mark.parametrize("is_remote", [False, True])
def test_an_mrjob_script_can_open_its_files_as_it_loads_and_each_task_has_fresh_state(
    home: Path, address: str, keys_directory: Path, is_remote: bool
) -> None:
    (home / "seen.py").write_text(STATEFUL)
    where = ("--peer", address, "--keys", str(keys_directory)) if is_remote else ("-j", "1")
    assert run(home, "mrjob", "seen.py", "in", "in", "in", *where)[0] == '"seen"\t15\n'


def test_every_option_of_the_mrjob_command_may_follow_the_file() -> None:
    names = {name for option in mrjob.params for name in option.opts if name.startswith("-")}
    assert names - {"-o", "--output", "-q", "--quiet", "--traceback"} == {*ENGINE_FLAGS, *ENGINE_VALUES}


def test_a_single_mrjob_stage_runs_once_over_its_input_file(home: Path) -> None:
    (home / "seen.py").write_text(STATEFUL)
    assert run(home, "mrjob", "seen.py", "--mapper", "in")[0] == '"seen"\t5\n'


def test_an_error_in_an_mrjob_script_is_printed_as_python_would(home: Path) -> None:
    (home / "bad.py").write_text("import no_such_module\n")
    lines = run(home, "mrjob", "bad.py", exit_code=1)[1].splitlines()
    assert 'bad.py", line 1' in lines[1]
    assert lines[-1] == "ModuleNotFoundError: No module named 'no_such_module'"


@pytest.mark.parametrize(
    "command", ["submit wordcount -", "mrjob word-count.py", "streaming -input - -mapper cat"]
)
def test_standard_input_is_put_on_the_ring_for_a_job_that_may_outlive_its_command(
    home: Path, address: str, keys_directory: Path, command: str
) -> None:
    _, told = run(home, *command.split(), "--peer", address, "--keys", str(keys_directory), "--timeout", "60")
    assert "1 of its inputs were put on the ring" in told


def test_a_detached_job_says_how_to_get_the_output_that_it_names(
    home: Path, address: str, keys_directory: Path
) -> None:
    where = ("--peer", address, "--keys", str(keys_directory))
    _, told = run(home, "streaming", "-input", "in", "-mapper", "cat", "-output", "out", "--detach", *where)
    run(home, *told.partition("  ringreduce ")[2].split())
    assert (home / "out" / "_SUCCESS").exists()


def test_a_job_file_that_changes_directory_moves_no_path_of_submit(
    home: Path, address: str, keys_directory: Path
) -> None:
    (home / "away.py").write_text("import os\nos.chdir('/')\ndef mapper(line):\n    yield line, 1\n")
    output, _ = run(home, "submit", "away.py", "in", "--peer", address, "--keys", str(keys_directory))
    assert len(output.splitlines()) == 3
