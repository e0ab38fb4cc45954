"""A client's `LazyShare` and `RingShare`, and three peers, in one thread and on real folders.

The product decides all that happens to files. Played are the sockets, the ring's blobs, the threads, the
workers and the pool's queue. A seed chooses how fast each of them is, so a run can be replayed.
Some runs count as pools of one process, so the next one resumes their share.
"""

from __future__ import annotations

import os
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

from msgspec.msgpack import Decoder

from mapreduce.errors import ShareFailed
from mapreduce.extensions.calls.objects.ledger import Asker, Reply
from mapreduce.system.changes import locks
from mapreduce.system.sharing import events
from mapreduce.system.sharing.lazy_share import LazyShare, current_share
from mapreduce.system.sharing.paths import SharedPaths, shared_paths
from mapreduce.system.sharing.share_errors import Failures
from membership.view import Status
from p2p.client.blobs.planning import Blob
from p2p.extensions.calls.client.batches import BatchFiles
from p2p.extensions.calls.peer.channel import Channel
from p2p.extensions.shares.client import ring_share
from p2p.extensions.shares.client.exchange import ShareListener
from p2p.extensions.shares.client.lasting_share import LastingShare
from p2p.extensions.shares.peer import folder, host
from p2p.extensions.shares.peer.kept import folder_reuse
from p2p.messages.calls import ChannelClosed
from p2p.messages.shares import MAX_MESSAGE_BYTES, FromFolder, ToFolder
from p2p.storage.entries import WHOLE
from tools.checks.shares.judging import Result
from tools.checks.shares.layouts import BYSTANDERS_TEXT
from tools.checks.shares.operations import SHARED
from tools.checks.shares.played_lock import PlayedLock
from tools.checks.shares.played_peer import Answer, PlayedCall, PlayedPeer, PlayedWorkers, Question
from tools.checks.shares.played_threads import PlayedExecutor, Scheduler
from tools.checks.shares.programs import Submit, Victim

PEERS = 3
AMBUSH_S = 3.0
SEALING_S = 1.0
RESTING_RATE = 0.4
STRAY_RATE = 0.1  # for each peer and run
SCANNING_RATE = 0.15  # of rings without inotify, as on a Mac
_MOMENTS: tuple[Callable[[PlayedPeer], bool], ...] = (
    lambda peer: peer.is_busy,
    lambda peer: peer.is_busy and peer.has_sent_files,
    lambda peer: peer.has_sent_files,
    lambda peer: bool(peer.answers),
)


@contextmanager
def played_ring(seed: int, chance: Random | None = None, size: int = PEERS) -> Iterator[PlayedRing]:
    """Give a ring for one program. Meanwhile this process can use no real one.

    Args:
        chance: chooses the turns, in place of the seed.
    """
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="peers-")))
        ring = PlayedRing(directory, seed, Scheduler(chance or Random(seed)), size)
        scheduler = ring.scheduler
        stand_ins: list[tuple[object, str, object]] = [
            (ring_share, "ShareExchange", lambda *_: _Exchange(ring)),
            (ring_share, "RestingThread", scheduler.resting_thread),
            (ring_share.RingShare, "_upload", lambda _, blobs: ring.upload(blobs)),
            (folder, "ThreadPoolExecutor", partial(PlayedExecutor, scheduler)),
            (folder, "whole_output", lambda *arguments: (b"", arguments[-1][WHOLE])),
            (ring_share, "cancelled_on_termination", nullcontext),  # it would start a real thread
            (locks, "_may_hold_locks", False),
            (host, "ShareWorkers", PlayedWorkers),
            (folder_reuse, "_processes", lambda: {str(os.getpid())}),  # it plays all of them
            (folder_reuse, "MAX_ROUNDS", 2),
        ]
        if scheduler.chance.random() < SCANNING_RATE:
            stand_ins.append((events, "INotify", Mock(side_effect=OSError)))
        for name, module in list(sys.modules.items()):
            is_of_client = name.startswith(f"{ring_share.__package__}.") or name == LazyShare.__module__
            if is_of_client and getattr(module, "threading", None) is threading:
                stand_ins.append((module, "threading", scheduler.threading))
        for owner, name, stand_in in stand_ins:
            stack.enter_context(patch.object(owner, name, stand_in))
        stack.callback(ring.close)
        yield ring


