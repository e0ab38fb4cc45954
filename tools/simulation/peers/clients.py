"""What users do while the peers are hurt, and what they were told: through the product's own client code."""

from __future__ import annotations

import io
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from random import Random
from typing import Any

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import JobError
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient, FileExists
from p2p.client.swarm import Swarm
from p2p.errors import PeerError
from p2p.transport.key_source import KeySource
from tools.simulation.peers import jobs
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.kernel import Killed, Process
from tools.simulation.peers.machines import TOKEN

BLOCK_BYTES = 4_000
INPUT_BLOCK_BYTES = 200


class Done(StrEnum):
    """How a call ended."""

    OPEN = "open"
    YES = "done"
    NO = "refused"
    PERHAPS = "nobody knows"


@dataclass(slots=True)
class FileCall:
    """A `put` or an `rm` of a name.

    Attributes:
        data: what was to be put; None: it was a removal.
        replaces: it was allowed to take the place of another file.
        began_at, ended_at: when, by the kernel's clock.
        file: the id of the file that was put.
    """

    name: str
    data: bytes | None
    replaces: bool
    began_at: float
    ended_at: float = 0.0
    outcome: Done = Done.OPEN
    file: str = ""
    replicas: int = 2
    block_bytes: int = BLOCK_BYTES
    text: str = ""
    is_watched: bool = False


@dataclass(slots=True)
class JobCall:
    """A job that was handed in.

    Attributes:
        id: once the swarm has taken it.
        attempts: of its parts that have bytes, as (stage, attempt), once it was seen to have ended.
    """

    task: jobs.Task
    replicas: int
    ttl_s: float
    began_at: float
    id: str = ""
    outcome: Done = Done.OPEN
    ended_at: float = 0.0
    attempts: tuple[tuple[int, int], ...] = ()
    text: str = ""
    is_watched: bool = False


