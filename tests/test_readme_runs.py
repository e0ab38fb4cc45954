"""The README's blocks run from top to bottom, in one shell, in a fresh copy of the project."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import sysconfig
from contextlib import suppress
from pathlib import Path

import pytest

from tests.transcripts import blocks_of, exchanges_in, terminal_in

ROOT = Path(__file__).parents[1]
BLOCKS = blocks_of(ROOT / "README.md")
EXCHANGES = [one for kind, text in BLOCKS if kind == "console" for one in exchanges_in(text)]
NOT_IN_A_CLONE = shutil.ignore_patterns(".*", "__pycache__", "*.egg-info", "*.so", "build", "dist", "out")


def commands_of(kind: str, text: str) -> str:
    """Return what a reader types for a block. Python that begins with a file's name is saved and run."""
    named = re.match(r"# (\w+\.py)\n", text)
    if kind == "python" and named:
        return f"cat > {named[1]} <<'EOF'\n{text}EOF\npython {named[1]}\n"
    return text if kind == "sh" else ""


def without_figures(shown: str) -> str:
    """Ids, times and sizes vary from run to run, and so does whom an indented fault of `chaos` hits."""
    return re.sub(r"(?m)^ .*|\b[0-9a-f]{16}\b|\d[\d.,]*", "…", shown)


def test_the_readme_starts_peers_submits_a_job_and_kills_peers():
    commands = [command.split()[1] for command, _ in EXCHANGES if command.startswith("ringreduce ")]
    assert list(dict.fromkeys(commands)) == ["peer", "submit", "chaos"]


@pytest.mark.slow
def test_the_three_uses_give_what_the_readme_shows(tmp_path, tmp_path_factory):
    shutil.copytree(ROOT / "docs", tmp_path / "docs")
    (tmp_path / "count.py").write_text(next(text for _, text in BLOCKS if text.startswith("# count.py")))
    with terminal_in(tmp_path, tmp_path_factory.mktemp("home")) as terminal:
        for command, shown in EXCHANGES:
            terminal.replay(command, without_figures(shown))


@pytest.mark.slow
def test_the_costly_job_labels_each_line_and_a_rerun_calls_nothing(tmp_path, tmp_path_factory):
    lines = Path(shutil.copy(ROOT / "README.md", tmp_path)).read_text("utf-8").splitlines()
    (tmp_path / "label.py").write_text(next(text for _, text in BLOCKS if text.startswith("# label.py")))
    with terminal_in(tmp_path, tmp_path_factory.mktemp("home")) as terminal:
        terminal.replay("python label.py", "cache 'labels': reused 0 rows, computed …")
        terminal.replay("python label.py", f"cache 'labels': reused {len(lines)} rows, computed 0")
    written = "".join(part.read_text("utf-8") for part in sorted(tmp_path.glob("out/labels/part-*")))
    assert [json.loads(row) for row in written.splitlines()] == [
        {"line": line, "label": "long" if len(line.encode()) > 80 else "short"} for line in lines
    ]


@pytest.mark.slow
def test_the_blocks_run_in_order(tmp_path):
    clone = shutil.copytree(ROOT, tmp_path / "clone", ignore=NOT_IN_A_CLONE)
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python3").symlink_to(Path(sys.executable).resolve())
    environment = {
        "HOME": str(tmp_path),
        "PATH": f"{tmp_path / 'bin'}:{os.defpath}",
        # pip builds and installs the clone, but takes the dependencies from this environment.
        "PYTHONPATH": sysconfig.get_path("purelib"),
        "PIP_NO_INDEX": "1",
        "PIP_NO_BUILD_ISOLATION": "0",  # pip reads 0 as "no isolation"
        "PYTEST_ADDOPTS": "tests/test_readme.py",  # instead of all quick tests once more
    }
    script = "".join(commands_of(kind, text) for kind, text in BLOCKS) + "wait\n"
    with subprocess.Popen(
        ["bash", "-e", "-o", "pipefail"],
        cwd=clone,
        env=environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as shell:
        try:
            shown, _ = shell.communicate(script, timeout=600)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGTERM)
    assert shell.returncode == 0, shown
    # A failure before an `&&` does not stop a shell, so each block has to show its result.
    results = (r"^\d+ passed", "^cache 'labels': reused", "^the same as a single process's")
    assert [result for result in results if not re.search(result, shown, flags=re.M)] == [], shown
    labels = "".join(part.read_text("utf-8") for part in (clone / "out" / "labels").glob("part-*"))
    assert labels.count("\n") == (clone / "README.md").read_text("utf-8").count("\n")
