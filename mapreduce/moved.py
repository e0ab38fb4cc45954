"""Where the modules of earlier releases are now, so that their names still lead to them.

Stored jobs name modules in their pickles, and programs import them. An import of an old name gives the very
module that has the new one. An old package is an empty one that forwards to the new: with the real
`__path__`, Python would load each of its modules a second time.

Shell: imports modules.
"""

from __future__ import annotations

import sys

TYPE_CHECKING = False  # every process imports this, the first child before `typing`
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from importlib.machinery import ModuleSpec
    from types import CodeType, ModuleType
    from typing import Any, TypeVar

    T = TypeVar("T", bound=Callable[..., Any])

__all__ = ["MOVED", "MovedFinder", "install", "new_name", "pickled_as_in"]

MOVED = {
    # Packages
    "mapreduce.backends": "mapreduce.extensions.backends",
    "mapreduce.calls": "mapreduce.extensions.calls",
    "mapreduce.cli": "mapreduce.interfaces.cli",
    "mapreduce.columns": "mapreduce.records.columns",
    "mapreduce.compiled": "mapreduce.records.compiled",
    "mapreduce.copies": "mapreduce.engines.ring.replicas",
    "mapreduce.datasets": "mapreduce.interfaces.datasets",
    "mapreduce.engines.backends": "mapreduce.extensions.backends",
    "mapreduce.inputs": "mapreduce.records.inputs",
    "mapreduce.interfaces.calls": "mapreduce.extensions.calls",
    "mapreduce.interfaces.each_and_launch": "mapreduce.extensions.each_and_launch",
    "mapreduce.interfaces.mrjobs": "mapreduce.extensions.mrjobs",
    "mapreduce.interfaces.stand_in": "mapreduce.extensions.stand_in",
    "mapreduce.interfaces.streaming": "mapreduce.extensions.streaming",
    "mapreduce.kept": "mapreduce.engines.kept",
    "mapreduce.leader": "mapreduce.engines.ring.leader",
    "mapreduce.loading": "mapreduce.packing.user_code",
    "mapreduce.local": "mapreduce.engines.local",
    "mapreduce.mrjobs": "mapreduce.extensions.mrjobs",
    "mapreduce.outputs": "mapreduce.records.outputs",
    "mapreduce.programs": "mapreduce.extensions.each_and_launch",
    "mapreduce.protocol": "mapreduce.engines.protocol",
    "mapreduce.readers": "mapreduce.records.readers",
    "mapreduce.report": "mapreduce.reports.report",
    "mapreduce.sessions": "mapreduce.interfaces.sessions",
    "mapreduce.sharing": "mapreduce.system.sharing",
    "mapreduce.shuffle": "mapreduce.records.shuffle",
    "mapreduce.specs": "mapreduce.packing.specs",
    "mapreduce.streaming": "mapreduce.extensions.streaming",
    "mapreduce.traces": "mapreduce.reports.traces",
    "mapreduce.values": "mapreduce.records.values",
    "mapreduce.worker": "mapreduce.engines.ring.worker",
    "p2p.calls": "p2p.extensions.calls.peer",
    "p2p.cli.python_start": "p2p.extensions.stand_in.python_start",
    "p2p.client.calls": "p2p.extensions.calls.client",
    "p2p.client.launches": "p2p.extensions.each_and_launch.client",
    "p2p.client.shares": "p2p.extensions.shares.client",
    "p2p.client.shares.trash": "p2p.client.trash",
    "p2p.hosts": "p2p.extensions.hosts",
    "p2p.shares": "p2p.extensions.shares.peer",
    # Modules that have another name or another package
    "mapreduce.backends.calls": "mapreduce.extensions.backends.remote_calls",
    "mapreduce.backends.executor": "mapreduce.extensions.backends.cluster_executor",
    "mapreduce.backends.merging": "mapreduce.extensions.backends.merge_plan",
    "mapreduce.backends.messages": "mapreduce.extensions.backends.driver_messages",
    "mapreduce.backends.needs": "mapreduce.extensions.backends.cluster_needs",
    "mapreduce.backends.session": "mapreduce.extensions.backends.worker_state",
    "mapreduce.backends.worker": "mapreduce.extensions.backends.cluster_worker",
    "mapreduce.binary": "mapreduce.records.readers.binary",
    "mapreduce.by_value": "mapreduce.packing.user_code.by_value",
    "mapreduce.calls.endings": "mapreduce.extensions.calls.call_endings",
    "mapreduce.calls.notices": "mapreduce.extensions.calls.call_notices",
    "mapreduce.calls.pieces": "mapreduce.extensions.calls.pickle_pieces",
    "mapreduce.calls.running": "mapreduce.extensions.calls.call_mapper",
    "mapreduce.calls.snapshots": "mapreduce.extensions.calls.program_changes",
    "mapreduce.cli.options": "mapreduce.interfaces.cli.job_flags",
    "mapreduce.cli.run": "mapreduce.interfaces.cli.run_command",
    "mapreduce.columns.parsing": "mapreduce.records.columns.text_to_tables",
    "mapreduce.columns.reading": "mapreduce.records.columns.table_reading",
    "mapreduce.columns.rows": "mapreduce.records.columns.plain_rows",
    "mapreduce.copies.keeper": "mapreduce.engines.ring.replicas.output_tracker",
    "mapreduce.crawls": "mapreduce.records.readers.crawls",
    "mapreduce.datasets.building": "mapreduce.interfaces.datasets.api.node_building",
    "mapreduce.datasets.formats": "mapreduce.interfaces.datasets.sources.typed_reading",
    "mapreduce.datasets.module_globals": "mapreduce.packing.user_code.changed_globals",
    "mapreduce.datasets.reading": "mapreduce.interfaces.datasets.sources.source_nodes",
    "mapreduce.datasets.slicing.data_flow": "mapreduce.packing.user_code.state.data_flow",
    "mapreduce.datasets.slicing.row_state": "mapreduce.packing.user_code.state.row_state",
    "mapreduce.documents": "mapreduce.records.readers.documents",
    "mapreduce.engines.ring.leader.lock_keeping": "mapreduce.engines.ring.leader.lock_manager",
    "mapreduce.engines.ring.replicas.keeper": "mapreduce.engines.ring.replicas.output_tracker",
    "mapreduce.engines.ring.replicas.run_places": "mapreduce.engines.ring.replicas.run_targets",
    "mapreduce.inputs.failures": "mapreduce.records.inputs.input_errors",
    "mapreduce.inputs.own_files": "mapreduce.records.inputs.machine_files",
    "mapreduce.inputs.pieces": "mapreduce.records.inputs.partial_files",
    "mapreduce.inputs.planning": "mapreduce.records.inputs.split_planning",
    "mapreduce.interfaces.calls.direct.program_end": "mapreduce.extensions.calls.direct.script_end",
    "mapreduce.interfaces.datasets.actions": "mapreduce.interfaces.datasets.running.actions",
    "mapreduce.interfaces.datasets.dataset": "mapreduce.interfaces.datasets.api.dataset",
    "mapreduce.interfaces.datasets.disk_line": "mapreduce.interfaces.datasets.running.disk_line",
    "mapreduce.interfaces.datasets.explaining": "mapreduce.interfaces.datasets.running.explaining",
    "mapreduce.interfaces.datasets.file_batches": "mapreduce.interfaces.datasets.logical.file_batches",
    "mapreduce.interfaces.datasets.fused_joins": "mapreduce.interfaces.datasets.rules.fused_joins",
    "mapreduce.interfaces.datasets.fused_reads": "mapreduce.interfaces.datasets.rules.fused_reads",
    "mapreduce.interfaces.datasets.groundwork": "mapreduce.interfaces.datasets.running.groundwork",
    "mapreduce.interfaces.datasets.in_place": "mapreduce.interfaces.datasets.logical.in_place",
    "mapreduce.interfaces.datasets.json_sampling": "mapreduce.interfaces.datasets.sources.json_sampling",
    "mapreduce.interfaces.datasets.left_columns": "mapreduce.interfaces.datasets.logical.left_columns",
    "mapreduce.interfaces.datasets.lost_order": "mapreduce.interfaces.datasets.api.lost_order",
    "mapreduce.interfaces.datasets.node_building": "mapreduce.interfaces.datasets.api.node_building",
    "mapreduce.interfaces.datasets.nodes": "mapreduce.interfaces.datasets.logical.nodes",
    "mapreduce.interfaces.datasets.other_keywords": "mapreduce.interfaces.datasets.api.other_keywords",
    "mapreduce.interfaces.datasets.other_names": "mapreduce.interfaces.datasets.api.other_names",
    "mapreduce.interfaces.datasets.rechecking": "mapreduce.interfaces.datasets.running.rechecking",
    "mapreduce.interfaces.datasets.sample_places": "mapreduce.interfaces.datasets.sources.sample_positions",
    "mapreduce.interfaces.datasets.sample_positions": (
        "mapreduce.interfaces.datasets.sources.sample_positions"
    ),
    "mapreduce.interfaces.datasets.sampled_damage": "mapreduce.interfaces.datasets.sources.sampled_damage",
    "mapreduce.interfaces.datasets.sampling": "mapreduce.interfaces.datasets.sources.sampling",
    "mapreduce.interfaces.datasets.slicing.data_flow": "mapreduce.packing.user_code.state.data_flow",
    "mapreduce.interfaces.datasets.slicing.row_state": "mapreduce.packing.user_code.state.row_state",
    "mapreduce.interfaces.datasets.source_nodes": "mapreduce.interfaces.datasets.sources.source_nodes",
    "mapreduce.interfaces.datasets.summaries": "mapreduce.interfaces.datasets.api.summaries",
    "mapreduce.interfaces.datasets.table_files": "mapreduce.interfaces.datasets.sources.table_files",
    "mapreduce.interfaces.datasets.typed_reading": "mapreduce.interfaces.datasets.sources.typed_reading",
    "mapreduce.interfaces.datasets.verbs": "mapreduce.interfaces.datasets.api.verbs",
    "mapreduce.interfaces.datasets.writing": "mapreduce.interfaces.datasets.running.csv_layouts",
    "mapreduce.interfaces.each_and_launch.partial_output": "mapreduce.records.outputs.partial_output",
    "mapreduce.interfaces.each_and_launch.script_output": "mapreduce.reports.report.script_output",
    "mapreduce.interfaces.each_and_launch.stop_pipe": "mapreduce.system.stop_pipe",
    "mapreduce.interfaces.stand_in.coming_home": "mapreduce.extensions.stand_in.fallback_rule",
    "mapreduce.interfaces.stand_in.home_workers": "mapreduce.extensions.stand_in.fallback_workers",
    "mapreduce.interfaces.stand_in.short_tracebacks": "mapreduce.packing.user_code.short_tracebacks",
    "mapreduce.interfaces.stand_in.way_home": "mapreduce.extensions.stand_in.fallback",
    "mapreduce.kept.files": "mapreduce.engines.kept.file_contents",
    "mapreduce.kept.named_files": "mapreduce.engines.kept.mentioned_files",
    "mapreduce.kept.planning": "mapreduce.engines.kept.reuse_planning",
    "mapreduce.leader.counts": "mapreduce.engines.ring.leader.leader_counts",
    "mapreduce.leader.endings": "mapreduce.engines.ring.leader.job_endings",
    "mapreduce.leader.locks": "mapreduce.engines.ring.leader.lock_manager",
    "mapreduce.loading.classes": "mapreduce.packing.user_code.script_classes",
    "mapreduce.loading.locking": "mapreduce.packing.user_code.package_locking",
    "mapreduce.loading.ownership": "mapreduce.packing.user_code.whose_code",
    "mapreduce.loading.packing": "mapreduce.packing.user_code.code_packing",
    "mapreduce.loading.state.probing.snapshots": "mapreduce.packing.user_code.state.probing.marks",
    "mapreduce.loading.state.program_code": "mapreduce.packing.user_code.state.script_code",
    "mapreduce.local.engine": "mapreduce.engines.local.job_run",
    "mapreduce.local.needs": "mapreduce.engines.local.local_needs",
    "mapreduce.local.resources": "mapreduce.engines.local.local_limits",
    "mapreduce.outputs.places": "mapreduce.records.outputs.destinations",
    "mapreduce.own_objects": "mapreduce.packing.user_code.own_objects",
    "mapreduce.packing.user_code.spared_tables": "mapreduce.packing.user_code.protected_tables",
    "mapreduce.parsing": "mapreduce.records.readers.parsing",
    "mapreduce.programs.partial_output": "mapreduce.records.outputs.partial_output",
    "mapreduce.programs.running": "mapreduce.extensions.each_and_launch.command_rows",
    "mapreduce.programs.script_output": "mapreduce.reports.report.script_output",
    "mapreduce.programs.stop_pipe": "mapreduce.system.stop_pipe",
    "mapreduce.protocol.locking": "mapreduce.engines.protocol.lock_protocol",
    "mapreduce.readers.given": "mapreduce.packing.specs.given_records",
    "mapreduce.records.outputs.places": "mapreduce.records.outputs.destinations",
    "mapreduce.sessions.failures": "mapreduce.interfaces.sessions.user_errors",
    "mapreduce.sessions.ownership": "mapreduce.interfaces.sessions.job_ownership",
    "mapreduce.sessions.watching": "mapreduce.interfaces.sessions.displaying",
    "mapreduce.sharing.failures": "mapreduce.system.sharing.share_errors",
    "mapreduce.sharing.homes": "mapreduce.system.sharing.lazy_share",
    "mapreduce.specs.building": "mapreduce.packing.specs.spec_building",
    "mapreduce.specs.file_batches": "mapreduce.packing.specs.batch_splits",
    "mapreduce.specs.own_files": "mapreduce.packing.specs.user_code_files",
    "mapreduce.steps.inputs": "mapreduce.steps.step_readers",
    "mapreduce.streaming.classes": "mapreduce.extensions.streaming.hadoop_classes",
    "mapreduce.streaming.frames": "mapreduce.extensions.streaming.binary_pairs",
    "mapreduce.streaming.inputs": "mapreduce.extensions.streaming.line_blocks",
    "mapreduce.streaming.lines": "mapreduce.extensions.streaming.sort_keys",
    "mapreduce.streaming.options": "mapreduce.extensions.streaming.hadoop_options",
    "mapreduce.streaming.planning": "mapreduce.extensions.streaming.job_building",
    "mapreduce.streaming.process": "mapreduce.extensions.streaming.piped_process",
    "mapreduce.system.differences": "mapreduce.tasks.noticing.differences",
    "mapreduce.system.notices": "mapreduce.tasks.noticing.notices",
    "mapreduce.system.sharing.homes": "mapreduce.system.sharing.lazy_share",
    "mapreduce.tables": "mapreduce.records.readers.tables",
    "mapreduce.tasks.attempts.running": "mapreduce.tasks.attempts.order_running",
    "mapreduce.tasks.attempts.slices": "mapreduce.tasks.attempts.slice_records",
    "mapreduce.tasks.caching.turns": "mapreduce.tasks.caching.work_locks",
    "mapreduce.tasks.call_pool": "mapreduce.extensions.calls.direct.call_pool",
    "mapreduce.tasks.given_paths": "mapreduce.tasks.noticing.given_paths",
    "mapreduce.tasks.hooks": "mapreduce.tasks.noticing.hooks",
    "mapreduce.tasks.input_checks": "mapreduce.tasks.in_place_checks",
    "mapreduce.tasks.noticing.work_place": "mapreduce.tasks.noticing.worker_scope",
    "mapreduce.tasks.pool": "mapreduce.tasks.child_pool",
    "mapreduce.tasks.ranges.libraries": "mapreduce.tasks.ranges.safe_libraries",
    "mapreduce.tasks.secret_settings": "mapreduce.system.secret_settings",
    "mapreduce.tasks.started_programs": "mapreduce.tasks.noticing.started_programs",
    "mapreduce.tasks.starting.libraries": "mapreduce.tasks.starting.template_libraries",
    "mapreduce.tasks.starting.process": "mapreduce.tasks.starting.interpreter",
    "mapreduce.tasks.surroundings": "mapreduce.tasks.noticing.surroundings",
    "mapreduce.tasks.taken_paths": "mapreduce.tasks.noticing.taken_paths",
    "mapreduce.tasks.work_place": "mapreduce.tasks.noticing.worker_scope",
    "mapreduce.values.arrays": "mapreduce.records.values.numpy_values",
    "mapreduce.values.classes": "mapreduce.records.values.class_lookup",
    "mapreduce.values.counts": "mapreduce.records.values.count_pickles",
    "mapreduce.values.sizes": "mapreduce.records.values.memory_sizes",
    "mapreduce.worker.job": "mapreduce.engines.ring.worker.worker_job",
    "mapreduce.worker.locks": "mapreduce.engines.ring.worker.lock_claims",
    "p2p.cli.jobs.detach": "p2p.extensions.each_and_launch.cli.detach",
    "p2p.cli.jobs.detached_result": "p2p.extensions.each_and_launch.cli.detached_result",
    "p2p.cli.jobs.each": "p2p.extensions.each_and_launch.cli.each",
    "p2p.cli.jobs.launch": "p2p.extensions.each_and_launch.cli.launch",
    "p2p.cli.jobs.launch_files": "p2p.extensions.each_and_launch.cli.launch_files",
    "p2p.cli.jobs.mrjob": "p2p.extensions.mrjobs.cli",
    "p2p.cli.jobs.streaming": "p2p.extensions.streaming.cli",
    "p2p.cli.python": "p2p.extensions.stand_in.cli",
    "p2p.cli.up": "p2p.extensions.hosts.cli",
    "p2p.client.launches.detached.listings": "mapreduce.tasks.noticing.listings",
    "p2p.client.launches.homecoming": "p2p.extensions.each_and_launch.client.copying_back",
    "p2p.client.launches.homes": "p2p.extensions.each_and_launch.client.run_notes",
    "p2p.client.shares.disks": "p2p.client.user_files.disks",
    "p2p.client.shares.named_paths": "p2p.client.user_files.named_paths",
    "p2p.client.shares.trash.keeping": "p2p.client.trash.pool_trash",
    "p2p.client.shares.writing": "p2p.client.user_files.writing",
    "p2p.files.block_keeper": "p2p.files.block_replicator",
    "p2p.hosts.extensions": "p2p.extensions.hosts.compiling",
    "p2p.jobs.admission": "p2p.jobs.submitting.admission",
    "p2p.jobs.chosen_ids": "p2p.jobs.submitting.chosen_ids",
    "p2p.jobs.leases": "p2p.jobs.results.leases",
    "p2p.jobs.lifetimes": "p2p.jobs.results.lifetimes",
    "p2p.jobs.outcomes": "p2p.jobs.results.outcomes",
    "p2p.jobs.packages": "p2p.jobs.submitting.packages",
    "p2p.jobs.pair_rules": "p2p.jobs.recovery.pair_rules",
    "p2p.jobs.pairs": "p2p.jobs.recovery.pairs",
    "p2p.jobs.restart_votes": "p2p.jobs.recovery.restart_votes",
    "p2p.jobs.restarts": "p2p.jobs.recovery.restarts",
    "p2p.jobs.result_holder": "p2p.jobs.results.result_holder",
    "p2p.jobs.result_keeper": "p2p.jobs.results.result_replicator",
    "p2p.jobs.result_outputs": "p2p.jobs.results.result_outputs",
    "p2p.jobs.result_records": "p2p.jobs.results.result_records",
    "p2p.jobs.results.result_keeper": "p2p.jobs.results.result_replicator",
    "p2p.jobs.submissions": "p2p.jobs.submitting.submissions",
    "p2p.jobs.uploads": "p2p.jobs.submitting.uploads",
    "p2p.jobs.vetting": "p2p.jobs.submitting.vetting",
    "p2p.shares.kept.keeping": "p2p.extensions.shares.peer.kept.folder_reuse",
    "p2p.traces.keeper": "p2p.traces.replicator",
}
"""The new name of each old module or package. The longest match counts."""


