"""Chooses how an executor's calls reach workers: directly if possible, and else through jobs.

Shell: asks the engine for its slots, and starts the calls' thread.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

from mapreduce.extensions.calls.call_notices import WORKERS_STAY, mention_idle_slots
from mapreduce.extensions.calls.direct.decisions import Policy
from mapreduce.extensions.calls.direct.sites import Lifetime, Sites
from mapreduce.extensions.calls.intake import Calls
from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.objects.registry import Registry
from mapreduce.extensions.calls.programs import Packer
from mapreduce.interfaces.sessions.session import Session
from mapreduce.packing.specs.options import checked
from mapreduce.planned import Keep
from mapreduce.tasks.starting.interpreter import discard_early

HERE = Policy()
ON_RING = Policy(
    batches_per_slot=2,
    tries_alone=3,  # another job or the peer may be why a process dies
    batch_s=0.15,  # a batch that is only half full still outlasts the round trip of a VPN
)
IN_JOBS = Policy(batch_s=0.1, batch_s_per_slot=0.01)


def open_calls(
    session: Session,
    max_workers: int | None,
    keep: Keep | None,
    initializer: Sequence[Any],
    lifetime: Lifetime,
    *,
    share_memmaps: bool = False,
) -> Calls:
    """Return the calls of a new executor.

    Args:
        session: its own; it is closed after `shutdown`.
        max_workers: None for the session's `workers`, or else all slots.
        keep: under which results are kept and reused.
        initializer: a function and its arguments, or nothing.
        lifetime: of a worker process.
        share_memmaps: as in `Executor`.
    """
    is_local = session.engine.is_local
    default_workers = session.options["workers"]
    session.options["workers"] = None
    max_workers = max_workers or default_workers
    slots = session.slots()
    first_slots = (max_workers or slots) if is_local else slots
    large = LargeValues(session.options.get("temp_dir"))
    with ExitStack() as undo:
        for close in (session.close, large.close, discard_early):
            undo.callback(close)
        direct_sites = _direct_sites(session, large, first_slots, lifetime) if keep is None else None
        sites = direct_sites or _job_sites(session, large, first_slots, keep, lifetime)
        undo.callback(sites.close, kills=True)
        is_direct = direct_sites is not None
        shared = Registry(is_local=is_local, is_direct=is_direct)
        can_share = is_local and keep is None  # a reused call would write nothing
        packer = Packer(
            large,
            keep,
            initializer,
            share_memmaps=share_memmaps and can_share,
            lazy_share=session.lazy_share,
            shared=shared,
        )
        packer.stores_globals = is_direct
        undo.pop_all()
    if initializer and max_workers == 1 and not is_local:
        session.tell("warning: max_workers=1 may use several processes, and each runs the initializer")
    policy = _direct_policy(session) if is_direct else _job_policy(session, keep)
    calls = Calls(session, large, packer, sites, policy=policy, slots=slots, default_workers=default_workers)
    calls.resize(max_workers)
    if max_workers and max_workers != default_workers and is_direct and not is_local:
        calls.backlog.on_lasting = partial(mention_idle_slots, session.tell, "give it no number to use all")
    return calls


def _direct_sites(session: Session, large: LargeValues, slots: int, lifetime: Lifetime) -> Sites | None:
    if session.options.get("on_trace") is not None:  # it asks for the trace of each job
        return None
    if session.engine.is_local:
        from mapreduce.extensions.calls.direct.local_sites import LocalSites

        return LocalSites(session, large, slots, lifetime)
    discard_early()
    return session.engine.call_sites(session, large, lifetime)


def _direct_policy(session: Session) -> Policy:
    options = checked(session.options)
    policy = HERE if session.engine.is_local else ON_RING
    return replace(policy, max_runtime_s=options["max_runtime_s"], resubmits=options["resubmit"])


def _job_sites(
    session: Session, large: LargeValues, slots: int, keep: Keep | None, lifetime: Lifetime
) -> Sites:
    discard_early()
    from mapreduce.extensions.calls.job_sites import JobSites

    if lifetime.max_calls:
        session.tell(WORKERS_STAY)
    return JobSites(session, large, slots, keep, lifetime.exit_timeout_s)


def _job_policy(session: Session, keep: Keep | None) -> Policy:
    policy = IN_JOBS
    if not session.engine.is_local:
        policy = replace(policy, batches_per_slot=2)
    if keep is not None:  # a task is what is kept
        policy = replace(policy, max_batch_calls=1)
    return policy
