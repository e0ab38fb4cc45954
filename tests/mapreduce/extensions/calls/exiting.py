"""A script whose workers write in every way that only an orderly exit completes."""

from __future__ import annotations

import gzip
import subprocess
import sys
from pathlib import Path

SCRIPT = """
import atexit, concurrent.futures, gc, gzip, logging, multiprocessing.util, os, sys, threading
import ringreduce

def note(kind, rows):
    with open(f"out/{kind}-{name}", "w") as file:
        file.write("".join(f"{row}\\n" for row in rows))

def finalize(rows):
    note("finalizer", rows)
    print("a finalizer prints\\n", end="")  # in one write, or two unbuffered workers could share a line

def after_main_thread(row):
    threading.main_thread().join()
    note(f"thread-{row}", [row])

def begin():
    global name, rows, plain, packed
    name, rows = os.urandom(8).hex(), []
    plain, packed = open(f"out/plain-{name}", "w"), gzip.open(f"out/packed-{name}.gz", "wt")
    multiprocessing.util.Finalize(None, finalize, [rows], exitpriority=10)
    atexit.register(note, "atexit", rows)

def first(row):
    rows.append(row)
    print(row, file=plain)
    print(row, file=packed)
    threading.Thread(target=after_main_thread, args=[row]).start()

def second(row):
    gc.collect()
    first(row)

def with_pool(make, **options):
    pool = make(2, begin, **options)
    pool.map(first, range(3), 1)
    pool.map(second, range(3, 6), 1)
    pool.close()
    pool.join()

def with_executor(make, **options):
    with make(2, initializer=begin, **options) as executor:
        executor.map(first, range(6))

if __name__ == "__main__":
    multiprocessing.set_start_method("spawn")
    exec(sys.argv[1])
"""
KINDS = ("atexit", "finalizer", "packed", "plain", "thread")
WHOLE = {kind: list("012345") for kind in KINDS}


def rows_left_by(statement: str, folder: Path) -> dict[str, list[str]]:
    """Run a statement in the script, and return the rows of each kind of file."""
    (folder / "main.py").write_text(SCRIPT)
    (folder / "out").mkdir()
    words = [sys.executable, "main.py", statement]
    done = subprocess.run(words, cwd=folder, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr
    assert "warning" not in done.stderr
    assert set(done.stdout.splitlines()) == {"a finalizer prints"}
    return {
        kind: sorted(row for path in folder.glob(f"out/{kind}-*") for row in _rows(path)) for kind in KINDS
    }


def _rows(path: Path) -> list[str]:
    data = path.read_bytes()
    return (gzip.decompress(data) if path.suffix == ".gz" else data).decode().split()
