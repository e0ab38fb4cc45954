"""The inputs of the jobs: seeded lines of text, made once for each scale.

This module writes files.
"""

from __future__ import annotations

import time
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate, islice
from pathlib import Path
from random import Random
from typing import TypeVar

T = TypeVar("T")

INPUTS: Mapping[str, Sequence[str]] = {
    "wordcount": ["text"],
    "index": ["documents"],
    "distinct": ["log"],
    "sessions": ["log"],
    "kmeans": ["points"],
    "logsum": ["log"],
    "join": ["visits", "rankings"],
    "pagerank": ["edges"],
    "pagerank_join": ["edges"],
    "sort": ["records"],
}
VISITS_PER_PAGE = 7
LINKS_PER_PAGE = 10
LOG_BEGINS_AT = 1_431_820_800
LOG_LASTS_S = 172_000


def make_inputs(cache: Path, jobs: Iterable[str], scale: float) -> list[Path]:
    """Return the files that these jobs read. All are in one folder."""
    folder = cache / f"standard-{scale:g}"
    folder.mkdir(parents=True, exist_ok=True)
    paths = sorted({folder / name for job in jobs for name in INPUTS[job]})
    for path in paths:
        if not path.exists():
            lines, count = _MAKERS[path.name]
            unfinished = path.with_suffix(".new")
            with unfinished.open("w", encoding="utf-8") as file:
                file.writelines(f"{line}\n" for line in lines(Random(path.name), round(count * scale)))
            unfinished.rename(path)
    return paths


def _zipf(dice: Random, things: Sequence[T], skew: float) -> Iterator[T]:
    weights = list(accumulate(rank**-skew for rank in range(1, len(things) + 1)))
    while True:
        yield from dice.choices(things, cum_weights=weights, k=1000)


def _clients(dice: Random, count: int) -> list[str]:
    return [f"10.{n >> 16}.{n >> 8 & 255}.{n & 255}" for n in dice.sample(range(1 << 24), count)]


def _urls(count: int) -> list[str]:
    dice = Random(0)  # both tables have the same ones
    return [f"site{n % 997}.example/{dice.getrandbits(96):x}.html" for n in range(count)]


def _text(dice: Random, count: int, line_words: int = 9) -> Iterator[str]:
    words = _zipf(dice, [f"Wo{n:x}" for n in range(150_000)], 1.05)
    return (" ".join(islice(words, line_words)) for _ in range(count))


def _documents(dice: Random, count: int) -> Iterator[str]:
    return (f"{number}\t{text}" for number, text in enumerate(_text(dice, count, 200)))


def _log(dice: Random, count: int) -> Iterator[str]:
    clients = _zipf(dice, _clients(dice, count // 4), 0.7)
    for number, page in enumerate(islice(_zipf(dice, range(1500), 1), count)):
        at = time.gmtime(LOG_BEGINS_AT + number * LOG_LASTS_S // count + dice.randrange(60))
        yield (
            f"{next(clients)} - - [{time.strftime('%d/%b/%Y:%H:%M:%S', at)} +0000] "
            f'"GET /pages/{page} HTTP/1.1" 200 {page * 37} "-" "{"browser " * 19}"'
        )


def _rankings(dice: Random, count: int) -> Iterator[str]:
    return (f"{url},{dice.randrange(1, 1000)},{dice.randrange(100)}" for url in _urls(count))


def _visits(dice: Random, count: int) -> Iterator[str]:
    clients = _clients(dice, count // 6)
    for url in islice(_zipf(dice, _urls(count // VISITS_PER_PAGE), 0.5), count):
        day = f"{dice.randrange(1990, 2010)}-0{dice.randrange(1, 10)}-15"
        yield (
            f"{dice.choice(clients)},{url},{day},{dice.random():.6f},"
            f"Browser/5.0 (X11; Linux),DEU,DEU-DE,word{dice.randrange(9999)},{dice.randrange(10)}"
        )


def _edges(dice: Random, count: int) -> Iterator[str]:
    pages = count // LINKS_PER_PAGE
    targets = _zipf(dice, dice.sample(range(pages), pages), 0.5)
    return (f"{number // LINKS_PER_PAGE} {next(targets)}" for number in range(count))


def _points(dice: Random, count: int) -> Iterator[str]:
    centres = [[dice.uniform(0, 20) for _ in range(4)] for _ in range(8)]
    return (",".join(f"{dice.gauss(x, 3):.4f}" for x in dice.choice(centres)) for _ in range(count))


def _records(dice: Random, count: int) -> Iterator[str]:
    return (b64encode(dice.randbytes(75), b"._").decode()[:99] for _ in range(count))


# Each file's lines, and their number at scale 1.
_MAKERS: Mapping[str, tuple[Callable[[Random, int], Iterator[str]], int]] = {
    "text": (_text, 800_000),
    "documents": (_documents, 22_000),
    "log": (_log, 500_000),
    "rankings": (_rankings, 100_000),
    "visits": (_visits, 100_000 * VISITS_PER_PAGE),
    "edges": (_edges, 600_000),
    "points": (_points, 100_000),
    "records": (_records, 1_000_000),
}
