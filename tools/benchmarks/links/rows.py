"""The figures of each run, and the table of their medians. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import astuple, dataclass, replace
from statistics import median

from tools.benchmarks.links.cases import JOBS
from tools.benchmarks.links.meter import Usage, between_peers

MB = 1e6


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """What the rounds of one row share.

    Attributes:
        rate_mbit: of the laptop's link; 0 on unshaped links.
        peer_factor: how many times as fast the peers' links are.
        ring: the name of an unlike ring.
    """

    job: str
    source: str
    ring: str = ""
    peers: int
    rate_mbit: int
    peer_factor: int = 1
    input_bytes: int
    slots: int
    kills: bool
    side: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Row:
    """One run. `packed_input_bytes` is the input as a link carries it; `load`, the computer's at the end."""

    setting: Setting
    usage: Usage
    packed_input_bytes: int
    least_bytes: int
    least_s: float
    is_right: bool
    was_peer_killed: bool
    load: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    """The median time on one size of ring, and the time that its links need at least."""

    peers: int
    wall_s: float
    least_s: float


# Each column's title, its figure, and how that is written.
_COLUMNS: list[tuple[str, Callable[[Row], float], str]] = [
    ("input MB", lambda row: row.setting.input_bytes / MB, ".1f"),
    ("packed MB", lambda row: row.packed_input_bytes / MB, ".1f"),
    ("time s", lambda row: row.usage.wall_s, ".1f"),
    ("least s", lambda row: row.least_s, ".1f"),
    ("between peers MB", lambda row: between_peers(row.usage.links) / MB, ".1f"),
    ("least MB", lambda row: row.least_bytes / MB, ".1f"),
    ("× least", lambda row: between_peers(row.usage.links) / max(row.least_bytes, 1), ".2f"),
    ("× packed", lambda row: between_peers(row.usage.links) / max(row.packed_input_bytes, 1), ".2f"),
    ("busiest peer's link MB", lambda row: max(map(max, row.usage.links[1:])) / MB, ".1f"),
    ("laptop up MB", lambda row: row.usage.links[0].sent_bytes / MB, ".1f"),
    ("down MB", lambda row: row.usage.links[0].received_bytes / MB, ".1f"),
    ("CPU s", lambda row: row.usage.laptop_cpu_s + row.usage.peers_cpu_s, ".1f"),
    ("peers' loops s", lambda row: row.usage.loops_cpu_s, ".2f"),
    ("laptop s", lambda row: row.usage.laptop_cpu_s, ".2f"),
    ("disk × input", lambda row: row.usage.disk_bytes / max(row.setting.input_bytes, 1), ".1f"),
    ("peer MB", lambda row: row.usage.peer_memory_bytes / MB, ".0f"),
    ("task MB", lambda row: row.usage.task_memory_bytes / MB, ".0f"),
]
HEAD = (
    f"| job | from | peers | Mbit/s | side | {' | '.join(title for title, _, _ in _COLUMNS)} | right |\n"
    f"|---|---|--:|--:|---|{'--:|' * len(_COLUMNS)}---|"
)


def line(rounds: Sequence[Row]) -> str:
    """Return the medians of runs with one setting, as a row of Markdown."""
    setting = rounds[0].setting
    rate = str(setting.rate_mbit or "any")
    if setting.rate_mbit and setting.peer_factor > 1:
        rate += f", peers {setting.peer_factor * setting.rate_mbit}"
    peers = f"{setting.peers}, {setting.ring}" if setting.ring else str(setting.peers)
    cells = [setting.job, setting.source, peers, rate, setting.side]
    cells += [format(median(map(figure, rounds)), form) for _, figure, form in _COLUMNS]
    right = sum(row.is_right for row in rounds)
    verdict = f"{right} of {len(rounds)}" + ("" if right == len(rounds) else ", WRONG")
    if setting.kills:
        verdict += f", {sum(row.was_peer_killed for row in rounds)} killed"
    elif suspicious := sum(row.usage.suspicions > 0 for row in rounds):
        verdict += f", {suspicious} with suspicion"
    return f"| {' | '.join(cells)} | {verdict} |"


def table(rows: Iterable[Row]) -> str:
    """Return the medians of all runs, with the sides of each job next to each other."""
    rounds = defaultdict(list)
    for row in rows:
        rounds[row.setting].append(row)
    settings = sorted(rounds, key=lambda setting: (list(JOBS).index(setting.job), astuple(setting)))
    return "\n".join([HEAD, *(line(rounds[setting]) for setting in settings)])


def curves(rows: Iterable[Row]) -> dict[Setting, list[Point]]:
    """Return time against peers, from the right runs. The keys are settings with 0 peers."""
    runs: dict[Setting, dict[int, list[Row]]] = defaultdict(lambda: defaultdict(list))
    for row in rows:
        if row.is_right:
            runs[replace(row.setting, peers=0)][row.setting.peers].append(row)
    return {
        setting: [_point(peers, by_peers[peers]) for peers in sorted(by_peers)]
        for setting, by_peers in runs.items()
    }


def _point(peers: int, rounds: Sequence[Row]) -> Point:
    wall_s = median(row.usage.wall_s for row in rounds)
    return Point(peers=peers, wall_s=wall_s, least_s=median(row.least_s for row in rounds))
