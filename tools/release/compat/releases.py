"""The releases, and their code from git."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

from tools.release.compat.later_release import ROOT

__all__ = ["COMMITS", "PREVIOUS", "SAMPLES", "export", "numbers_of", "recorded"]

COMMITS = {
    "0.1.0": "b7ea9ba",
    "0.2.0": "d347ff9",
    "0.3.0": "bb0fec6",
    "0.4.0": "b383630",
    "0.5.0": "64d1ec80",
    "0.6.0": "2122eba9",
    "0.7.0": "5e29c6e5",
    "0.8.0": "65aa821a",
    "0.9.0": "c6c2ab3c",
    "0.10.0": "79a1499e",
    "0.11.0": "ac3a9158",
    "0.12.0": "f0f2a3e9",
    "0.13.0": "9eba7db6",
}
PREVIOUS = "0.13.0"
"""The release whose rings upgrade peer by peer."""

SAMPLES = ROOT / "tests" / "stored"


def numbers_of(release: str) -> tuple[int, ...]:
    """Return what orders releases. As text, 0.10.0 would come before 0.2.0."""
    return tuple(map(int, release.split(".")))


def recorded() -> list[Path]:
    """Return the folder of each release's samples, oldest first."""
    folders = [path.parent for path in SAMPLES.glob("*/samples.json")]
    return sorted(folders, key=lambda folder: numbers_of(folder.name))


def export(release: str, target: Path) -> None:
    """Write the files of a release into a new directory."""
    commit = COMMITS[release]
    archive = subprocess.run(["git", "archive", commit], cwd=ROOT, stdout=subprocess.PIPE, check=False)
    if archive.returncode:
        sys.exit(f"this clone lacks commit {commit}: run 'git fetch --unshallow'")
    target.mkdir()
    subprocess.run(["tar", "-xf", "-"], input=archive.stdout, cwd=target, check=True)
