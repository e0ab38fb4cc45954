"""The commands that show jobs in a browser: `dashboard` and `report`."""

from __future__ import annotations

import importlib.util
import signal
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command, told_if_full
from mapreduce.system.interrupts import INTERRUPTED
from p2p.cli.options import Where, asked_options, split_addresses

if TYPE_CHECKING:
    from p2p.transport.keys import KeySet


@click.command(cls=Command)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    help="Port on 127.0.0.1; 0 picks a free one [default: 7780 if it is free].",
)
@click.option(
    "--access-token-file",
    type=click.Path(path_type=Path),
    metavar="FILE",
    help="Keep the access token in this file, which is created if missing [default: a new token each time].",
)
@asked_options
def dashboard(port: int | None, access_token_file: Path | None, **given: Any) -> int:
    """Serve pages of the ring, its jobs, files and history, and metrics at /metrics.

    It prints 'ready URL'; the URL contains the access token. It only reads, listens on loopback only, and
    switches to another peer if its peer dies. Ctrl-C or SIGTERM stops it.
    """
    if not all(importlib.util.find_spec(package) for package in ("starlette", "uvicorn")):
        raise UsageError("the dashboard needs starlette and uvicorn: pip install starlette uvicorn")

    from mapreduce.system.machine import raise_descriptor_limit
    from p2p.dashboard.feeds import Feeds
    from p2p.dashboard.observer import Observer
    from p2p.dashboard.server import listen, serve
    from p2p.dashboard.topics import Topic
    from p2p.metrics.tokens import new_token, token_in
    from p2p.process.system import stop_signals

    raise_descriptor_limit()
    where = Where(**given)
    token = new_token() if access_token_file is None else token_in(access_token_file)
    received: list[int] = []
    with listen(port) as listener:
        observer = Observer(_weakest_keys(where), split_addresses(where.peer), where.timeout)
        with stop_signals(received):
            feeds = Feeds(partial(Topic, observer))
            serve(listener, feeds, token, lambda url: click.echo(f"ready {url}"), lambda: not received)
    return INTERRUPTED if signal.SIGINT in received else 0


def _weakest_keys(where: Where) -> KeySet:
    from p2p.errors import KeysUnusable
    from p2p.messages.roles import Role

    keys = where.held_keys()
    try:
        return keys.restricted_to(Role.OBSERVE)
    except KeysUnusable:  # a submit token holds no observe key
        click.echo(
            "warning: this key may submit jobs; the dashboard needs only 'ringreduce token --role observe'",
            err=True,
        )
        return keys


@click.command(cls=Command)
@click.argument("job")
@click.option(
    "-o",
    "--output",
    metavar="FILE.html",
    help="Where to write it; - for standard output [default: ringreduce-JOB.html].",
)
@asked_options
def report(job: str, output: str | None, **given: Any) -> None:
    """Write the report of a running or finished job: one HTML file that works offline.

    JOB is an id from 'ringreduce jobs' or 'ringreduce history', or its beginning.
    """
    from mapreduce.reports.report.job_report import check_report, write_report
    from mapreduce.reports.report.page import report_html
    from p2p.cli.jobs.traces import find_trace

    if output and output.lower().endswith(".json"):
        raise UsageError(
            f"-o {output}: the report is HTML; for JSON use 'ringreduce tasks JOB --format json'"
        )
    if output and output != "-":
        check_report(output, "-o")
    trace = find_trace(job, **given)
    if output == "-":
        with told_if_full():
            click.echo(report_html(trace).encode(), nl=False)
        return
    output = output or f"ringreduce-{trace.summary.job_id[:12]}.html"
    write_report(output, trace)
    click.echo(f"wrote {output}", err=True)
