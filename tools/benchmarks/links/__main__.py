"""Runs six jobs on separate machines over slow links, and sets their bytes beside the least that they need.

    python -m tools.benchmarks.links --jobs search sort --peers 4 --sources ring --rate 400
    python -m tools.benchmarks.links --against ../old --rounds 3 --json links.jsonl
    python -m tools.benchmarks.links --sides spark ringreduce --jobs sort index --peers 4 --sources ring
    python -m tools.benchmarks.links --jobs convert --peers 4 --sources laptop --rate 20 --upload-seconds 60
    python -m tools.benchmarks.links --peers 4 --kill --log access.log --books books/ --graph edges.txt
    python -m tools.benchmarks.links --rings slow-link small joiner silence --sources ring --rate 20
    python -m tools.benchmarks.links --show links.jsonl --plot pictures/

Each round of each side, source and number of peers gets a new ring, which runs all jobs. Its rows are printed
when it ends, and their medians at the end. tools/benchmarks/README.md explains the columns.
Each unlike ring also runs without its added machines or its silence, except with --kill or --no-plain.

It needs root. This module runs processes and writes files.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from itertools import product
from pathlib import Path

import msgspec

from tools.benchmarks import plots
from tools.benchmarks.arguments import positive, size
from tools.benchmarks.checkouts import Checkout, checkout_at
from tools.benchmarks.environments import ENGINES, EngineMissing, interpreter_of
from tools.benchmarks.links.answers import is_right
from tools.benchmarks.links.cases import JOBS, SIX, Case, prepare, recipe_of
from tools.benchmarks.links.events import Progress, meanwhile, silence
from tools.benchmarks.links.files import PACKED_SHARE
from tools.benchmarks.links.killer import Killer
from tools.benchmarks.links.least import least_bytes, least_s
from tools.benchmarks.links.machines import Machines, machines
from tools.benchmarks.links.meter import Meter, await_quiet, files_of_peers
from tools.benchmarks.links.rings import UNLIKE, Layout, equal
from tools.benchmarks.links.rows import HEAD, Row, Setting, curves, line, table
from tools.benchmarks.links.sides import SPARK_JOBS, Ring, Side, Spark
from tools.benchmarks.processes import CommandFailed
from tools.benchmarks.sides import REPOSITORY
from tools.chaos.injectors.hosts import why_not

SOURCES = ("laptop", "ring")
SIDES = ("ringreduce", "spark")
BYTES_PER_MBIT = 125_000
PAYLOAD_SHARE = 1448 / 1514  # of a full Ethernet frame with TCP
LEAST_ROW_BYTES = 20
SETTLING_S = 4.0  # new peers measure their links, which takes so long at 2 Mbit/s

Start = Callable[[Machines, Layout, str], Side]  # given the source


def _sides(options: argparse.Namespace) -> dict[str, Start]:
    """Return how each side starts, by its name."""

    def ring(checkout: Checkout, made: Machines, layout: Layout, source: str) -> Side:
        slowed = layout.slowed(options.slowdown)
        return Ring(made, checkout, slowed, source=source, memory=options.memory, limit_s=options.limit)

    def spark(python: Path, made: Machines, _layout: Layout, _source: str) -> Side:
        return Spark(made, python, slots=options.slots, limit_s=options.limit)

    checkouts = [Checkout()] if "ringreduce" in options.sides else []
    sides: dict[str, Start] = {}
    for checkout in (*checkouts, *map(checkout_at, options.against)):
        commit = checkout.prepare()["label"]
        name = options.label if options.label and not sides else commit
        sides[f"{name} ({len(sides) + 1})" if name in sides else name] = partial(ring, checkout)
    if "spark" in options.sides:
        sides["spark"] = partial(spark, interpreter_of(ENGINES["spark"], options.cache))
    return sides


def _layouts(options: argparse.Namespace) -> list[Layout]:
    if not options.rings:
        return [equal(peers, options.slots) for peers in options.peers]
    unlike = [UNLIKE[name] for name in options.rings]
    if options.kill or options.no_plain:
        return unlike
    return [one for layout in unlike for one in (layout, layout.plain())]


def _cases(options: argparse.Namespace, layout: Layout) -> list[Case]:
    books = tuple(sorted(path for path in options.books.iterdir() if path.is_file())) if options.books else ()
    log, graph = ((path,) if path else () for path in (options.log, options.graph))
    own = {"lines": log, "tables": log, "text": books, "graph": graph}
    size_bytes = options.size
    if options.upload_seconds:
        size_bytes = int(
            options.upload_seconds * options.rate * BYTES_PER_MBIT * PAYLOAD_SHARE / PACKED_SHARE
        )
    jobs = [job for job in JOBS if job in (options.jobs or layout.jobs or SIX)]
    return [prepare(job, recipe_of(job, size_bytes, options.row_bytes, own), options.cache) for job in jobs]


def _batches(cases: list[Case], layout: Layout, options: argparse.Namespace) -> list[list[Case]]:
    """Return the cases of each ring. One that has changed, or has seen the user's log, runs no more."""
    if not options.kill and not options.log and not layout.has_joiner:
        return [cases] if cases else []
    batches: list[list[Case]] = []
    for case in cases:
        if not case.reuses_input:
            batches.append([])
        batches[-1].append(case)
    return batches


