"""A task runner with real children, which runs map tasks of jobs that are given as source text."""

from __future__ import annotations

import select
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path

from msgspec.structs import replace

from mapreduce import Job, identity
from mapreduce.engines.protocol.effects import RunTask, StageSetup
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.packing.specs.bundling import digest, with_variables
from mapreduce.packing.specs.spec import JobCode
from mapreduce.packing.specs.spec_building import spec_of
from mapreduce.records.inputs.split_planning import expand
from membership.bounds import NodeId
from p2p.client.sending.in_place import InPlace
from p2p.jobs.submitting.vetting import _local_inputs
from p2p.storage.job_files import JobFiles
from p2p.storage.store import Store
from p2p.tasks.child_reports import Sampled
from p2p.tasks.events import Checked, RunnerEvent, TaskFailed, TaskFinished, TemplateLost
from p2p.tasks.preloading import STANDBY_DELAY_S
from p2p.tasks.runner import TaskRunner

# A pickle that stands for the global `job` of the job's file.
_PICKLED = b"csome\njob\n."
_HEAD = "import os\nfrom mapreduce import Job, task\nfresh = False\n"
_TAIL = "\njob = Job(lambda line: [(line, task.counters.update([str(look())]))], fresh=fresh)\n"
PLAIN = "def look(): return 1"


class RealRunner:
    """Each source defines `look()`, which its mapper calls."""

    def __init__(self, folder: Path, files: JobFiles, runner: TaskRunner) -> None:
        self.runner, self._files = runner, files
        self.input = folder / "in.txt"
        self.input.write_text("line\n")
        self._numbers = count(1)

    def open(
        self,
        source: str,
        inputs: Sequence[str] = (),
        session: str = "",
        env: dict[str, str] | None = None,
        **modules: str,
    ) -> str:
        """Submit a job without vetting it; return its id."""
        job = f"{next(self._numbers):032x}"
        modules["some"] = _HEAD + source + _TAIL
        files = {f"{name}.py": text.encode() for name, text in modules.items()}
        code = JobCode(job=_PICKLED, files=files, file="some.py", digest=digest(_PICKLED, files, "some.py"))
        code = with_variables(code, env)
        sources = expand(inputs or [str(self.input)])
        spec = InPlace(sources).identified(spec_of(Job(None, identity), code, sources))
        plan = replace(spec.plan, fresh="fresh = True" in source, session=session)
        self._files.open(job, replace(spec, plan=plan))
        return job

    def vet(self, job: str) -> Checked:
        """Check a job as at its submission."""
        opened = self._files.get(job)
        assert opened is not None
        self.runner.check(opened, job, _local_inputs(opened.plan))
        (event,) = self.events(1)
        assert isinstance(event, Checked)
        return event

    def begin(self, job: str, kind: StageKind = StageKind.MAP, task: int = 0) -> None:
        """Start an attempt that reads the job's first split."""
        opened = self._files.get(job)
        assert opened is not None
        (step,) = opened.plan.steps
        setup = StageSetup(
            job=job,
            stage=0,
            step=0,
            step_name=step.name,
            kind=kind,
            partitions=1,
            borders=None,
            out_format="text",
            map_only=True,
        )
        attempt = next(self._numbers)
        self.runner.run(RunTask(setup=setup, task=task, attempt=attempt, number=1, split=step.splits[0]))

    def run(self, job: str, kind: StageKind = StageKind.MAP) -> str:
        """Run an attempt; return what `look` gave, or the failure."""
        self.begin(job, kind)
        return outcome(self.events(1)[0])

    def events(self, wanted: int) -> list[RunnerEvent]:
        """Wait for a number of events."""
        events: list[RunnerEvent] = []
        self.until(lambda: len(events) >= wanted, events)
        return events

    def settle(self) -> None:
        """Wait until no template is starting or importing."""
        self.runner.warm()
        self.runner.pump()
        self.runner._preloading.tick(time.monotonic() + STANDBY_DELAY_S)
        lines = self.runner._preloading._lines.values()
        self.until(lambda: not any(line.successor for line in lines))

    def until(self, is_reached: Callable[[], bool], events: list[RunnerEvent] | None = None) -> None:
        """Drive the runner as a peer does."""
        deadline = time.monotonic() + 60
        while not is_reached():
            assert time.monotonic() < deadline
            select.select([self.runner], [], [], self.runner.until_deadline(0.02))
            ([] if events is None else events).extend(
                one for one in self.runner.pump() if not isinstance(one, Sampled | TemplateLost)
            )


def outcome(event: RunnerEvent) -> str:
    """Return what `look` gave in an attempt, or the failure."""
    if isinstance(event, TaskFailed):
        return f"{event.failure.kind}: {event.failure.message}"
    assert isinstance(event, TaskFinished)
    (seen,) = event.output.result.counters
    return seen


@contextmanager
def real_runner(
    folder: Path, memory_bytes: int = 1 << 30, *, gives_work_folders: bool = False, slots: int = 1
) -> Iterator[RealRunner]:
    """Run a runner."""
    with closing(JobFiles(str(folder / "jobs"), gives_work_folders=gives_work_folders)) as files:
        store = Store(str(folder / "store"))
        runner = TaskRunner(me=NodeId("n0"), slots=slots, memory_bytes=memory_bytes, files=files, store=store)
        with closing(runner):
            yield RealRunner(folder, files, runner)
