"""Which failures of commands and scripts are tried on another peer."""

from __future__ import annotations

import pickle
import socket
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from mapreduce.context import task
from mapreduce.extensions.each_and_launch import each, second_opinion
from mapreduce.extensions.each_and_launch.each import FileCommand
from mapreduce.extensions.each_and_launch.launch import Script
from mapreduce.extensions.each_and_launch.second_opinion import ATTEMPTS
from mapreduce.extensions.streaming.piped_process import CommandFailed
from mapreduce.interfaces.jobs import Job
from mapreduce.plan import OWN_PEER_VARIABLE, Split
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.same_path import FolderView
from mapreduce.system.sharing.working_folder import WorkingFolder


@pytest.fixture(autouse=True)
def _first_attempt_on_a_peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(OWN_PEER_VARIABLE, "unused")
    monkeypatch.setattr(second_opinion, "is_elsewhere", lambda: True)
    for name, value in vars(type(task)()).items():
        monkeypatch.setattr(task, name, value)
    task._side_files = {"script.py": "script.py"}
    task._directory = str(tmp_path)
    task._lock = lambda _: nullcontext(1)


def end_of_command(command: str) -> Any:
    Path("a").touch()
    file = Split(path="a", name="a", start=0, end=0, size_bytes=0)
    *_, last = FileCommand(f": {{}}; ulimit -c 0; {command}")([file])
    return last[0]


class NoSaver:
    losses = ""

    def __init__(self, **_: object) -> None:
        self.end_lost_pools = self.restore = self.start = self.finish = lambda *_: 0


def exit_code_of_script(text: str) -> Any:
    Path("script.py").write_text(text)
    script = Script("job", ("script.py",), ("script.py",), (), (), (), (), saver=pickle.dumps(NoSaver))
    return next(row[1] for _, row in list(script(0)) if row[0] == "exit")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("kill -ILL $$", "killed by SIGILL"),
        ("sh -c 'kill -KILL $$' && true", "killed by SIGKILL"),
        ("no-such-program", "there is no program 'no-such-program' on the PATH; --env PATH=… sets it"),
        ("yes '' | head -c 1100000 >&2; echo sort: memory exhausted >&2; false", "memory exhausted"),
        ("echo gzip: No space left on device >&2; false", "No space left on device"),
        ("echo libq.so: cannot open shared object file >&2; exit 127", "cannot open shared object file"),
        ("echo sh: 1: ./calc: Exec format error >&2; exit 126", "Exec format error"),
        ("echo No module named yaml >&2; false", "No module named yaml"),
    ],
)
def test_a_command_on_a_suspect_machine_fails_its_attempt_and_at_last_its_file(
    command: str, reason: str
) -> None:
    with pytest.raises(CommandFailed) as caught:
        end_of_command(command)
    assert str(caught.value) == f"a: {reason} (on {socket.gethostname()})"
    task.attempt = Job(mapper=str.split).max_attempts
    assert end_of_command(command) == "failed"


@pytest.mark.parametrize(
    ("command", "end"),
    [
        ("exit 3", "failed"),
        ("echo out of memory >&2; seq 1000 >&2; false", "failed"),
        ("echo out of memory >&2", "files"),
    ],
)
def test_any_other_end_of_a_command_is_its_result(command: str, end: str) -> None:
    assert end_of_command(command) == end


def test_without_a_ring_a_crashed_command_runs_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(second_opinion, "is_elsewhere", lambda: False)
    assert end_of_command("kill -ILL $$") == "failed"


@pytest.mark.parametrize(
    "last_words",
    ["RuntimeError: can't start new thread", "Resource temporarily unavailable (src/thread.cpp:241)"],
)
def test_a_script_that_has_no_room_for_a_thread_moves(last_words: str) -> None:
    with pytest.raises(CommandFailed, match="thread"):
        exit_code_of_script(f"raise SystemExit({last_words!r})")


@pytest.mark.slow
def test_a_script_that_lacks_memory_moves_and_at_last_gives_its_exit_code() -> None:
    assert exit_code_of_script("raise ValueError") == 1
    assert exit_code_of_script("import no_such_module") == 1
    with pytest.raises(CommandFailed, match=r"script\.py: MemoryError"):
        exit_code_of_script("raise MemoryError")
    task.attempt = ATTEMPTS
    assert exit_code_of_script("raise MemoryError") == 1


@pytest.mark.parametrize("command", ["cat /ann/genome/1 2>&- | wc", "at=/ann; cat $at/genome/1 | wc"])
@pytest.mark.parametrize(
    "shared",
    [
        SharedPaths("/ann", (), same_path=True, readonly=("genome",)),
        SharedPaths("/", ("ann/genome",), same_path=True, project_name="ann/project"),
    ],
)
def test_a_command_that_names_a_read_only_or_outside_path_needs_a_host_that_shows_it(
    shared: SharedPaths, command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = WorkingFolder(
        str(tmp_path), shared, "", {}, FolderView(str(tmp_path), obstacle="it forbids mounts")
    )
    monkeypatch.setattr(each, "current_folder", lambda: folder)
    assert end_of_command("true") != "failed"
    with pytest.raises(CommandFailed, match="cannot show /ann/genome at its path, since it forbids mounts"):
        end_of_command(command)
    task.attempt = ATTEMPTS
    assert end_of_command(command) == "failed"
