"""What is stored since release 0.9.0: results whose only copy is at a URL.

One result still waits in its task folder. The other is a CSV output whose parts publishing has rewritten.
The URLs are of fsspec's `dir://`, whose root a variable names, so that the samples open in any directory.
"""

from __future__ import annotations

import json
import os
from importlib import import_module
from pathlib import Path
from typing import Any

from tools.release.compat.sample_ranges import TTL_S, lasting_session, parts_in

ROOT = "urls"
LIMIT_S = 60.0


def variables(data: Path) -> dict[str, str]:
    """Return what a new process needs to read the URLs."""
    return {"FSSPEC_DIR": json.dumps({"path": str(data / ROOT), "target_protocol": "file"})}


def prepare(data: Path) -> None:
    """Let this process and its peers write the URLs; call this before fsspec is imported."""
    (data / ROOT).mkdir()
    path = [str(Path(__file__).with_name("uploads")), os.environ.get("PYTHONPATH")]
    os.environ.update(variables(data), PYTHONPATH=os.pathsep.join(filter(None, path)))


def store(swarm: Any, source: Path, data: Path) -> dict[str, list[str]]:
    """Finish both jobs; return the text of each part, by job."""
    return _unpublished(swarm, source, data) | _rewritten(swarm, source)


def _unpublished(swarm: Any, source: Path, data: Path) -> dict[str, list[str]]:
    job = import_module("sample_words").job
    job.run(source / "words/1.txt", output=source / "waiting")
    with swarm.submit(job, "ring:words/1.txt", output="dir://waiting", url_only=True, ttl_s=TTL_S) as handle:
        job_id = handle.id
    with swarm.job(job_id) as handle:  # the submitter's handle would publish the output
        handle.wait(LIMIT_S)
    if not any((data / ROOT).glob("waiting/_temporary.*/0*")):
        raise RuntimeError("no part of the sample is in a task folder")
    return {job_id: parts_in(source / "waiting")}


def _rewritten(swarm: Any, source: Path) -> dict[str, list[str]]:
    from mapreduce import read, session

    (source / "columns.txt").write_text("a\nb\n", encoding="ascii")
    rows = read(source / "columns.txt").map(import_module("sample_rows").with_own_column)
    with session(on="local", split_bytes=2, on_message=lambda _: None):
        rows.write_csv(source / "rewritten")
    known = {row.job for row in swarm.jobs()}
    with lasting_session(swarm, split_bytes=2, url_only=True):
        rows.write_csv("dir://rewritten")
    (job,) = [job for job in {row.job for row in swarm.jobs()} - known if swarm.job(job).status().task_folder]
    if not any(row.name.endswith("/published") for row in swarm.ls(".inputs/")):
        raise RuntimeError("publishing has rewritten no part of the sample")
    return {job: parts_in(source / "rewritten")}
