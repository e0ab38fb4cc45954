"""Leadership numbers across generations of a job's register, and the record that a generation begins with.

Theory of operation
-------------------
If a majority of a job's record keepers is permanently lost, an operator restarts its register
(`p2p.jobs.recovery.restarts`) as the next *generation*. This starts from the newest surviving record, which
may lack the last choices of the lost generation. Two rules make that safe:

*A number must not be used twice.*  Workers obey the highest leadership (`ballot`), and attempts are numbered
by it.  The lost generation may have had leaderships of which no record is left, and two operators, cut off
from each other, may each found a generation.  So a generation's first ballot leaps ahead by a random number
of at least `LEAST_LEAP`, more than any generation uses up in takeovers. That ballot is also the generation's
number.

*Work of two generations must not be mixed.*  An attempt of the lost generation may have read inputs, or have
used partition borders, that the new record does not name.  So a worker whose leader's ballot has leapt
(`is_another_generation`) drops its attempts, and an end reached by an earlier generation does not end the
job.

Tokens of named locks begin at a number made of the generation, so they grow across generations, too.
"""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from mapreduce.engines.protocol.change_kinds import AddEvents
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.messages import ATTEMPTS_PER_BALLOT
from mapreduce.engines.protocol.outcome import EventRecord
from mapreduce.engines.protocol.record import JobRecord

LEAST_LEAP = 1 << 20
MOST_LEAP = 1 << 30
MAX_GENERATION = (1 << 64) // ATTEMPTS_PER_BALLOT - LEAST_LEAP
"""Attempts of a later one could not be numbered."""


def next_generation(highest: int, rng: Random) -> int:
    """Return the generation that follows.

    Args:
        highest: No peer knows a higher ballot or generation of the job.
        rng: It makes the result differ from a generation that is founded elsewhere at the same time.
    """
    return highest + rng.randrange(LEAST_LEAP, MOST_LEAP)


def is_another_generation(before: int, after: int) -> bool:
    """Whether the leadership `after` belongs to a later generation than the leadership `before`."""
    return after - before >= LEAST_LEAP


def restarted(record: JobRecord, generation: int, event: EventRecord) -> JobRecord:
    """Return the record that a generation begins with.

    Args:
        record: It is the newest record that has survived from earlier generations.
        event: It is appended to the job's event log.
    """
    fresh = replace(record, ballot=generation, lock_epoch=-1, lock_members=(), absent=())
    return changed(fresh, [AddEvents(events=(event,))])