class Users:
    """Everybody who uses the swarm.

    Args:
        spawn: starts a process on the users' machine.
        addresses: where peers listen.
        now: the kernel's clock.
        note: takes a line of the history.
        fail: told of a broken promise.
    """

    def __init__(
        self,
        spawn: Callable[[str, Callable[[], object]], Process],
        addresses: Sequence[str],
        random: Random,
        now: Callable[[], float],
        note: Callable[[str], None],
        fail: Callable[[str], None],
    ) -> None:
        self._spawn = spawn
        self._addresses = list(addresses)
        self._random = random
        self._now = now
        self._note = note
        self._fail = fail
        self.on_job: Callable[[], None] = lambda: None
        self.files: list[FileCall] = []
        self.jobs: list[JobCall] = []

    def _some_order(self) -> list[str]:
        return self._random.sample(self._addresses, len(self._addresses))

    def _client(self, first: str = "") -> FileClient:
        addresses = [*filter(None, [first]), *self._some_order()]
        return FileClient(KeySource(token=TOKEN).load().keys, list(dict.fromkeys(addresses)))

    # ---- files ---------------------------------------------------------------------------------------------

    def put(self, name: str, *, replaces: bool, replicas: int, first: str = "") -> Process:
        """Put a file of a few blocks.

        Args:
            first: the address of the peer that is asked before all others.
        """
        data = self._random.randbytes(self._random.randint(1, 3 * BLOCK_BYTES))
        call = FileCall(name, data, replaces, self._now(), replicas=replicas)
        return self._begin(call, lambda client: self._put(client, call), first)

    def put_inputs(self, replicas: int) -> Process:
        """Put the inputs of all jobs on the ring, in several blocks each."""

        def main() -> None:
            for name, data in jobs.inputs_on_ring().items():
                call = FileCall(
                    name, data, False, self._now(), replicas=replicas, block_bytes=INPUT_BLOCK_BYTES
                )
                self.files.append(call)
                with self._client() as client:
                    self._put(client, call)
                call.outcome, call.ended_at = Done.YES, self._now()

        return self._spawn("put inputs", main)

    def remove(self, name: str) -> Process:
        """Remove a file."""
        call = FileCall(name, None, True, self._now())
        return self._begin(call, lambda client: client.remove(name))

    def _begin(self, call: FileCall, act: Callable[[FileClient], Any], first: str = "") -> Process:
        self.files.append(call)

        def main() -> None:
            with self._client(first) as client:
                try:
                    act(client)
                    call.outcome = Done.YES
                except (FileExists, FileUnknown) as error:
                    call.outcome, call.text = Done.NO, str(error)
                except PeerError as error:
                    call.outcome, call.text = Done.PERHAPS, f"{type(error).__name__}: {error}"
                except Killed:
                    call.outcome, call.ended_at = Done.PERHAPS, self._now()
                    raise
            call.ended_at = self._now()
            what = "rm" if call.data is None else "put --force" if call.replaces else "put"
            self._note(f"user: {what} {call.name} {call.file[:8]}: {call.outcome} {call.text}")

        return self._spawn(f"put {call.name}", main)

    def _put(self, client: FileClient, call: FileCall) -> None:
        assert call.data is not None
        source = io.BytesIO(call.data)
        entry, _ = client.put(
            source, call.name, replaces=call.replaces, replicas=call.replicas, block_bytes=call.block_bytes
        )
        call.file = entry.file

    # ---- jobs ----------------------------------------------------------------------------------------------

    def submit(
        self,
        task: jobs.Task,
        *,
        replicas: int,
        ttl_s: float,
        on_ring: bool,
        split_bytes: int,
        params: dict[str, Any] | None = None,
    ) -> Process:
        """Hand a job in, follow it, and compare what it gives.

        Args:
            on_ring: its inputs are read from the ring.
        """
        call = JobCall(task, replicas, ttl_s, self._now())
        inputs = jobs.RINGS[task.name] if on_ring else task.inputs
        number = len(self.jobs)
        self.jobs.append(call)

        def main() -> None:
            with Swarm(self._some_order(), token=TOKEN) as swarm:
                try:
                    handle = swarm.submit(
                        call.task.job,
                        list(inputs),
                        partitions=call.task.partitions,
                        split_bytes=split_bytes,
                        replicas=replicas,
                        ttl_s=ttl_s,
                        out_format="text",
                        code=call.task.code,
                        on_message=self._note,
                        params={"run": f"{number}"} if task.name == "locked" else params,
                    )
                except (JobError, PeerError) as error:
                    call.outcome, call.text = Done.PERHAPS, f"{type(error).__name__}: {error}"
                    self._note(f"user: submit {task.name}: {call.text}")
                    return
                call.id = handle.id
                self._note(f"user: submit {task.name}: {handle.id[:12]}")
                self.on_job()
                self.follow(call, swarm)

        return self._spawn(f"submit {task.name}", main)

    def follow(self, call: JobCall, swarm: Swarm) -> None:
        """Wait for a job's end and compare its result; without a verdict where no peer is reached."""
        try:
            handle = swarm.job(call.id)
            view = handle.wait(600.0)
            if view.state is not JobStatus.COMMITTED:
                self._fail(f"job {call.id[:12]} ({call.task.name}) ended {view.state}: {view.failure}")
                return
            rows = handle.client.parts(call.id)
            parts = tuple(handle.client.read_part(call.id, row) for row in rows)
        except (JobError, PeerError) as error:
            call.text = f"{type(error).__name__}: {error}"
            self._note(f"user: job {call.id[:12]}: {call.text}")
            return
        if parts != call.task.parts:
            self._fail(f"job {call.id[:12]} ({call.task.name}) gave another answer than the embedded engine")
        if dict(view.counters) != call.task.counters:
            self._fail(f"job {call.id[:12]} ({call.task.name}) counted {dict(view.counters)}")
        stored = [one for row in rows for one in row.stored]
        call.attempts = tuple((row.stage, row.attempt) for row in stored if row.attempt and row.size_bytes)
        # Ring time may be ahead of a right clock, but the job had ended when its user first learnt of it.
        call.ended_at = min(view.ended_at_s, call.ended_at or WALL_S + self._now())
        call.outcome = Done.YES
        self._note(f"user: job {call.id[:12]} ({call.task.name}): its answer is right")

    # ---- in the end ----------------------------------------------------------------------------------------

    def check_all(self, expected: Callable[[str], set[bytes | None]]) -> Process:
        """Follow every job to its end and read every file.

        Args:
            expected: what a name may stand for; None: nothing.
        """

        def main() -> None:
            with Swarm(self._some_order(), token=TOKEN) as swarm:
                for call in self.jobs:
                    is_kept = not call.ended_at or self._now() < call.ended_at - WALL_S + call.ttl_s - 10.0
                    if call.id and is_kept:
                        call.outcome = Done.OPEN
                        self.follow(call, swarm)
                        if call.outcome is not Done.YES:
                            self._fail(f"job {call.id[:12]} ({call.task.name}) after healing: {call.text}")
            for name in sorted({call.name for call in self.files}):
                with self._client() as client:
                    found: bytes | None
                    try:
                        chunks: list[bytes] = []
                        client.get(client.file(name), chunks.append)
                        found = b"".join(chunks)
                    except FileUnknown:
                        found = None
                    except PeerError as error:
                        self._fail(f"{name} after healing: {type(error).__name__}: {error}")
                        continue
                    if found not in expected(name):
                        what = "nothing" if found is None else f"{len(found):,} other bytes"
                        self._fail(f"{name} after healing: it unexpectedly stands for {what}")

        return self._spawn("check", main)
