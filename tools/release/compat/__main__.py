"""Check that stored data and users' programs outlive changes of the code.

`python -m tools.release.compat` takes one of these:

    programs   # compare the success, calls and times of ordinary programs with the last release
    record     # store samples of this code as tests/stored/RELEASE

`tests/p2p/messages/test_stored_data.py` opens the samples of every release.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
from pathlib import Path

from membership.features import RELEASE
from tools.release.compat.ordinary import command as ordinary
from tools.release.compat.releases import SAMPLES
from tools.release.environments import ROOT

_RECORDERS = ("peers", "trash", "singles", "calls", "edits", "fallbacks", "names", "files")


def record(target: Path) -> None:
    """Store samples of this code in a new folder. Each recorder changes its process, so it gets its own."""
    target.mkdir()
    variables = {**os.environ, "PYTHONPATH": str(ROOT), "PYTHONSAFEPATH": "1"}
    for name in _RECORDERS:
        script = Path(__file__).with_name(f"sample_{name}.py")
        subprocess.run([sys.executable, script, target], env=variables, check=True)
    print(f"stored in {target}")


def main() -> int:
    """Do what the command line says."""
    parser = argparse.ArgumentParser(prog="python -m tools.release.compat")
    commands = parser.add_subparsers(dest="command", required=True)
    ordinary.add_options(
        commands.add_parser("programs", help="run ordinary programs beside the last release")
    )
    commands.add_parser("record", help="store samples of this code")
    given = parser.parse_args()
    if given.command == "programs":
        return ordinary.run(given)
    target = SAMPLES / RELEASE
    if target.exists():
        parser.error(f"{target} exists: raise RELEASE first, or remove the samples of an unreleased number")
    record(target)
    return 0


if __name__ == "__main__":
    sys.exit(main())
