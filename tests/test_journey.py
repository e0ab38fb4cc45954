"""The messages of docs/internals/journey.md arrive in that order when the README's word count runs.

The command and three whole peers run in the simulator. `test_readme.py` checks the page's files and names.
"""

from __future__ import annotations

from itertools import product
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.messages import Offer
from mapreduce.packing.specs.spec import InputSplit
from mapreduce.packing.user_code.code import replace_job
from p2p.cli.jobs.submit import submit
from p2p.client.receiving.download import Download
from p2p.client.sending import submit_client
from p2p.jobs.submitting import submissions
from p2p.messages.wire import Envelope, WireFormat
from tests.transcripts import blocks_of
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users
from tools.simulation.peers.machines import TOKEN, Machine
from tools.simulation.peers.seeds import run_calmly

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs/internals/journey.md"
INPUTS = [f"page-{number}.md" for number in range(12)]
SEED = 1


class Arrow(NamedTuple):
    sender: str
    receiver: str
    message: str


KILL = Arrow("", "", "A is killed")


def name_of(message: object) -> str:
    return f"Offer({message.kind.name.lower()})" if isinstance(message, Offer) else type(message).__name__


def meanings_of(line: str) -> set[Arrow]:
    """Return the arrows that a line of a listing can stand for."""
    if line == KILL.message:
        return {KILL}
    sender, _, receiver, message, *_ = line.split()
    ends = [("A", "B", "C") if end == "peer" else (end,) for end in (sender, receiver)]
    return {Arrow(*pair, message) for pair in product(*ends)}


def check_listings(arrows: list[Arrow]) -> None:
    """Each listing happens in its order, and begins after the previous one has begun."""
    listings = [text.splitlines() for kind, text in blocks_of(PAGE) if kind == "text"]
    assert listings
    began_at = -1
    for listing in listings:
        found = [began_at]
        for line in listing:
            meanings = meanings_of(line)
            later = [at for at, arrow in enumerate(arrows) if at > found[-1] and arrow in meanings]
            assert later, f"not in the run, or not in this order: {line}"
            found.append(later[0])
        began_at = found[1]


def hash_no_paths(ring: Ring) -> None:
    """Make all runs alike: the temporary directory must not decide which peer leads, or runs a task."""
    real = InputSplit.of
    ring.interception.replace(InputSplit, "of", lambda split: replace(real(split), key=split.name))
    for module in (submit_client, submissions):
        ring.interception.replace(module, "job_id_of", lambda *_: "1" * 32)


class Journey:
    """Runs the command, kills the leader after its first commit, and records each message that arrives."""

    def __init__(self) -> None:
        self.arrows: list[Arrow] = []

    def run(self, ring: Ring, users: Users) -> None:
        ring.interception.replace(ring.world.children, "_work_s", lambda: 1.0)
        # Its thread is not simulated, so the command fetches the part when the job has ended.
        ring.interception.replace(Download, "follow", lambda *_: None)
        hash_no_paths(ring)
        peers = ring.found(3)
        heard = self._listen(ring)
        command = users.call("submit", self._submit, must=True)

        assert ring.wait(30, lambda: any(arrow.message == "Settled" for arrow in heard))
        first = self._leader(ring)
        ring.lose(first, silently=False)
        heard.append(KILL)
        users.finish(command)

        second = self._leader(ring)
        names = {peer.node: "C" for peer in peers} | {first.node: "A", second.node: "B"}
        for arrow in heard:
            ends = [names.get(node, "client") for node in (arrow.sender, arrow.receiver)]
            self.arrows.append(KILL if arrow is KILL else Arrow(*ends, arrow.message))

    def _listen(self, ring: Ring) -> list[Arrow]:
        heard = []
        real = WireFormat.decode

        def decode(*arguments: Any, **options: Any) -> Envelope:
            envelope = real(*arguments, **options)
            receiver = ring.world.here() or ring.world.home
            heard.append(Arrow(envelope.sender, receiver.node, name_of(envelope.message)))
            return envelope

        ring.interception.replace(WireFormat, "decode", decode)
        return heard

    def _submit(self, addresses: list[str]) -> None:
        arguments = ["count.py", *INPUTS, "--peer", addresses[0], "-o", "out/counts", "--token", TOKEN]
        assert submit.main(arguments, standalone_mode=False) == 0

    def _leader(self, ring: Ring) -> Machine:
        (leader,) = [peer for peer in ring.peers if any("leads job" in line for line in peer.log)]
        return leader


@pytest.mark.slow
def test_the_messages_of_the_page_arrive_in_its_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (code,) = [text for _, text in blocks_of(ROOT / "README.md") if text.startswith("# count.py")]
    Path("count.py").write_text(code)
    for name in INPUTS:
        Path(name).write_text("the leader leads the job\n")

    journey = Journey()
    try:
        assert run_calmly(SEED, journey.run).violation == ""
    finally:
        replace_job()  # unloads count.py

    check_listings(journey.arrows)
    assert Path("out/counts/part-00000").read_text() == "job\t12\nleader\t12\nleads\t12\nthe\t24\n"
