"""An output is one entry: its parts are listed, replaced and lost together."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from mapreduce.packing.specs.spec import RingOutput
from p2p.bounds import MAX_NAME_CHARS
from p2p.files import history, outputs
from p2p.files.catalogue import REMOVAL_KEPT_S, Catalogue
from p2p.files.name_files import NameFiles
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.entries import Entry, OutputPart, OutputParts
from p2p.reasons import FileReason
from tests.p2p.files.test_voting import ask, cut_off, listed, name, read, remove, start, stop
from tests.p2p.memory_swarm import MemorySwarm
from tests.p2p.ring_puts import entry_of

JOB = "c" * 32


def output(
    digit: str, parts: int, *, follows: int = 0, hides: tuple[str, ...] = (), at: str = "out"
) -> Entry:
    """Return an output of empty files whose ids begin with `digit`."""
    files = [
        OutputPart(name=f"part-{part:05d}", file=bytes.fromhex(f"{digit}{part:039x}"))
        for part in range(parts)
    ]
    return outputs.output_entry(at, digit * 40, OutputParts(parts=tuple(files), hides=hides), follows=follows)


def plain(called: str) -> Entry:
    return entry_of(called, b"", "f" * 40, 1)


def publish(ring: MemorySwarm, at: str, entry: Entry) -> str:
    return str(
        ask(ring, at, f.NameFile(number=1, entry=entry, replaces=True, patience_s=2.0, is_raw=True)).reason
    )


def version(ring: MemorySwarm, at: str) -> int:
    return int(ask(ring, at, f.AskFile(number=1, name="out", patience_s=2.0, is_raw=True)).entry.version)


def test_parts_are_listed_in_order_among_plain_files_from_any_name_on() -> None:
    catalogue = Catalogue([plain("out.txt"), plain("out/notes"), plain("out0"), output("a", 2)])
    names = ["out.txt", "out/notes", "out/part-00000", "out/part-00001", "out0"]
    for at, after in enumerate(["", *names]):
        assert [one.name for one in catalogue.files("", after)] == names[at:]
    assert [one.name for one in catalogue.files("out/pa")] == names[2:4]
    assert catalogue.file("out") is None


def test_an_output_owns_the_parts_in_its_folders() -> None:
    name = "out/day=1/part-00000"
    table = outputs.with_folder(
        output("a", 0), "out/day=1", [OutputPart(name="part-00000", file=bytes(20))], JOB
    )
    catalogue = Catalogue([table, plain(name), output("b", 1, at="out/day=1")])
    assert list(catalogue.files()) == [catalogue.file(name)] == outputs.files_of(table)
    assert catalogue.is_folder_of_output("out/day=1")
    assert not catalogue.is_folder_of_output("out/day=10")
    assert [one.name for one in outputs.files_of(outputs.amended(table, plain(name)))] == [name]


def test_an_output_hides_the_parts_of_a_plain_output() -> None:
    catalogue = Catalogue([plain("out/part-00003"), plain("out/apple"), output("a", 1, hides=("apple",))])
    assert [one.name for one in catalogue.files()] == ["out/part-00000"]
    assert catalogue.file("out/part-00003") is catalogue.file("out/apple") is None


def test_the_blocks_of_a_replaced_output_lose_their_names() -> None:
    catalogue = Catalogue([output("a", 2)])
    assert catalogue.of_file(f"a{1:039x}") is not None
    catalogue.learn(output("b", 1, follows=1))
    assert catalogue.of_file(f"a{1:039x}") is None
    assert catalogue.of_file(f"b{0:039x}") is not None


def test_the_parts_of_a_loser_with_a_long_name_still_have_valid_names() -> None:
    loser = history.renamed(output("a", 1, at="x" * (MAX_NAME_CHARS - 11)))
    assert len(outputs.files_of(loser)[0].name) == MAX_NAME_CHARS


def test_one_entry_lists_the_most_parts_that_a_job_can_have() -> None:
    part = OutputPart(name="part-16383.zst", file=bytes(20), size_bytes=1 << 20, digests=bytes(16))
    assert not outputs.is_too_large(OutputParts(parts=(part,) * 16_384))
    assert outputs.is_too_large(OutputParts(parts=(replace(part, name="x" * 200),) * 10_000))


def test_the_entries_of_an_output_and_of_a_file_are_stored(tmp_path: Path) -> None:
    entries = [output("a", 2), plain("x")]
    NameFiles(str(tmp_path)).save_all(entries)
    assert sorted(NameFiles(str(tmp_path)).load(), key=lambda one: one.name) == entries


@pytest.mark.parametrize(
    ("version", "as_of_s", "job", "is_due"),
    [(5, 99.0, "", True), (6, 9.0, "", True), (6, 10.0, "", False), (6, 9.0, JOB, False)],
    ids=["unchanged, whatever the clocks say", "changed before the end", "changed since", "written"],
)
def test_a_job_s_output_is_due_until_something_as_late_is_there(
    version: int, as_of_s: float, job: str, is_due: bool
) -> None:
    known = outputs.output_entry(
        "out", "a" * 40, OutputParts(parts=(), job=job), follows=version, as_of_s=as_of_s
    )
    assert outputs.is_due(RingOutput(name="out", follows=5), JOB, 10.0, known) == is_due


def test_the_output_of_an_expired_job_with_the_same_id_is_not_taken_for_a_new_one_s() -> None:
    old = outputs.output_entry("out", "a" * 40, OutputParts(parts=(), job=JOB), follows=5, as_of_s=10.0)
    wanted = RingOutput(name="out", follows=5)
    assert outputs.is_due(wanted, JOB, 700.0, old)
    assert not outputs.is_written(None, JOB, 700.0, old)
    assert not outputs.is_due(wanted, JOB, 10.0, old)  # a repeated submission of the old job


def test_a_publisher_that_has_stalled_changes_nothing(ring: MemorySwarm) -> None:
    start(ring, "abc")
    assert publish(ring, "a", output("b", 1)) == publish(ring, "b", output("b", 1)) == ""
    assert publish(ring, "c", output("a", 2)) == FileReason.EXISTS
    seen = version(ring, "a")
    assert remove(ring, "a", "d", "out/part-00000") == ""
    assert publish(ring, "c", output("a", 2, follows=seen)) == FileReason.EXISTS
    assert listed(ring, "b") == []


def test_the_time_of_a_name_never_falls(ring: MemorySwarm) -> None:
    start(ring, "a")
    publish(ring, "a", replace(output("a", 1), as_of_s=4e9))
    remove(ring, "a", "d", "out/part-00000")
    assert ask(ring, "a", f.AskFile(number=1, name="out", is_raw=True)).entry.as_of_s == 4e9


def test_an_output_that_is_published_late_has_a_version_below_later_changes(ring: MemorySwarm) -> None:
    start(ring, "a")
    publish(ring, "a", replace(output("a", 1), as_of_s=0.5))
    assert version(ring, "a") == 501  # any change since then is higher, also on the other side of a cut


def test_single_parts_are_put_and_removed_once(ring: MemorySwarm) -> None:
    start(ring, "abc")
    publish(ring, "a", output("a", 3))
    assert name(ring, "b", "e", "out/part-00001", replaces=False) == FileReason.EXISTS
    assert name(ring, "b", "e", "out/part-00001") == remove(ring, "c", "d", "out/part-00002") == ""
    assert name(ring, "a", "f", "out/part-00001") == ""
    assert name(ring, "b", "e", "out/part-00001") == remove(ring, "c", "d", "out/part-00002") == ""  # repeats
    assert [read(ring, "a", f"out/part-0000{part}") for part in range(3)] == ["a", "f", ""]


def test_a_peer_that_has_missed_an_output_does_not_serve_the_old_parts(ring: MemorySwarm) -> None:
    start(ring, "abc")
    publish(ring, "a", output("a", 1))
    later = output("b", 1, follows=version(ring, "a") + 1)
    for node in "ab":
        ring.nodes[node].engine.parts.ring_files.catalogue.learn(later)
    assert read(ring, "c", "out/part-00000") == "b"


def test_an_entry_that_has_lost_its_list_is_not_stored(ring: MemorySwarm) -> None:
    start(ring, "ab")
    files = ring.nodes["a"].engine.parts.ring_files
    files.on_peer(u.KeepName(number=-1, entry=replace(output("a", 1), output=None)), "b", ring.now)
    ring.run(1)
    assert files.catalogue.known("out") is None


@pytest.mark.slow
def test_a_file_that_was_put_across_a_cut_under_the_name_of_a_part_is_kept_as_a_conflict(
    ring: MemorySwarm,
) -> None:
    start(ring, "ab")
    cut_off(ring, "b")
    ring.run(20)
    assert publish(ring, "a", output("a", 1)) == name(ring, "b", "e", "out/part-00001") == ""
    ring.network.mend()
    ring.run(20)
    kept = f"{history.CONFLICTS}{'e' * 12}/out/part-00001"
    assert listed(ring, "a") == listed(ring, "b") == [kept, "out/part-00000"]
    assert remove(ring, "a", "d", "out/part-00000") == remove(ring, "a", "c", kept) == ""
    ring.run(20)
    assert listed(ring, "b") == []


def test_a_hidden_file_is_no_conflict_if_the_output_has_replaced_it_or_has_its_bytes() -> None:
    hidden, out = entry_of("out/part-00000", b"x", "f" * 40, 1), output("a", 1)
    (part,) = outputs.files_of(out)
    assert history.eviction(hidden, out, part, 1.0) is not None
    assert history.eviction(plain(hidden.name), out, part, 1.0) is None
    knowing = replace(out, output=replace(out.output, replaced=history.marks_of([hidden.file])))
    assert history.eviction(hidden, outputs.amended(knowing, plain("out/part-00001")), part, 1.0) is None


def test_an_output_still_hides_what_it_has_replaced_after_one_of_its_parts_was_put() -> None:
    changed = outputs.amended(output("a", 1, hides=("apple",)), plain("out/part-00000"))
    assert Catalogue([plain("out/apple"), changed]).file("out/apple") is None


def test_outputs_whose_parts_differ_only_in_their_bytes_are_in_conflict() -> None:
    def written(digit: str, data: bytes) -> Entry:
        part = outputs.part_of(entry_of("x", data, digit * 40, 1), "part-00000")
        entry = outputs.output_entry("out", digit * 40, OutputParts(parts=(part,)), follows=0)
        return replace(entry, has_whole_history=True)

    assert history.are_in_conflict(written("b", b"one"), written("a", b"two"))
    assert not history.are_in_conflict(written("b", b"one"), written("a", b"one"))


def own(digit: str, wanted: RingOutput) -> Entry:
    """Return a publication of the job's own output."""
    entry = output(digit, 1, follows=wanted.follows)
    return replace(entry, output=replace(entry.output, job=JOB, promise=outputs.promise_of(wanted, JOB)))


