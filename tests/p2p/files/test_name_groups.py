"""The entries of packed files share their files on disk."""

from __future__ import annotations

import errno

import pytest

from p2p.files import name_files, name_groups
from p2p.files.name_files import NameFiles
from p2p.messages.entries import Entry
from p2p.packs import new_pack, packed_id
from tests.p2p.power import Power


def entry(name, version=1, *, is_packed=True):
    digits = str(version) * 40
    return Entry(name=name, version=version, file=packed_id(new_pack(digits), 1) if is_packed else digits)


def fail(_):
    raise OSError(errno.EIO, "broken")


def stored(directory):
    return sorted((one.name, one.version) for one in NameFiles(str(directory)).load())


@pytest.mark.parametrize(("was_packed", "is_packed"), [(True, True), (True, False), (False, True)])
@pytest.mark.parametrize("crashes", [False, True])
def test_a_replaced_entry_does_not_outlast_its_successor(tmp_path, was_packed, is_packed, crashes):
    names = NameFiles(str(tmp_path))
    names.save_all([entry("x", is_packed=was_packed), entry("y")])
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    names.save(entry("x", 2, is_packed=is_packed))
    if crashes:
        for path, data in before.items():
            path.write_bytes(data)
        names = NameFiles(str(tmp_path))
        list(names.load())
    assert dict(stored(tmp_path)) == {"x": 2, "y": 1}
    names.remove("x")
    assert stored(tmp_path) == [("y", 1)]
    names.remove("y")
    assert not list(tmp_path.iterdir())


def test_a_group_is_not_rewritten_for_a_replaced_entry_and_goes_with_its_last_one(tmp_path):
    names = NameFiles(str(tmp_path))
    names.save_all([entry("x"), entry("y")])
    names.save(entry("x", 2))
    assert stored(tmp_path) == [("x", 1), ("x", 2), ("y", 1)]
    names.save(entry("y", 2))
    assert stored(tmp_path) == [("x", 2), ("y", 2)]


def test_a_name_is_not_forgotten_while_its_replaced_entry_cannot_be(tmp_path, monkeypatch):
    names = NameFiles(str(tmp_path))
    names.save_all([entry("x"), entry("y")])
    names.save(entry("x", 2))
    monkeypatch.setattr(name_groups, "sync", fail)
    with pytest.raises(OSError, match="broken"):
        names.remove("x")
    assert ("x", 2) in stored(tmp_path)


@pytest.mark.parametrize(("module", "call"), [(name_groups, "sync"), (name_files, "sync_directory")])
def test_a_group_is_not_acknowledged_unless_it_is_synced(tmp_path, monkeypatch, module, call):
    monkeypatch.setattr(module, call, fail)
    assert NameFiles(str(tmp_path)).save_all([entry("x"), entry("y")]).keys() == {"x", "y"}


def test_a_group_of_a_later_release_is_kept(tmp_path):
    later = name_groups.digest_of(b"\xc1\x63") + b"\xc1\x63"
    (tmp_path / "group-1.name").write_bytes(later)
    names = NameFiles(str(tmp_path))
    assert not list(names.load())
    assert names.unknown
    names.save(entry("x"))
    assert (tmp_path / "group-1.name").read_bytes() == later


def test_a_restarted_peer_writes_over_no_group(tmp_path):
    for name in "wxyz":
        NameFiles(str(tmp_path)).save(entry(name))
    assert stored(tmp_path) == [(name, 1) for name in "wxyz"]


@pytest.mark.parametrize("removed", ["", "x", "xy"])
def test_saved_and_removed_names_stay_so_after_a_power_cut(tmp_path, monkeypatch, removed):
    power = Power(monkeypatch)
    names = NameFiles(str(tmp_path))
    names.save_all([entry("x"), entry("y")])
    for name in removed:
        names.remove(name)
    power.cut(tmp_path)
    assert stored(tmp_path) == [(name, 1) for name in "xy" if name not in removed]


def test_a_group_that_could_not_be_written_holds_no_entry(tmp_path, monkeypatch):
    groups = name_groups.NameGroups(str(tmp_path))
    unsaved = entry("x")
    monkeypatch.setattr(name_groups, "sync", fail)
    with pytest.raises(OSError, match="broken"):
        groups.add([unsaved])
    assert not groups.has(unsaved)


def test_forgetting_a_whole_group_takes_one_sync_and_leaves_nothing_in_memory(tmp_path, monkeypatch):
    groups = name_groups.NameGroups(str(tmp_path))
    groups.add([entry("x"), entry("y")])
    power = Power(monkeypatch)
    groups.forget("xy")
    assert power.syncs == 1
    assert not groups._groups
