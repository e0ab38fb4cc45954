"""A script says what its jobs wait for, and many jobs say it once."""

from types import SimpleNamespace

from msgspec.structs import replace

from p2p.client.contact import Contact
from p2p.client.jobs import JobEvent, _ViewDiffer
from p2p.client.receiving.follower import QUEUED_FOR_S, Follower
from p2p.client.shortfall import FORGET_ADVICE, NO_MAJORITY
from p2p.messages.jobs import StageView
from p2p.messages.shortfall import PeerRow, Shortfall
from p2p.reasons import Condition
from tests.p2p.answers.test_job_watches import view as job_view


def waiting(text, condition=Condition.QUORUM_LOST):
    view = SimpleNamespace(waiting_for=text, condition=condition, failure=None, shortfall=None)
    return JobEvent(kind="waiting", text=text or "it makes progress again", view=view)


def test_of_two_jobs_only_the_first_tells_of_a_wait_and_of_its_end():
    told = []
    client = SimpleNamespace(contact=Contact())
    for job in ("a" * 32, "b" * 32):
        follower = Follower(SimpleNamespace(id=job, client=client, warnings=()), told.append)
        follower.show(JobEvent(kind="leader", text="leads"))
        follower.show(waiting(f"no quorum for {job[:12]}"))
        follower.show(waiting(""))
    assert told == ["no quorum for aaaaaaaaaaaa", "it makes progress again"]


def test_absent_peers_and_the_remedy_are_told_once() -> None:
    told: list[str] = []
    handle = SimpleNamespace(id="a" * 32, client=SimpleNamespace(contact=Contact()), warnings=())
    follower = Follower(handle, told.append)
    lacking = Shortfall(absent=(PeerRow(node="b"),), lacks_majority=True)
    for shortfall in (lacking, lacking, None, lacking):
        view = SimpleNamespace(
            state=SimpleNamespace(is_final=False), condition=Condition.STALLED, shortfall=shortfall
        )
        follower.show(JobEvent(kind="progress", text="", view=view))
    assert told == ["1 absent peer: b", NO_MAJORITY, FORGET_ADVICE]


def test_only_a_lasting_queue_is_worth_a_line(monkeypatch):
    monkeypatch.setattr("p2p.client.receiving.follower.time", SimpleNamespace(monotonic=lambda: 0.0))
    told = []
    handle = SimpleNamespace(id="a" * 32, client=SimpleNamespace(contact=Contact()), warnings=())
    follower = Follower(handle, told.append)
    follower.show(waiting("queued", Condition.QUEUED))
    handle.on_tick(1.0)
    follower.show(waiting(""))
    assert told == []
    follower.show(waiting("queued", Condition.QUEUED))
    handle.on_tick(QUEUED_FOR_S)
    assert told == ["queued"]


def test_the_same_change_of_peer_is_told_once():
    told = []
    handle = SimpleNamespace(id="a" * 32, client=SimpleNamespace(contact=Contact()), warnings=())
    follower = Follower(handle, told.append)
    for text in ("a to b", "a to b", "b to a"):
        follower.show(JobEvent(kind="moved", text=text))
    assert told == ["a to b", "b to a"]


def test_a_takeover_alone_is_not_called_progress():
    def last_line(*views):
        differ = _ViewDiffer()
        views = (job_view(leads=True, waiting_for="hangs"), *views)
        return [one.text for view in views for one in differ.events_of(view) if one.kind == "waiting"][-1]

    taken_over = job_view(leads=True, ballot=2)
    assert last_line(taken_over) == "its leader has changed; no task has finished meanwhile"
    assert last_line(replace(taken_over, waiting_for="no quorum"), taken_over) == last_line(taken_over)
    assert last_line(job_view(leads=False)) == "hangs"
    advanced = replace(taken_over, stages=(StageView(name="map main", done=1, total=2),))
    assert last_line(advanced) == last_line(job_view(leads=True)) == "it makes progress again"


def test_a_failure_of_the_whole_job_is_left_to_its_error():
    told = []
    handle = SimpleNamespace(id="a" * 32, client=SimpleNamespace(contact=Contact()), warnings=())
    follower = Follower(handle, told.append, kinds={"failed"})
    follower.show(JobEvent(kind="failed", text="map-00001: disk full", node="b"))
    follower.show(JobEvent(kind="failed", text="the job does not fit on the ring"))
    assert told == ["b map-00001: disk full"]
