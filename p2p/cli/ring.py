"""The commands of the ring itself: peers, and questions to them.

Only click and the console are imported here; what a command needs is imported when it runs, because most
of them are over in a fraction of a second.  Results go to stdout, everything else to stderr.
"""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, Size, interruptible
from mapreduce.system.changes.locks import declare_no_locks
from mapreduce.system.peer_names import name_of, named
from mapreduce.system.plain_text import plain
from p2p.cli.options import (
    DEFAULT_ADDRESS,
    Where,
    key_options,
    key_source,
    peer_options,
    print_json,
    print_table,
    repair_after_option,
    split_addresses,
    token_option,
)

if TYPE_CHECKING:
    from collections.abc import Sequence

    from membership.bounds import NodeId
    from membership.view import Member
    from p2p.messages.ring import Happened, Story
    from p2p.transport.keys import KeySet


# ---- peers ------------------------------------------------------------


durability_option = click.option(
    "--durability",
    type=click.Choice(["safe", "fast"]),
    help="With 'fast', a power cut of all peers may lose files, jobs and results [default: safe].",
)


log_option = click.option(
    "--log-format",
    type=click.Choice(["text", "json"]),
    help="json: each line of the log is an object with time, level, peer and text [default: text].",
)


max_cache_option = click.option(
    "--max-cache",
    type=Size(),
    metavar="SIZE",
    help="Size limit of all caches of a peer together [default: 10G].",
)
max_disk_option = click.option(
    "--max-disk",
    type=Size(),
    metavar="SIZE",
    help="How much a peer may store; it then behaves as if its disk were full [default: all that is free].",
)


