"""Decides whether `up` may change a ring's release. Peers of two releases form no ring together.

Theory
------
A host is *outdated* if its peer runs, or last ran, another release. The ring's *change is due* while more
hosts are outdated than have our release. `up` reads that from the hosts, so an interrupted run needs no note.

==============================  =============================================================================
`up` finds                      and it
==============================  =============================================================================
the change is due               starts the outdated peers as they last ran, and asks them for their jobs
- some are unfinished           names them, and changes nothing more
- none is                       installs on all hosts, asks again, stops all those peers, and then starts them
- a running peer's host fails   leaves all peers as they are: the ring would split
- no peer starts with ours      starts all as they were
some hosts are merely late      installs, stops and starts those; the other peers run on
==============================  =============================================================================

Why it is safe
--------------
1. *It ends no job that it can see.* The ring is asked just before the stop. A job that arrives later still,
   or whose keepers are all off, fails on the new peers and says so.
2. *A repeat finishes it.* Each host can start either its old release or ours, and each start leaves one host
   fewer outdated. Late hosts are not asked for jobs: they have stale votes, and no quorum to end them.
3. *A failed start can be undone.* A host's old environment is deleted, and its data is closed to earlier
   releases (`p2p.storage.directory`), only when its new peer is ready.
4. *No data is lost.* Stopping all peers is `down`, and a host that is left behind is absent
   (`p2p.messages.releases`).
"""

from __future__ import annotations

from collections.abc import Collection

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import some_of
from membership.features import LEVEL
from p2p.client.job_client import JobClient
from p2p.errors import PeerError
from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.job_lists import unfinished_work

MAX_NAMED_JOBS = 10


def outdated_hosts(fleet: Fleet) -> list[Host]:
    """Return the working hosts whose peers ran another release when the command began."""
    return [host for host in fleet.working if host.facts.get("level") not in (None, LEVEL)]


def is_change_due(fleet: Fleet) -> bool:
    """Whether more hosts are outdated than have our release."""
    levels = [host.facts.get("level") for host in fleet.hosts]
    return len(levels) - levels.count(None) > 2 * levels.count(LEVEL)


def check_jobs(fleet: Fleet) -> set[str]:
    """Refuse to change the release beside unfinished work. Return the addresses of the ring's living peers.

    If this command has started all peers, they need not answer: the new release may be what mends them.

    Raises:
        UsageError: it is refused.
    """
    running = [host for host in outdated_hosts(fleet) if host.is_running and host.saved.address]
    if not running:
        return set()
    try:
        with JobClient(fleet.keys, [host.saved.address for host in running]) as client:
            members = client.ask_members().members
            work = unfinished_work(client)
    except PeerError as error:
        if not all(host.was_woken for host in running):
            raise UsageError(
                f"the ring keeps its release, because it does not say whether it has jobs ({error}):"
                " repeat the command, or run 'ringreduce down' first"
            ) from None
        fleet.warn(f"warning: the ring does not answer ({error}); any unfinished job will fail")
        return set()
    if work:
        raise UsageError(
            f"the ring keeps its release, because its work is unfinished: {some_of(work, MAX_NAMED_JOBS)}."
            " Wait for it, or end it with 'ringreduce cancel JOB'; then repeat the command"
        )
    return {member.address for member in members if member.status.in_ring}


def hold_back(fleet: Fleet, living: Collection[str]) -> None:
    """Fail all hosts if one has failed whose peer runs, or is at one of the `living` addresses."""
    failed = [host for host in fleet.hosts if host.failure and not host.is_expendable]
    if stuck := [host.saved.name for host in failed if host.is_running or host.saved.address in living]:
        for host in fleet.working:
            fleet.fail(host, f"it keeps its release, because the peer of {some_of(stuck)} would stay behind")
