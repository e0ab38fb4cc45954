"""What an executor on a ring gives to its carriers."""

from __future__ import annotations

from contextlib import closing
from typing import Any
from unittest.mock import MagicMock

import pytest

from mapreduce import Step, identity
from mapreduce.interfaces.sessions.session import session
from p2p.client.contact import Addresses, Contact
from p2p.extensions.calls.client import ring_sites


def test_only_the_same_program_gets_the_parameters_of_the_last_carrier(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    inherited: list[object] = []

    def submit_job(*_: object, draft: Any) -> MagicMock:
        inherited.append(draft.params)
        draft.params = "packed"
        return MagicMock()

    monkeypatch.setattr(ring_sites, "submit_job", submit_job)
    monkeypatch.setattr(ring_sites, "_StoppableClient", MagicMock())
    first, other = (MagicMock(step=Step(mapper=identity)) for _ in range(2))
    peers = Addresses.of([], Contact())
    with closing(
        ring_sites.Courier(MagicMock(), peers, session("local"), MagicMock(), MagicMock())
    ) as errands:
        for program in (first, first, other):
            errands.submit(program).result()
    assert inherited == [None, "packed", None]


def test_a_carrier_has_none_of_the_limits_of_its_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ring_sites, "submit_job", submit_job := MagicMock())
    monkeypatch.setattr(ring_sites, "_StoppableClient", MagicMock())
    limited = session("local", max_runtime_s=5, resubmit=False)
    peers = Addresses.of([], Contact())
    with closing(ring_sites.Courier(MagicMock(), peers, limited, MagicMock(), MagicMock())) as errands:
        errands.submit(MagicMock(step=Step(mapper=identity))).result()
    options = submit_job.call_args.args[3]
    assert (options["max_runtime_s"], options["resubmit"]) == (None, True)
