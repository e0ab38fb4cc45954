"""The client chooses a job's id: to submit it again finds the job, whoever has died in between."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.effects import FetchPlan
from mapreduce.packing.specs.bundling import assembled
from mapreduce.packing.specs.options import with_defaults
from mapreduce.packing.specs.spec import (
    InputFile,
    InputSplit,
    JobCode,
    JobEnvironment,
    JobPlan,
    JobSpec,
    Reuse,
    StepPlan,
)
from mapreduce.packing.user_code import finding
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.inherited.preamble import with_setup
from p2p.client.local_swarm import LocalSwarm
from p2p.client.sending.submission import submit_job
from p2p.client.sending.submit_client import SubmissionRefused
from p2p.client.swarm import Swarm
from p2p.jobs.submitting.vetting import RESERVED_S
from p2p.messages import jobs as q
from p2p.messages.inquiries import Vet, Vetted
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.specs import are_alike, pack_spec, spec_digest
from p2p.reasons import SubmitReason
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.peer.test_peer_engine import Talking

ID = "c0ffee" + 26 * "0"


@pytest.mark.slow
def test_the_same_job_with_the_same_id_runs_once_though_the_peer_that_took_it_dies(tmp_path: Path) -> None:
    words, others = tmp_path / "words.txt", tmp_path / "others.txt"
    words.write_text("to be or not to be\n")
    others.write_text("that is the question\n")
    job, code, _ = finding.load("wordcount", {})
    with LocalSwarm(3, slots=1) as local:
        taker, another = (Swarm(address, keys=local.keys_directory) for address in local.peers[:2])
        first = taker.submit(job, str(words), code=code, job_id=ID)
        again = another.submit(job, str(words), code=code, job_id=ID)
        assert (first.id, again.id) == (ID, ID)
        assert len(first.status().members) == 3  # a new swarm is one ring at once
        with pytest.raises(SubmissionRefused, match=f"not submitted: another job has the id {ID}"):
            another.submit(job, str(others), code=code, job_id=ID)
        local.kill(local.peers[0])
        last = another.submit(job, str(words), code=code, job_id=ID)
        assert dict(last.result(60.0)) == {"to": 2, "be": 2, "or": 1, "not": 1}
        assert [row.job for row in another.jobs()] == [ID]


def spec_of(path: str, name: str) -> JobSpec:
    file = InputFile(path=path, name=name, size_bytes=7)
    split = InputSplit(path=path, name=name, size_bytes=7, key=f"{path}:0", files=(file, file))
    plan = JobPlan(name="job", steps=(StepPlan(name="main", splits=(split,)),), split_bytes=1, python="3.11")
    return JobSpec(plan=plan, code=JobCode(job=b"", files={}, file=None, digest=""))


def test_a_job_is_the_same_when_its_inputs_were_put_on_the_ring_meanwhile() -> None:
    in_place, on_ring = spec_of("/data/a.txt", "a.txt"), spec_of("ring://ab/1/7/a.txt", "a.txt")
    assert are_alike(in_place, on_ring)
    assert not are_alike(in_place, spec_of("/data/b.txt", "b.txt"))
    assert not are_alike(in_place, replace(on_ring, plan=replace(on_ring.plan, priority=1)))


def test_jobs_that_keep_steps_differ_by_their_inputs_but_not_by_what_they_reuse() -> None:
    def keeping(name: str, digest: str, input_bytes: int = 7) -> JobSpec:
        spec, reuse = spec_of(name, name), Reuse(input_bytes=input_bytes)
        return replace(spec, plan=replace(spec.plan, reuse=reuse, input_contents=digest))

    first, reused = keeping("a", "of a"), ""  # the split of a reused task is blank
    assert are_alike(first, keeping(reused, "of a"))
    assert not are_alike(first, keeping("b", "of b"))
    assert not are_alike(first, keeping(reused, "of b"))
    assert not are_alike(first, keeping(reused, "of a", input_bytes=8))


@pytest.mark.parametrize(("held", "is_alike"), [("aa", True), ("bb", False), ("", False)])
def test_a_job_is_the_same_only_if_its_inputs_are_known_to_be_equal(held: str, is_alike: bool) -> None:
    spec = spec_of("a", "a")
    first = replace(spec, plan=replace(spec.plan, input_contents=held))
    again = replace(spec, plan=replace(spec.plan, input_contents="aa", runs_once=True))
    assert are_alike(first, again) == is_alike


def test_a_job_is_the_same_from_another_directory() -> None:
    spec = spec_of("a", "a")
    environment = replace(spec.code.environment, places=(("helpers", "/other/src"),))
    assert are_alike(spec, replace(spec, code=replace(spec.code, root="/other", environment=environment)))


def test_a_job_is_the_same_under_other_arguments(monkeypatch: pytest.MonkeyPatch) -> None:
    def spec_with(pickled: bytes) -> JobSpec:
        return replace(spec_of("a", "a"), code=assembled(Code(job=pickled), {}, JobEnvironment()))

    first = spec_with(with_setup(b"job"))
    monkeypatch.setattr("sys.argv", ["count.py", "--retry", ID])
    assert are_alike(first, spec_with(with_setup(b"job")))
    assert are_alike(first, spec_with(b"job"))
    assert not are_alike(first, spec_with(with_setup(b"another job")))
    assert not are_alike(first, spec_with(first.code.job[:7]))


def spec_of_items(items: bytes, *, reused: int = 0, out_format: str = "") -> JobSpec:
    """Each byte is the input of a task, and the first tasks are reused."""
    splits = [InputSplit(path="", name="", key="")] * reused
    for at, task in enumerate(range(reused, len(items))):
        splits.append(InputSplit(path="items:", name=f"{task}", key="", start=at, end=at + 1, size_bytes=1))
    spec, steps = spec_of("", ""), (StepPlan(name="main", map_only=True, splits=tuple(splits)),)
    plan = replace(spec.plan, steps=steps, reuse=Reuse(input_bytes=len(items)), out_format=out_format)
    return replace(spec, plan=plan, items=items[reused:])


@pytest.mark.parametrize("reused", [1, 2])
def test_a_job_is_the_same_without_the_items_of_reused_tasks(reused: int) -> None:
    assert are_alike(spec_of_items(b"ab"), spec_of_items(b"ab", reused=reused))


def test_jobs_that_keep_steps_differ_by_their_items_and_output_format() -> None:
    assert not are_alike(spec_of_items(b"ab"), spec_of_items(b"ac"))
    assert not are_alike(spec_of_items(b"ab"), spec_of_items(b"ab", out_format="jsonl"))


@pytest.fixture
def peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Talking]:
    made = Talking(tmp_path)
    monkeypatch.setattr(
        made.engine.parts.vetting, "look_at", lambda job, now: made.engine.parts.vetting.answer(job)
    )
    yield made
    made.engine.close()


def vet(peer: Talking, name: str, nonce: str) -> SubmitReason:
    packed = pack_spec(spec_of(f"/{name}", name))
    peer.hear(Vet(number=1, job=ID, spec_digest=spec_digest(packed), spec=packed, nonce=nonce), "b")
    return [say.message for say in peer.said if isinstance(say.message, Vetted)][-1].reason


def test_an_id_is_reserved_for_one_submission_for_a_while(peer: Talking) -> None:
    assert vet(peer, "first", "aa") is SubmitReason.NONE
    assert vet(peer, "second", "bb") is SubmitReason.BUSY
    assert vet(peer, "first-on-the-ring", "aa") is SubmitReason.NONE
    peer.advance(RESERVED_S + 1)
    assert vet(peer, "second", "bb") is SubmitReason.NONE


def test_a_worker_does_not_run_the_spec_that_lost_the_id(peer: Talking) -> None:
    vet(peer, "loser", "aa")
    assert peer.engine.parts.table.plan(ID) is not None
    peer.engine.parts.queue.perform([FetchPlan(job=ID, spec_digest="ab" * 32, sources=())])
    peer.advance(1.0)
    assert peer.engine.parts.table.plan(ID) is None


@pytest.mark.parametrize("may_exist", [False, True])
def test_uploaded_inputs_stay_after_ctrl_c_only_if_the_job_may_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, may_exist: bool
) -> None:
    uploaded = []
    ring = SimpleNamespace(
        bring=uploaded.extend,
        take_back=uploaded.clear,
        planned=list,
        anchored=lambda spec: spec,
        blobs=[],
        send=list,
    )
    monkeypatch.setattr("p2p.client.sending.inputs.RingSources", lambda *_: nullcontext(ring))

    class Interrupted:
        def connect(self):
            pass

        def check_release(self, on_move):
            pass

        def submit(self, packed, **options):
            self.submitting = ID if may_exist else ""
            raise KeyboardInterrupt

    (tmp_path / "stdin").write_text("a b\n")
    job, code, _ = finding.load("wordcount", {})
    with pytest.raises(KeyboardInterrupt):
        submit_job(
            Interrupted(),
            job,
            ["-"],
            with_defaults({"code": code}),
            print,
            stdin_path=str(tmp_path / "stdin"),
        )
    assert bool(uploaded) == may_exist


def test_a_spec_that_comes_again_replaces_a_damaged_copy(peer: Talking) -> None:
    store = peer.engine.parts.store
    vet(peer, "first", "aa")
    Path(*store.segments()).write_bytes(b"damaged")
    vet(peer, "first", "aa")
    assert store.read(store.find(ID, SPEC_STAGE, SPEC_ATTEMPT)) == pack_spec(spec_of("/first", "first"))


@pytest.mark.parametrize(("inline_bytes", "early"), [(1 << 20, ["b", "c"]), (0, [])])
def test_others_get_a_small_spec_before_it_is_synced_here(
    peer: Talking, monkeypatch, inline_bytes, early
) -> None:
    monkeypatch.setattr(q, "INLINE_SPEC_BYTES", inline_bytes)
    sent = []
    peer.engine.set_early(lambda says, _now: peer.engine.parts.store.jobs or sent.extend(says))
    peer.hear(q.Submit(number=1, nonce="aa", spec=pack_spec(spec_of("/a", "a")), upload="", job=ID), "client")
    assert [say.to for say in sent] == early
    assert [say.to for say in sent + peer.said if isinstance(say.message, Vet)] == ["b", "c"]
