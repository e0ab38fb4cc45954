"""A peer's cache of blobs against a model, over seeded histories."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from p2p.blobs import small_blob
from p2p.blocks import RingPath
from p2p.files.blobs.cache import GRACE_S, IDLE_LIMIT_S, BlobCache
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

BLOBS = [small_blob([str(number)], 1).file for number in range(10)]
SIZE = 10_000
IDLE_THAT_FIT = 3
QUOTA = 1 << 20


class Peer:
    """A store with its cache, and what the model knows of them."""

    def __init__(self, directory: Path) -> None:
        self.directory = str(directory)
        self.time_s = 1e9
        self.wanted: set[str] = set()
        self.used_at_s: dict[str, float] = {}
        self.is_behind = False
        self.restart()

    def restart(self) -> None:
        self.store = Store(
            self.directory,
            low_free_bytes=0,
            max_bytes=QUOTA,
            cache_bytes=IDLE_THAT_FIT * SIZE + SIZE // 2,
            syncs=None,
        )
        self.cache = BlobCache(self.store, self.wanted.__contains__, lambda: self.is_behind)
        self.pins: set[tuple[int, str]] = set()

    @property
    def held(self) -> set[str]:
        return set(self.store.jobs)

    @property
    def needed(self) -> set[str]:
        return self.wanted | {file for _, file in self.pins}

    def use(self, file: str) -> None:
        if file not in self.held:
            self.store.put(file, FILE_STAGE, 0, 1, bytes(SIZE))
        self.cache.use(file, self.time_s)
        self.used_at_s[file] = self.time_s

    def review(self, later_s: float) -> set[str]:
        """Check that exactly the newest idle blobs stay, and return them."""
        self.time_s += later_s
        self.used_at_s.update(dict.fromkeys(self.needed, self.time_s))
        ages_s = {file: self.time_s - self.used_at_s[file] for file in self.held}
        busy = {file for file, age_s in ages_s.items() if age_s < GRACE_S or self.is_behind}
        oldest_first = sorted(self.held - busy, key=lambda file: (self.used_at_s[file], file))
        idle = {file for file in oldest_first[-IDLE_THAT_FIT:] if ages_s[file] < IDLE_LIMIT_S}
        self.cache.review(self.time_s)
        assert self.held == busy | idle
        return idle

    def act(self, rng: random.Random) -> None:
        file = rng.choice(BLOBS)
        owner = rng.randrange(2)
        match rng.choice(["use", "use", "use", "jobs", "pin", "unpin", "touch", "wait", "fill", "refuse"]):
            case "use":
                self.use(file)
            case "jobs":
                self.wanted.clear()
                self.wanted.update(rng.sample(BLOBS, 2))
            case "pin":
                self.cache.pin(owner, [RingPath(file=file, block_bytes=SIZE, size_bytes=SIZE, name="")])
                self.pins.add((owner, file))
            case "unpin":
                self.cache.unpin(owner)
                self.pins = {pin for pin in self.pins if pin[0] != owner}
            case "touch":
                self.is_behind = rng.random() < 0.2
            case "wait":
                self.review(rng.choice([1, GRACE_S, IDLE_LIMIT_S / 2]))
            case "fill":
                self.store.make_room(QUOTA)
            case "refuse":
                idle = self.review(1)
                assert self.store.is_full(QUOTA)
                assert not idle & self.held


@pytest.mark.parametrize("seed", range(20))
def test_needed_blobs_stay_and_idle_ones_go_by_age_bound_and_need_of_room(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    peer = Peer(tmp_path)
    for _ in range(300):
        protected = peer.held if peer.is_behind else peer.held & peer.needed
        peer.act(rng)
        assert protected <= peer.held


def test_a_restart_does_not_reset_the_age(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.use(BLOBS[0])
    peer.review(IDLE_LIMIT_S / 2)
    peer.restart()
    assert peer.review(1) == {BLOBS[0]}
    assert not peer.review(IDLE_LIMIT_S / 2)


def test_a_file_that_was_put_is_never_evicted_even_after_a_restart(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    file = "1" * 40
    peer.use(file)
    for _ in range(2):
        peer.cache.review(max(peer.time_s, peer.store.last_use_s(file)) + 2 * IDLE_LIMIT_S)
        assert peer.held == {file}
        peer.restart()


def test_an_upload_stays_for_a_week_while_all_keepers_of_its_job_may_be_absent(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.use(BLOBS[0])
    peer.cache.review(peer.time_s + 6.9 * IDLE_LIMIT_S, may_miss_jobs=True)
    assert peer.held
    peer.cache.review(peer.time_s + 7 * IDLE_LIMIT_S, may_miss_jobs=True)
    assert not peer.held
