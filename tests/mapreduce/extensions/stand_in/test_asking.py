"""A person at a real terminal is asked for the paths that keep a pool here, and nobody else is."""

from __future__ import annotations

import os
import pty
import select
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from tests.mapreduce.extensions.stand_in.test_stand_in import (
    RUNS_HERE,
    _in_an_empty_folder,  # noqa: F401 - a fixture
    on_ring,  # noqa: F401 - a fixture
    ours,
    python,
    script,
)

pytestmark = pytest.mark.slow

SHARE = "calls need songs (2.0 KiB). Share it? [y/N] "
KEEP = "keep that in ringreduce.toml? [y/N] "
WORK = "def work(path): return len(open(path).read()), is_ours()\nSONG = 'songs/a'\n"
POOLS = {
    "Pool": "with mp.get_context('fork').Pool(1) as pool: print(*pool.apply(work, [SONG]))\n",
    "executor": "with ProcessPoolExecutor(1) as pool: print(*pool.submit(work, SONG).result())\n",
    "joblib": "import joblib\nprint(*joblib.Parallel(2)([joblib.delayed(work)(SONG)])[0])\n",
}
ASKER = "from mapreduce.system import yes_or_no; yes_or_no.ANSWER_S = {}; print(yes_or_no.is_yes('Well?'))"
# A process of a new session gets the first terminal that it opens.
LOGIN = "import os, sys; os.login_tty(0); os.execv('/bin/sh', ['sh', '-mc', sys.argv[1]])"


