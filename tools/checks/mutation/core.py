"""The modules that keep what was committed, reported or promised: `tools.simulation mutants` looks at them.

Whoever adds such a module adds its name, and tests of it by itself.
"""

from __future__ import annotations

__all__ = ["SAFETY_CORE"]

SAFETY_CORE = (
    "membership/consensus/acceptor.py",
    "membership/consensus/changes.py",
    "membership/consensus/election.py",
    "membership/consensus/locks.py",
    "membership/consensus/proposer.py",
    "membership/consensus/registers.py",
    "membership/consensus/roll_call.py",
    "membership/consensus/succession.py",
    "membership/consensus/tally.py",
    "mapreduce/engines/protocol/changes.py",
    "mapreduce/engines/ring/leader/current_stage.py",
    "mapreduce/engines/ring/worker/held.py",
    "mapreduce/engines/ring/replicas/output_tracker.py",
    "mapreduce/engines/ring/leader/leader.py",
    "mapreduce/engines/ring/leader/broadcasts.py",
    "mapreduce/engines/ring/leader/worker_messages.py",
    "mapreduce/engines/ring/worker/lock_claims.py",
    "mapreduce/engines/ring/leader/lock_manager.py",
    "mapreduce/engines/ring/replicas/placement.py",
    "mapreduce/engines/ring/leader/stage_run.py",
    "mapreduce/engines/ring/leader/grants.py",
    "mapreduce/engines/ring/leader/suitability.py",
    "mapreduce/engines/ring/worker/worker_job.py",
    "mapreduce/engines/ring/worker/output_pushes.py",
    "mapreduce/engines/ring/worker/copy_orders.py",
    "mapreduce/engines/ring/replicas/run_targets.py",
    "mapreduce/engines/ring/replicas/spent_runs.py",
    "mapreduce/records/outputs/task_folders.py",
    "p2p/files/catalogue.py",
    "p2p/transfers/inbound.py",
    "p2p/jobs/groups.py",
    "p2p/jobs/results/lifetimes.py",
    "p2p/jobs/locks.py",
    "p2p/core/registers.py",
    "p2p/files/naming.py",
    "p2p/files/absences.py",
    "p2p/files/replication.py",
    "p2p/files/block_repair.py",
    "p2p/jobs/results/result_replicator.py",
    "p2p/jobs/results/result_peers.py",
    "p2p/jobs/results/check_schedule.py",
    "p2p/jobs/results/check_orders.py",
    "p2p/jobs/results/result_checks.py",
    "p2p/storage/votes.py",
)
