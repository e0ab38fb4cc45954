"""`ringreduce health`: one peer's state as an exit code, for the probes of container platforms."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

import click

from mapreduce.interfaces.cli.console import Command
from mapreduce.system.peer_names import named
from mapreduce.system.plain_text import plain
from p2p.cli.options import Where, peer_options

if TYPE_CHECKING:
    from p2p.messages.questions import MembersAre


@click.command(cls=Command)
@click.option("--live", is_flag=True, help="Only check that the peer answers.")
@click.option(
    "--min-peers",
    type=click.IntRange(min=1),
    default=1,
    show_default=True,
    metavar="N",
    help="Require N peers in its ring, including itself.",
)
@peer_options
def health(live: bool, min_peers: int, format: str, **where_to: Any) -> int:
    """Exit with 0 if the peer is ready for work, and with 3 if it is not or does not answer.

    A peer is not ready while it drains, while its disk fails, while it is cut off from its ring, and
    while it is left out because of a closed data port. A key of any role is enough.

    Warnings name full, failing and absent peers, a missing majority and unreadable files, with remedies.
    They do not change the exit code.
    """
    from p2p.client.host_names import missing_text
    from p2p.client.shortfall import ring_warnings, shortfall_fields
    from p2p.client.space import room_warnings, shortage, space_of, what_to_free
    from p2p.errors import NoPeerReached

    with Where(**where_to).ring_client() as client:
        answer = client.ask_members() if live else client.ask_shortfall()
        no_room = "" if live else shortage(answer.members)
        if no_room:
            no_room += f": {what_to_free(space_of(client, answer.members, is_hasty=True))}"
    peers = sum(member.status.in_ring for member in answer.members)
    problems = [] if live else own_problems(answer)
    closed = {} if live else closed_ports(answer)
    if peers - len(closed) < min_peers and (answer.me not in closed or min_peers > 1):
        problems.append(f"its ring has {peers - len(closed)} of {min_peers} required peers")
    warnings = [f"peer {node} {text}" for node, text in closed.items() if node != answer.me]
    if no_room:
        warnings.append(no_room)
    if not live:
        warnings += ring_warnings(answer)
    if format == "json":
        if missing := missing_text(answer.members):  # as text, the client has already shown it
            warnings.append(missing)
        told = {"healthy": not problems, "id": answer.me, "peers": peers, "problems": problems}
        if not live:
            told |= shortfall_fields(answer.shortfall)
        click.echo(json.dumps(told | {"warnings": warnings} if warnings else told))
    elif problems:
        click.echo(plain(named(f"not ready: peer {answer.me}: {'; '.join(problems)}")))
    else:
        click.echo(plain(named(f"ok: peer {answer.me}, {peers} in the ring")))
    marked = [] if live else room_warnings(answer.members)
    for line in marked if format == "json" else marked + warnings:
        click.echo(plain(named(f"warning: {line}")), err=True)
    return NoPeerReached.exit_code if problems else 0


def closed_ports(answer: MembersAre) -> dict[str, str]:
    """Return {peer: the closed data ports that leave it out}."""
    from mapreduce.engines.ring.replicas.closed_ports import describe
    from membership.view import View

    view = View.of(answer.members)
    return {member.id: text for member in view.ring_members if (text := describe(member, view))}


def own_problems(answer: MembersAre) -> list[str]:
    """Return why the answering peer is not ready. A full peer is ready: it runs tasks and serves reads."""
    from mapreduce.engines.ring.replicas.broken_disks import FAILING
    from mapreduce.engines.ring.replicas.placement import DRAINING

    me = next((member for member in answer.members if member.id == answer.me), None)
    if me is None or not me.status.in_ring:
        return ["it has left the ring"]
    texts = {DRAINING: "it is draining", FAILING: "its disk is failing"}
    problems = [texts[mark] for mark, _ in me.meta if mark in texts]
    if closed := closed_ports(answer).get(me.id):
        problems.append(f"it {closed}")
    return [*problems, answer.cut_off] if answer.cut_off else problems
