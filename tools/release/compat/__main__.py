"""Check that stored data and users' programs outlive changes of the code.

`python -m tools.release.compat` takes one of these:

    answers              # run each release's public tests and examples on this code
                         # --release 0.3.0 picks one; pytest's options follow --
    programs             # compare the success, calls and times of ordinary programs with earlier releases
    upgrade              # upgrade a ring of the previous release while it works
    fields               # give each stored type one field more, and open others' data
    fields --together    # the same with all fields at once, in half a minute
    copies DIRECTORY     # only make those copies of the code, each with a `ringreduce`
    record RELEASE       # store samples of this code as tests/stored/RELEASE
                         # with --python PATH: of the release installed there

*Fields.*  On what an earlier release has stored, peers of the copy start, then peers of today's code, then
those of the copy again.  Each must find everything that was there before, and stores something more.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from tools.release.compat.answers import check_answers
from tools.release.compat.later_release import ROOT, STORED, copy_with_fields
from tools.release.compat.opening import environment, unpack
from tools.release.compat.ordinary import command as ordinary
from tools.release.compat.releases import COMMITS, SAMPLES, numbers_of, recorded

HERE = Path(__file__).parent


def check_fields(names: Sequence[str]) -> bool:
    """Have peers with and without these fields open each other's data; returns whether all was found."""
    with tempfile.TemporaryDirectory(prefix="ringreduce-compat-") as directory:
        tomorrow = Path(directory, "tomorrow")
        data = Path(directory, "data")
        copy_with_fields(tomorrow, *names)
        unpack(recorded()[0], data)
        for turn, code in enumerate((tomorrow, ROOT, tomorrow)):
            command = [sys.executable, str(HERE / "opening.py"), str(data), f"turn-{turn}"]
            variables = {**os.environ, **environment(data, code)}
            done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False)
            if done.returncode:
                whose = "today's code" if code == ROOT else "the code with one more field"
                print(f"FAILED  {', '.join(names)}: {whose}, start {turn + 1}\n{done.stdout}{done.stderr}")
                return False
    print(f"ok      {', '.join(names)}", flush=True)
    return True


def record(release: str, python: str | None) -> bool:
    """Store samples of the code at hand, or of what a Python has installed; return whether that was done."""
    target = SAMPLES / release
    variables = {**os.environ, "PYTHONPATH": "" if python else str(ROOT), "PYTHONSAFEPATH": "1"}
    python = python or sys.executable
    asked = [python, "-c", "from membership.features import RELEASE; print(RELEASE)"]
    found = subprocess.run(asked, env=variables, capture_output=True, text=True, check=True).stdout.strip()
    if found != release:
        print(f"that code is release {found}: its data must not replace the samples of {release}")
        return False
    targets = {"sample_jobs.py": target / "jobs", "sample_peers.py": target}
    if numbers_of(release) >= (0, 7):
        targets["sample_trash.py"] = target
    if numbers_of(release) >= (0, 11):
        targets["sample_singles.py"] = target
    if numbers_of(release) >= (0, 12):
        targets["sample_calls.py"] = target
    if numbers_of(release) >= (0, 13):
        targets["sample_edits.py"] = target
    if numbers_of(release) >= (0, 14):
        targets["sample_fallbacks.py"] = target
        targets["sample_names.py"] = target
    for script, folder in targets.items():
        subprocess.run([python, str(HERE / script), str(folder)], env=variables, check=True)
    print(f"stored in {target}")
    return True


def main() -> int:
    """Do what the command line says."""
    parser = argparse.ArgumentParser(prog="python -m tools.release.compat")
    commands = parser.add_subparsers(dest="command", required=True)
    answers = commands.add_parser("answers", help="run the releases' public tests and examples on this code")
    answers.add_argument("--release", action="append", choices=COMMITS, help="repeatable; default: all")
    answers.add_argument("--whole", action="store_true", help="also repeat the tests that releases share")
    answers.add_argument("pytest_options", nargs="*", help="after --")
    ordinary.add_options(
        commands.add_parser("programs", help="run ordinary programs beside earlier releases")
    )
    commands.add_parser(
        "upgrade", help="upgrade a ring of the previous release, peer by peer, while it works"
    )
    fields = commands.add_parser(
        "fields", help="open data with and without one more field in each stored type"
    )
    fields.add_argument("--together", action="store_true", help="all fields at once")
    copies = commands.add_parser("copies", help="make copies of the code with one more field")
    copies.add_argument("directory", type=Path)
    recording = commands.add_parser("record", help="store samples of this code")
    recording.add_argument("release")
    recording.add_argument("--python", help="take the code that this interpreter has installed")
    given = parser.parse_args()
    match given.command:
        case "answers":
            releases = given.release or reversed(COMMITS)
            return 0 if check_answers(releases, given.pytest_options, whole=given.whole) else 1
        case "programs":
            return ordinary.run(given)
        case "upgrade":
            from tools.release.compat.upgrade import check_upgrade

            with tempfile.TemporaryDirectory(prefix="rr-") as directory:
                return 1 if check_upgrade(Path(directory), partial(print, flush=True)) else 0
        case "fields":
            groups = [list(STORED)] if given.together else [[name] for name in STORED]
            found = [check_fields(names) for names in groups]
            return 0 if all(found) else 1
        case "copies":
            for name in STORED:
                copy_with_fields(given.directory / name, name)
                print(given.directory / name / "ringreduce")
        case "record":
            return 0 if record(given.release, given.python) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