@click.command(cls=Command)
@click.option(
    "--listen",
    default=DEFAULT_ADDRESS,
    show_default=True,
    metavar="ADDR",
    help="Address to listen on; port 0 picks a free port.",
)
@click.option(
    "--join",
    multiple=True,
    metavar="ADDR",
    help="A peer to join through, which need not be up yet. May be repeated.",
)
@click.option(
    "--data",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Where the peer stores its id and its data. Without it, the peer begins empty, and leaves a "
    "folder behind only if that may hold a last copy.",
)
@click.option("--slots", type=int, help="Tasks at a time [default: the number of cores it may use].")
@click.option(
    "--memory",
    type=Size(),
    metavar="SIZE",
    help="Memory limit of each task; pairs that do not fit spill to disk [default: a share of what is free].",
)
@click.option(
    "--has",
    multiple=True,
    metavar="NAME=N",
    help="A resource that steps may need, such as gpu=2; repeatable [default: the GPUs that are found].",
)
@max_disk_option
@max_cache_option
@repair_after_option
@click.option("--zone", default="", help="A name for peers that may fail together; copies go to other zones.")
@click.option(
    "--weight",
    type=int,
    default=1,
    show_default=True,
    help="This peer's share of the hash ring, relative to other peers.",
)
@click.option(
    "--profile",
    type=click.Choice(["local", "lan", "wan"]),
    help="The kind of network, which sets the timeouts [default: local on loopback, else lan]",
)
@click.option("--advertise", metavar="ADDR", help="Address that others connect to, if it is not --listen.")
@click.option(
    "--bulk-port",
    type=click.IntRange(0, 65_535),
    help="Port for data [default: --listen's port plus one; any if that is taken, and on loopback].",
)
@click.option(
    "--ssh-routes",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Reach the peers in this file through SSH; 'up --over-ssh' writes it.",
)
@click.option(
    "--short-circuit/--no-short-circuit",
    default=True,
    help="Read outputs of peers on this machine from disk [default: yes].",
)
@click.option("--metrics", metavar="ADDR", help="Serve Prometheus metrics at http://ADDR/metrics.")
@click.option(
    "--metrics-token-file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Require the bearer token in this file for --metrics; a missing file is created.",
)
@click.option(
    "--when-alone",
    type=click.Choice(["continue", "wait"]),
    help="What jobs do when the other of two peers is lost [default: continue].",
)
@click.option(
    "--working-folder",
    type=click.Choice(["current", "empty"]),
    help="Where tasks without share run: here, or in a folder per job or session [default: current].",
)
@click.option(
    "--restored", is_flag=True, help="--data comes from a backup: keep its data, discard its votes."
)
@durability_option
@log_option
@key_options
@token_option
@click.option("--peers-here", type=click.IntRange(min=1), default=1, hidden=True)
@click.option("--silent-when-ready", is_flag=True, hidden=True)
@click.option("--unnamed", is_flag=True, hidden=True)
@click.option("--lifeline", type=int, hidden=True)
@click.option("--die-with-parent", is_flag=True, hidden=True)
def peer(lifeline: int | None, die_with_parent: bool, silent_when_ready: bool, **given: Any) -> int:
    """Start a peer.

    It prints 'ready ADDR NODE-ID' once it has joined, or has tried for a second. It runs until SIGTERM or
    Ctrl-C, and then leaves the ring gracefully.
    On loopback the ring's keys are made at the first start; elsewhere see 'ringreduce init'.
    """
    from p2p.blobs import CACHE_BYTES
    from p2p.process.config import SAFE, PeerConfig
    from p2p.process.runner import run_peer

    if (repair_after_s := given.pop("repair_after")) is not None:
        given["repair_after_s"] = repair_after_s
    # A peer that ends with the program that started it is a throwaway, unless that program says otherwise.
    is_by_hand = given["data"] is None and lifeline is None and not die_with_parent
    config = PeerConfig.from_text(
        is_unnamed=given.pop("unnamed") or is_by_hand,
        join=tuple(part for text in given.pop("join") for part in split_addresses(text)),
        keys=key_source(given.pop("keys"), given.pop("cluster"), given.pop("token")),
        short_circuits=given.pop("short_circuit"),
        durability=given.pop("durability") or SAFE,
        log_format=given.pop("log_format") or "text",
        memory_bytes=given.pop("memory"),
        max_disk_bytes=given.pop("max_disk"),
        max_cache_bytes=given.pop("max_cache") or CACHE_BYTES,
        waits_when_alone=given.pop("when_alone") == "wait",
        gives_work_folders=given.pop("working_folder") == "empty",
        is_restored=given.pop("restored"),
        **given,  # the other options are named like the settings
    )
    declare_no_locks()
    return run_peer(
        config,
        lifeline=lifeline,
        die_with_parent=die_with_parent,
        is_silent_when_ready=silent_when_ready,
        roll_call=_roll_call,
    )


def _roll_call(keys: KeySet, addresses: Sequence[str]) -> list[NodeId]:
    from p2p.client.roll_call import answering_peers  # a peer starts faster without the client

    return answering_peers(keys, addresses)


@click.command(cls=Command)
@click.argument("count", metavar="N", type=click.IntRange(1, 256))
@click.option(
    "--data", type=click.Path(path_type=Path), metavar="DIR", help="Each peer gets a directory in it."
)
@click.option(
    "--port", type=click.IntRange(0, 65_535), help="Port of the first peer [default: 7700 if it is free]."
)
@click.option("--slots", type=int, help="Tasks at a time of each peer [default: its share of the cores].")
@click.option(
    "--memory",
    type=Size(),
    metavar="SIZE",
    help="Memory limit of each task [default: a share of what is free].",
)
@max_disk_option
@max_cache_option
@repair_after_option
@click.option("--quiet", is_flag=True, help="Discard the peers' log.")
@durability_option
@log_option
@key_options
def swarm(count: int, data: Path | None, port: int | None, quiet: bool, **of_peers: Any) -> int:
    """Start N peers on this machine.

    Each prints its 'ready ADDR NODE-ID'.  They run until this command
    ends, by Ctrl-C or SIGTERM, and end with it. Without --data they begin
    empty, and leave a folder behind only if that may hold a last copy.
    """
    from p2p.cli.swarm import run_swarm

    options = []
    for name, value in of_peers.items():
        if value is not None:
            options += ["--" + name.replace("_", "-"), str(value)]
    return run_swarm(count, data=data, port=port, options=options, quiet=quiet)


