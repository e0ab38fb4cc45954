"""`ringreduce swarm`: local peers under one foreground process."""

from __future__ import annotations

import contextlib
import select
import shlex
import signal
import sys
from collections.abc import Sequence
from pathlib import Path

from mapreduce.system.interrupts import INTERRUPTED
from p2p.client.local_peers import LocalPeers, PeerProcess, how_it_ended
from p2p.process.system import Wakeup, stop_signals
from p2p.storage.unnamed import adopt, unnamed_folder
from p2p.transport.addresses import DEFAULT_PORT, HostPort


def run_swarm(count: int, *, data: Path | None, port: int | None, options: Sequence[str], quiet: bool) -> int:
    """Start peers, print a `ready` line for each, and wait to be stopped.

    A peer that ends is reported and the others go on; when the last one has ended, so do we.

    Args:
        count: This many peers are started.
        data: The peers store their data below it. With None it is made; see `p2p.storage.unnamed`.
        port: The first peer listens there. None means the usual port, if that is free.
        options: Each peer gets these options of `ringreduce peer`, each followed by its value.
        quiet: If true, the peers' stderr is discarded.

    Returns:
        The exit code.

    Raises:
        PeerStartFailed: one did not come up.
    """
    if port is None:
        port = DEFAULT_PORT if HostPort("127.0.0.1", DEFAULT_PORT).can_listen() else 0
    place: contextlib.AbstractContextManager[Path]
    if data is None:
        place = unnamed_folder(port, _command(count, port, options))
        options = [*options, "--unnamed"]
    else:
        adopt(data)
        place = contextlib.nullcontext(data)
    received: list[int] = []
    with (
        place as folder,
        contextlib.closing(Wakeup()) as wakeup,
        LocalPeers(data=folder, options=options, quiet=quiet) as local,
        stop_signals(received),
        wakeup.on_signals(),
    ):
        local.start(count, listen=f"127.0.0.1:{port}", on_ready=_tell_ready, wanted=lambda: not received)
        alive = {peer.stdout: peer for peer in local.peers}
        while alive and not received:
            # A peer's stdout is silent after `ready`; that it can be read means that it has ended.
            readable, _, _ = select.select([wakeup.fileno(), *alive], [], [])
            wakeup.drain()
            for stdout in readable:
                peer = alive.pop(stdout, None)
                if peer is not None:
                    how = how_it_ended(peer.process.wait())
                    print(f"peer {peer.id} at {peer.address} ended: {how}", file=sys.stderr, flush=True)
    return INTERRUPTED if signal.SIGINT in received else 0


def _command(count: int, port: int, options: Sequence[str]) -> str:
    """Return how to start these peers again. A token is a secret, and is left out."""
    pairs = zip(options[::2], options[1::2], strict=True)
    shown = [word for pair in pairs if pair[0] != "--token" for word in pair]
    return shlex.join(["ringreduce", "swarm", str(count), "--port", str(port), *shown])


def _tell_ready(peer: PeerProcess) -> None:
    print(f"ready {peer.address} {peer.id}", flush=True)
