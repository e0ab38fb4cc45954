"""The command that restarts a job whose record has lost its quorum for good.

Only click and the console are imported here; what the command needs is imported when it runs.
"""

from __future__ import annotations

from typing import Any

import click

from mapreduce.interfaces.cli.console import Command
from p2p.cli.jobs.following import ID_CHARS
from p2p.cli.options import Where, peer_options


@click.command(cls=Command)
@click.argument("job", metavar="JOB")
@peer_options
def restart(job: str, format: str, **where_to: Any) -> None:
    """Continue JOB, an id or id prefix, after most peers that store its state are lost for good.

    A job that waits for a quorum continues by itself when those peers come back with their data. Restart it
    only if they never will: if they are still running the job elsewhere, it may finish twice.
    """
    from p2p.client.restart import restart as restart_job

    with Where(**where_to).client() as client:
        found = client.find(job)
        answer = restart_job(client.keys, client.addresses, found)
    if format == "json":
        import json

        said = {"id": found, "lost": list(answer.lost), "members": list(answer.members), "text": answer.text}
        click.echo(json.dumps(said))
        return
    for node in answer.lost:
        click.echo(f"peer {node} is given up: its copy of the job's record is ignored", err=True)
    click.echo(f"job {found[:ID_CHARS]} is restarted: {answer.text}", err=True)
    click.echo(f"its record is kept by {', '.join(answer.members)}", err=True)