def _factors(layout: Layout, peer_factor: int) -> list[float]:
    return [peer_factor * peer.link_share for peer in layout.peers]


def _run(
    made: Machines, side: Side, layout: Layout, case: Case, setting: Setting, older_files: set[str]
) -> Row:
    volumes, bytes_per_s = case.expected.volumes, setting.rate_mbit * BYTES_PER_MBIT
    is_local = setting.source == "laptop"
    uploads = is_local and not case.reuses_input
    least = least_bytes(volumes, setting.peers, uploads=uploads, copies=side.copies)
    await_quiet(made)
    meter = Meter(made, side, older_files)
    progress = Progress(made, least_bytes(volumes, setting.peers, uploads=False))
    strongest = [side.on_peers[number] for number in layout.strongest()] if setting.kills else []
    killer = Killer(strongest, partial(progress.has_reached, 1 / 2))

    def run() -> None:
        with ExitStack() as events:
            if setting.kills:
                events.enter_context(killer)
            if layout.silent_s:
                cut = partial(silence, made, layout.silent_s)
                events.enter_context(meanwhile("the silence", partial(progress.has_reached, 1 / 8), cut))
            if layout.has_joiner:
                assert isinstance(side, Ring)
                joins_at = time.monotonic() + layout.peers[-1].joins_after_s
                events.enter_context(
                    meanwhile("the join", lambda: time.monotonic() >= joins_at, side.start_peer)
                )
            side.run(case)

    usage = meter.measure(run)
    up_bytes, down_bytes = volumes.input_bytes if uploads else 0, volumes.output_bytes if is_local else 0
    return Row(
        setting=setting,
        usage=usage,
        packed_input_bytes=volumes.input_bytes,
        least_bytes=least,
        least_s=least_s(least, up_bytes, down_bytes, bytes_per_s, _factors(layout, setting.peer_factor)),
        is_right=False,  # until it is checked
        was_peer_killed=killer.victim is not None,
        load=os.getloadavg()[0],
    )


def _rows(
    options: argparse.Namespace, name: str, start: Start, source: str, layout: Layout, cases: list[Case]
) -> Iterator[Row]:
    """Run jobs on one new ring."""
    peers, factors = len(layout.peers), _factors(layout, options.peer_factor)
    with machines(peers, options.logs and options.logs / f"{name}-{source}-{layout.name or peers}") as made:
        # Peers measure and remember their links, so the limits hold from their start to the last job's end.
        made.shape(options.rate * BYTES_PER_MBIT, factors)
        side = start(made, layout, source)
        time.sleep(SETTLING_S)
        older_files: set[str] = set()
        rows = []
        for case in cases:
            if not case.reuses_input:
                older_files = files_of_peers(made)
                side.bring(case)
            setting = Setting(
                job=case.job,
                source=source,
                ring=layout.name,
                peers=peers,
                rate_mbit=options.rate,
                peer_factor=options.peer_factor,
                input_bytes=sum(path.stat().st_size for path in case.inputs),
                slots=options.slots,
                kills=options.kill,
                side=name,
            )
            rows.append(_run(made, side, layout, case, setting, older_files))
        made.shape(0, factors)
        for case, row in zip(cases, rows, strict=True):
            yield replace(row, is_right=is_right(side.parts(case), case.expected))


def _measure(options: argparse.Namespace, sides: dict[str, Start], cases: dict[Layout, list[Case]]) -> bool:
    """Print all rows, and return whether all runs were right."""
    rows: list[Row] = []
    has_failed = False
    print(HEAD, flush=True)
    for _, layout, source, name in product(range(options.rounds), cases, options.sources, sides):
        able = [
            case for case in cases[layout] if name != "spark" or (case.job in SPARK_JOBS and source == "ring")
        ]
        for batch in _batches(able, layout, options):
            try:
                for row in _rows(options, name, sides[name], source, layout, batch):
                    rows.append(row)
                    print(line([row]), flush=True)
                    if options.json:
                        with options.json.open("ab") as file:
                            file.write(msgspec.json.encode(row) + b"\n")
            except CommandFailed as error:
                print(f"{name}, {len(layout.peers)} peers, from the {source}: {error}", file=sys.stderr)
                has_failed = True
    if options.rounds > 1 or len(sides) > 1:
        print(f"\n{table(rows)}")
    return not has_failed and all(row.is_right and row.was_peer_killed == options.kill for row in rows)


def _show(files: Sequence[Path], pictures: Path | None) -> None:
    rows = [msgspec.json.decode(text, type=Row) for path in files for text in path.read_bytes().splitlines()]
    print(table(rows))
    if pictures and (times := curves(rows)):
        plots.draw_links(times, pictures)


