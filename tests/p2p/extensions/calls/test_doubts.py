"""Which outcomes get another try on another peer."""

from __future__ import annotations

import pickle
from typing import Any

import pytest

from mapreduce.extensions.calls import call_mapper
from mapreduce.extensions.calls.call_mapper import BROKEN, NOT_LOADED, OUT_OF_MEMORY, RAISED, Outcome
from mapreduce.extensions.calls.direct.sites import Ended, Outcomes
from p2p.extensions.calls.client.batches import with_doubt


def ending(kind: int, *limits_mib: int, error: str = "OSError: no mount") -> Any:
    """Return the last event of a batch on site 0, whose fifth outcome is of this kind."""
    value = pickle.dumps((b"", f"Traceback\n{error}\n"))
    outcomes = [Outcome(RAISED, value, b"", 0.0), Outcome(kind, value, b"", 0.0)]
    limits_bytes = {site: limit << 20 for site, limit in enumerate(limits_mib)}
    return with_doubt([Outcomes(7, 3, outcomes), Ended(7)], 0, "m2", limits_bytes)[-1]


def test_the_reason_gives_our_own_errors_without_their_class() -> None:
    doubt = ending(NOT_LOADED, 256, 256, error="mapreduce.errors.ShareFailed: the call got '/data'")
    assert doubt.reason == "loading it failed on peer m2: the call got '/data'"


def test_a_memory_error_moves_only_to_peers_with_more_memory() -> None:
    doubt = ending(OUT_OF_MEMORY, 256, 128, 256, 1024)
    assert (doubt.index, doubt.no_better) == (4, {0, 1, 2})
    assert "m2, whose limit is 256" in doubt.reason


def test_a_memory_error_on_the_largest_peer_is_a_result_like_any_exception() -> None:
    assert ending(OUT_OF_MEMORY, 256, 256, 128) == ending(RAISED, 256, 1024) == Ended(7)


@pytest.mark.parametrize("kind", [BROKEN, NOT_LOADED])
def test_a_call_that_has_not_begun_moves_to_any_other_peer(kind: int) -> None:
    assert ending(kind, 256, 128).reason.endswith("on peer m2: OSError: no mount")
    assert ending(kind, 256) == Ended(7)


@pytest.mark.parametrize(
    ("code", "moves"),
    [
        ("import no_such_module", True),
        ("raise OSError('libq.so: cannot open shared object file')", True),
        ("import errno, os; raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))", True),
        ("import errno, os; raise OSError(errno.EROFS, os.strerror(errno.EROFS))", True),
        ("import errno, os; raise OSError(errno.ESTALE, os.strerror(errno.ESTALE))", True),
        ("import errno, os; raise OSError(errno.EIO, os.strerror(errno.EIO))", True),
        ("import errno, os; raise OSError(errno.ENOEXEC, os.strerror(errno.ENOEXEC), 'calc')", True),
        ("raise OSError(86, 'Bad CPU type in executable', 'calc')", True),
        ("raise OSError(107, 'Transport endpoint is not connected', '/mnt/scans')", True),
        ("raise FileNotFoundError(2, 'No usable temporary directory found in []')", True),
        ("open('/no/such/file')", False),
        ("from os import no_such_name", False),
        ("raise ValueError('bad line: No space left on device')", False),
    ],
)
def test_an_exception_moves_its_call_only_if_it_speaks_of_the_machine(
    code: str, moves: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(call_mapper, "is_elsewhere", lambda: True)
    pickles = b"".join(map(pickle.dumps, [(2, ()), exec, code, {}]))
    outcome = call_mapper._run((pickles,), bytes)
    assert outcome.has_begun
    assert (ending(outcome.kind, 256, 256) != Ended(7)) == moves
