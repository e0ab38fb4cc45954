"""Passes the user's text in a trace through a mask (`mapreduce.system.masks`).

Parameters are never recorded as such.  But they may be passwords, and user code may repeat them in an
exception, a key or the name of a counter.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Any

import msgpack

from mapreduce.reports.traces import journal
from mapreduce.reports.traces.head import HEAD, Parts, pack_head, unpack_head
from mapreduce.reports.traces.live import Live, unpack_live
from mapreduce.reports.traces.run_summary import tallies_of
from mapreduce.system.masks import Mask


def redacted(parts: Parts, mask: Mask) -> Parts:
    """Return a trace in which no text has anything that the mask hides."""
    hide = cache(mask.text)
    head = unpack_head(parts[HEAD])
    counters = head["counters"]
    head["counters"] = {}
    for name, count in counters.items():
        head["counters"][hide(name)] = head["counters"].get(hide(name), 0) + int(count)
    head["summary"]["tallies"] = tallies_of(head["counters"])
    head["warnings"] = list(map(hide, head.get("warnings", ())))
    if failure := head["summary"]["failure"]:
        head["summary"]["failure"] = hide(failure)
    if " " in head["summary"].get("name", ""):  # it quotes a command
        head["summary"]["name"] = hide(head["summary"]["name"])
    head["traceback"] = hide(head.get("traceback", ""))
    if running := [(attempt, unpack_live(live) or Live()) for attempt, live in head.get("running", ())]:
        head["running"] = [
            (attempt, live._replace(input=hide(live.input), status=hide(live.status)).packed())
            for attempt, live in running
        ]

    aliases: dict[str, str] = {}

    def masked(row: list[Any]) -> Any:
        match row:
            case [journal.GRANTED, at_s, attempt, task, peer, reads, *rest]:
                row = [journal.GRANTED, at_s, attempt, task, peer, hide(reads), *rest]
            case [journal.FAILED, at_s, attempt, task, peer, text, measures]:
                row = [journal.FAILED, at_s, attempt, task, peer, hide(text), measures]
            case [journal.FINISHED, at_s, attempt, measures, *times]:
                row = [journal.FINISHED, at_s, attempt, with_masked_keys(measures, hide, aliases), *times]
        return msgpack.packb(row)

    return {
        number: pack_head(head) if number == HEAD else b"".join(map(masked, journal.rows(part)))
        for number, part in parts.items()
    }


def with_masked_keys(measures: bytes, hide: Callable[[str], str], aliases: dict[str, str]) -> bytes:
    """Return an attempt's measures with its frequent keys masked; without them if they are malformed.

    Args:
        aliases: It gets what is shown for each key that was masked. They are numbered, because keys with
            equal texts would add up to a skew that is not there.
    """

    def shown(key: str) -> str:
        return key if hide(key) == key else aliases.setdefault(key, f"{hide(key)} ({len(aliases) + 1})")

    numbers, details = measures[: journal.MEASURES.size], measures[journal.MEASURES.size :]
    try:
        keys, columns = msgpack.unpackb(details)
        keys = [(shown(key), *rest) for key, *rest in keys]
        return numbers + bytes(msgpack.packb((keys, columns)))
    except (ValueError, TypeError):
        return numbers
