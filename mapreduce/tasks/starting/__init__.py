"""How a child process starts, and how it is ready sooner: an early start, or a fork of a template."""

from _struct import Struct

LIMIT_BYTES = 8
"""The first bytes on a child's socket are its memory limit, big-endian; 0 means no limit."""

NOTICE_FORMAT = Struct("<ii")
"""What a template's socket says of a child: its pid, and its exit code or `STARTED`."""
STARTED = 1 << 16
