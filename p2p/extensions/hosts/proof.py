"""Makes one real call on a host, before its peer starts. The agent runs this module with the peer's Python.

Imports that work do not show that a worker can load a program. So the call goes through a peer of its own,
on loopback and with keys of its own. It never waits behind the ring's work, and a running peer is not
restarted with software that fails here.

If the call fails, the exit code is 1 and the last error line gives the reason.
"""

from __future__ import annotations

import sys

from mapreduce.extensions.calls.executor import Executor
from p2p.client.local_swarm import LocalSwarm


def main() -> None:
    """Make the call."""
    try:
        with LocalSwarm(1, slots=1) as ring, Executor(on=ring) as pool:
            answer = pool.submit(lambda number: number + 1, 1).result()
    except Exception as error:  # whatever it is, the user needs it in one line
        sys.exit(" ".join(f"{type(error).__name__}: {error}".split()))
    if answer != 2:
        sys.exit(f"it has returned {answer!r} for 1 + 1")


if __name__ == "__main__":
    main()
