"""The faults of the world of whole peers; each is counted under its name when it really happened."""

from __future__ import annotations

from enum import StrEnum


class Fault(StrEnum):
    """One way in which the world can hurt its peers."""

    LOST = "lost message"
    DELAYED = "delayed message"
    DOUBLED = "doubled message"
    REORDERED = "reordered message"
    FORMER = "message of a former process"
    PARTITION = "partition"
    ONE_WAY = "one-way link"
    CRASH = "crash, disk kept"
    AT_MOMENT = "crash at a named moment"
    WIPE = "crash, disk lost"
    QUICK = "restart within a round trip"
    POWER = "power cut of one"
    BLACKOUT = "power cut of all"
    SHUTDOWN = "shutdown"
    TWO_SHUTDOWNS = "two shutdowns at once"
    CLOCKS = "clocks that differ"
    JUMP = "clock jumps ahead"
    BACK = "clock goes back"
    PAUSE = "pause"
    SLOW_SYNC = "slow sync"
    FULL = "full disk"
    FAILING = "failing disk"
    ROT = "bit rot"
    KEEPERS = "all keepers but one leave"
    CUT_PUT = "put cut off at its first entry"
    JOIN = "peer joins"
    LOSS = "peer lost for good"
    SHRINK = "ring shrinks"
    OFF = "peer switched off"
    DAYS = "days pass"
    FIRST_UP = "one peer is up first"
    PAIR_CUT = "ring of two is cut"
    FAILOVER = "peer lost during a naming"
    RESTORE = "backup restored"
    SLOW_LINKS = "slow links"
    DEAD = "dead disk"
    DEAD_CACHED = "dead disk behind a cache"
    UNMOUNTED = "unmounted disk"
    UNREADABLE = "read error"
    LOST_NAME = "unsynced name lost"
    DIVISION = "task divided"
    FAILED_CALL = "failed call"


ON_PURPOSE = {Fault.KEEPERS: Fault.TWO_SHUTDOWNS, Fault.CUT_PUT: Fault.QUICK}
"""Schedules that chance would hardly find, {which: the kind with which half of the seeds have it}."""

OF_LONG_STORIES = frozenset(
    {
        Fault.JOIN,
        Fault.LOSS,
        Fault.SHRINK,
        Fault.OFF,
        Fault.DAYS,
        Fault.FIRST_UP,
        Fault.PAIR_CUT,
        Fault.FAILOVER,
        Fault.RESTORE,
        Fault.SLOW_LINKS,
        Fault.DEAD,
        Fault.DEAD_CACHED,
        Fault.UNMOUNTED,
        Fault.UNREADABLE,
        Fault.LOST_NAME,
        Fault.DIVISION,
        Fault.FAILED_CALL,
    }
)
"""What no storm draws: the stories themselves cause these, or other faults do."""
