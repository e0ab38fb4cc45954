"""Lists all jobs of a ring, for the commands that would end or delete one that they have not seen.

One answer holds only the youngest jobs, so a long list is asked for in pieces, by the beginning of the ids.
"""

from __future__ import annotations

from p2p.client.job_client import JobClient
from p2p.client.jobs import ID_CHARS
from p2p.jobs.knowledge import MAX_ROWS
from p2p.messages.jobs import JobRow


def every_job(client: JobClient, prefix: str = "") -> list[JobRow]:
    """Return the jobs whose ids begin with `prefix`, youngest first."""
    rows = client.jobs(prefix).jobs
    if len(rows) < MAX_ROWS // 2:  # peers drop expired jobs after the cut, so a cut list need not be full
        return list(rows)
    pieces = [row for digit in "0123456789abcdef" for row in every_job(client, prefix + digit)]
    return sorted(pieces, key=lambda row: -row.born_at_s)


def unfinished_work(client: JobClient) -> list[str]:
    """Name the unfinished jobs. The oldest is first, so a script comes before its own jobs."""
    rows = reversed(every_job(client))
    return [f"{row.name} ({row.job[:ID_CHARS]})" for row in rows if not row.state.is_final]