@pytest.fixture(autouse=True)
def _with_songs(_in_an_empty_folder: None, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    for folder in ("songs", "out"):
        Path(folder).mkdir()
    Path("songs/a").write_text("x" * 2048)
    monkeypatch.setenv("RINGREDUCE_POOL_BAR", "0")


class Terminal:
    """The person's side of a terminal."""

    def __init__(self, descriptor: int) -> None:
        self.text = ""
        self._descriptor = descriptor

    def read(self, until: str = "\0") -> str:
        """Return all that was shown, once it has these words or the program has ended."""
        with suppress(OSError):
            while until not in self.text and select.select([self._descriptor], [], [], 60)[0]:
                if not (data := os.read(self._descriptor, 4096)):
                    break
                self.text += data.decode().replace("\r\n", "\n")
        return self.text

    def type(self, keys: str, after: str = "") -> None:
        assert after in self.read(after)
        os.write(self._descriptor, keys.encode())


@contextmanager
def terminal_of(words: Sequence[str], shell: str = "{}", typed: str = "") -> Iterator[Terminal]:
    ours_, theirs = pty.openpty()
    os.write(ours_, typed.encode())
    command = shell.format(shlex.join([sys.executable, *words]))
    with subprocess.Popen([sys.executable, "-c", LOGIN, command], stdin=theirs) as process:
        os.close(theirs)
        try:
            yield Terminal(ours_)
        finally:
            os.close(ours_)
            process.wait(60)


def command(options: Sequence[str], text: str) -> list[str]:
    return ["-m", "ringreduce", "python", *options, "--share", "out", script(WORK + text)]


@pytest.mark.parametrize("pool", POOLS)
def test_after_a_yes_the_same_run_uses_the_ring(pool: str, on_ring: list[str]) -> None:  # noqa: F811
    text = POOLS[pool] * 2 + "print(input())"
    with terminal_of(command(on_ring, text), "echo piped | {}") as terminal:
        terminal.type("y\n", SHARE)
        terminal.type("\n", KEEP)
        assert terminal.read().endswith(f"{KEEP}\n2048 True\n2048 True\npiped\n")
    assert "warning" not in terminal.text
    assert not Path("ringreduce.toml").exists()


def test_a_kept_answer_serves_the_same_command_without_a_terminal(on_ring: list[str]) -> None:  # noqa: F811
    Path("ringreduce.toml").write_text("# mine\n")
    words = command(on_ring, POOLS["Pool"])
    with terminal_of(words) as terminal:
        terminal.type("yes\n", SHARE)
        terminal.type("Y\n", KEEP)
        assert terminal.read().endswith("2048 True\n")
    assert Path("ringreduce.toml").read_text() == '# mine\nshare = ["songs"]\n'
    assert python(*words) == (0, "2048 True\n", "")


def test_after_a_no_the_pools_run_here_without_another_question(on_ring: list[str]) -> None:  # noqa: F811
    with terminal_of(command(on_ring, POOLS["Pool"] * 2)) as terminal:
        terminal.type("n\n", SHARE)
        assert terminal.read().endswith("--share songs main.py\n2048 False\n2048 False\n")
    assert terminal.text.count("[y/N]") == 1


def test_paths_are_taken_from_the_project_though_the_script_has_left_it(on_ring: list[str]) -> None:  # noqa: F811
    text = f"os.chdir('out'); SONG = '../songs/a'\n{POOLS['Pool']}"
    with terminal_of(command(on_ring, text)) as terminal:
        terminal.type("y\n", SHARE)
        terminal.type("n\n", KEEP)
        assert terminal.read().endswith("2048 True\n")


@pytest.mark.parametrize(
    "need",
    [
        "SONG = '.env'",
        "def work(path): return os.environ['KEY'] and len(open(path).read()), is_ours()",
    ],
)
def test_nobody_is_asked_for_a_hidden_file_or_a_variable(
    need: str,
    on_ring: list[str],  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("KEY", "secret")
    Path(".env").write_text("x" * 2048)
    with terminal_of(command(on_ring, f"{need}\n{POOLS['Pool']}")) as terminal:
        assert terminal.read().startswith(RUNS_HERE)
    assert terminal.text.endswith("2048 False\n")


def test_a_message_starts_on_a_line_of_its_own_behind_a_bar(on_ring: list[str]) -> None:  # noqa: F811
    bar = "sys.stderr.write('\\r 10%|#   |')\n"
    assert f"10%|#   |\n{RUNS_HERE}" in python(*command(on_ring, bar + POOLS["Pool"]))[2]


def test_a_program_that_has_called_install_is_told_the_next_call(on_ring: list[str]) -> None:  # noqa: F811
    text = f"import ringreduce\n{{}}\n{WORK}{POOLS['Pool']}"
    _, output, errors = ours(*on_ring, script(text.format("ringreduce.install(on='ring', share='out')")))
    advice = errors.rstrip().rpartition("run: ")[2]
    assert (output, advice) == ("2048 False\n", "ringreduce.install(share=['out', 'songs'], on='ring')")
    assert ours(*on_ring, script(text.format(advice))) == (0, "2048 True\n", "")


def test_no_answer_in_time_means_no_and_leaves_nothing_for_the_program() -> None:
    with terminal_of(["-c", ASKER.format(2) + "; print(repr(input()))"]) as terminal:
        terminal.type("y", "Well? [y/N] ")
        terminal.type("own\n", "False\n")
        assert terminal.read().endswith("'own'\n")


def test_a_line_that_was_typed_ahead_stays_the_programs() -> None:
    with terminal_of(["-c", ASKER.format(60) + "; print(repr(input()))"], typed="y\n") as terminal:
        assert terminal.read() == "y\nFalse\n'y'\n"


@pytest.mark.parametrize("shell", ["{} & wait $!; echo $?", "{} 2>/dev/null; echo $?"])
def test_a_process_in_the_background_or_with_hidden_messages_does_not_ask(shell: str) -> None:
    with terminal_of(["-c", ASKER.format(60)], shell) as terminal:
        assert "Well" not in terminal.read()
    assert terminal.text.split()[0] == "False"
    assert terminal.text.split()[-1] == "0"


def test_a_process_that_is_sent_to_the_background_meanwhile_goes_on() -> None:
    with terminal_of(["-c", ASKER.format(60)], "{}; bg; wait; echo over") as terminal:
        terminal.type("\x1a", "Well? [y/N] ")
        assert "False\n" in terminal.read("over")