# ---- questions ------------------------------------------------------------


@click.command(cls=Command)
@peer_options
def members(format: str, **where_to: Any) -> int:
    """List the peers of the ring, as one of them sees it.

    In JSON the row of the peer that answered also holds what it has refused, by kind, and its other counters.
    """
    from mapreduce.engines.ring.replicas.link_shares import speed_text
    from p2p.cli.health import closed_ports

    with Where(**where_to).ring_client() as client:
        answer = client.ask_members()
    rows = [_row(member) for member in answer.members]
    if format == "json":
        for row in rows:
            if row["id"] == answer.me:
                row["refused"] = dict(answer.refused)
                row["counters"] = dict(answer.counters)
                row["health"] = answer.health
                row["cluster"] = answer.cluster
                row["ring_digest"] = answer.ring_digest.hex()
                row["cut_off"] = answer.cut_off
        print_json(rows)
        return _told_cut_off(answer.cut_off)
    for row in rows:
        row["link"] = speed_text(row["link_bytes_per_s"]) if row["link_bytes_per_s"] else ""
        row["marks"] = ",".join(
            name for name in ("full", "failing", "draining", "closed", "slow") if row[name]
        )
    columns = ("id", "address", "status", "incarnation", "pid", "slots", "zone", "version", "host", "python")
    print_table(rows, (*columns, "marks", "link"))
    for node, text in closed_ports(answer).items():
        click.echo(plain(named(f"warning: peer {node} {text}")), err=True)
    return _told_cut_off(answer.cut_off)


def _told_cut_off(reason: str) -> int:
    """Return the exit code of a command whose peer may be cut off from its ring, and say so."""
    if not reason:
        return 0
    from p2p.errors import NoPeerReached

    click.echo(f"error: {named(reason)}", err=True)
    return NoPeerReached.exit_code


@click.command(cls=Command)
@click.argument("key")
@click.option("--count", type=click.IntRange(1, 1_024), default=3, show_default=True, help="How many owners.")
@peer_options
def where(key: str, count: int, format: str, **where_to: Any) -> None:
    """Show the owners of KEY, nearest first, and why they own it."""
    from p2p.messages.ring import AskWhere, WhereIs

    with Where(**where_to).ring_client() as client:
        answer = client.ask(AskWhere(number=0, key=key, count=count), WhereIs)
    rows = [{"rank": rank, **_row(member)} for rank, member in enumerate(answer.owners, start=1)]
    if format == "json":
        print_json(rows)
        return
    print_table(rows, ("rank", "id", "address", "status", "zone"))
    click.echo()
    for line in answer.explanation:
        click.echo(plain(line))


@click.command(cls=Command)
@click.argument("node", metavar="NODE")
@peer_options
def why(node: str, format: str, **where_to: Any) -> int:
    """Show NODE's membership history as one peer saw it: suspicions, confirmations and refutations.

    NODE is a host, an address, a node id or an id prefix.
    """
    from p2p.client.host_names import members_called
    from p2p.messages.ring import AskWhy, WhyIs

    if not node:
        raise UsageError("NODE is empty: give a node id or id prefix; 'ringreduce members' shows them")
    with Where(**where_to).ring_client() as client:
        nodes = [str(one.id) for one in members_called(client.ask_members().members, node)] or [node]
        stories = [story for one in nodes for story in client.ask(AskWhy(number=0, node=one), WhyIs).stories]
    if format == "json":
        print_json([{**_row(story.member), "history": _history(story)} for story in stories])
    else:
        for story in stories:
            _tell(story)
    if not stories:
        click.echo(f"error: no member's id begins with {node!r}, and none runs on such a host", err=True)
        return 2
    return 0


