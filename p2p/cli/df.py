"""`ringreduce df`: what takes the space of each peer."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import click

from mapreduce.interfaces.cli.console import Command, interruptible
from mapreduce.system.peer_names import named
from mapreduce.system.plain_text import plain, size_text
from p2p.cli.options import Where, peer_options, print_json, print_table

if TYPE_CHECKING:
    from p2p.client.space import PeerSpace
    from p2p.messages.jobs import JobRow


@click.command(cls=Command)
@peer_options
def df(format: str, **where_to: Any) -> None:
    """Show each peer's bytes, including copies, and the largest results.

    \b
    files    what 'put' and ring: outputs have stored; 'rm NAME' frees it
    results  of running and finished jobs, and kept steps; 'rm ID' frees it
    spare    fetched results, packages and caches; deleted when space runs short
    free     the space that is left, within --max-disk and the disk's reserve
    """
    from p2p.client.shortfall import disk_warnings
    from p2p.client.space import largest_jobs, shortage, space_of, what_to_free

    with interruptible(), Where(**where_to).client() as client:
        members = client.ask_members().members
        peers = space_of(client, members)
        if format == "json":
            print_json([_json_row(peer) for peer in peers])
        else:
            _print_peers(peers)
            _print_jobs(largest_jobs(client, peers))
    for line in disk_warnings(members):
        click.echo(plain(named(f"warning: {line}")), err=True)
    if text := shortage(members):
        click.echo(plain(named(f"warning: {text}: {what_to_free(peers)}")), err=True)


def _state(peer: PeerSpace) -> str:
    from mapreduce.engines.ring.replicas.broken_disks import FAILING
    from mapreduce.engines.ring.replicas.placement import DRAINING, FULL

    if not peer.member.status.in_ring:
        return "away"
    if not peer.has_answered:
        return "silent"
    if not peer.sizes:
        return "earlier release"
    return next((mark for mark in (FAILING, FULL, DRAINING) if mark in dict(peer.member.meta)), "ok")


def _json_row(peer: PeerSpace) -> dict[str, Any]:
    from mapreduce.engines.ring.replicas.environment_rules import host_of
    from p2p.client.space import KINDS

    sizes = {f"{kind}_bytes": peer.sizes.get(kind) for kind in KINDS}
    who = {"id": peer.member.id, "address": peer.member.address, "host": host_of(peer.member)}
    return {**who, **sizes, "state": _state(peer)}


def _print_peers(peers: Sequence[PeerSpace]) -> None:
    from p2p.client.space import KINDS

    rows = [
        _json_row(peer) | {kind: size_text(peer.sizes[kind]) if peer.sizes else "-" for kind in KINDS}
        for peer in peers
    ]
    known = [peer.sizes for peer in peers if peer.sizes]
    totals = {kind: size_text(sum(sizes[kind] for sizes in known)) if known else "-" for kind in KINDS}
    rows.append({"id": "total", "address": "", "host": "", "state": "", **totals})
    print_table(rows, ("id", "address", "host", *KINDS, "state"))


def _print_jobs(jobs: Sequence[tuple[JobRow, int]]) -> None:
    from p2p.client.jobs import ID_CHARS

    rows = [
        {"job": row.job[:ID_CHARS], "size": size_text(size_bytes), "state": row.shown_state, "name": row.name}
        for row, size_bytes in jobs
    ]
    if rows:
        click.echo()
        print_table(rows, ("job", "size", "state", "name"))