def _parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tools.benchmarks.links",
        description=__doc__,
        formatter_class=argparse.RawTextHelpFormatter,
    )
    add = parser.add_argument
    add(
        "--jobs",
        nargs="+",
        choices=JOBS,
        default=(),
        metavar="JOB",
        help=f"{', '.join(JOBS)}  [the six, or an unlike ring's own]",
    )
    add("--peers", nargs="+", type=positive, default=[2, 4, 8], help="[2 4 8]")
    add("--rings", nargs="+", choices=UNLIKE, default=(), help="unlike rings, instead of --peers and --slots")
    add("--no-plain", action="store_true", help="skip the rings to compare them with")
    add("--sources", nargs="+", choices=SOURCES, default=SOURCES, help="of input and output  [both]")
    add("--sides", nargs="*", choices=SIDES, default=SIDES[:1], help="none: only --against  [ringreduce]")
    add("--against", type=Path, action="append", default=[], metavar="CHECKOUT", help="one more side")
    add("--label", help="the name of the first checkout in the rows  [its commit]")
    add("--rounds", type=positive, default=1, help="figures are medians of so many  [1]")
    add("--rate", type=int, default=100, help="Mbit/s of every link, each way; 0: unshaped  [100]")
    add("--peer-factor", type=positive, default=1, help="peers' links are so many times as fast  [1]")
    add("--size", type=size, default="128MiB", help="the index gets 1/8 of it, PageRank 1/64  [128MiB]")
    add("--upload-seconds", type=positive, help="instead of --size: what takes a link so long")
    add("--row-bytes", type=positive, default=200, help="of generated lines and orders  [200]")
    add("--slots", type=positive, default=2, help="of each peer  [2]")
    add("--slowdown", type=positive, default=1, help="slow-map and slow-reduce sleep so much longer  [1]")
    add("--memory", default="512M", help="of each task  [512M]")
    add("--log", type=Path, help="a web server's log, to search, convert, sort and join")
    add("--books", type=Path, help="a folder of text files, to index")
    add("--graph", type=Path, help="an edge on each line, for PageRank")
    add("--kill", action="store_true", help="kill a peer with the most slots in the middle of each job")
    add("--limit", type=positive, default=1800, help="seconds after which a job has failed  [1800]")
    add("--cache", type=Path, default=REPOSITORY / ".bench", help="for inputs, answers and Spark  [.bench]")
    add("--logs", type=Path, help="a folder for what the scripts and the peers print")
    add("--json", type=Path, help="a file to which each run adds a line")
    add("--show", nargs="+", type=Path, metavar="JSON", help="only print the medians of such files")
    add("--plot", type=Path, metavar="DIR", help="with --show: draw time against machines")
    options = parser.parse_args(arguments)
    options.cache = options.cache.absolute()
    has_spark = "spark" in options.sides
    jobs = options.jobs or [job for name in options.rings for job in UNLIKE[name].jobs]
    repeated = {job.removesuffix("-again") for job in jobs if job.endswith("-again")}
    for is_wrong, message in (
        (options.plot and not options.show, "--plot needs --show"),
        (plots.why_not(options.plot), plots.why_not(options.plot)),
        (options.rate < 0, "--rate must be at least 0"),
        (options.upload_seconds and not options.rate, "--upload-seconds needs a --rate"),
        (options.row_bytes < LEAST_ROW_BYTES, f"--row-bytes must be at least {LEAST_ROW_BYTES}"),
        (not repeated.issubset(jobs), "search-again needs the job search, and sort-again needs sort"),
        (options.kill and has_spark, "--kill does not go with Spark"),
        (repeated and (options.kill or "joiner" in options.rings), "a ring that changes runs no job again"),
        (options.kill and "joiner" in options.rings, "--kill does not go with the ring joiner"),
        (has_spark and options.rings, "Spark runs only on equal machines"),
        (options.kill and min(options.peers) < 2, "--kill needs at least two peers"),
        (has_spark and "ring" not in options.sources, "Spark needs the source ring"),
        (has_spark and options.log, "Spark's sort is not stable, so it cannot be checked on --log"),
    ):
        if is_wrong:
            parser.error(message)
    return options


def main(arguments: Sequence[str] | None = None) -> int:
    """Print Markdown; return 1 if a run has failed or was wrong, and 2 if none could start."""
    options = _parse(arguments)
    try:
        if options.show:
            _show(options.show, options.plot)
            return 0
        if reason := why_not():
            raise OSError(reason)
        if options.json:
            options.json.touch()
        sides = _sides(options)
        cases = {layout: _cases(options, layout) for layout in _layouts(options)}
    except (OSError, ValueError, msgspec.DecodeError, CommandFailed, EngineMissing) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    return 0 if not sides or _measure(options, sides, cases) else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the machines are removed
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
