"""Entries of names on disk: what is damaged goes, what cannot be read or understood stays."""

from __future__ import annotations

import builtins
import errno
from hashlib import blake2b
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from mapreduce.extensions.streaming.directories import unpack
from p2p.files.name_files import NameFiles
from p2p.messages.entries import Entry
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import copies, put

KEPT = Entry(name="x", version=1, file="a" * 40)


class LaterEntry(Entry, frozen=True, kw_only=True, array_like=True):
    """An entry of a later release, which has one field more."""

    owner: str = "me"


def write(path: Path, packed: bytes) -> None:
    path.write_bytes(blake2b(packed, digest_size=16).digest() + packed)


def make_later(path: Path, *, format_: int = 99) -> bytes:
    """Write an entry's file as a later release may have it; returns its content."""
    write(path, bytes([0xC1, format_]) + b"whatever it holds")
    return path.read_bytes()


def test_an_entry_is_loaded_as_it_was_saved_until_it_is_removed(tmp_path: Path) -> None:
    names = NameFiles(str(tmp_path))
    names.save(KEPT)
    assert list(names.load()) == [KEPT]
    names.remove("x")
    names.remove("x")
    assert list(names.load()) == []


def test_of_entries_that_are_saved_together_one_that_cannot_be_leaves_the_others(tmp_path: Path) -> None:
    names = NameFiles(str(tmp_path))
    entries = [replace(KEPT, name=f"n{number}") for number in range(20)]
    (tmp_path / f"{blake2b(b'n7', digest_size=20).hexdigest()}.name.tmp").mkdir()
    assert list(names.save_all(entries)) == ["n7"]
    assert {entry.name for entry in names.load()} == {entry.name for entry in entries} - {"n7"}


def test_a_damaged_entry_is_set_aside_and_a_half_written_one_removed(tmp_path: Path) -> None:
    names = NameFiles(str(tmp_path))
    names.save(KEPT)
    (path,) = tmp_path.iterdir()
    intact = path.read_bytes()
    path.write_bytes(intact[:-1] + b"?")
    (tmp_path / "some.name.tmp").write_bytes(b"half")
    assert list(names.load()) == []
    (aside,) = tmp_path.iterdir()
    assert names.suspects == {str(aside)}
    aside.write_bytes(intact)  # as if only the read had been wrong
    assert list(NameFiles(str(tmp_path)).load()) == [KEPT]


def test_an_entry_that_cannot_be_read_just_now_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    heard: list[str] = []
    names = NameFiles(str(tmp_path), log=heard.append)
    names.save(KEPT)

    def refuse(*_: object) -> None:
        raise OSError(errno.EMFILE, "Too many open files")

    with monkeypatch.context() as starved:
        starved.setattr(builtins, "open", refuse)
        assert list(names.load()) == []
    # Else the blocks of its file would be dropped, as those of a file without a name.
    assert names.unknown == set(map(str, tmp_path.iterdir()))
    assert "it cannot be read (Too many open files); left as it is" in heard[0]
    names.save(replace(KEPT, version=KEPT.version + 1))
    assert KEPT in list(NameFiles(str(tmp_path)).load())


def test_the_entries_of_the_first_release_are_read(tmp_path: Path) -> None:
    unpack(str(Path(__file__).parents[2] / "stored" / "0.1.0" / "peers.tar.gz"), str(tmp_path))
    heard: list[str] = []
    found = list(NameFiles(str(tmp_path / "peer-0" / "names"), heard.append).load())
    assert {entry.name for entry in found if entry.is_removal} == {"gone.txt"}
    assert len(found) == 7
    assert heard == []


@pytest.mark.parametrize("has_mark", [True, False])
def test_an_entry_with_a_further_field_is_read_without_it(tmp_path: Path, has_mark: bool) -> None:
    names = NameFiles(str(tmp_path))
    names.save(KEPT)
    (path,) = tmp_path.iterdir()
    later = LaterEntry(name="x", version=1, file="a" * 40)
    write(path, bytes([0xC1, 1]) * has_mark + msgspec.msgpack.encode(later))
    assert list(names.load()) == [KEPT]


def test_an_entry_that_is_not_understood_is_named_and_never_written_over_or_removed(tmp_path: Path) -> None:
    heard: list[str] = []
    names = NameFiles(str(tmp_path), heard.append)
    names.save(KEPT)
    (path,) = tmp_path.iterdir()
    later = make_later(path)
    assert list(names.load()) == []
    assert len(heard) == 1
    assert heard[0].startswith(
        f"{path}: a name's entry has format 99, and this release reads formats up to 2"
    )
    for entry in (KEPT, replace(KEPT, version=2)):
        names.save(entry)
        assert list(NameFiles(str(tmp_path)).load()) == [entry]
    assert path.read_bytes() == later
    names.remove("x")
    assert [one.read_bytes() for one in tmp_path.iterdir()] == [later]


def test_a_release_that_understands_both_entries_of_a_name_finds_them_and_keeps_one(tmp_path: Path) -> None:
    names = NameFiles(str(tmp_path))
    names.save(KEPT)
    (path,) = tmp_path.iterdir()
    kept = path.read_bytes()
    make_later(path)
    assert list(names.load()) == []
    newer = replace(KEPT, version=2)
    names.save(newer)
    path.write_bytes(kept)
    names = NameFiles(str(tmp_path))
    assert sorted(entry.version for entry in names.load()) == [1, 2]
    names.save(replace(KEPT, version=3))
    assert list(tmp_path.iterdir()) == [path]


def test_blocks_stay_while_a_name_is_not_understood(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.files.block_replicator.UNNAMED_S", 20.0)
    swarm = MemorySwarm(tmp_path)
    swarm.start("a")
    put(swarm, "x", b"content", replicas=1)
    swarm.crash("a")
    (path,) = (tmp_path / "a" / "names").glob("*.name")
    make_later(path)
    again = swarm.add("a")
    swarm.run(60)
    assert again.engine.parts.ring_files.catalogue.get("x") is None
    assert copies(swarm, 1) == [1]
    swarm.close()