def new_name(name: str, moved: Mapping[str, str] = MOVED) -> str:
    """Return what a module is called today."""
    prefix = name
    while prefix and prefix not in moved:
        prefix = prefix.rpartition(".")[0]
    return moved[prefix] + name.removeprefix(prefix) if prefix else name


def pickled_as_in(old_module: str) -> Callable[[T], T]:
    """Have a class or function keep its old name in pickles, since results hold it.

    A client of the previous release opens the results of upgraded peers.
    """

    def rename(definition: T) -> T:
        # Under a module that is not imported, cloudpickle would send a copy of the definition.
        sys.modules.setdefault(old_module, sys.modules[definition.__module__])
        definition.__module__ = old_module
        return definition

    return rename


def install() -> None:
    """Let this process import the old names."""
    sys.meta_path.insert(0, MovedFinder(MOVED))


class MovedFinder:
    """An entry for `sys.meta_path`, which finds the old names of a table.

    It goes first, since old folders may still exist: `git pull` leaves their bytecode, and setuptools
    installs whatever an earlier build has left.
    """

    def __init__(self, moved: Mapping[str, str]) -> None:
        self._moved = moved

    def find_spec(self, name: str, *_: object, **__: object) -> ModuleSpec | None:
        """Return how to import a name, if it is an old one whose module exists."""
        target = new_name(name, self._moved)
        if target == name:
            return None
        from importlib.machinery import ModuleSpec
        from importlib.util import find_spec

        found = find_spec(target)
        if found is None:
            return None
        is_package = found.submodule_search_locations is not None
        loader = _Forwarder(target, is_package)
        return ModuleSpec(name, loader, origin=found.origin, is_package=is_package)  # type: ignore[arg-type]


class _Forwarder:
    """Loads an old name. It has the methods of `importlib.abc.Loader`, which is slow to import."""

    def __init__(self, target: str, is_package: bool) -> None:
        self._target = target
        self._is_package = is_package

    def create_module(self, _: ModuleSpec) -> None:
        return None

    def exec_module(self, module: ModuleType) -> None:
        from importlib import import_module

        target = import_module(self._target)
        if self._is_package:
            vars(module)["__getattr__"] = lambda name: getattr(target, name)
        else:
            sys.modules[module.__name__] = target

    def get_code(self, _: str) -> CodeType:
        """Return what `python -m` runs."""
        source = f"import runpy; runpy.run_module({self._target!r}, run_name='__main__', alter_sys=True)"
        return compile(source, "<moved>", "exec")