def test_an_output_that_was_changed_is_not_due_for_a_later_end_of_its_job() -> None:
    wanted = RingOutput(name="out", follows=5)
    earlier, _ = history.after(own("a", wanted), "b" * 40)
    change = replace(output("b", 1, follows=7), as_of_s=10.0, earlier=earlier)
    assert not outputs.is_due(wanted, JOB, 20.0, change)
    assert outputs.is_due(wanted, "d" * 32, 20.0, change)
    assert outputs.is_due(RingOutput(name="out", follows=7), JOB, 20.0, change)  # its id is used again


@pytest.mark.parametrize(("change", "left"), [(name, "e"), (remove, "")])
def test_a_change_to_an_output_outlasts_its_later_publication_across_a_cut(
    ring: MemorySwarm, change: Callable[..., str], left: str
) -> None:
    start(ring, "ab")
    cut_off(ring, "b")
    ring.run(20)
    assert publish(ring, "a", own("a", RingOutput(name="out"))) == ""
    assert change(ring, "a", "e", "out/part-00000") == ""
    ring.run(5)
    assert publish(ring, "b", own("b", RingOutput(name="out"))) == ""
    ring.network.mend()
    ring.run(20)
    assert read(ring, "a", "out/part-00000") == read(ring, "b", "out/part-00000") == left


