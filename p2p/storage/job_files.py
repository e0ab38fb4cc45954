"""A job's files on this peer: its code, its side files and the working directories of its attempts.

    DIR/JOB/code/…            the user's source files, as they were bundled
    DIR/JOB/side/NAME         side files
    DIR/JOB/items             input values that came in the spec, not in files
    DIR/JOB/attempts/STAGE/…  what attempts write, until it has been pushed to the peers that store it
    DIR/tables/FILE           a table of `cache=`, which outlasts its jobs (`p2p.files.blobs.table_copies`)
    DIR/value-N/side/0        a large value of a pool's calls, which outlasts their jobs
    DIR/share-ID/files/…      the working folder of a session with `share` (`p2p.extensions.shares.peer`)
    DIR/work-N/files/…        that of any other job or session, if the peer gives it one (`work_folders`)
    DIR/removed-N             a file or folder that a thread is about to remove (`removals`)

Jobs that may share child processes (`OpenedJob.session`) share DIR/SESSION/code instead, since a child's
modules must find their files. It lasts while such a job or child exists.

The packages of jobs are beside DIR, in `environments/` and `packages/`, and outlast them
(`p2p.jobs.submitting.packages`). So does their compiled code, in `bytecode-1/`
(`mapreduce.system.kept_bytecode`). The cache of read-only paths is there too, in `readonly-1/`, and the logs
of `cache=` are in `spools/`.

All below DIR can be recreated from the spec, so it is removed when the peer starts and when the job ends.
This module never unpickles: the code is passed to child processes, which load it after its digest is checked.

A child's tracebacks, errors and crash stacks name these copies of the user's files. `OpenedJob.as_users`
translates them back to the user's paths.

This module makes, writes and removes files.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from hashlib import blake2b
from typing import Any

from msgspec.msgpack import encode

from mapreduce.errors import EnvironmentFailed, JobDefinitionError
from mapreduce.packing.specs.bundling import unbundle
from mapreduce.packing.specs.package_choice import Choice, choose
from mapreduce.packing.specs.spec import JobEnvironment, JobPlan, JobSpec
from mapreduce.packing.specs.spec_secrets import secrets_of
from mapreduce.packing.specs.unpacking import with_users_paths
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.package_store import PackageStore
from mapreduce.packing.user_code.user_frames import near_path
from mapreduce.plan import CACHE_SPOOL
from mapreduce.records.values.columns import unpack_column
from mapreduce.system.masks import secrets_among
from mapreduce.system.whole_files import create_private, write_bytes
from mapreduce.tasks.parent.loads import packed_code
from p2p.storage.removals import IN_PLACE, Removals
from p2p.storage.spools import Spools
from p2p.storage.work_folders import WorkFolders, remove_folder

MAX_ARCHIVES = 4_096


@dataclass(frozen=True, slots=True)
class OpenedJob:
    """A job whose code and side files are unpacked on this peer.

    Attributes:
        code: Child processes load it; see `mapreduce.tasks.parent.loads.packed_code`.
        side_files: It maps each name to a local path.
        private: These are the spellings of the code's directory on this peer, longest first. Each ends with
            "/".
        root: The code is in this directory on the user's machine. It is "" if that is unknown.
        environment: It describes the job's environment variables, time zone and packages.
        packages: The job's packages belong in this directory, which may not exist yet. It is "" if the job
            uses only the installed ones.
        choice: It lists the archives of code and packages that the job needs here besides its spec.
        session: Jobs of one session have the same value if their files, variables and packages are equal, and
            may then share child processes. It is "" for a job that shares none.
    """

    plan: JobPlan
    code: bytes
    params: Mapping[str, Any]
    side_files: Mapping[str, str]
    private: tuple[str, ...] = ()
    root: str = ""
    environment: JobEnvironment = JobEnvironment()  # noqa: RUF009  # frozen
    packages: str = ""
    choice: Choice = Choice()  # noqa: RUF009  # a tuple
    session: str = ""

    def as_users(self, text: str) -> str:
        """Replace the local paths of the job's files in a text with the user's paths."""
        for directory in self.private:
            text = with_users_paths(text, directory, self.root, self.environment.places)
        return text


class JobFiles:
    """The files of all jobs of this peer.

    Args:
        directory: The files are stored there. Anything left by an earlier process is removed.
        gives_work_folders: Tasks without `share` run in an empty folder, not in the peer's current one.
        removals: It removes the folders of jobs and stages.

    Raises:
        OSError: it cannot be made.
    """

    def __init__(
        self, directory: str, *, gives_work_folders: bool = False, removals: Removals = IN_PLACE
    ) -> None:
        self._removals = removals
        self._directory = directory
        self._gives_work_folders = gives_work_folders
        self._work_folders = WorkFolders(directory)
        # A set is a folder with all the packages that one job needs.
        self.sets = PackageStore(os.path.join(os.path.dirname(directory), "environments"))
        self.archives = PackageStore(os.path.join(os.path.dirname(directory), "packages"), MAX_ARCHIVES)
        self._bytecode_folder = os.path.join(os.path.dirname(os.path.abspath(directory)), "bytecode-1")
        self.readonly_cache = os.path.join(os.path.dirname(os.path.abspath(directory)), "readonly-1")
        self.spools = Spools(os.path.join(os.path.dirname(os.path.abspath(directory)), "spools"))
        self.tables = os.path.join(directory, "tables")
        self._opened: dict[str, OpenedJob] = {}
        self._dropped: set[str] = set()
        self._sessions: dict[str, Code] = {}
        self.unpacked: set[str] = set()  # the sessions whose code archives are in place
        remove_folder(directory)
        os.makedirs(directory, mode=0o700, exist_ok=True)

    def open(self, job: str, spec: JobSpec) -> OpenedJob:
        """Unpack a job's code and side files, unless already done.

        Raises:
            JobDefinitionError: the code is damaged, or brings files that are not allowed.
            EnvironmentFailed: the files cannot be written.
        """
        opened = self._opened.get(job)
        if opened is not None:
            return opened
        root = os.path.join(self._directory, job)
        code = spec.code
        side_files: dict[str, str] = {}
        try:
            choice = choose(code.environment)
            packages = self.sets.packages(choice.key) if choice.key else ""
            plan = spec.plan
            # Tasks of kept steps may record which code they use, so that later runs can reuse their parts.
            records_uses = bool(plan.reuse and plan.reuse.has_names and any(step.keep for step in plan.steps))
            session = _session_of(spec, packages) if plan.session and not records_uses else ""
            if self._dropped & {job, session}:
                self.sweep()
            sources = os.path.join(self._directory, session or job, "code")
            if session in self.unpacked:
                choice = choice._replace(code_archives=())
            elif choice.code_archives:
                os.makedirs(sources, exist_ok=True)
            unbundled = self._sessions.get(session) or unbundle(code, sources, packages)
            if session:
                self._sessions[session] = replace(unbundled, job=b"")
            unbundled = replace(
                unbundled, job=code.job, records_uses=records_uses, has_caches=bool(plan.caches)
            )
            if not records_uses:  # cached bytecode would hide which code a task uses
                unbundled = replace(unbundled, bytecode_folder=self._bytecode_folder)
            if plan.share:
                data = os.path.dirname(os.path.abspath(self._directory))
                unbundled = replace(unbundled, shared_folder=self.shared_folder(plan.share), peers_data=data)
            elif self._gives_work_folders:
                work_folder = self._work_folders.open(session or job, plan.session or job)
                unbundled = replace(unbundled, work_folder=work_folder)
            if plan.packs_items:
                os.makedirs(root, exist_ok=True)
                write_bytes(self.items_path(job), spec.items)
            if spec.side_files or spec.plan.side_inputs:
                os.makedirs(os.path.join(root, "side"), exist_ok=True)
            for number, (name, content) in enumerate(spec.side_files.items()):
                # The user's name may be any text, so it is not used in the path.
                path = os.path.join(root, "side", f"{number}")
                with create_private(path) as file:
                    file.write(content)
                side_files[name] = path
            for one in spec.plan.side_inputs:  # `p2p.files.blobs.side_copies` makes these
                side_files.setdefault(one.name, os.path.join(root, "side", f"{len(side_files)}"))
            side_files.update({CACHE_SPOOL + cache.name: self.spools.path(cache) for cache in plan.caches})
        except OSError as error:
            raise EnvironmentFailed(f"cannot write the job's files: {error.strerror or error}") from None
        values = unpack_column(spec.params.form, spec.params.data)
        if len(values) != len(spec.param_names):
            raise JobDefinitionError("the job has more parameters than names, or fewer")
        params = dict(zip(spec.param_names, values, strict=True))
        opened = OpenedJob(
            plan=spec.plan,
            code=packed_code(unbundled, secrets=[*secrets_of(spec), *secrets_among(params)]),
            params=params,
            side_files=side_files,
            private=_spellings(sources),
            root=code.root,
            environment=code.environment,
            packages=packages,
            choice=choice,
            session=session,
        )
        self._opened[job] = opened
        return opened

    def get(self, job: str) -> OpenedJob | None:
        """Return a job that was opened."""
        return self._opened.get(job)

    def items_path(self, job: str) -> str:
        """Return the file with the items of a job's spec."""
        return os.path.join(self._directory, job, "items")

    def value_path(self, folder: str) -> str:
        """Return the file of a large value. `drop_job` removes its folder."""
        return os.path.join(self._directory, folder, "side", "0")

    def shared_folder(self, share: str) -> str:
        """Return where the tasks of a session with `share` run."""
        return os.path.join(os.path.realpath(self._directory), f"share-{share}", "files")

    def drop_sessions(self, of_children: Iterable[str]) -> None:
        """Leave to `sweep` the code of sessions that neither these children nor any job use."""
        for session in self._sessions.keys() - of_children - {one.session for one in self._opened.values()}:
            del self._sessions[session]
            self.unpacked.discard(session)
            self._dropped.add(session)
            self._work_folders.release(session)

    def attempts_directory(self, job: str) -> str:
        """Return the parent of each `work_directory`, made if need be, or raise `OSError`."""
        path = os.path.join(self._directory, job, "attempts")
        os.makedirs(path, exist_ok=True)
        return path

    def work_directory(self, job: str, stage: int) -> str:
        """Return the directory for a stage's outputs, made if need be. Tasks do not run in it.

        Raises:
            OSError: it cannot be made.
        """
        path = os.path.join(self._directory, job, "attempts", str(stage))
        os.makedirs(path, mode=0o700, exist_ok=True)
        return path

    def drop(self, job: str, stages: Iterable[int]) -> None:
        """Remove what attempts of some stages have written."""
        for stage in stages:
            self._removals.remove_folder(os.path.join(self._directory, job, "attempts", str(stage)))

    def drop_job(self, job: str) -> None:
        """Forget a job, and leave its files to `sweep`."""
        self._opened.pop(job, None)
        self.spools.release(job)
        self._work_folders.release(job)
        if os.path.exists(os.path.join(self._directory, job)):
            self._dropped.add(job)

    @property
    def needs_sweeping(self) -> bool:
        """Whether files of dropped jobs are left."""
        return bool(self._dropped) or self._work_folders.needs_sweeping

    def sweep(self) -> None:
        """Remove the files of dropped jobs."""
        for job in sorted(self._dropped):
            self._removals.remove_folder(os.path.join(self._directory, job))
        self._dropped.clear()
        self._work_folders.sweep()

    def close(self) -> None:
        """Remove everything."""
        self._work_folders.close()
        self._removals.wait()
        remove_folder(self._directory)


def _session_of(spec: JobSpec, packages: str) -> str:
    code = spec.code
    environment = spec.code.environment
    files = code.files, code.file, code.root, environment.parcels, environment.places, packages
    settings = environment.variables, environment.zone, environment.zone_rules
    state = spec.plan.session, spec.plan.share, files, settings
    return f"session-{blake2b(encode(state), digest_size=16).hexdigest()}"


def _spellings(directory: str) -> tuple[str, ...]:
    """Return all spellings of a directory's path that may appear in messages, longest first."""
    found = {os.path.abspath(directory), os.path.realpath(directory), near_path(os.path.abspath(directory))}
    return tuple(sorted((os.path.join(path, "") for path in found), key=lambda path: (-len(path), path)))
