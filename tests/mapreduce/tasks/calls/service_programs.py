"""Draws jobs that label rows with a troubled service, on one day or on several."""

import asyncio
import time
from dataclasses import dataclass
from random import Random

import ringreduce as rr

from tests.mapreduce.tasks.calls.troubled_service import SAYS, Trouble, raise_for, send

REJECTIONS = (400, 400, 404, 422, 403, 500, "connection", "plain")
# A passing trouble never has a status that refuses the row: no rule could tell that from a bad row.
FORMS = {
    "calm": (0,),
    "flaky": (500, "connection", "plain"),
    "outage": (500, 502, 503, "connection", "plain"),
    "limit": (429,),
    "login": (401, 403, 400, "plain"),
    "process": (403, "connection", "plain"),
    "peer": (403, 401, "connection", "plain"),
    "dead": (400, 401, 402, 403, 404, 429, 500, "connection", "plain"),
}


def label_of(key):
    return key * key


def function_of(port, method, overlap, call_s, slow_key):
    def ask(argument):
        keys = argument if method == "map_batches" else [argument]
        rr.task.counters["labelled"] += len(keys)
        return keys, send(port, "call", keys), call_s * (30 if slow_key in keys else 1)

    def returned(keys, answer):
        if answer:
            raise_for(*answer)
        rows = [(key, label_of(key)) for key in keys]
        return rows[0] if method == "map" else rows

    def label(argument):
        keys, answer, wait_s = ask(argument)
        time.sleep(wait_s)
        return returned(keys, answer)

    async def label_later(argument):
        keys, answer, wait_s = ask(argument)
        await asyncio.sleep(wait_s)
        return returned(keys, answer)

    return label_later if overlap == "async" else label


def fallback_of(port, method):
    def unlabelled(argument, error):
        assert SAYS in str(error)
        keys = argument if method == "map_batches" else [argument]
        send(port, "fallback", keys)
        rows = [(key, None) for key in keys]
        return rows[0] if method == "map" else rows

    return unlabelled


@dataclass(frozen=True)
class Day:
    keys: list
    trouble: Trouble


@dataclass
class Labelling:
    seed: int
    source: str
    method: str
    overlap: str
    options: dict
    call_s: float
    slow_key: int
    is_in_chain: bool
    layout: str
    bad: dict  # the form of each bad row's error
    days: list

    @classmethod
    def drawn(cls, seed, *, has_peers=False):
        chance = Random(seed)
        count = chance.choice([8, 14, 30, 30, 60, 60, 130])
        method = chance.choice(["map", "map", "map", "flat_map", "map_batches"])
        overlap = chance.choice(["", "", "threads", "async"])
        options = {"threads": True} if overlap == "threads" else {}
        options |= {"concurrency": chance.choice([2, 8, 24])} if overlap else {}
        options |= {"size": chance.choice([3, 8])} if method == "map_batches" else {}
        options |= {"cache": f"labels-{seed}"} if chance.random() < 0.5 else {}
        options |= chance.choice([{}] * 5 + [{"max_attempts": most} for most in (1, 1, 2, 5)])
        layout, bad = _bad_rows(chance, count)
        keys = list(range(count))
        days = [Day(keys, _trouble(chance, count // options.get("size", 1), has_peers))]
        if "cache" in options:
            if chance.random() < 0.6:
                old = chance.choice([keys[: count // 2], keys[count // 2 :], keys[::2], keys[:-3], keys])
                days = [Day(old, Trouble()), Day(keys, _trouble(chance, count - len(old), has_peers))]
            days.append(Day(keys, Trouble()))
        return cls(
            seed,
            chance.choice(["items", "one-row tasks", "one task", "file"]),
            method,
            overlap,
            options,
            chance.choice([0.0, 0.002, 0.002]),
            chance.randrange(count),
            chance.random() < 0.3,
            layout,
            bad,
            days,
        )

    @property
    def most_attempts(self):
        return self.options.get("max_attempts", 3)

    @property
    def has_cache(self):
        return "cache" in self.options

    def dataset(self, day, port, folder):
        if self.source == "file":
            (folder / "in").write_text("".join(f"{key}\n" for key in day.keys))
            rows = rr.read(folder / "in").map(int)
        else:
            per_task = {"items": None, "one-row tasks": 1, "one task": len(day.keys)}[self.source]
            rows = rr.items(day.keys, per_task=per_task)
        rows = rows.map(abs) if self.is_in_chain else rows
        function = function_of(port, self.method, self.overlap, self.call_s, self.slow_key)
        rows = getattr(rows, self.method)(function, fallback=fallback_of(port, self.method), **self.options)
        return rows.map(tuple) if self.is_in_chain else rows


def _bad_rows(chance, count):
    length = chance.choice([1, 3, 9, 10, 11, 12, 25, count // 2, count // 2])
    length = min(length, count // 2)
    middle = (count - length) // 2
    layouts = {
        "none": [],
        "scattered": [key for key in range(2, count) if chance.random() < 0.08],
        "start": range(length),
        "middle": range(middle, middle + length),
        "end": range(count - length, count),
        "both ends": [*range(length // 2 + 1), *range(count - length // 2, count)],
        "all": range(count),
    }
    [layout] = chance.choices(list(layouts), [3, 4, 3, 3, 3, 1, 0.5])
    forms = chance.sample(REJECTIONS, chance.choice([1, 1, 3]))
    return layout, {key: chance.choice(forms) for key in layouts[layout]}


def _trouble(chance, calls, has_peers):
    kinds = [*FORMS, "outage", "dead", "peer", "peer"]
    kind = chance.choice([kind for kind in kinds if has_peers or kind != "peer"])
    form = chance.choice(FORMS[kind])
    after = chance.choice([0, 1, calls // 3, calls // 2, max(0, calls - 12), max(0, calls - 4)])
    if kind == "limit":
        return Trouble(kind, form, max(10, after), chance.choice([2, 10]), names_wait=chance.random() < 0.5)
    if kind == "outage":
        return Trouble(kind, form, after, chance.choice([2, 30, 90]), most=chance.choice([2, 25, 10**6]))
    return Trouble(kind, form, max(12, after) if kind == "login" else after)
