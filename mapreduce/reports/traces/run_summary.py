"""What happened to a run, in the words that every command and page shows.

`run_summary` is the one place that decides a state, an error and the counts. It reads only a `JobSummary`, so
a listing needs no trace. That summary holds *tallies*: the few counters that become words here. The terminal
prints the same words while the run goes on.

A script's job is committed whatever the script's exit code, so that its output and files can be fetched.
People want to know that it has failed. What only a script knows reaches its summary as an
`mapreduce.reports.traces.amendments.Amendment`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from mapreduce.fallback_counts import COMPUTED_PREFIX, FALLEN_PREFIX, REUSED_PREFIX, fallback_lines
from mapreduce.plan import FAILED_CALLS_COUNTER

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobSummary


SCRIPT_FAILED = "SCRIPT_FAILED"
COMMANDS_FAILED = "COMMANDS_FAILED"
REPLACED = "REPLACED"  # its client has run it again in another way
FAILURES = ("FAILED", SCRIPT_FAILED, COMMANDS_FAILED)
_QUORUM_LOST = "QUORUM_LOST"
_SHOWN_CONDITIONS = ("QUEUED", _QUORUM_LOST)

MAX_TALLIES = 24  # of one job; a page of the history must fit into a message
_OWN = "ringreduce: "
_SKIPPED = "bad_records"
# Only clients count these. A cache's name follows each prefix.
EQUAL_PREFIX = "ringreduce: equal rows served by "
SAFE_PREFIX = "ringreduce: results safe in "
COMMANDS_DONE = "ringreduce: commands done"
FAILED_COMMANDS = "ringreduce: commands failed"
_WITHOUT_RESULT = (FAILED_COMMANDS, FAILED_CALLS_COUNTER, FALLEN_PREFIX)
_OF_CACHES = (REUSED_PREFIX, COMPUTED_PREFIX, EQUAL_PREFIX, SAFE_PREFIX)
_TALLIED = (*_WITHOUT_RESULT, COMMANDS_DONE, *_OF_CACHES)


class RunSummary(NamedTuple):
    """What is shown of a job, a session or a script. The trace has the error's traceback.

    Attributes:
        error: It says in one line why the run has failed or waits, and is "" otherwise.
        counts: These lines say what became of its rows, calls and commands.
        has_gaps: Some of those have failed, fallen back or been skipped.
        needs_attention: It has failed, or cannot go on without the user.
    """

    state: str
    error: str
    counts: tuple[str, ...]
    has_gaps: bool
    needs_attention: bool

    @property
    def text(self) -> str:
        """The error and the counts in one line."""
        return "; ".join(filter(None, (self.error, *self.counts)))


def run_summary(job: JobSummary) -> RunSummary:
    """Sum up a job, or the joined jobs of a session."""
    state = shown_state(job.state, has_failed_script=job.has_failed_script, condition=job.condition)
    error = job.failure or ""
    if job.script_state not in ("", "COMMITTED"):
        state = job.script_state
    if state == job.script_state or job.has_failed_script:
        error = job.script_error or error
    if state == _QUORUM_LOST:
        error = job.waiting_for
    gaps = (count for name, count in job.tallies.items() if name.startswith((*_WITHOUT_RESULT, _SKIPPED)))
    needs_attention = state in (*FAILURES, _QUORUM_LOST)
    return RunSummary(state, error, count_lines(job.tallies), any(gaps), needs_attention)


def shown_state(state: str, *, has_failed_script: bool, condition: str = "") -> str:
    """Return the word for a job with this `JobStatus`, and this `p2p.reasons.Condition`."""
    if state == "COMMITTED" and has_failed_script:
        return SCRIPT_FAILED
    return str(condition if condition in _SHOWN_CONDITIONS else state)


def count_lines(tallies: Mapping[str, int]) -> tuple[str, ...]:
    """Put tallies into words, the losses first."""
    lines = fallback_lines(tallies)
    if skipped := tallies.get(_SKIPPED):
        lines.append(f"skipped {_counted(skipped, 'bad record')}")
    if failed := tallies.get(FAILED_CALLS_COUNTER):
        lines.append(f"{_counted(failed, 'call')} failed")
    if COMMANDS_DONE in tallies:
        lines.append(f"{tallies[COMMANDS_DONE]:,} done and {tallies.get(FAILED_COMMANDS, 0):,} failed")
    reused, computed, equal, safe = (
        Counter({name.removeprefix(prefix): tallies[name] for name in tallies if name.startswith(prefix)})
        for prefix in _OF_CACHES
    )
    for name in sorted(reused + computed + equal):
        line = f"cache {name!r}: reused {_counted(reused[name], 'row')}, computed {computed[name]:,}"
        served = f"; their results also served {_counted(equal[name], 'equal row')}"
        lines.append(line + served if equal[name] else line)
    lines += (f"{_counted(rows, 'result')} safe in cache {name!r}" for name, rows in safe.items() if rows)
    return tuple(lines)


def tallies_of(counters: Mapping[str, int]) -> dict[str, int]:
    """Return the counters that `count_lines` reads."""
    names = sorted(name for name in counters if name == _SKIPPED or name.startswith(_TALLIED))
    return {name: int(counters[name]) for name in islice(names, MAX_TALLIES)}


def summed_tallies(of_jobs: Sequence[Mapping[str, int]]) -> dict[str, int]:
    """Add up the tallies of a session's jobs. What is safe in a cache is a level, so only the last counts."""
    total: Counter[str] = Counter()
    for tallies in of_jobs[:-1]:
        total.update({name: count for name, count in tallies.items() if not name.startswith(SAFE_PREFIX)})
    total.update(of_jobs[-1] if of_jobs else {})
    return dict(total)


def users_counters(counters: Mapping[str, int]) -> list[tuple[str, int]]:
    """Return the counters that are shown as they are, by name."""
    return sorted(one for one in counters.items() if one[0] != _SKIPPED and not one[0].startswith(_OWN))


def _counted(count: int, noun: str) -> str:
    return f"{count:,} {noun}{'' if count == 1 else 's'}"
