"""Datasets, kept steps, an output on the ring, and `ring.json`."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path
from typing import Any

KEPT_NAME = "words"
HOSTS = ("m1", "m2")


def _counts(source: str) -> Any:
    """Count the words of files."""
    from mapreduce import read

    words = import_module("sample_words")  # beside the script, so that it travels as a file
    return read(source).flat_map(words.mapper).group(words.reducer, partitions=2)


def store(swarm: Any, source: Path, data: Path) -> dict[str, Any]:
    """Keep a step here and on the ring, and save a ring's hosts; return what must be found again."""
    from mapreduce import session
    from p2p.transport import saved_ring

    with session(keep_in=str(data / "kept"), on_message=lambda _: None):
        _counts(str(source / "words" / "1.txt")).keep(KEPT_NAME).collect()
    with session(on=swarm, on_message=lambda _: None):
        _counts("ring:words/1.txt").keep(KEPT_NAME).write("ring:counts")
    hosts = [saved_ring.SavedHost(name=name, address=f"{name}:7700", is_up=True) for name in HOSTS]
    (data / "hosts").mkdir()
    saved_ring.store(saved_ring.SavedRing(hosts=hosts, packages=["numpy"]), data / "hosts")
    return {"kept": KEPT_NAME, "hosts": list(HOSTS)}
