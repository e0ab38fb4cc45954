"""A detached script that has ended: its result on the ring, and the project and note that wait for `attach`.

The note holds an absolute path, so the archive has `PLACEHOLDER` in place of the peers' folder.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

PLACEHOLDER = "/SAMPLE"
PRINTED = "read as sent\n"
SCRIPT = """\
from pathlib import Path

print("read", Path("input.txt").read_text())
Path("changed.txt").write_text("after")
Path("removed.txt").unlink()
Path("out").mkdir()
Path("out/new.txt").write_text("new")
Path("link").symlink_to("out/new.txt")
"""
UNCHANGED = {"script.py": SCRIPT, "same.txt": "same"}
SENT = {**UNCHANGED, "input.txt": "as sent", "changed.txt": "before", "removed.txt": "removed"}
ATTACHED = {**UNCHANGED, "input.txt": "edited", "changed.txt": "after", "out/new.txt": "new", "link": "new"}
SENT_AT_S = 1_700_000_000  # whole seconds, which an archive keeps exactly
LIMIT_S = 60.0


def begin(data: Path, address: str, keys: Path) -> str:
    """Detach the script from a project in the peers' folder, and then edit its input; return its id."""
    project = data / "detached" / "project"
    project.mkdir(parents=True)
    for name, text in SENT.items():
        (project / name).write_text(text, encoding="ascii")
        os.utime(project / name, (SENT_AT_S, SENT_AT_S))
    # The ring stores the names of all variables.
    variables = {
        name: value for name, value in os.environ.items() if name in ("PYTHONPATH", "PYTHONSAFEPATH")
    }
    words = ["python", "--peer", address, "--keys", str(keys), "--detach", "--share", ".", "script.py"]
    detached = _run(data, words, variables)
    if detached.returncode:
        raise RuntimeError(detached.stderr)
    (project / "input.txt").write_text(ATTACHED["input.txt"], encoding="ascii")
    rewrite_paths(data, str(data.resolve()), PLACEHOLDER)
    return detached.stdout.strip()


def missing(data: Path, address: str, job: str) -> list[str]:
    """Attach, and return what is not as the script has left it."""
    project = data / "detached" / "project"
    is_first = not (project / "out").exists()
    attached = _run(data, ["attach", "--peer", address, "--keys", str(data / "keys"), job], dict(os.environ))
    files = {
        str(path.relative_to(project)): path.read_text() for path in project.rglob("*") if path.is_file()
    }
    found = {
        "output": attached.returncode == 0 and attached.stdout == PRINTED,
        "changes": files == ATTACHED and (project / "link").is_symlink(),
        "edited input": not is_first or "input.txt" in attached.stderr,
    }
    return [
        f"the {what} of a detached script: {attached.stderr}" for what, holds in found.items() if not holds
    ]


def rewrite_paths(data: Path, old: str, new: str) -> None:
    """Replace the peers' folder in the note, if there is one."""
    for note in data.glob("detached/state/ringreduce/detached-1/*.json"):
        note.write_text(note.read_text().replace(old, new))


def _run(data: Path, words: list[str], variables: dict[str, str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "p2p", *words],
        cwd=data / "detached" / "project",
        env={**variables, "XDG_STATE_HOME": str(data / "detached" / "state")},
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
        check=False,
    )
