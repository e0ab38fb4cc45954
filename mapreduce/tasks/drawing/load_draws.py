"""Tells whether a call that loads a library's object has used random numbers in a way that counts as state.

==========================================  =========================  =======================================
the call that loads                         the next calls             because
==========================================  =========================  =======================================
draws from a generator                      draw nothing from it       the object may differ between workers,
                                                                       as a random projection does
seeds a global generator                    draw from it, unseeded     all workers would draw the same numbers
==========================================  =========================  =======================================

If the task ends before the next call, the first line is assumed. A pretrained model draws its weights from
PyTorch before it reads them, so those draws do not count in a call that reads a file. Nor do draws from the
unseeded `random`, by which libraries pause and make names.

Shell: looks at the generators of this process.
"""

from __future__ import annotations

from collections.abc import Collection
from random import Random
from typing import Any

from mapreduce.tasks.drawing.generator_states import is_of_torch, state_of
from mapreduce.tasks.drawing.global_generators import SeedMarks, global_generators


class LoadDraws:
    """Follows the module's table, from now to the end of an attempt.

    Args:
        given: It has the state of each generator that the attempt has seeded.
    """

    def __init__(self, given: dict[Any, bytes]) -> None:
        self._own = set(given)
        self._marks = self._new_marks()
        self._states = {one: state_of(one) for one in global_generators() if not isinstance(one, Random)}
        self._states |= given
        self._drawn: Collection[Any] = ()  # by the last load
        self._seeded: Collection[Any] = ()

    def note_load(self, *, has_read_file: bool) -> bool:
        """The latest calls have loaded an object. Return whether the next ones must tell if that is state."""
        self._seeded = self._marks.seeded()
        self._marks = self._new_marks()
        earlier = self._states
        self._states = {one: state_of(one) for one in (*earlier, *self._seeded)}
        changed = (one for one in earlier if earlier[one] != self._states[one] and one not in self._seeded)
        self._drawn = [one for one in changed if not (has_read_file and is_of_torch(one))]
        return bool(self._drawn or self._seeded)

    def is_state(self) -> bool:
        """Judge the last load, after further calls or at the end of the task."""
        seeded_again = self._marks.seeded()
        if any(self._is_untouched(one) for one in self._drawn):
            return True
        return any(not self._is_untouched(one) and one not in seeded_again for one in self._seeded)

    def _is_untouched(self, generator: Any) -> bool:
        return state_of(generator) == self._states[generator]

    def _new_marks(self) -> SeedMarks:
        """A mark would change the next `gauss` of a seeded `Random`."""
        for generator in global_generators():
            if isinstance(generator, Random) and generator not in self._own and not generator.getstate()[-1]:
                generator.gauss()  # the number that it keeps is a mark which can stay
        return SeedMarks([one for one in self._own if isinstance(one, Random)])
