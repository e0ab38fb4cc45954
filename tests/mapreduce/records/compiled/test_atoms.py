"""The compiled core takes times, Decimals and UUIDs itself, and gives them the bytes that they always had."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest

from mapreduce.records import compiled
from mapreduce.records.values.columns import pack_column, pack_marked
from mapreduce.records.values.keeping import keep
from mapreduce.records.values.keys import Partitions
from mapreduce.records.values.kinds import built
from mapreduce.records.values.memory_sizes import weight_of
from tools.checks.core import fuzzing
from tools.checks.core.data import OwnZone

core: Any = compiled.core
needs_core = pytest.mark.skipif(core is None, reason=compiled.status)

REPEATED = datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
KEYS = [
    datetime(2026, 10, 25, 0, 30),
    datetime(2026, 10, 25, 0, 30, tzinfo=UTC),
    datetime(2026, 10, 25, 2, 30, tzinfo=timezone(timedelta(hours=2), "CEST")),
    REPEATED,
    REPEATED.replace(fold=1),
    REPEATED.replace(hour=5),
    date(2024, 2, 29),
    time(23, 59, 59, 999_999),
    timedelta(days=-1, microseconds=1),
    UUID(int=1 << 127 | 5),
]
VALUES = [*KEYS, Decimal("9.90")]


@needs_core
def test_the_core_declines_none_of_them() -> None:
    form, data = core.pack_column(VALUES)
    assert (form, data) == (2, pack_marked(VALUES))
    assert repr(core.unpack_marked(data, built)) == repr(VALUES)
    assert core.are_plain_pairs([(key, None) for key in KEYS])
    assert core.partitions(KEYS, 7, hash) is not None


@needs_core
@pytest.mark.parametrize("check", fuzzing.CHECKS)
def test_both_cores_agree_on_them(check: fuzzing.Check) -> None:
    fuzzing.compare(check, [(key, {"value": value}) for key in KEYS for value in VALUES])
    fuzzing.compare(check, [(("a", key), key) for key in KEYS * 2])


def test_a_key_goes_to_the_partition_that_it_had_in_release_0_6() -> None:
    # But for the two in a repeated hour, which now go with their instants.
    assert Partitions(1000).of(KEYS) == [712, 288, 288, 288, 983, 601, 531, 145, 421, 531]


@needs_core
def test_a_process_that_has_not_imported_their_modules_reads_them() -> None:
    form, data = pack_column(VALUES)
    program = f"from mapreduce.records.values.columns import *; print(unpack_column({form}, {data!r}))"
    assert subprocess.check_output([sys.executable, "-c", program], text=True) == f"{VALUES}\n"


@pytest.mark.parametrize("has_core", [True, False])
def test_only_a_time_with_a_zone_of_its_own_is_copied(
    has_core: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(compiled, "core", core if has_core else None)
    assert all(keep([value])[0] is value and not weight_of(value) for value in VALUES)
    assert keep([datetime(2026, 1, 1, tzinfo=OwnZone())])[0].tzinfo == timezone(timedelta(hours=1))