@click.command(cls=Command)
@peer_options
def monitor(format: str, **where_to: Any) -> None:
    """Print membership events as a peer sees them, one per line, until Ctrl-C."""
    with Where(**where_to).ring_client() as client:
        told = 0
        for event in client.watch():
            if event.event != "watching" and event.sequence > told + 1:
                click.echo(f"{event.sequence - told - 1} events were missed", err=True)
            told = event.sequence
            if format == "json":
                click.echo(json.dumps({"time": time.time(), **_event_row(event)}))
            else:
                stamp = time.strftime("%H:%M:%S")
                by = f" by {', '.join(event.by)}" if event.by else ""
                click.echo(
                    named(f"{stamp} {event.event} {event.node} {event.address} @{event.incarnation}{by}")
                )
            sys.stdout.flush()


@click.command(cls=Command)
@peer_options
def scrub(format: str, **where_to: Any) -> int:
    """Verify the checksums of all stored data now. Peers also do this once a week.

    Damaged data is set aside, and replaced if another peer has a sound copy. Damaged names are written
    again. Reading is rate-limited like repairs.
    """
    from p2p.client.scrub import scrub_all
    from p2p.errors import NoPeerReached

    rows: list[dict[str, Any]] = []
    with interruptible(), Where(**where_to).ring_client() as client:
        answer = client.ask_members()
        for member in sorted(answer.members, key=lambda member: member.id):
            if member.status not in ("alive", "suspect"):  # a suspect holds what it holds
                continue
            row: dict[str, Any] = {"id": member.id, "address": member.address}
            try:
                with Where(**{**where_to, "peer": member.address}).ring_client() as its:
                    told = scrub_all(its)
                row |= {"checked": told.checked, "damaged": told.damaged, "set_aside": told.set_aside}
            except NoPeerReached as error:
                row |= {"checked": None, "damaged": None, "set_aside": None}
                click.echo(f"warning: {error}", err=True)
            rows.append(row)
    if format == "json":
        print_json(rows)
    else:
        print_table(rows, ("id", "address", "checked", "damaged"))
    for row in rows:
        if count := row["set_aside"]:
            click.echo(
                f"warning: peer {row['id']} has set aside {count:,} damaged or unreadable "
                f"{'copy' if count == 1 else 'copies'}; check its disk, and see with 'ringreduce ls' whether "
                "files lack copies",
                err=True,
            )
    return 3 if any(row["checked"] is None for row in rows) else 0


# ---- shared ------------------------------------------------------------


def _row(member: Member) -> dict[str, Any]:
    from mapreduce.engines.ring.replicas.broken_disks import FAILING
    from mapreduce.engines.ring.replicas.closed_ports import is_left_out, is_slow
    from mapreduce.engines.ring.replicas.environment_rules import host_of, python_of
    from mapreduce.engines.ring.replicas.link_shares import link_of
    from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
    from membership.features import release_of

    return {
        "id": member.id,
        "address": member.address,
        "status": member.status.value,
        "version": release_of(member),
        "host": host_of(member),
        "python": python_of(member),
        "incarnation": member.incarnation,
        "pid": member.pid,
        "slots": member.slots,
        "full": any(name == FULL for name, _ in member.meta),
        "failing": any(name == FAILING for name, _ in member.meta),
        "draining": any(name == DRAINING for name, _ in member.meta),
        "closed": is_left_out(member),
        "slow": is_slow(member),
        "link_bytes_per_s": link_of(member).known_bytes_per_s or None,
        "zone": member.zone,
        "weight": member.weight,
        "session": member.session,
        "meta": dict(member.meta),
    }


def _event_row(event: Happened) -> dict[str, Any]:
    return {
        "event": event.event,
        "id": event.node,
        "address": event.address,
        "incarnation": event.incarnation,
        "by": list(event.by),
    }


def _history(story: Story) -> list[dict[str, Any]]:
    from msgspec.structs import asdict

    return [asdict(step) | {"age_s": round(step.age_s, 3)} for step in story.steps]


def _tell(story: Story) -> None:
    member = story.member
    click.echo(f"{name_of(member.id)} at {member.address} is {member.status.value} @{member.incarnation}")
    for step in story.steps:
        by = f" by {', '.join(map(name_of, step.by))}" if step.by else ""
        click.echo(
            f"  {step.age_s:8.1f} s ago  {step.cause.value}{by}: {step.status.value} @{step.incarnation}"
        )
