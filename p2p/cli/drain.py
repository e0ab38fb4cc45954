"""The command that retires a peer from elsewhere.

Only click and the console are imported here; what the command needs is imported when it runs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from mapreduce.interfaces.cli.console import Command, interruptible
from mapreduce.system.interrupts import INTERRUPTED
from p2p.cli.options import Where, asked_options, same_swarm

if TYPE_CHECKING:
    from p2p.messages.ring import DrainIs


@click.command(cls=Command)
@click.argument("node", metavar="NODE")
@click.option(
    "--force",
    is_flag=True,
    help="Drain even if too few peers remain for all copies. "
    "Tasks that run longer than 20 s run again elsewhere.",
)
@click.option("-q", "--quiet", is_flag=True, help="Show no progress.")
@asked_options
def drain(node: str, force: bool, quiet: bool, **where_to: Any) -> int:
    """Move the copies and jobs of peer NODE to other peers, and wait until it has stopped.

    NODE is a host, an address, a node id or a prefix of one, as 'ringreduce members' shows them. Any peer may
    be asked. Needs a key of role peer.  Ctrl-C only stops waiting; repeat the command to wait again.
    """
    from mapreduce.reports.report.progress import Progress, Reporter
    from p2p.client.drain import drain as drain_peer
    from p2p.client.drain import left_text

    most = 0

    def tell(state: DrainIs) -> None:
        nonlocal most
        count = state.blocks + state.results + state.jobs + state.tasks
        status = left_text(state)
        most = max(most, count)
        reporter.update(
            Progress(
                stage="drain", step=node, done=most - count, total=most, unit="copies and jobs", status=status
            )
        )

    with interruptible(), Where(**where_to).ring_client() as client, Reporter(quiet=quiet) as reporter:
        try:
            member = drain_peer(
                client, node, is_forced=force, tell=tell, warn=lambda line: click.echo(line, err=True)
            )
        except KeyboardInterrupt:
            reporter.close()
            again = same_swarm("drain", node)
            text = f"interrupted: if {node} has begun to leave, it continues; check with  {again}"
            click.echo(text, err=True)
            return INTERRUPTED
        reporter.message(f"peer {member.id} at {member.address} has left")
    return 0
