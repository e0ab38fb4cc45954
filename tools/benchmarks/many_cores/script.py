"""The client: `python script.py SLOTS`. With 0 slots, the environment names a ring.

Each line of input is a request in JSON, which begins with a name that is printed when it is done. A job's
figures are then in the file of that name. This file is copied to the laptop, beside the standard jobs'
`programs`.
"""

from __future__ import annotations

import json
import sys
import time
from importlib import import_module
from pathlib import Path
from typing import Any

import ringreduce as rr

MEMORY_BYTES = 1 << 30


def figures_of(traces: list[Any]) -> dict[str, Any]:
    attempts = [attempt for trace in traces for attempt in trace.attempts]
    return {
        "is_complete": all(trace.is_complete for trace in traces),
        "stages": [
            [attempt.cpu_s for attempt in trace.attempts if attempt.stage == stage.index]
            for trace in traces
            for stage in trace.stages
        ],
        "extra_attempts": sum(attempt.state != "committed" for attempt in attempts),
        "written_bytes": sum(attempt.bytes_out for attempt in attempts),
    }


def parse(data: str, out: str) -> None:
    rr.read(f"{data}/log").map(import_module("programs.functions").request).write_json(out)


def main(slots: int) -> None:
    jobs = {**vars(import_module("programs.on_ringreduce")), "parse": parse}
    traces: list[Any] = []
    options: dict[str, Any] = {"workers": slots, "memory_bytes": MEMORY_BYTES} if slots else {}
    with rr.session(on_trace=traces.append, **options):
        for request in sys.stdin:
            name, job, *arguments = json.loads(request)
            traces.clear()
            if job == "sleep":
                rr.items(arguments, per_task=1).map(time.sleep).collect()
            else:
                began = time.monotonic()
                rows = jobs[job](*arguments)
                found = {"wall_s": time.monotonic() - began, "rows": None if rows is None else list(rows)}
                Path(name).write_text(json.dumps(found | figures_of(traces)))
            print(f"done with {name}", flush=True)


if __name__ == "__main__":
    main(int(sys.argv[1]))
