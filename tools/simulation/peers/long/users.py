"""What users do in a long story, through the product's client code, and the checks of what they are told.

Each method starts a client and returns its process. A call may wait or be refused while a fault lasts, but an
answer must be right. A call with `must=True` is made on a healthy ring, and has to succeed.
"""

from __future__ import annotations

import io
import os
import pickle
import time
import traceback
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from math import inf
from typing import Any

from fsspec.implementations.memory import MemoryFileSystem

from mapreduce import Job, task
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.errors import JobError
from mapreduce.packing.user_code.code import Code
from p2p.blocks import attempt_of
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient, FileExists
from p2p.client.job_client import JobUnknown
from p2p.client.swarm import Swarm
from p2p.errors import PeerError
from p2p.storage.segments import FILE_STAGE
from p2p.transport.key_source import KeySource
from tools.simulation.peers.clients import Done
from tools.simulation.peers.interception import WALL_S
from tools.simulation.peers.kernel import Process
from tools.simulation.peers.long.name_history import Read, Write, problems
from tools.simulation.peers.long.ring import DAY_S, Ring
from tools.simulation.peers.machines import PORT, TOKEN, Machine
from tools.simulation.peers.promises import Item

LINE_BYTES = 20
LINES = 4
CALL_LIMIT_S = 240.0
JOB_LIMIT_S = 150.0
TTL_S = 25 * DAY_S


def lines_of(size: int) -> list[str]:
    """Return the lines of the file of a size; each says which file it is from."""
    widths = [LINE_BYTES] * (LINES - 1) + [size - LINE_BYTES * (LINES - 1)]
    return [f"{size} {number} ".ljust(width - 1, "x") for number, width in enumerate(widths)]


def content(size: int) -> bytes:
    """Return the file of a size."""
    return "".join(f"{line}\n" for line in lines_of(size)).encode()


@dataclass(slots=True)
class Tasks:
    """What stories share with the user code of their jobs, which runs in the same process.

    Attributes:
        gate: the mapper waits at lines with this number or a higher one.
        mapped: (when, line) for each call of the mapper.
        holders: the tokens of the tasks that hold the lock now.
        grants: (token, the tokens of other holders at that moment), in order.
        on_map, on_grant: called by a task when its mapper begins, and while it holds the lock.
    """

    gate: float = inf
    mapped: list[tuple[float, str]] = field(default_factory=list)
    holders: list[int] = field(default_factory=list)
    grants: list[tuple[int, tuple[int, ...]]] = field(default_factory=list)
    on_map: Callable[[str], None] = lambda _line: None
    on_grant: Callable[[], None] = lambda: None


TASKS = Tasks()


def copy_line(line: str) -> Any:
    """Emit the line, as soon as the gate lets it pass."""
    TASKS.mapped.append((time.monotonic(), line))
    TASKS.on_map(line)
    while int(line.split()[1]) >= TASKS.gate:
        time.sleep(1.0)
    yield line, 1


def copy_line_locked(line: str) -> Any:
    """Do the same, and then hold the job's lock for a second."""
    yield from copy_line(line)
    with task.lock("one") as token:
        TASKS.grants.append((token, tuple(TASKS.holders)))
        TASKS.holders.append(token)
        try:
            TASKS.on_grant()
            time.sleep(1.0)
        finally:
            TASKS.holders.remove(token)


def add_up(key: str, values: Any) -> Any:
    """Count how often a line was read."""
    yield key, sum(values)


@dataclass(slots=True)
class JobCall:
    """A job that copies the lines of the files that a name, or a prefix that ends in "/", stands for.

    Attributes:
        id: once the ring has taken it.
        taken_at: when that was.
        answer: its parts, once they were read.
        ends: the states in which it may end.
        parts: (job, stage, attempt) of each part, as last read.
        events: the kinds in its log, as last read.
    """

    source: str
    began_at: float
    id: str = ""
    taken_at: float = inf
    answer: bytes | None = None
    ends: tuple[JobStatus, ...] = (JobStatus.COMMITTED,)
    parts: frozenset[tuple[str, int, int]] = frozenset()
    events: frozenset[str] = frozenset()


