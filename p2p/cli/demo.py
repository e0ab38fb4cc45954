"""`ringreduce demo`: a real ring, a real job, a leader that is killed on the way.

The peers are processes of their own; the job counts the words of the Python standard library, which is on
every machine that can run this.  When some of its map tasks are done, its leader is killed as by
`ringreduce chaos`.  At the end the result is compared with that of the embedded engine, byte for byte.
"""

from __future__ import annotations

import io
import os
import sysconfig
import time
from pathlib import Path
from typing import Any

import click

from mapreduce.errors import JobError
from mapreduce.interfaces.cli.console import Command, interruptible
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import Code
from mapreduce.plan import DEFAULT_REPLICAS
from mapreduce.planned import PlannedJob
from mapreduce.system.work_directory import WorkDirectory
from p2p.chaos.plan import Fault, Role
from p2p.chaos.ring import ChaosRing
from p2p.chaos.scratch import Scratch
from p2p.chaos.storm import Storm
from p2p.client.jobs import JobHandle
from p2p.client.swarm import Swarm
from p2p.messages.jobs import JobView

OPTIONS: dict[str, Any] = {"split_bytes": 512 << 10, "partitions": 8}
ID_CHARS = 8
KILL_AT = 0.3  # of the map tasks
TOP_WORDS = 5
LONGEST_S = 300.0


class DemoFailed(JobError):
    """The demonstration did not show what it should have."""


@click.command(cls=Command)
@click.option("--peers", type=click.IntRange(3, 32), default=4, show_default=True, help="How many peers.")
def demo(peers: int) -> None:
    """Show a ring at work on this machine.

    It starts real peer processes, counts the words of the Python standard library, kills the job's leader
    with SIGKILL on the way, and compares the result with a single process's. 'ringreduce chaos' does that
    to a job of yours.
    """
    inputs = _library()
    job, code, _ = finding.load("wordcount", {})
    click.echo(
        f"counting the words of {len(inputs)} files of the Python standard library, "
        f"{sum(map(os.path.getsize, inputs)) / 1e6:.1f} MB"
    )
    with interruptible(), Scratch() as scratch, ChaosRing(scratch, peers) as ring:
        storm = Storm(ring=ring, replicas=DEFAULT_REPLICAS, patience_s=LONGEST_S, say=click.echo)
        storm.await_ring()
        _show_ring(ring)
        addresses = [peer.address for peer in ring.peers]
        with (
            Swarm(addresses, keys=ring.keys_directory, via="") as swarm,
            swarm.submit(job, inputs, code=code, out_format="text", **OPTIONS) as handle,
        ):
            click.echo(f"job {handle.id[:ID_CHARS]} is submitted to {addresses[0]}")
            began_at = time.monotonic()
            view = _followed(storm, handle)
            took_s = time.monotonic() - began_at
            report = handle.report()
            ours = io.BytesIO()
            handle.result().write_to(ours)
    rows = (line.rpartition("\t") for line in ours.getvalue().decode().splitlines())
    counts = {word: int(count) for word, _, count in rows}
    click.echo(f"the job took {took_s:.1f} s, with one takeover and {report['peers_lost']} peer lost")
    click.echo(f"leader at the end: {view.leader[:ID_CHARS]}, takeovers: {report['leader_changes']}")
    click.echo(f"finished maps run again: {report['maps_run_again']}")
    top = sorted(counts.items(), key=lambda item: (-item[1], item[0]))[:TOP_WORDS]
    click.echo("most frequent: " + ", ".join(f"{word} {count:,}" for word, count in top))
    same = ours.getvalue() == _alone(job, code, inputs)
    click.echo("the same as a single process's, byte for byte" if same else "NOT what a single process gives")
    if not same:
        raise DemoFailed("the ring's result differs from the result of a single process")
    if report["maps_run_again"]:
        raise DemoFailed(f"{report['maps_run_again']} committed map tasks ran again for one lost peer")


def _library() -> list[str]:
    """The Python files of the standard library's top level and its largest packages, in order."""
    root = sysconfig.get_path("stdlib")
    found: list[str] = []
    for directory, below, names in os.walk(root):
        below[:] = sorted(
            name for name in below if name not in ("site-packages", "dist-packages", "test", "__pycache__")
        )
        found += [os.path.join(directory, name) for name in sorted(names) if name.endswith(".py")]
    return [path for path in found if not os.path.islink(path) and _is_text(path)]


def _is_text(path: str) -> bool:
    """Whether a file holds UTF-8; a few of the library's own examples do not, on purpose."""
    try:
        Path(path).read_text(encoding="utf-8")
    except (OSError, UnicodeDecodeError):
        return False
    return True


def _show_ring(ring: ChaosRing) -> None:
    click.echo(f"the ring: {len(ring.peers)} peers")
    for peer in ring.peers:
        click.echo(f"  {peer.id[:ID_CHARS]}  {peer.address}  process {peer.pid}  alive")


def _followed(storm: Storm, handle: JobHandle) -> JobView:
    """Follow the job to its end, and kill its leader when enough map tasks are done."""
    views = (event.view for event in handle.events(timeout_s=LONGEST_S) if event.view is not None)
    view = next(view for view in views if view.state.is_final or (view.leader and view.stages[0].total > 0))
    click.echo(f"  {view.leader[:ID_CHARS]} is elected leader")
    maps = view.stages[0].total
    storm.units = maps + OPTIONS["partitions"]
    storm.plan = [Fault(Role.LEADER, after=int(maps * KILL_AT))]
    storm.follow(lambda: handle.status().state.is_final)
    return handle.status()


def _alone(job: PlannedJob, code: Code, inputs: list[str]) -> bytes:
    """Return what the embedded engine gives."""
    from mapreduce.engines.local.run import run

    with WorkDirectory() as directory:
        output = os.path.join(directory, "out")
        run(job, inputs, workers=1, code=code, output=output, **OPTIONS).close()
        return b"".join(path.read_bytes() for path in sorted(Path(output).glob("part-*")))
