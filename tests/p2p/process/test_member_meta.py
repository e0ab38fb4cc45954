"""A peer with every option and every complaint still has a record that all releases can decode.

`Member.meta` takes 16 keys, and a peer drops each message that holds a record with more.
"""

from __future__ import annotations

import re
from collections import defaultdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest
from msgspec import ValidationError, msgpack
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.closed_ports import CLOSED, SLOW, UNREACHED
from mapreduce.engines.ring.replicas.environment_rules import LACKS_META
from mapreduce.engines.ring.replicas.link_shares import LINK
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
from membership.view import Member
from p2p.files.service import OwnMarks
from p2p.messages.keys import DISK_META, GIVEN_UP_META, NAMES_META
from p2p.process import runner

ROOT = Path(runner.__file__).parents[2]
# The keys that each module sets while the peer runs. Those of one tuple share a place.
SET_LATER = {
    "p2p/core/context.py": [],
    "p2p/core/data_ports.py": [(CLOSED, UNREACHED, SLOW, LINK)],
    "p2p/core/registers.py": [(DISK_META,)],
    "p2p/files/service.py": [(NAMES_META, FULL), (FAILING, FULL), (DRAINING,)],  # two of those three
    "p2p/jobs/submitting/packages.py": [(LACKS_META,)],
    "p2p/jobs/recovery/pairs.py": [(GIVEN_UP_META,)],
    "p2p/peer/draining.py": [],
}


class AllOptions(SimpleNamespace):
    """A configuration in which also the options that are added later are on."""

    def __getattr__(self, name: str) -> int:
        return 1


def fullest() -> Member:
    some: Any = AllOptions
    config = some(resources=some(amounts={"gpu": 1}), zone="", join=(), is_unnamed=False)
    with mock.patch.object(runner, "Swim", some):
        me = runner._swim(config, some(id="a"), some(address="a:1", bulk_address="a:2"), (), "disk").me
    later = {keys[0]: "1" for groups in SET_LATER.values() for keys in groups}
    return replace(me, meta=tuple(sorted({**dict(me.meta), **later}.items())))


def test_the_fullest_record_is_within_the_limit() -> None:
    member = fullest()
    assert msgpack.decode(msgpack.encode(member), type=Member) == member
    too_full = replace(member, meta=tuple((str(key), "") for key in range(17)))
    with pytest.raises(ValidationError):
        msgpack.decode(msgpack.encode(too_full), type=Member)


@pytest.mark.parametrize(
    ("disk", "names", "expected"),
    [
        ((FULL, FAILING), "lost", {FAILING, NAMES_META}),
        ((FULL, FAILING), "", {FULL, FAILING}),
        ((FULL,), "lost", {FULL, NAMES_META}),
    ],
)
def test_a_disk_and_its_names_take_two_keys(disk: tuple[str, ...], names: str, expected: set[str]) -> None:
    said = {}
    swim = SimpleNamespace(me=SimpleNamespace(meta=()), stopped=False)
    files: Any = SimpleNamespace(
        _context=SimpleNamespace(swim=swim, set_own_meta=lambda meta, _now: said.update(meta)),
        _disk_marks=lambda _now: dict.fromkeys(disk, "1"),
        _lost_names=SimpleNamespace(mark=names),
        _is_draining=False,
    )
    OwnMarks.update(files, 0.0)
    assert said.keys() == expected


@pytest.mark.slow
def test_the_fullest_record_has_the_keys_of_all_modules() -> None:
    setting, declared = set(), defaultdict(list)
    for path in (
        path for package in ("membership", "mapreduce", "p2p") for path in ROOT.glob(f"{package}/**/*.py")
    ):
        text, name = path.read_text(), path.relative_to(ROOT).as_posix()
        if ".set_own_meta(" in text or ".update_self(" in text:
            setting.add(name)
        for key in re.findall(r'_META(?:: Final)? = "(.*?)"', text):
            declared[key].append(name)
    assert setting == SET_LATER.keys()
    assert {key: declared[key] for key in declared.keys() - dict(fullest().meta).keys()} == {}