class PlayedRing:
    """See `tools.checks.shares.judging.Ring`.

    Attributes:
        peers: those that the client believes to be alive.
        places: the peers for some calls, by name. Such a call needs no slot.
    """

    def __init__(self, directory: Path, seed: int, scheduler: Scheduler, size: int) -> None:
        self.scheduler = scheduler
        self.places: dict[str, PlayedPeer] = {}
        self.peers: list[PlayedPeer] = []
        self.numbers = count(1)
        self.lock = PlayedLock(self.scheduler)
        self._mischief = Random(f"kept {seed}")
        self._turns = Random(f"turns {seed}")
        self._resting: LastingShare | None = None
        self._directory = directory
        self._blobs: dict[str, bytes] = {}
        self._running: list[PlayedPeer] = []
        for _ in range(size):
            self._add_peer()

    @contextmanager
    def pool(self, share: Sequence[str] = SHARED) -> Iterator[Callable[[Submit], Result]]:
        """Open a pool."""
        lazy_share = LazyShare(partial(self._open_share, shared_paths(share)))
        pool = _Pool(self, lazy_share)
        self.scheduler.add(pool.step)
        raised = None
        try:
            yield pool.submit
            self.scheduler.wait(lambda: pool.is_idle)
            lazy_share.collect(bool)
            if isinstance(lazy_share.share, LastingShare) and self._turns.random() < RESTING_RATE:
                self._let_rest(lazy_share, lazy_share.share)
            for peer in self._running:
                if lazy_share.share is not None and self._mischief.random() < STRAY_RATE:
                    peer.leave_stray(lazy_share.share.ticket.id, self._mischief)
            assert not self._holds(BYSTANDERS_TEXT), "a file has travelled that was not named"
        except BaseException as error:
            raised = type(error)
            raise
        finally:
            del self.scheduler.actors[pool.step]
            lazy_share.close()
            lazy_share.failures.end_block(raised)

    def lose(self, victim: Victim) -> None:
        """Strike a peer, now or at a bad moment while the script goes on."""
        self.scheduler.threading.Thread(target=self._strike, args=(victim,)).start()

    def replace(self, peer: PlayedPeer) -> None:
        """Lose a peer, and add one. Files that it has sent may still arrive until its loss is noticed."""
        self._stop(peer)
        peer.answers.clear()
        self.pause()
        self.peers.remove(peer)
        self.pause()
        self._add_peer()

    def end_process(self) -> None:
        """Close a resting share, and wait until most peers have sealed their folders."""
        self._end_rest()
        self.scheduler.wait(bool, SEALING_S)

    def damage(self) -> None:
        """Damage the kept folders, once most peers have sealed theirs."""
        self.end_process()
        for peer in self._running:
            peer.damage(self._mischief)

    def pause(self) -> None:
        """Let some turns pass."""
        self.scheduler.pause()

    def upload(self, blobs: list[Blob]) -> None:
        """Put blobs on the ring, which takes a while."""
        self.pause()
        self._blobs.update((str(blob.path), blob.read(0, blob.path.size_bytes)) for blob in blobs)

    def close(self) -> None:
        """Stop the peers, and let their threads finish."""
        self._end_rest()
        for peer in list(self._running):
            self._stop(peer)
        actors = self.scheduler.actors
        while steps := [one for one in actors if isinstance(getattr(one, "__self__", None), PlayedExecutor)]:
            steps[0]()

    def _open_share(self, shared: SharedPaths, failures: Failures) -> LastingShare:
        resting = self._resting
        if resting is not None and resting.ticket.shared == shared and resting.resume(failures, _ignore):
            self._resting = None
            return resting
        self._end_rest()
        members = [SimpleNamespace(status=Status.ALIVE) for _ in self.peers]
        peers: Any = SimpleNamespace(contact=SimpleNamespace(members=members))
        keys: Any = SimpleNamespace(ring=SimpleNamespace(public="played"))
        return LastingShare(keys, peers, shared, failures, _ignore)

    def _let_rest(self, lazy_share: LazyShare, share: LastingShare) -> None:
        """Unlike a real reserve, it keeps the share when a peer is lost, as if the next pool came first."""
        if share.settle():
            self._resting = share
            lazy_share._shares.clear()

    def _end_rest(self) -> None:
        if self._resting is not None:
            self._resting.close()
            self._resting = None

    def _holds(self, text: bytes) -> bool:
        """Whether a blob or a peer's file has this content."""
        files = (path for path in self._directory.rglob("*") if path.is_file() and not path.is_symlink())
        return any(text in blob for blob in self._blobs.values()) or text in map(Path.read_bytes, files)

    def _add_peer(self) -> None:
        name = f"{next(self.numbers):08x}"
        peer = PlayedPeer(name, self._directory / name, self.scheduler, self._blobs)
        self.peers.append(peer)
        self._running.append(peer)
        self.scheduler.add(peer.step)

    def _stop(self, peer: PlayedPeer) -> None:
        self._running.remove(peer)
        del self.scheduler.actors[peer.step]
        peer.close()

    def _strike(self, victim: Victim) -> None:
        scheduler = self.scheduler
        is_exposed = scheduler.chance.choice(_MOMENTS)
        scheduler.wait(lambda: any(map(is_exposed, self._running)), AMBUSH_S)
        if not self._running:
            return
        peer = scheduler.chance.choice(list(filter(is_exposed, self._running)) or self._running)
        if victim == "worker":
            peer.kill_workers(most=1)
        elif victim == "working folder":
            peer.remove_folders()
        else:
            self.replace(peer)


