"""Text for a terminal: sizes and counts in words, and a safe form of what users and jobs have written.

A control character can colour, move or rename a terminal, and a line break makes a line that looks like ours.
Characters that turn the direction of writing, or take no room, make one text look like another.  All of these
are shown as Python writes them, `\\x1b`.  Every other character stays, also one that Python calls
unprintable: wide and unbreakable spaces, the joiners of emoji and Persian, and what is newer than this
Python's Unicode.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

# Controls, half surrogate pairs, line and paragraph separators; then what takes no room or turns the
# direction.
_ACTIVE = (
    "\x00-\x1f\x7f-\x9f\ud800-\udfff\u2028\u2029"
    "\u00ad\u061c\u180e\u200b\u200e\u200f\u202a-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb"
)
# Compiled when they are needed: every command imports this module, and most texts are printable.
_IN_A_LINE = f"[{_ACTIVE}]"
_IN_LINES = rf"(?![\n\t])[{_ACTIVE}]"
_COLOUR = r"(\x1b\[[0-9;]*m|\r$)"


def is_plain(text: str) -> bool:
    """Tell whether a text can be shown as it is, on one line."""
    return text.isprintable() or re.search(_IN_A_LINE, text) is None


def plain(text: str) -> str:
    """Return a text on one line, without anything that a terminal obeys."""
    return text if text.isprintable() else re.sub(_IN_A_LINE, _shown, text)


def plain_lines(text: str) -> str:
    """Return a text of several lines, which may hold tabs, without anything else that a terminal obeys."""
    return re.sub(_IN_LINES, _shown, text.replace("\r\n", "\n"))


def coloured_lines(text: str) -> str:
    """Return `plain_lines` with its colours, which a program may have printed on purpose."""
    if text.isprintable():
        return text
    pieces = re.split(_COLOUR, text)
    pieces[::2] = map(plain_lines, pieces[::2])
    return "".join(pieces)


def size_text(size_bytes: float) -> str:
    """Return a number of bytes for people: "17.0 MiB"."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if size_bytes < 1024:
            return f"{size_bytes:.0f} B" if unit == "B" else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1024
    return f"{size_bytes:.1f} TiB"


def seconds_text(seconds: float) -> str:
    """Return a duration for people."""
    if seconds < 1:
        return f"{seconds * 1000:.1f} ms"
    if seconds < 600:
        return f"{seconds:.2f} s"
    return f"{seconds / 60:.1f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"


def counted(count: int, noun: str) -> str:
    """Say how many there are of something, one in the singular."""
    return f"{count} {noun}{'s' if count != 1 else ''}"


def some_of(names: Sequence[str], most: int = 12) -> str:
    """List the first names, and count the others."""
    return ", ".join(names[:most]) + (f" and {len(names) - most:,} more" if len(names) > most else "")


def job_list(jobs: Sequence[str]) -> str:
    """Name some jobs by the short ids that `ringreduce jobs` shows."""
    return ("job " if len(jobs) == 1 else "jobs ") + some_of([job[:12] for job in jobs], most=4)


def _shown(found: re.Match[str]) -> str:
    return repr(found[0])[1:-1]


def left_text(seconds: float) -> str:
    """Return an estimate of the time left, no more exact than it is."""
    if seconds < 57.5:
        return f"about {max(1, round(seconds)) if seconds < 15 else 5 * round(seconds / 5)} s left"
    return f"about {seconds / 60:.0f} min left" if seconds < 5400 else f"about {seconds / 3600:.1f} h left"