class Users:
    """Everybody who uses the ring of a long story.

    Attributes:
        needed: puts whose files an unfinished job reads, so that they must keep their copies without a name.
        unchecked: names that both sides of a cut may write, so that their history has no single order.
    """

    def __init__(self, ring: Ring) -> None:
        self._ring = ring
        self._world = ring.world
        self.writes: list[Write] = []
        self.reads: list[Read] = []
        self.jobs: list[JobCall] = []
        self.needed: list[Write] = []
        self.unchecked: set[str] = set()
        self._running: list[Process] = []
        self._is_checked = True
        self._next_size = LINES * LINE_BYTES
        ring.on_look = self._check
        Tasks.__init__(TASKS)

    def finish(self, *processes: Process) -> None:
        """Wait for the end of some calls; default: of all."""
        awaited = processes or tuple(self._running)
        if not self._ring.wait(CALL_LIMIT_S, lambda: all(one.is_over for one in awaited)):
            names = ", ".join(one.name for one in awaited if not one.is_over)
            self._world.fail(f"after {CALL_LIMIT_S:g} s: {names} has not ended")
        self._check()
        self._world.raise_if_broken()

    def _check(self) -> None:
        if not self._is_checked:
            self._is_checked = True
            writes = [write for write in self.writes if write.name not in self.unchecked]
            for problem in problems(writes, self.reads):
                self._world.fail(problem)

    def call(
        self, what: str, act: Callable[[list[str]], object], at: Sequence[Machine] = (), *, must: bool = False
    ) -> Process:
        """Start a client.

        Args:
            what: for the history.
            act: is given the addresses of the peers to ask; what it returns goes into the history.
            at: those peers, in order; default: all.
            must: an error breaks a promise.
        """
        ring, world = self._ring, self._world
        machines = at or ring.random.sample(ring.peers, len(ring.peers))
        what = f"{what} at {machines[0].name}"

        def main() -> None:
            try:
                world.note(f"user: {what}: {act([f'{one.name}:{PORT}' for one in machines])}")
            except (JobError, PeerError) as error:
                (world.fail if must else world.note)(f"user: {what}: {type(error).__name__}: {error}")

        def ended(error: BaseException | None) -> None:
            self._running.remove(process)
            self._is_checked = False
            if error is not None:
                frame = traceback.extract_tb(error.__traceback__)[-1]
                place = f"{os.path.basename(frame.filename)}:{frame.lineno}"
                world.fail(f"the client of '{what}' raised {type(error).__name__}: {error} ({place})")

        process = world.kernel.spawn(what, world.home, main)
        process.on_end = ended
        self._running.append(process)
        return process

    # ---- names ---------------------------------------------------------------------------------------------

    def fresh_size(self) -> int:
        """Return a size that no other file has."""
        self._next_size += 1
        return self._next_size

    def shared_file(self) -> str:
        """Return the URL of a new file that every peer can read, also without a majority for names."""
        files, size = MemoryFileSystem(), self.fresh_size()
        files.pipe(f"/{size}", content(size))
        stored = files.store[f"/{size}"]
        stored.created = stored.modified = datetime.fromtimestamp(WALL_S, UTC)  # part of a job's id
        return f"memory://{size}"

    def put(
        self,
        name: str,
        at: Sequence[Machine] = (),
        *,
        force: bool = False,
        ttl_s: float = inf,
        must: bool = False,
    ) -> Process:
        """Put a new file, of about one block for each line."""
        size = self.fresh_size()
        write = Write(name, size, self._ring.now, force, ttl_s)

        def act(client: FileClient) -> None:
            source, lasts_s = io.BytesIO(content(size)), None if ttl_s == inf else ttl_s
            replicas, block_bytes = self._world.replicas, -(-size // LINES)
            entry, _ = client.put(
                source, name, replaces=force, ttl_s=lasts_s, block_bytes=block_bytes, replicas=replicas
            )
            for block in range(entry.blocks):
                place = (entry.file, FILE_STAGE, attempt_of(block))
                self._world.copies.watch(
                    Item(f"block {block} of {name}", *place, replicas, lambda: self._stands(write))
                )

        return self._write(write, act, at, must)

    def remove(self, name: str, at: Sequence[Machine] = (), *, must: bool = False) -> Process:
        """Remove a file."""
        return self._write(Write(name, None, self._ring.now), lambda client: client.remove(name), at, must)

    def _write(
        self, write: Write, act: Callable[[FileClient], None], at: Sequence[Machine], must: bool
    ) -> Process:
        self.writes.append(write)

        def main(addresses: list[str]) -> Done:
            outcome = Done.PERHAPS
            try:
                with file_client(addresses) as client:
                    act(client)
                outcome = Done.YES
            except (FileExists, FileUnknown):
                outcome = Done.NO
                raise
            finally:
                write.outcome, write.ended_at = outcome, self._ring.now
            return outcome

        return self.call(f"{write.name}: {write}", main, at, must=must)

    def _stands(self, write: Write) -> bool:
        """Whether a put's file is needed, or certainly has its name still."""
        if write in self.needed:
            return True
        rivals = (one for one in self.writes if one.name == write.name and one is not write)
        is_replaced = any(one.outcome is not Done.NO and one.ended_at >= write.began_at for one in rivals)
        return write.ttl_s == inf and not is_replaced and write.name not in self.unchecked

    def get(self, name: str, at: Sequence[Machine] = (), *, must: bool = False) -> Process:
        """Read a file."""

        def main(addresses: list[str]) -> str:
            began_at, how = self._ring.now, f"get at {addresses[0]}"
            with file_client(addresses) as client:
                try:
                    entry = client.file(name)
                except FileUnknown:
                    self.reads.append(Read(name, None, began_at, self._ring.now, how))
                    return "no file"
                self.reads.append(Read(name, entry.size_bytes, began_at, self._ring.now, how, entry.version))
                chunks: list[bytes] = []
                client.get(entry, chunks.append)
            if b"".join(chunks) != content(entry.size_bytes):
                self._world.fail(f"{name}: {how} gave other bytes than were put")
            return f"file {entry.size_bytes}, version {entry.version}"

        return self.call(f"get {name}", main, at, must=must)

    def ls(self, prefix: str, at: Sequence[Machine] = (), *, must: bool = False) -> Process:
        """List files."""

        def main(addresses: list[str]) -> dict[str, int]:
            began_at = self._ring.now
            with file_client(addresses) as client:
                sizes = {row.name: row.size_bytes for row in client.files(prefix)}
            self._saw(prefix, sizes, began_at, self._ring.now, f"ls at {addresses[0]}")
            return sizes

        return self.call(f"ls {prefix}", main, at, must=must)

    def _saw(self, source: str, sizes: dict[str, int], began_at: float, ended_at: float, how: str) -> None:
        for name in sorted({write.name for write in self.writes}):
            if name == source or (source.endswith("/") and name.startswith(source)):
                self.reads.append(Read(name, sizes.get(name), began_at, ended_at, how))

    # ---- jobs ----------------------------------------------------------------------------------------------

    def submit(
        self,
        source: str,
        at: Sequence[Machine] = (),
        *,
        locks: bool = False,
        reduces: bool = True,
        must: bool = True,
        **options: Any,
    ) -> JobCall:
        """Hand in a job, and wait until the ring has taken or refused it. `options` are those of `submit`."""
        call = JobCall(source, self._ring.now)
        job = Job(mapper=copy_line_locked if locks else copy_line, reducer=add_up if reduces else None)
        code = Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",))
        options = {"partitions": 2, "ttl_s": TTL_S, "on_message": self._world.note, **options}
        options["replicas"], path = self._world.replicas, source if "://" in source else f"ring:{source}"

        def main(addresses: list[str]) -> str:
            with Swarm(addresses, token=TOKEN) as swarm:
                call.id = swarm.submit(job, [path], code=code, out_format="text", **options).id
            call.taken_at = self._ring.now
            self.jobs.append(call)
            return call.id[:12]

        self.finish(self.call(f"submit of {source}", main, at, must=must))
        return call

    def cancel(self, call: JobCall, at: Sequence[Machine] = ()) -> Process:
        """Cancel a job."""

        def main(addresses: list[str]) -> object:
            with Swarm(addresses, token=TOKEN) as swarm:
                call.ends = (JobStatus.COMMITTED, JobStatus.CANCELLED)
                view = swarm.job(call.id).cancel()
            if view is not None and view.state.is_final:
                call.ends = (view.state,)
            return view and view.state

        return self.call(f"cancel {call.id[:12]}", main, at)

    def result(
        self, call: JobCall, at: Sequence[Machine] = (), *, must: bool = False, limit_s: float = JOB_LIMIT_S
    ) -> Process:
        """Wait for a job's end, and check its result."""
        name = f"job {call.id[:12]}"

        def main(addresses: list[str]) -> str:
            with Swarm(addresses, token=TOKEN) as swarm:
                try:
                    handle = swarm.job(call.id)
                    view = handle.wait(limit_s)
                except JobUnknown as error:
                    if not at:  # a single peer may be new, or cut off
                        self._world.fail(f"{name} is within its time to live, but: {error}")
                    raise
                call.events = frozenset(event.kind for event in view.events)
                if view.state not in call.ends:
                    why = f": {view.failure.message}" if view.failure is not None else ""
                    self._world.fail(f"{name} ended {view.state}, not {' or '.join(call.ends)}{why}")
                if view.state is not JobStatus.COMMITTED:
                    return view.state
                rows = handle.client.parts(call.id)
                answer = b"".join(handle.client.read_part(call.id, row) for row in rows)
            if call.answer is None:
                call.answer = answer
                self._check_answer(call, answer)
            elif answer != call.answer:
                self._world.fail(f"{name} gave another result than before")
            call.parts = frozenset(
                (call.id, row.stage, row.attempt) for row in rows if row.attempt and row.size_bytes
            )
            for place in sorted(call.parts):
                is_wanted = partial(_is_part_of, call, place)
                self._world.copies.watch(
                    Item(f"attempt {place[2]} of {name}", *place, self._world.replicas, is_wanted)
                )
            return "read"

        return self.call(f"result of {name}", main, at, must=must)

    def _check_answer(self, call: JobCall, answer: bytes) -> None:
        """A job must have read whole files, and those that their names stood for when it was handed in."""
        lines = answer.decode().splitlines()
        sizes = {int(line.split()[0]) for line in lines}
        if sorted(lines) != sorted(f"{line}\t1" for size in sizes for line in lines_of(size)):
            self._world.fail(f"job {call.id[:12]} did not read each line of its files once")
        named = {
            write.name: write.size for write in self.writes if write.size is not None and write.size in sizes
        }
        self._saw(call.source, named, call.began_at, call.taken_at, f"job {call.id[:12]}")

    def read_everything(self) -> None:
        """Wait for open calls and for the ring to settle; then every name and result must be readable."""
        self.finish()
        self._ring.settle()
        for name in sorted({write.name for write in self.writes}):
            self.get(name, must=True)
        for call in self.jobs:
            self.result(call, must=True)
        self.finish()


def _is_part_of(call: JobCall, place: tuple[str, int, int]) -> bool:
    return place in call.parts


def file_client(addresses: Sequence[str]) -> FileClient:
    """Return a client of these peers."""
    return FileClient(KeySource(token=TOKEN).load().keys, addresses)
