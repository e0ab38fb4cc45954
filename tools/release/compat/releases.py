"""The samples of all releases, and the code of the last one."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tools.release.environments import ROOT

PREVIOUS = "0.15.0"
PREVIOUS_COMMIT = "d521fd45e"

SAMPLES = ROOT / "tests" / "stored"


def numbers_of(release: str) -> tuple[int, ...]:
    """Return what orders releases. As text, 0.10.0 would come before 0.2.0."""
    return tuple(map(int, release.split(".")))


def recorded() -> list[Path]:
    """Return the folder of each release's samples, oldest first."""
    folders = [path.parent for path in SAMPLES.glob("*/samples.json")]
    return sorted(folders, key=lambda folder: numbers_of(folder.name))


def export(target: Path) -> None:
    """Write the files of the last release into a new directory."""
    archive = subprocess.run(
        ["git", "archive", PREVIOUS_COMMIT], cwd=ROOT, stdout=subprocess.PIPE, check=False
    )
    if archive.returncode:
        sys.exit(f"this clone lacks commit {PREVIOUS_COMMIT}: run 'git fetch --unshallow'")
    target.mkdir()
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=target, check=True)
