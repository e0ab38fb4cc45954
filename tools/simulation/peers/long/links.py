"""Jobs on slow links: each byte moves about once, waiting starts no backups, and slow functions fill slots.

Bytes are counted in *copies*: what the put of the input has moved between peers, which is one copy of it.
"""

from __future__ import annotations

import io
import pickle
import time
from base64 import b64encode
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from mapreduce import Job, identity
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.user_code.code import Code
from p2p.client.swarm import Swarm
from tools.simulation.peers.kernel import Process
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users, file_client
from tools.simulation.peers.machines import TOKEN

LINE_BYTES = 16 << 10
BLOCK_BYTES = 256 << 10
BLOCKS = 16
KEY_CHARS = 12
SLOW_LINE_S = 2.0
ALLOWED = 1.3  # times the least
MEASURING_S = 4.0
SEARCH_COPIES = 0.1
BUSY_SHARE = 0.7


def find(line: str) -> Iterator[tuple[str, int]]:
    """Emit the beginning of a line."""
    yield line[:KEY_CHARS], len(line)


def find_slowly(line: str) -> Iterator[tuple[str, int]]:
    """Do the same in seconds."""
    time.sleep(SLOW_LINE_S)
    yield from find(line)


def convert(line: str) -> Iterator[tuple[str, str]]:
    """Emit all of a line."""
    yield line[:KEY_CHARS], line[KEY_CHARS:]


@dataclass(slots=True)
class _Run:
    """What a job has cost."""

    moved_bytes: int = 0
    took_s: float = 0.0
    backups: int = 0


def links(ring: Ring, users: Users) -> None:
    """A search, a conversion, a shuffle and a slow function read ring files. Then a peer is lost."""
    random, world = ring.random, ring.world
    ring.profile = "lan"
    peers = ring.found(random.choice((2, 3, 5)))
    speed = random.choice((1e6, 2e6))
    world.network.bandwidth.bytes_per_s = dict.fromkeys([one.name for one in peers], speed)
    world.count(Fault.SLOW_LINKS, f"{speed:g} bytes a second")
    count = BLOCKS * BLOCK_BYTES // LINE_BYTES
    lines = [b64encode(random.randbytes(LINE_BYTES)).decode()[: LINE_BYTES - 1] for _ in range(count)]
    # The links have changed, so the next job has them measured.
    _put(ring, users, "first", lines[:1])
    users.finish(_submit(ring, users, Job(mapper=find), "first", lines[:1], _Run()))
    ring.wait(MEASURING_S)
    copy_bytes = _put(ring, users, "large", lines)
    # Lost frames are sent again, and slow disks make true stragglers.
    is_calm = not world.misfortunes.enabled - {Fault.CLOCKS}

    shuffled_copies = 2  # one of the runs, and one of the parts
    for name, job, most_copies in (
        ("search", Job(mapper=find), SEARCH_COPIES),
        ("conversion", Job(mapper=convert), ALLOWED),
        (
            "shuffle",
            Job(mapper=convert, reducer=identity, partitions=2 * len(peers)),
            ALLOWED * shuffled_copies,
        ),
    ):
        run = _Run()
        users.finish(_submit(ring, users, job, "large", lines, run))
        copies = run.moved_bytes / copy_bytes
        world.note(f"the {name} has moved {copies:.2f} copies in {run.took_s:.1f} s")
        if is_calm and copies > most_copies:
            world.fail(f"the {name} has moved {copies:.2f} copies of its input, above {most_copies:.2f}")
        if is_calm and run.backups:
            world.fail(
                f"the {name} has started {run.backups} backups, though its tasks only waited for links"
            )

    few_lines = [line[: 2 * KEY_CHARS] for line in lines[: 12 * len(peers)]]
    _put(ring, users, "small", few_lines)
    run = _Run()
    users.finish(_submit(ring, users, Job(mapper=find_slowly), "small", few_lines, run))
    busy = len(few_lines) * SLOW_LINE_S / len(peers) / run.took_s
    if is_calm and busy < BUSY_SHARE:
        world.fail(f"a slow function over one block has kept {busy:.0%} of the slots busy")

    client = _submit(ring, users, Job(mapper=convert), "large", lines, _Run())
    ring.wait(random.uniform(0.5, 0.8 * copy_bytes / len(peers) / speed + 0.5))
    ring.lose(ring.some())
    users.finish(client)


def _between_peers(ring: Ring) -> int:
    return ring.world.network.bandwidth.bytes_between(ring.world.machines.keys())


def _put(ring: Ring, users: Users, name: str, lines: list[str]) -> int:
    """Put a file, and return the bytes that this has moved between peers."""
    before = _between_peers(ring)
    source = io.BytesIO("".join(f"{line}\n" for line in lines).encode())

    def main(addresses: list[str]) -> None:
        with file_client(addresses) as client:
            client.put(source, name, replaces=False, replicas=2, block_bytes=BLOCK_BYTES)

    users.finish(users.call(f"put {name}", main, must=True))
    return _between_peers(ring) - before


def _submit(ring: Ring, users: Users, job: Job, name: str, lines: list[str], run: _Run) -> Process:
    """Start a client that runs a job, checks its answer, and fills in `run`."""
    mapper: Any = job.steps[next(iter(job.steps))].mapper
    expected = sorted(f"{key}\t{value}" for line in lines for key, value in _calmly(mapper)(line))
    code = Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",))
    split_bytes = 4 * (len(lines[0]) + 1)

    def main(addresses: list[str]) -> str:
        began_at, before = ring.now, _between_peers(ring)
        with Swarm(addresses, token=TOKEN) as swarm:
            options: dict[str, Any] = {"code": code, "out_format": "text", "split_bytes": split_bytes}
            handle = swarm.submit(job, [f"ring:{name}"], on_message=ring.world.note, **options)
            view = handle.wait(200.0)
            run.took_s, run.moved_bytes = ring.now - began_at, _between_peers(ring) - before
            run.backups = view.totals.speculated
            if view.state is not JobStatus.COMMITTED:
                ring.world.fail(f"job {handle.id[:12]} ended {view.state}: {view.failure}")
                return view.state
            parts = [handle.client.read_part(handle.id, row) for row in handle.client.parts(handle.id)]
        if sorted(b"".join(parts).decode().splitlines()) != expected:
            ring.world.fail(f"job {handle.id[:12]} gave a wrong answer")
        return "right"

    return users.call(f"{mapper.__name__} on {name}", main, must=True)


def _calmly(mapper: Any) -> Any:
    """Return a mapper with the same results that takes no time."""
    return find if mapper is find_slowly else mapper
