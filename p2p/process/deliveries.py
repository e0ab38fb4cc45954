"""A peer copies results to URLs and ring files when a client asks (`p2p.client.receiving.direct_outputs`).

Each delivery is a child process, `p2p.client.receiving.delivery_process`, so a slow service never blocks the
loop. It is an ordinary client of this peer with a key of role `submit`, and ends when its standard input
closes. A delivery whose client has stopped asking is ended, unless it is detached. Deliveries are not stored.

Every peer stages its parts of a ring output, and starting a process costs several times as much as that. So
one process that has done so without an error stays for `IDLE_S`, and takes the next such delivery. No other
is reused: the client libraries of services cache listings and credentials.

The peer also begins deliveries by itself, for the ring outputs that specs name
(`p2p.jobs.results.result_outputs`).

Shell: starts and ends processes.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from pathlib import Path

from msgspec import MsgspecError, msgpack
from msgspec.structs import replace

from mapreduce.records.inputs.names import is_ring, shown
from p2p.bounds import Recent
from p2p.core.service import Effect, Origin, Reply, Service
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.messages.deliveries import Deliver, DeliveryIs, Publishing
from p2p.messages.roles import Role
from p2p.transport.keys import KeySet, Token

MAX_RUNNING = 16
MAX_OWN = 2  # of those, begun without a client
MAX_REMEMBERED = 1_000
LEASE_S = 60.0
LOOK_EVERY_S = 1.0
IDLE_S = 60.0
# What the imports make stays alive, so the collector skips it.
_BOOT = (
    "import gc, sys; gc.disable(); sys.path.append(sys.argv[1]); "
    "from {module} import main; gc.freeze(); gc.enable(); main()"
)


class DeliveryProcess:
    """A running delivery. Its request and its answer pass through a nameless file, so nothing blocks."""

    def __init__(self, request: bytes, module: str = "p2p.client.receiving.delivery_process") -> None:
        import tempfile

        self._file = tempfile.TemporaryFile(buffering=0)  # noqa: SIM115 - `close` does
        try:
            self._write(request)
            descriptor = self._file.fileno()
            boot = _BOOT.format(module=module)
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", boot, str(Path(__file__).parents[2]), str(descriptor)],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                pass_fds=(descriptor,),
                start_new_session=True,
            )
        except BaseException:
            self._file.close()
            raise

    def resume(self, request: bytes) -> bool:
        """Begin another delivery after the answer; False if that fails, as when the process has died."""
        assert self._process.stdin is not None
        try:
            self._write(request)
            os.write(self._process.stdin.fileno(), b"\n")
        except OSError:
            return False
        return True

    def _write(self, request: bytes) -> None:
        self._answer_at = len(request)
        with open(self._file.fileno(), "wb", closefd=False) as file:
            file.seek(0)
            file.truncate()
            file.write(request)

    def answer(self) -> DeliveryIs | None:
        """Return how it has ended, or None while it runs."""
        code = self._process.poll()
        descriptor = self._file.fileno()
        with suppress(MsgspecError, OSError):  # an answer decodes only once it is whole
            data = os.pread(descriptor, os.fstat(descriptor).st_size, self._answer_at)
            return msgpack.decode(data, type=DeliveryIs)
        return None if code is None else _failed(f"its process ended with code {code}")

    def close(self) -> None:
        """Kill it if it still runs."""
        with self._file, self._process:
            self._process.kill()


@dataclass(slots=True)
class _Running:
    request: Deliver
    process: DeliveryProcess
    asked_at: float


@dataclass(eq=False, repr=False)
class DeliveryService(Service):
    """The service that runs deliveries.

    Args:
        keys: It returns the peer's current keys.
        outputs: It says which outputs this peer is to publish.
        start: It begins a delivery from its packed token and request.
    """

    handles = frozenset({Deliver, Publishing})

    _keys: Callable[[], KeySet]
    _address: str
    _warn: Callable[[str], None]
    _outputs: ResultOutputs
    _start: Callable[[bytes], DeliveryProcess] = DeliveryProcess

    def __post_init__(self) -> None:
        self._own: set[str] = set()
        self._announced_at = -inf
        self._running: dict[str, _Running] = {}
        self._ended = Recent[str, DeliveryIs](MAX_REMEMBERED)
        self._look_at = inf
        self._idle: DeliveryProcess | None = None
        self._idle_until = inf

    def receive(self, request: Deliver | Publishing, origin: Origin, now: float) -> Sequence[Effect]:
        """Begin a delivery unless it is known, and say how it is."""
        if isinstance(request, Publishing):
            self._outputs.postpone(request.job, now)
            return ()
        if origin.connection is None:
            return ()
        if running := self._running.get(request.delivery):
            running.asked_at = now
        elif request.delivery not in self._ended:
            self._begin(request, now)
        effects = self.tick(now)
        state = self._ended.get(request.delivery, DeliveryIs(number=0))
        return [*effects, Reply(origin.connection, replace(state, number=request.number))]

    def tick(self, now: float) -> Sequence[Effect]:
        """Collect the deliveries that have ended, end the abandoned ones, and begin those that are due."""
        for delivery, running in list(self._running.items()):
            state = running.process.answer()
            if state is None and not running.request.is_detached and now >= running.asked_at + LEASE_S:
                state = _failed("its client has stopped asking")
            if state is not None:
                self._release(self._running.pop(delivery), state, now)
                self._end(running.request, state, now)
        if now >= self._idle_until:
            self._close_idle()
        for request in self._outputs.due(now, MAX_OWN - len(self._own)):
            if any(one.request.job == request.job for one in self._running.values()):
                self._outputs.ended(request.job, _failed("it is being written"), now)
                continue
            self._own.add(request.delivery)
            self._begin(request, now)
        self._look_at = now + LOOK_EVERY_S if self._running else inf
        if now < self._announced_at + LOOK_EVERY_S / 2:
            return ()
        self._announced_at = now
        jobs = sorted({one.request.job for one in self._running.values() if is_ring(one.request.output)})
        return [said for job in jobs for said in self._outputs.announce(job, now)]

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        own_at = self._outputs.waiting.earliest() if len(self._own) < MAX_OWN else inf
        return min(self._look_at, self._idle_until, own_at)

    def close(self) -> None:
        """End all deliveries."""
        self._close_idle()
        while self._running:
            _, running = self._running.popitem()
            running.process.close()
            self._end(running.request, _failed("the peer is stopping"), inf)

    def _begin(self, request: Deliver, now: float) -> None:
        # Whole deliveries wait for staging ones, so each kind has its own limit.
        alike = sum(bool(one.request.parts) == bool(request.parts) for one in self._running.values())
        if alike >= MAX_RUNNING:
            self._end(request, _failed(f"it writes {MAX_RUNNING} outputs already"), now)
            return
        token = Token(self._keys().restricted_to(Role.SUBMIT), (self._address,))
        try:
            process = self._process_for(request, token)
        except OSError as error:
            self._end(request, _failed(f"it cannot start a process: {error.strerror}"), now)
            return
        self._running[request.delivery] = _Running(request, process, now)
        self._announced_at = -inf

    def _process_for(self, request: Deliver, token: Token) -> DeliveryProcess:
        packed = msgpack.encode((token.to_text(), request))
        if request.stages_on_ring and (idle := self._take_idle()):
            if idle.resume(packed):
                return idle
            idle.close()
        return self._start(packed)

    def _release(self, running: _Running, state: DeliveryIs, now: float) -> None:
        if state.error or not running.request.stages_on_ring or self._idle is not None:
            running.process.close()
            return
        self._idle = running.process
        self._idle_until = now + IDLE_S

    def _take_idle(self) -> DeliveryProcess | None:
        idle, self._idle = self._idle, None
        self._idle_until = inf
        return idle

    def _close_idle(self) -> None:
        if idle := self._take_idle():
            idle.close()

    def _end(self, request: Deliver, state: DeliveryIs, now: float) -> None:
        if state.error and request.is_detached:
            yet = " yet" if request.promised and not state.is_final else ""
            self._warn(f"job {request.job[:12]}: {shown(request.output)} is not written{yet}: {state.error}")
        if request.delivery in self._own:
            self._own.remove(request.delivery)
            self._outputs.ended(request.job, state, now)
        self._ended[request.delivery] = state


def _failed(error: str) -> DeliveryIs:
    return DeliveryIs(number=0, is_over=True, error=error)
