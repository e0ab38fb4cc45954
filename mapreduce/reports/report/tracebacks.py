"""Completes a worker's traceback. A script's functions travel without its file, so workers lack its lines.

Shell: reads source files.
"""

from __future__ import annotations

import linecache
import re
import sys

# In an exception group, each line has a margin of bars.
_FRAME_WITHOUT_SOURCE = re.compile(
    r'^(?P<margin>[ |]+)File "(?P<file>.+)", line (?P<line>\d{1,9}), in .+$(?!\n(?P=margin)  )', re.MULTILINE
)


def with_source_lines(traceback: str) -> str:
    """Add the missing lines of this program's script, modules and notebook cells."""
    return _FRAME_WITHOUT_SOURCE.sub(_completed, traceback)


def _completed(frame: re.Match[str]) -> str:
    file = frame["file"]
    script = getattr(sys.modules.get("__main__"), "__file__", None)
    is_source = file.endswith(".py") or file == script or file in linecache.cache
    # Each process has a "<string>" of its own, and so has each dataclass.
    if not is_source or file == "<string>":
        return frame[0]
    source = linecache.getline(file, int(frame["line"])).strip()
    return f"{frame[0]}\n{frame['margin']}  {source}" if source else frame[0]
