"""What is stored since 0.15.0: a cache whose rows name files, a script's end, exact values, and outputs.

`python tools/release/compat/sample_files.py DIRECTORY` stores them in `files.tar.gz`, with the script that
has filled the cache.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
from dateutil import tz

from mapreduce import InputError, items, read, read_csv, session
from mapreduce.records.outputs.incomplete_marks import mark_incomplete
from mapreduce.records.values.columns import MARKED, pack_marked, unpack_column
from tools.release.compat.opening import archive
from tools.release.compat.sample_file_rows import LAST_WORDS, RECORDING_VARIABLE
from tools.release.compat.sample_formats import absent_formats_of_0_15
from tools.release.compat.sample_peers import LIMIT_S

ARCHIVE = "files.tar.gz"
SCRIPT = "sample_file_rows.py"
FORMULAS = [{"cell": "=1+1"}, {"cell": "'=2"}]


def write(directory: Path) -> None:
    """Write the archive."""
    with tempfile.TemporaryDirectory(prefix="samples-") as name:
        top = Path(name)
        os.environ[RECORDING_VARIABLE] = name  # tasks see it
        shutil.copy(Path(__file__).with_name(SCRIPT), top)
        (top / "texts").mkdir()
        for file, text in {"a.txt": "tea", "b.txt": "", "c.txt": "jam"}.items():
            (top / "texts" / file).write_text(text, encoding="ascii")
        for prompt, words in ("Old: ", []), ("New: ", ["fail"]):
            (top / "prompt.txt").write_text(prompt, encoding="ascii")
            _run(top, SCRIPT, *words)
        _store_outputs(top)
        (top / "samples.json").write_text(json.dumps({"recorded_at_s": int(time.time())}), encoding="ascii")
        if absent := absent_formats_of_0_15(top):
            raise RuntimeError(f"the samples lack {'; '.join(absent)}")
        with tarfile.open(directory / ARCHIVE, "w:gz") as tar:
            tar.add(top, ".")


def unpack(samples: Path, top: Path) -> None:
    """Make the script, its files, `.ringreduce` and `state`, the outputs and `samples.json` in a folder."""
    with archive(samples / ARCHIVE) as tar:
        tar.extractall(top)


def missing_of_script(top: Path) -> list[str]:
    """Read the history, run the script again with one changed file, and return what is lost."""
    history = _run(top, "-m", "p2p", "history", "--local", "--format", "json")
    (top / "texts/c.txt").write_text("ink", encoding="ascii")
    is_found = {
        "the end of a script": LAST_WORDS in history,
        "results for files": json.loads(_run(top, SCRIPT)) == [["New: tea", True], None, ["New: ink", False]],
    }
    return [name for name in is_found if not is_found[name]]


def missing_of_outputs(top: Path) -> list[str]:
    """Return the outputs that do not read as they were written."""
    with session(on="local", inline=True, on_message=lambda _: None):
        is_found = {
            "exact values": repr(unpack_column(MARKED, (top / "values").read_bytes())) == repr(_values()),
            "escaped formulas": read_csv(top / "formulas").collect() == FORMULAS,
            "the mark of an incomplete output": _is_refused(top / "incomplete"),
        }
    return [name for name in is_found if not is_found[name]]


def _values() -> list[Any]:
    """Return what the parts of a ring's result can hold since 0.15.0."""
    return [
        pd.Timestamp("2026-05-01 12:00:00.000000001"),
        pd.Timedelta(1),
        np.ma.masked_array([1, 2], mask=[False, True]),
        np.array([[1, 2]]).view(np.matrix),
        datetime(2026, 5, 1, tzinfo=tz.gettz("Europe/Oslo")),
    ]


def _store_outputs(top: Path) -> None:
    with session(on="local", inline=True, on_message=lambda _: None):
        items(FORMULAS).write_csv(top / "formulas")
        items(["half"]).write(top / "incomplete")
    (top / "values").write_bytes(pack_marked(_values()))
    mark_incomplete([top / "incomplete"])
    (top / "incomplete/_SUCCESS").unlink()


def _is_refused(output: Path) -> bool:
    try:
        read(output).collect()
    except InputError:
        return True
    return False


def _run(top: Path, *words: str) -> str:
    """Return what Python prints with these arguments."""
    variables = {**os.environ, "XDG_STATE_HOME": str(top / "state")}
    variables.pop("RINGREDUCE_HISTORY", None)
    command = [sys.executable, *words]
    done = subprocess.run(
        command, cwd=top, env=variables, capture_output=True, text=True, timeout=LIMIT_S, check=False
    )
    if done.returncode and LAST_WORDS not in done.stderr:
        raise RuntimeError(f"{' '.join(words)} has failed:\n{done.stderr}")
    return done.stdout


if __name__ == "__main__":
    write(Path(sys.argv[1]))
