"""What is added to a job's stored trace by the script or command that ran it.

An engine knows how a job has ended. It does not know how the script has ended, which of `each`'s commands
count as failed, or which stored results the job itself has made. Nothing but views depends on these.
"""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, NamedTuple

from mapreduce.reports.traces.head import MAX_TRACEBACK_CHARS, pack_head, unpack_head
from mapreduce.reports.traces.journal import MAX_FAILURE_CHARS
from mapreduce.reports.traces.run_summary import tallies_of

if TYPE_CHECKING:
    from mapreduce.reports.traces.trace import JobTrace
    from mapreduce.system.masks import Mask


class Amendment(NamedTuple):
    """Each field that is not empty replaces what the trace has. So it may be applied twice.

    Attributes:
        state, error: They say how the script has ended; see `JobSummary.script_state`.
        output: A launched script has printed this last.
        tallies: They replace those of the same names; see `mapreduce.reports.traces.run_summary`.
    """

    state: str = ""
    error: str = ""
    traceback: str = ""
    output: str = ""
    tallies: Mapping[str, int] = MappingProxyType({})

    def masked(self, mask: Mask) -> Amendment:
        """Return it without what a mask hides, and short enough to be sent."""

        def shown(text: str) -> str:
            return mask.text(text).encode(errors="backslashreplace").decode()

        return Amendment(
            self.state,
            shown(self.error)[:MAX_FAILURE_CHARS],
            shown(self.traceback)[-MAX_TRACEBACK_CHARS:],
            shown(self.output)[-MAX_TRACEBACK_CHARS:],
            tallies_of({shown(name): count for name, count in self.tallies.items()}),
        )


def amended_head(packed: bytes | bytearray, amendment: Amendment) -> bytes:
    """Apply an amendment to a packed head."""
    head = unpack_head(packed)
    head["summary"] |= _summary_fields(amendment, head["summary"].get("tallies", {}))
    head["traceback"] = amendment.traceback or head.get("traceback", "")
    head["output"] = amendment.output or head.get("output", "")
    return pack_head(head)


def amended_trace(trace: JobTrace, amendment: Amendment) -> JobTrace:
    """Apply an amendment to a trace in memory."""
    from msgspec.structs import replace

    summary = replace(trace.summary, **_summary_fields(amendment, trace.summary.tallies))
    traceback = amendment.traceback or trace.traceback
    return replace(trace, summary=summary, traceback=traceback, output=amendment.output or trace.output)


def _summary_fields(amendment: Amendment, tallies: Mapping[str, int]) -> dict[str, Any]:
    fields = {
        "script_state": amendment.state,
        "script_error": amendment.error,
        "tallies": tallies_of({**tallies, **amendment.tallies}),
    }
    return {name: value for name, value in fields.items() if value}
