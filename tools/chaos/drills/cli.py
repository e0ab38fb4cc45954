"""Drills, which hurt peers at chosen moments rather than at random.

Use:

    python -m tools.chaos failpoints --names vote,push --actions kill,stop
    python -m tools.chaos split --rounds 2
    python -m tools.chaos rot --rounds 3
    python -m tools.chaos zombies --rounds 5
    python -m tools.chaos hostile --ways segfault,gigabyte
    python -m tools.chaos load --jobs 500 --kills 2
    python -m tools.chaos loops --ways leader-during,all-before
    python -m tools.chaos churn --runs 20 --plot churn.png
    python -m tools.chaos machines --rounds 20 --ways kill,cut
    python -m tools.chaos networks --ways slow,drop
    python -m tools.chaos table --ways pool,each --faults cut,full --runs 3
"""

from __future__ import annotations

import argparse
import shutil
import tempfile
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from tools.chaos.chaos_peer import PeerWouldNotStart
from tools.chaos.options import count


class Skipped(Exception):
    """This computer cannot run the drill; the text says why."""


class Found(Protocol):
    """How one round of a drill went; its text is one line."""

    @property
    def wrong(self) -> Sequence[str]:
        """Every claim that did not hold."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class Drill:
    """A row of the table of commands.

    Attributes:
        text: one line for --help.
        run: given the arguments, a directory and a function that takes each line, counts what was wrong.
    """

    text: str
    run: Callable[[Sequence[str], Path, Callable[[object], None]], int]


def run_drill(name: str, arguments: Sequence[str]) -> int:
    """Run a drill; returns the exit code: 0 if all held, 1 if not."""
    began_at = time.monotonic()

    def tell(outcome: object) -> None:
        print(f"{time.monotonic() - began_at:7.1f}  {outcome}", flush=True)

    directory = Path(tempfile.mkdtemp(prefix="ringreduce-chaos-"))
    try:
        wrong = DRILLS[name].run(arguments, directory / "run", tell)
    except Skipped as reason:
        print(f"SKIPPED: {reason}")
        return 0
    except PeerWouldNotStart as error:
        print(f"BROKEN: {error}")
        return 1
    finally:
        shutil.rmtree(directory, ignore_errors=True)
    print(f"{'HOLDS' if not wrong else f'BROKEN: {wrong} wrong'}, after {time.monotonic() - began_at:.0f} s")
    return 1 if wrong else 0


def _failpoints(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.failpoints import run_failpoints
    from tools.chaos.drills.moments import combinations

    parser = _parser("failpoints")
    parser.add_argument("--names", default="", metavar="A,B", help="failpoints, or beginnings of them (all)")
    parser.add_argument("--actions", default="", metavar="A,B", help="kill, stop, cut, eio, slow (all)")
    parser.add_argument("--swarms", type=count, default=2, metavar="N", help="side by side (2)")
    parser.add_argument("--peers", type=count, default=4, metavar="N", help="of each (4)")
    parser.add_argument("--replicas", type=count, default=2, metavar="R", help="of each job (2)")
    given = parser.parse_args(arguments)
    try:
        rounds = combinations(_words(given.names), _words(given.actions))
    except ValueError as error:
        parser.error(str(error))
    outcomes = run_failpoints(
        rounds,
        directory,
        swarms=given.swarms,
        peers=given.peers,
        replicas=given.replicas,
        seed=given.seed,
        tell=tell,
    )
    print(f"{len(outcomes)} combinations, {sum(bool(outcome.who) for outcome in outcomes)} fired")
    return _wrong(outcomes)


def _split(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.splits import SHAPES, Splits

    seed, rounds, shapes = _chosen("split", "shapes", SHAPES, arguments)
    with Splits(directory, seed=seed) as splits:
        each = [(shape, leader_apart) for shape in shapes for leader_apart in (True, False)]
        return _told((splits.run(shape, leader_apart=apart) for shape, apart in each * rounds), tell)


def _rot(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.rots import WAYS, Decay, Rots

    seed, rounds, ways = _chosen("rot", "ways", WAYS, arguments)
    with Rots(directory, seed=seed) as rots:
        each = [(way, parts) for way in ways for parts in (False, True)]
        decays: list[Decay] = []
        for way, parts in each * rounds:
            decays.append(rots.run(way, parts=parts))
            tell(decays[-1])
    hurt, found = sum(one.hurt for one in decays), sum(one.found for one in decays)
    dropped = sum(one.dropped for one in decays)
    print(f"{found} of {hurt} damaged segments found, {dropped} dropped unread with their stage")
    return _wrong(decays)


def _zombies(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.zombies import MOMENTS, Awakening, Zombies

    seed, rounds, moments = _chosen("zombies", "moments", MOMENTS, arguments)
    with Zombies(directory, seed=seed) as zombies:
        found: list[Awakening] = []
        for moment in moments * rounds:
            found.append(zombies.run(moment))
            tell(found[-1])
    led, stale = sum(one.led for one in found), sum(len(one.stale) for one in found)
    print(f"{len(found)} zombies, {led} of them leaders: {stale} stale writes")
    return _wrong(found)


def _hostile(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.hostile_jobs import EXPECTED, Hostilities

    _, rounds, ways = _chosen("hostile", "ways", EXPECTED, arguments)
    with Hostilities(directory) as hostilities:
        return _told((hostilities.run(way) for way in ways * rounds), tell)


def _load(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.load import Load

    parser = _parser("load")
    parser.add_argument("--jobs", type=int, default=500, metavar="N", help="at once (500)")
    parser.add_argument("--peers", type=count, default=3, metavar="N", help="how many (3)")
    parser.add_argument("--kills", type=int, default=2, metavar="N", help="one after another (2)")
    parser.add_argument("--limit", type=float, default=1800.0, metavar="S", help="for all of it (1800)")
    given = parser.parse_args(arguments)
    with Load(directory, peers=given.peers, seed=given.seed, tell=tell) as load:
        return load.run(given.jobs, given.kills, given.limit)


def _loops(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.loops import WAYS, run_loop

    seed, rounds, ways = _chosen("loops", "ways", WAYS, arguments)
    return _told(run_loop(directory, ways * rounds, seed), tell)


def _churn(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.churn.cli import add_options, problem_of, run_all
    from tools.chaos.injectors.hosts import why_not

    parser = _parser("churn")
    add_options(parser)
    given = parser.parse_args(arguments)
    if problem := problem_of(given):
        parser.error(problem)
    if given.machines and (reason := why_not()):
        raise Skipped(reason)
    return run_all(given, directory, tell)


def _machines(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.machines import WAYS, Machines
    from tools.chaos.injectors.hosts import why_not

    parser = _parser("machines")
    parser.add_argument("--peers", type=count, default=2, metavar="N", help="at least 2 (2)")
    parser.add_argument("--rounds", type=count, default=8, metavar="N", help="jobs in all (8)")
    parser.add_argument("--ways", default=",".join(WAYS), metavar="A,B", help=", ".join(WAYS))
    given = parser.parse_args(arguments)
    ways = _words(given.ways)
    if given.peers < 2 or not ways or not set(ways) <= set(WAYS):
        parser.error(f"it takes at least 2 peers, and ways among {', '.join(WAYS)}")
    if reason := why_not():
        raise Skipped(reason)
    machines = Machines(directory, peers=given.peers, seed=given.seed)
    # Four rounds in a row lose each kind of peer; the shift pairs each way with each kind.
    rounds = ((number, ways[(number + number // 4) % len(ways)]) for number in range(given.rounds))
    wrong = _told((machines.run(number, way) for number, way in rounds), tell)
    print(f"{given.rounds - wrong} of {given.rounds} jobs right")
    return wrong


def _networks(arguments: Sequence[str], directory: Path, tell: Callable[[object], None]) -> int:
    from tools.chaos.drills.networks import WAYS, run_trial
    from tools.chaos.injectors.hosts import why_not

    seed, rounds, ways = _chosen("networks", "ways", WAYS, arguments)
    if reason := why_not():
        raise Skipped(reason)
    return _told((run_trial(directory / way, way, seed + n) for n in range(rounds) for way in ways), tell)


def _table(arguments: Sequence[str], _directory: Path, _tell: Callable[[object], None]) -> int:
    from tools.chaos.injectors.faults import FaultUnavailable
    from tools.chaos.injectors.hosts import why_not
    from tools.chaos.table.columns import COLUMNS
    from tools.chaos.table.running import run_table
    from tools.chaos.table.ways import WAYS

    parser = argparse.ArgumentParser(prog="python -m tools.chaos table", description=DRILLS["table"].text)
    parser.add_argument("--ways", type=_words, default=[*WAYS], metavar="A,B", help=", ".join(WAYS))
    parser.add_argument("--faults", type=_words, default=[*COLUMNS], metavar="A,B", help=", ".join(COLUMNS))
    parser.add_argument("--runs", type=count, default=1, metavar="N", help="of each cell (1)")
    parser.add_argument("--parallel", type=count, default=3, metavar="N", help="faults side by side (3)")
    given = parser.parse_args(arguments)
    for chosen, names in ((given.ways, WAYS), (given.faults, COLUMNS)):
        if not chosen or len(set(chosen) & set(names)) != len(chosen):
            parser.error(f"{','.join(chosen)!r} is not a choice among {', '.join(names)}")
    if reason := why_not():
        raise FaultUnavailable(reason)  # not skipped: a release must not pass without the table
    return run_table(given.ways, given.faults, runs=given.runs, parallel=given.parallel)


DRILLS = {
    "failpoints": Drill(text="every named moment of a job's life with every fault", run=_failpoints),
    "split": Drill(text="the ring is cut in two in the midst of a job, and heals", run=_split),
    "rot": Drill(text="all outputs on one peer are damaged just before they are read", run=_rot),
    "zombies": Drill(
        text="a peer is stopped with a write in its hands, and wakes when others have gone on", run=_zombies
    ),
    "hostile": Drill(text="user code does the worst, beside an innocent job", run=_hostile),
    "load": Drill(text="many jobs at one moment through one address, while peers are killed", run=_load),
    "loops": Drill(text="a dataset loops over kept steps, while peers are killed", run=_loops),
    "churn": Drill(text="peers are replaced during a job, one by one or all at once", run=_churn),
    "machines": Drill(text="peers that share no files lose or gain a machine; needs root", run=_machines),
    "networks": Drill(text="separate machines with slow links or a closed port; needs root", run=_networks),
    "table": Drill(text="every way in under every fault, on separate machines; needs root", run=_table),
}


def _parser(name: str) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m tools.chaos {name}", description=DRILLS[name].text)
    parser.add_argument("--seed", type=int, default=1, help="of all that is drawn (1)")
    return parser


def _chosen(
    name: str, what: str, names: Collection[str], arguments: Sequence[str]
) -> tuple[int, int, list[str]]:
    """Return the seed, how many rounds, and which of these names are to be run in each."""
    parser = _parser(name)
    parser.add_argument("--rounds", type=count, default=1, metavar="N", help=f"of all {what} (1)")
    parser.add_argument(f"--{what}", default=",".join(names), metavar="A,B", help=", ".join(names))
    given = parser.parse_args(arguments)
    words = _words(getattr(given, what))
    for word in words:
        if word not in names:
            parser.error(f"there is no {word!r}: it is one of {', '.join(names)}")
    return given.seed, given.rounds, words


def _told(findings: Iterable[Found], tell: Callable[[object], None]) -> int:
    """Tell each finding as it comes; returns how many were wrong."""
    wrong = 0
    for finding in findings:
        tell(finding)
        wrong += _wrong([finding])
    return wrong


def _wrong(findings: Iterable[Found]) -> int:
    return sum(bool(finding.wrong) for finding in findings)


def _words(text: str) -> list[str]:
    return [word for word in text.split(",") if word]