def _ignore(_line: str) -> None:
    pass


class _Exchange:
    """Stands in for `p2p.extensions.shares.client.exchange.ShareExchange`, with a channel to each peer."""

    def __init__(self, ring: PlayedRing) -> None:
        self._ring = ring
        self._channels: dict[int, tuple[PlayedPeer, Channel[ToFolder, FromFolder]]] = {}
        self._is_closing = False
        self.threads: list[Any] = []

    def start(self, receiver: ShareListener) -> None:
        self.threads.append(self._ring.scheduler.threading.Thread(target=self._serve, args=(receiver,)))
        self.threads[-1].start()

    def send(self, site: int, message: ToFolder) -> None:
        if site in self._channels:
            self._channels[site][1].send(message)

    def close(self) -> None:
        self._is_closing = True
        for thread in self.threads:
            thread.join()

    def _serve(self, receiver: ShareListener) -> None:
        scheduler = self._ring.scheduler
        while not self._is_closing:
            linked = [peer for peer, _ in self._channels.values()]
            for peer in [peer for peer in self._ring.peers if peer not in linked]:
                site = next(self._ring.numbers)
                channel: Channel[ToFolder, FromFolder]
                channel = Channel(site, Decoder(FromFolder), MAX_MESSAGE_BYTES, scheduler.now)
                self._channels[site] = peer, channel
                receiver.open(site, peer.name)
            for site in list(self._channels):
                if scheduler.chance.random() < 0.7:
                    self._move_frames(site, receiver)
            scheduler.wait(bool, timeout_s=1e-9)
        for site in list(self._channels):
            peer, channel = self._channels.pop(site)
            peer.inbox.append(channel.closing())
            receiver.lose(site)

    def _move_frames(self, site: int, receiver: ShareListener) -> None:
        peer, channel = self._channels[site]
        now = self._ring.scheduler.now
        is_lost = peer not in self._ring.peers
        while peer.outbox and not is_lost:
            frame = peer.outbox.popleft()
            if isinstance(frame, ChannelClosed):
                is_lost = frame.receiver == site
            elif frame.receiver == site:
                for message in channel.receive(frame, now):
                    receiver.receive(site, message)
        if is_lost:
            del self._channels[site]
            receiver.lose(site)
        else:
            peer.inbox += channel.packets(now)


@dataclass(slots=True, eq=False)
class _Call:
    step: PlayedCall
    result: list[str] | ShareFailed | None = None
    has_asked: bool = False


