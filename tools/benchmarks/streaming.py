"""How fast jobs of Hadoop Streaming and mrjob run here: word counts, against what else runs them.

    python -m tools.benchmarks.streaming --size 256MB --rounds 5 [--books DIR]
    python -m tools.benchmarks.streaming --size 16MB --rounds 5 --mrjob PYTHON

Without --mrjob the same two Python scripts run as a streaming job and in a shell's pipeline around
`LC_ALL=C sort`.  With it the same file runs here and under mrjob's own local runner; PYTHON is one that
has mrjob.

Both sides run in turn; shown are medians of the elapsed time, of the processor time of all processes, and how
many times as fast ours is.  Their outputs must have the same lines.
"""

from __future__ import annotations

import argparse
import os
import resource
import shlex
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from mapreduce.sizes import parse_size
from tools.benchmarks.inputs import InputSpec, made_apart
from tools.benchmarks.rounds import in_turns

__all__ = ["main"]

MAPPER = """
import sys

for line in sys.stdin:
    for word in line.split():
        print(word, 1, sep="\\t")
"""

REDUCER = """
import sys

last, total = None, 0
for line in sys.stdin:
    word, count = line.rstrip("\\n").split("\\t")
    if word != last:
        if last is not None:
            print(last, total, sep="\\t")
        last, total = word, 0
    total += int(count)
if last is not None:
    print(last, total, sep="\\t")
"""

JOB = """
from mrjob.job import MRJob

class Count(MRJob):
    def mapper(self, _, line):
        for word in line.split():
            yield word, 1

    def combiner(self, word, counts):
        yield word, sum(counts)

    def reducer(self, word, counts):
        yield word, sum(counts)

if __name__ == "__main__":
    Count.run()
"""


def _commands(files: list[Path], place: Path, mrjob: str | None, reduces: int) -> dict[str, str]:
    """Return the two sides as commands of a shell that write to standard output."""
    ours = f"{shlex.quote(sys.executable)} -m p2p"
    inputs = shlex.join(map(str, files))
    if mrjob is not None:
        job = shlex.quote(str(place / "count.py"))
        return {
            "mrjob -r local": f"{shlex.quote(mrjob)} {job} -q --no-conf -r local {inputs}",
            "ringreduce mrjob": f"{ours} mrjob {job} -q {inputs}",
        }
    mapper, reducer = (shlex.join([sys.executable, str(place / name)]) for name in ("map.py", "reduce.py"))
    return {
        "pipeline": f"cat {inputs} | {mapper} | LC_ALL=C sort | {reducer}",
        "ringreduce streaming": f"{ours} streaming --quiet -input {inputs} "
        f"-mapper {shlex.quote(mapper)} -reducer {shlex.quote(reducer)} -numReduceTasks {reduces}",
    }


def _run(command: str, output: Path) -> tuple[float, float]:
    """Return how long a command took, and how much processor time."""
    # Unbuffered, scripts of Python would write each word by a call to the system.
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    before, began = _children_s(), time.monotonic()
    with output.open("wb") as file:
        subprocess.run(["bash", "-c", command], stdout=file, check=True, env=environment)
    return time.monotonic() - began, _children_s() - before


def _children_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main() -> None:
    """Measure, and print a line a side."""
    parser = argparse.ArgumentParser(
        prog="python -m tools.benchmarks.streaming", description=(__doc__ or "").split("\n")[0]
    )
    parser.add_argument("--size", type=parse_size, default=64 << 20, help="of the input")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--books", default="", metavar="DIR", help="texts that the input is made of")
    parser.add_argument("--reduces", type=int, default=1, help="reduce tasks; 1 is Hadoop's default")
    parser.add_argument("--mrjob", metavar="PYTHON", help="measure mrjob's jobs, by this Python's mrjob")
    parser.add_argument("--cache", type=Path, default=Path(tempfile.gettempdir()) / "ringreduce-bench")
    options = parser.parse_args()
    files = made_apart(InputSpec(kind="text", size_bytes=options.size, books=options.books), options.cache)
    with tempfile.TemporaryDirectory(prefix="ringreduce-measure-") as directory:
        place = Path(directory)
        for name, source in (("map.py", MAPPER), ("reduce.py", REDUCER), ("count.py", JOB)):
            (place / name).write_text(source)
        if options.mrjob:  # it starts several processes for each file, which would count against it
            with (place / "input.txt").open("wb") as joined:
                joined.writelines(path.read_bytes() for path in files)
            files = [place / "input.txt"]
        commands = _commands(files, place, options.mrjob, options.reduces)
        outputs: set[int] = set()

        def run(side: str) -> tuple[float, float]:
            times = _run(commands[side], place / "output")
            outputs.add(hash(tuple(sorted((place / "output").read_bytes().split(b"\n")))))
            if len(outputs) > 1:
                sys.exit("the outputs differ")
            return times

        taken = in_turns(commands, options.rounds, run)
    walls = []
    for side, times in taken.items():
        wall_s, cpu_s = (statistics.median(column) for column in zip(*times, strict=True))
        walls.append(wall_s)
        print(f"{side:22}{wall_s:9.2f} s{cpu_s:9.2f} s of processors")
    print(f"{walls[0] / walls[1]:.2f} times as fast")


if __name__ == "__main__":
    main()
