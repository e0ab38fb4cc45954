"""Sets back the counters that an initializer has raised on the ring, if its pool then runs here.

The standard workers run the initializer anew. Those that number themselves must begin at the script's number.

Shell: reads and sets the script's shared values.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from mapreduce.extensions.calls.objects.object_kinds import Kind
from mapreduce.extensions.calls.objects.registry import Registry


class Counters:
    """Each `Value` of one pool, also a Manager's, with its content before any worker has begun."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._before: dict[int, tuple[Any, object]] = {}

    def remember(self) -> None:
        """Read the values that the pool has packed."""
        for number, shared in self._registry.objects.copy().items():
            if shared.behaviour is Kind.VALUE:
                cell = shared.value.get_obj()  # the script may hold its lock
            elif shared.is_proxy and shared.value._token.typeid == "Value":
                cell = shared.value
            else:
                continue
            self._before[number] = cell, cell.value

    def can_set_back(self) -> bool:
        """Whether `set_back` undoes all that initializers have changed, and nothing that calls have."""
        changed = self._registry.changed_by_initializers.copy()
        return changed <= self._before.keys() and changed.isdisjoint(self._registry.changed_by_calls)

    def set_back(self) -> None:
        """Give those that an initializer has changed their earlier content."""
        for number in self._before.keys() & self._registry.changed_by_initializers.copy():
            cell, content = self._before[number]
            with suppress(OSError, EOFError):  # its Manager has ended
                cell.value = content
