"""The kinds of a job's events that both its record and its report tell apart."""

from __future__ import annotations

ROUTINE_KINDS = frozenset({"claimed", "granted", "pushed", "committed", "copied"})
"""What `mapreduce.engines.ring.leader.leader_counts` counts by the second.

When the log is full, these go first.
"""
