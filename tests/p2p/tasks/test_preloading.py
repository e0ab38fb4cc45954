"""What one child of a peer has imported, the others import ahead of time."""

from __future__ import annotations

import select
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Job, identity
from mapreduce.loading.code import pack
from mapreduce.tasks.loads import packed_code
from membership.view import NodeId
from p2p.storage.job_files import JobFiles, OpenedJob
from p2p.storage.store import Store
from p2p.tasks import preloading
from p2p.tasks.runner import Checked, TaskRunner

# A module that notes which processes import it.
NOTING = "import os\nwith open(__file__ + '.log', 'a') as log: print(os.getpid(), file=log)\n"


class Peer:
    """A runner with two children, an installed module `library`, and a job's own module `helper`."""

    def __init__(self, folder: Path, runner: TaskRunner) -> None:
        self.runner, self.children = runner, runner._executor.children
        self.library, self.helper = folder / "site/library.py", folder / "job/helper.py"
        for path in (self.library, self.helper):
            path.parent.mkdir()
            path.write_text(NOTING)
        self.settle()

    def load(self, source: str) -> None:
        path = self.helper.with_name("some.py")
        path.write_text(source)
        plan: Any = None
        code = packed_code(pack(Job(None, identity), file=str(path)))
        self.runner.check(OpenedJob(plan=plan, code=code, params={}, side_files={}), "job", ())
        assert self.settle() == [Checked("job", None)]

    def settle(self) -> list[Any]:
        """Start missing children, and wait until all are idle."""
        while self.runner.warm():
            pass
        events: list[Any] = []
        deadline = time.monotonic() + 60
        while any(child.orders for child in self.children):
            assert time.monotonic() < deadline
            select.select([self.runner], [], [], 0.1)
            events += self.runner.pump()
        return events


def importers(module: Path) -> int:
    return len(set(Path(f"{module}.log").read_text().split()))


@pytest.fixture
def peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Peer]:
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"))
    with closing(JobFiles(str(tmp_path / "jobs"))) as files:
        store = Store(str(tmp_path / "store"))
        runner = TaskRunner(me=NodeId("n0"), slots=2, memory_bytes=1 << 30, files=files, store=store)
        with closing(runner):
            yield Peer(tmp_path, runner)


@pytest.mark.slow
def test_idle_and_new_children_import_installed_modules_for_a_while(
    peer: Peer, monkeypatch: pytest.MonkeyPatch
) -> None:
    peer.library.write_text(NOTING + "os.environ['ITS_OWN_SETTING'] = '1'")
    peer.load("import library, helper")
    assert (importers(peer.library), importers(peer.helper)) == (2, 1)
    for keep_s in (preloading.KEEP_S, 0.0):
        monkeypatch.setattr(preloading, "KEEP_S", keep_s)
        peer.runner._executor.dismiss(peer.children[0])
        peer.settle()
        assert importers(peer.library) == 3


def test_a_library_that_the_job_configures_is_not_preloaded(peer: Peer) -> None:
    peer.load("import os; os.environ['LIBRARY_THREADS'] = '1'; import library")
    assert importers(peer.library) == 1


def test_a_preload_that_crashes_is_not_repeated_and_fails_no_job(peer: Peer) -> None:
    peer.library.write_text(NOTING + "import sys\nif 'some' not in sys.modules: os._exit(1)")
    peer.load("import library")
    peer.settle()
    assert (importers(peer.library), len(peer.children)) == (2, 2)
