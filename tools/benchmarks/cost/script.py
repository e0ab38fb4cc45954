"""The jobs of the benchmark, as a user writes them: `python script.py JOB OUTPUT LINES NAMES`.

This file is copied to the laptop, and uses only public names, so that any checkout runs it.
`tools.benchmarks.cost.data` describes the two inputs.
"""

from __future__ import annotations

import shlex
import sys

import ringreduce as rr


def keyed(line: str) -> tuple[str, str]:
    key, text = line.split(" ", 1)
    return key, text


def result(job: str, lines: rr.Dataset[str], names: str) -> rr.Dataset[str]:
    if job == "sort":
        return lines.sort(lambda line: line[:10])
    if job == "parse":
        return lines.map(lambda line: ",".join(shlex.split(line)))
    if job == "large-join":
        joined = lines.map(keyed).join(rr.read(names).map(keyed))
        return joined.map(lambda key, texts: f"{key} {texts[0]} {texts[1]}")
    pairs = lines.map(lambda line: (line[:3], line))
    if job == "group":
        return pairs.group(lambda _key, group: [max(group)])
    named = rr.read(names).map(lambda line: (line[:3], line[3:]))
    return pairs.join(named).map(lambda _key, both: both[0] + both[1])


def main(job: str, output: str, lines: str, names: str) -> None:
    if job == "convert":
        rows = rr.read(lines).map(lambda line: {"id": line[:10], "text": line[11:], "size": len(line)})
        rows.write_parquet(output)
    else:
        result(job, rr.read(lines), names).write(output)


if __name__ == "__main__":
    main(*sys.argv[1:])