def test_a_removal_of_plain_parts_that_loses_to_an_output_is_logged(ring: MemorySwarm) -> None:
    warnings: list[str] = []
    start(ring, "ab")
    ring.nodes["b"].engine.parts.context.warn = warnings.append
    assert name(ring, "a", "e", "out/part-00000") == ""
    cut_off(ring, "b")
    ring.run(20)
    knowing = output("a", 1)
    knowing = replace(knowing, output=replace(knowing.output, replaced=history.marks_of(["e" * 40])))
    assert publish(ring, "a", knowing) == remove(ring, "b", "d", "out/part-00000") == ""
    ring.network.mend()
    ring.run(20)
    assert sum("overrides the removal" in text for text in warnings) == 1


def missed(ring: MemorySwarm, at: str) -> str:
    one = ask(ring, at, f.AskFile(number=1, name="x", patience_s=2.0)).absent
    assert one == ask(ring, at, f.AskFiles(number=1, prefix="", after="", patience_s=2.0)).absent
    return one.node if one else ""


def test_a_peer_that_goes_on_alone_names_the_other_until_that_is_given_up(ring: MemorySwarm) -> None:
    start(ring, "ab")
    assert missed(ring, "a") == ""
    cut_off(ring, "b")
    assert missed(ring, "a") == "b"
    ring.run(40)
    assert (missed(ring, "a"), missed(ring, "b")) == ("b", "a")
    assert ring.nodes["a"].engine.parts.ring_files.confirming.forget_absent(ring.now) == ["b"]
    assert missed(ring, "a") == ""


