"""Warns of a job that may not fit on this machine's disk, as soon as its first tasks show its size.

The job continues, since later tasks may write less, and the user may free some space.

Shell: asks for the free space of a disk.
"""

from __future__ import annotations

import os
from math import inf

from mapreduce.engines.local.stage import LocalStage
from mapreduce.system.plain_text import size_text

LEAST_TASKS = 3  # fewer say too little
LOOK_EVERY_S = 1.0


class DiskWatch:
    """Watches one job, whose temporary files are in the directory `work`."""

    def __init__(self, work: str) -> None:
        self._work = work
        self._look_at = -inf

    def is_due(self, stage: LocalStage, now: float) -> bool:
        """Whether to ask for a warning now."""
        return now >= self._look_at and stage.pool.committed_count >= LEAST_TASKS

    def warning(self, stage: LocalStage, parts: str | None, now: float, *, shuffles: bool) -> str:
        """Return the job's one warning, or "".

        Args:
            parts: The step's parts go to this directory. It is None if they do not stay on this machine.
            shuffles: The step has a reduce stage.
        """
        self._look_at = now + LOOK_EVERY_S
        done = [report for report in stage.reports if report is not None]
        written_bytes = sum(report.bytes_out for report in done)
        share = sum(stage.sizes[report.task] + 1 for report in done) / (stage.bytes_total + len(stage.sizes))
        stage_bytes = written_bytes / share
        writes_runs = shuffles and stage.kind == "map"
        directory = self._work if writes_runs else parts
        if directory is None:
            return ""
        try:
            disk = os.statvfs(directory)
            has_one_disk = parts is not None and os.stat(parts).st_dev == os.stat(self._work).st_dev
        except OSError:  # the tasks report what is wrong with it
            return ""
        runs_bytes = stage.bytes_total if stage.kind == "reduce" and has_one_disk else 0
        # On a tight disk, runs are freed once they are reduced.
        room_bytes = disk.f_bavail * disk.f_frsize + written_bytes + runs_bytes * (1 - share)
        parts_follow = writes_runs and has_one_disk
        # Some network file systems report no size at all.
        if not disk.f_blocks or stage_bytes <= room_bytes:
            return ""
        from mapreduce.engines.disk_estimate import MARGIN, assumed_parts_bytes

        self._look_at = inf
        parts_bytes = assumed_parts_bytes(stage_bytes, stage.bytes_total) if parts_follow else 0
        assumption = f", if its output takes {size_text(parts_bytes)}" if parts_follow else ""
        option = "--temp-dir (temp_dir=)" if directory == self._work else "-o (output=)"
        return (
            f"warning: step {stage.setup.step!r} may not fit on the disk of {directory}. "
            f"With {len(done):,} of {len(stage.reports):,} {stage.kind} tasks done, it needs about "
            f"{size_text(MARGIN * (runs_bytes + stage_bytes + parts_bytes))}{assumption}; the disk has "
            f"{size_text(room_bytes)} for it. The job continues: free some space, or choose "
            f"another disk with {option}"
        )