@dataclass(slots=True)
class _Batch:
    peer: PlayedPeer
    calls: list[_Call]  # those without a result
    finished: int = 0


class _Pool:
    """Treats its `LazyShare` as a pool's `intake` and `batches` do."""

    def __init__(self, ring: PlayedRing, lazy_share: LazyShare) -> None:
        self._ring = ring
        self._lazy_share = lazy_share
        self._files = BatchFiles(lazy_share)
        self._waiting: list[_Call] = []
        self._batches: dict[int, _Batch] = {}
        ring.lock.reply = self._reply

    @property
    def is_idle(self) -> bool:
        return not self._waiting and not self._batches

    def submit(self, step: Submit) -> Result:
        self._ring.scheduler.note_progress()
        self._lazy_share.sync(is_busy=not self.is_idle)
        with self._lazy_share.submitting():
            ticket = current_share()
        assert ticket is not None, "it has a share"
        self._waiting.append(_Call(PlayedCall(step, ticket)))
        return partial(self._result, self._waiting[-1])

    def step(self) -> None:
        ring = self._ring
        chance = ring.scheduler.chance
        for number, batch in list(self._batches.items()):
            if batch.peer not in ring.peers:
                self._interrupt(number)
        for peer in ring.peers:
            if peer.answers and chance.random() < 0.5:
                self._take(peer.answers.popleft())
        ring.lock.step()
        self._waiting.sort(key=lambda call: not call.has_asked)
        if self._waiting and (place := ring.places.get(self._waiting[0].step.step.name)):
            self._send(place, size=1)
        elif self._waiting and ring.peers and self._waiting[0].has_asked:  # all slots may wait for its lock
            ring.lock.retry(self._waiting[0])
            self._send(chance.choice(ring.peers), size=1)
        elif self._waiting and ring.peers:
            peer = chance.choice(ring.peers)
            if sum(batch.peer is peer for batch in self._batches.values()) < peer.slots:
                self._send(peer, size=chance.choice((1, 1, 1, 2, 3)))

    def _result(self, call: _Call) -> list[str]:
        self._ring.scheduler.wait(lambda: call.result is not None)
        if isinstance(call.result, ShareFailed):
            raise call.result
        assert call.result is not None
        return call.result

    def _send(self, peer: PlayedPeer, size: int) -> None:
        assert self._lazy_share.share is not None, "a call was submitted"
        calls, self._waiting = self._waiting[:size], self._waiting[size:]
        number = next(self._ring.numbers)
        self._batches[number] = _Batch(peer, calls)
        generation = self._files.begin(number, calls)
        peer.run(self._lazy_share.share.ticket.id, number, [call.step for call in calls], generation)

    def _reply(self, reply: Reply) -> None:
        _, number, ticket = reply.asker
        if number in self._batches:
            generation = self._files.hand_over(number, reply.handover)
            self._batches[number].peer.replies.append((number, ticket, generation))

    def _take(self, answer: Answer | Question) -> None:
        batch = self._batches.get(answer.batch)
        if batch is None:
            return
        if isinstance(answer, Question):
            call = batch.calls[answer.call - batch.finished]
            call.has_asked = True
            self._ring.lock.ask(call, Asker(0, answer.batch, answer.ticket), answer.operation)
            return
        if answer.outcomes and (failure := self._files.failure_of(answer.batch)):
            self._interrupt(answer.batch)
            for call in self._waiting:
                call.result = failure
                self._ring.lock.end(call)
            self._waiting.clear()
            return
        finished, batch.calls = batch.calls[: len(answer.outcomes)], batch.calls[len(answer.outcomes) :]
        self._files.finish(finished)
        batch.finished += len(finished)
        for call, outcomes in zip(finished, answer.outcomes, strict=True):
            call.result = outcomes
            self._ring.lock.end(call)
        if answer.is_last:
            self._interrupt(answer.batch)

    def _interrupt(self, number: int) -> None:
        batch = self._batches.pop(number)
        calls = batch.calls
        if calls:
            self._files.interrupt(number, calls, batch.finished)
            self._waiting[:0] = calls