def test_a_peer_that_has_left_is_not_missed(ring: MemorySwarm) -> None:
    start(ring, "ab")
    stop(ring, "b")
    ring.run(5)
    assert missed(ring, "a") == ""


def test_nothing_is_due_once_a_removal_may_be_forgotten() -> None:
    assert outputs.DUE_FOR_S + outputs.SKEW_S < REMOVAL_KEPT_S


def test_an_output_owns_its_success_marker() -> None:
    assert Catalogue([plain("out/_SUCCESS"), output("a", 1)]).file("out/_SUCCESS") is None


def test_an_amended_output_follows_the_old_one_and_is_no_longer_its_jobs() -> None:
    changed = outputs.amended(own("a", RingOutput(name="out", follows=5)), plain("out/part-00001"))
    assert (changed.version, changed.output.job, changed.output.promise) == (5, "", "")
    assert [one.name for one in outputs.new_files(changed)] == ["out/part-00001"]
    assert len(list(outputs.new_files(output("a", 3)))) == 3
    assert changed.file != outputs.amendment_id(plain("out/part-00002"))


@pytest.mark.parametrize(("version", "as_of_s"), [(6, 0.0), (5, 100 - outputs.SKEW_S)])
def test_a_jobs_output_is_recognised_although_clocks_differ(version: int, as_of_s: float) -> None:
    wanted = RingOutput(name="out", follows=5)
    known = replace(own("a", wanted), version=version, as_of_s=as_of_s)
    assert outputs.is_written(wanted, JOB, 100.0, known)
    assert not outputs.is_written(wanted, "d" * 32, 100.0, known)
