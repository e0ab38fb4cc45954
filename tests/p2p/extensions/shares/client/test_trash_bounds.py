"""Generated histories of processes, pools, days and full disks keep the trash's promises."""

from __future__ import annotations

import os
import random
import time
from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.client.trash import pool_trash
from p2p.client.trash.journal import Run, all_runs
from p2p.client.trash.pool_trash import Trash
from p2p.client.trash.runs import OpenRun
from p2p.client.user_files.named_paths import AnchoredPath

DAY_S = 24 * 3600
BLOCK = pool_trash.FILE_BYTES
BOUND = 10 * BLOCK
SEEDS = range(40)


@dataclass(eq=False)
class Process:
    run: OpenRun
    pool: Trash | None = None
    has_added: bool = False
    names: set[str] = field(default_factory=set)
    last_days: dict[bool, int] = field(default_factory=dict)  # of its originals, and of its later versions


@dataclass(frozen=True)
class Version:
    process: Process
    is_original: bool
    content: str
    cost_bytes: int


class History:
    """Knows what was displaced, and after each step checks what is gone."""

    def __init__(self, top: Path, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.seen: Counter[str] = Counter()
        self.chance = random.Random(seed)
        self.projects = [top / "mostly", top / "mostly", top / "seldom"]
        self.processes = [self.new_process(), self.new_process()]
        self.versions: list[Version] = []
        self.warnings: list[str] = []
        self.day = 0
        self.free_bytes = 1 << 30
        monkeypatch.setenv("XDG_STATE_HOME", str(top / "state"))
        monkeypatch.setattr(pool_trash, "MAX_BYTES", BOUND)
        monkeypatch.setattr(
            "shutil.disk_usage", lambda _: SimpleNamespace(free=self.free_bytes, total=1 << 40)
        )

    def play(self) -> Counter[str]:
        steps = {self.displace: 10, self.end_pool: 3, self.end_process: 3, self.wait: 1, self.arrive: 1}
        try:
            for step in self.chance.choices(list(steps), list(steps.values()), k=30):
                self.warnings.clear()
                step(self.chance.choice(self.processes))
        finally:
            for process in self.processes:
                self.pool_of(process).release()
        return self.seen

    def new_process(self) -> Process:
        project = self.chance.choice(self.projects)
        project.mkdir(parents=True, exist_ok=True)
        return Process(OpenRun(str(project)))

    def pool_of(self, process: Process) -> Trash:
        process.pool = process.pool or Trash(
            process.run.project, lambda _, text: self.warnings.append(text), run=process.run
        )
        return process.pool

    def displace(self, process: Process) -> None:
        name = self.chance.choice("abcde")
        is_from_peer = self.chance.random() < 0.2
        size_bytes = self.chance.choice([1, 1, 2, 11]) * BLOCK
        place = AnchoredPath(process.run.project, (), name)
        Path(place).write_bytes(self.chance.randbytes(size_bytes))
        pool = self.pool_of(process)
        pool.prune()  # `keep` would
        self.check_pruning(process)
        item = pool.keep(place, "state", is_from_peer=is_from_peer)
        os.unlink(place)
        is_original = not is_from_peer and name not in process.names
        process.names |= {name} if is_original else set()
        process.last_days[is_original] = self.day
        process.has_added = True
        self.versions.append(Version(process, is_original, item.content, BLOCK + size_bytes))

    def end_pool(self, process: Process) -> None:
        self.pool_of(process).close()
        self.check_pruning(process)
        process.pool = None

    def end_process(self, process: Process) -> None:
        self.end_pool(process)
        self.processes[self.processes.index(process)] = self.new_process()

    def wait(self, _: Process) -> None:
        days = self.chance.choice([3, 9])
        self.day += days
        for one in (one for run in all_runs() for one in (run.originals, run.later)):
            if os.path.exists(one.journal):
                os.utime(one.journal, (time.time(), os.stat(one.journal).st_mtime - days * DAY_S))

    def arrive(self, process: Process) -> None:
        missing_bytes = self.chance.choice([0, 1, 5, 100]) * BLOCK
        self.free_bytes = BLOCK
        self.pool_of(process).make_room(missing_bytes, AnchoredPath(process.run.project, (), "new"))
        self.free_bytes = 1 << 30
        gone = self.take_gone(process)
        freed_bytes = sum(one.cost_bytes - BLOCK for one in gone)
        assert not gone or freed_bytes >= missing_bytes > 0, "files went for nothing"
        self.seen["room"] += bool(gone)

    def check_pruning(self, process: Process) -> None:
        def counts(one: Version) -> bool:
            is_exempt = self.is_in_use(one, process) or (one.process is process and one.is_original)
            return one.process.run.project == process.run.project and not is_exempt

        before_bytes = sum(one.cost_bytes for one in self.versions if counts(one))
        for one in self.take_gone(process):
            assert not (one.process is process and one.is_original), "the current run lost an original"
            assert self.is_expired(one) or (counts(one) and before_bytes > BOUND), "a file went too early"
            self.seen["age" if self.is_expired(one) else "size"] += 1
        if process.has_added:
            left = list(filter(counts, self.versions))
            assert sum(one.cost_bytes for one in left) <= BOUND, "the trash is too large"
            assert not any(map(self.is_expired, left)), "the trash is too old"
        process.has_added = False

    def take_gone(self, actor: Process) -> list[Version]:
        gone = [one for one in self.versions if not os.path.exists(one.content)]
        self.versions = [one for one in self.versions if one not in gone]
        for one in gone:
            assert not self.is_in_use(one, actor), "another process's pool lost a file"
            if one.is_original and not self.is_expired(one):
                name = one.process.run.run.name
                assert any(name in text or "more" in text for text in self.warnings), "it went in silence"
                self.seen["warning"] += 1
        return gone

    def is_in_use(self, one: Version, actor: Process) -> bool:
        pool = one.process.pool
        return one.process is not actor and pool is not None and pool._run_lock is not None

    def is_expired(self, one: Version) -> bool:
        return self.day - one.process.last_days[one.is_original] > 7


def play_all(top: Path, monkeypatch: pytest.MonkeyPatch) -> Counter[str]:
    return sum((History(top / str(seed), seed, monkeypatch).play() for seed in SEEDS), Counter())


@pytest.mark.slow
def test_the_bounds_hold_and_take_no_recent_original_in_silence(tmp_path, monkeypatch):
    seen = play_all(tmp_path, monkeypatch)
    assert min(seen[event] for event in ("age", "size", "room", "warning")) >= 5


def prune_the_current_run(loads, current, now, surplus=pool_trash.surplus):
    return surplus(loads, replace(current, name="another"), now)


def remove_in_silence(_trash, loads, _reason):
    for load in loads:
        load.bin.remove()


@pytest.mark.parametrize(
    ("owner", "name", "mistake", "finding"),
    [
        (pool_trash, "surplus", prune_the_current_run, "the current run lost an original"),
        (pool_trash, "surplus", lambda *_: [], "the trash is too"),
        (pool_trash, "for_room", lambda loads, *_: loads, "for nothing"),
        (Run, "is_locked", lambda _: False, "another process's pool"),
        (Trash, "_remove", remove_in_silence, "in silence"),
    ],
)
def test_the_histories_find_a_planted_mistake(tmp_path, monkeypatch, owner, name, mistake, finding):
    monkeypatch.setattr(owner, name, mistake)
    with pytest.raises(AssertionError, match=finding):
        play_all(tmp_path, monkeypatch)


def test_another_projects_bins_go_by_age_alone_and_take_none_of_this_projects_room():
    now = 100 * DAY_S

    def filled(name: str, project: str, days: int) -> pool_trash.BinUse:
        return pool_trash.BinUse(
            Run("/state", name, project).originals, now - days * DAY_S, pool_trash.MAX_BYTES
        )

    kept = [filled("a", "/other", 1), filled("b", "/other", 2), filled("c", "/this", 3)]
    beyond = [filled("d", "/this", 4), filled("e", "/other", 8)]
    assert pool_trash.surplus([*kept, *beyond], Run("/state", "current", "/this"), now) == beyond
