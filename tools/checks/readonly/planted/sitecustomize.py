"""Patches peers and their FUSE servers. Python imports this if its folder is on `PYTHONPATH`.

`ORDERS` names a JSON file, which each of them reads at its start. So one ring can serve any setting.
"""

import json
import os
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

ORDERS = "READONLY_CHECK_ORDERS"
SERVER = "p2p.extensions.shares.peer.readonly.server"


def _module(name: str) -> Any:
    """`unittest.mock` would double the time that a server takes to start."""
    return import_module(f"p2p.extensions.shares.peer.readonly.{name}")


def _ignore_stale() -> None:
    _module("names").Names.forget = lambda *_: None


def _leave_kernel_uninformed() -> None:
    _module("notifier").Notifier.notify = lambda *_: None


def _cache_by_path() -> None:
    _module("blocks")._key_of = lambda block: b"%d " % block.index + block.path


def _hide_writes() -> None:
    _module("mounts").MAX_REPORTED_WRITES = 0


def _trust_dead_server() -> None:
    mounts_class = _module("mounts").Mounts
    listen = mounts_class.listen

    def vouch_for_the_dead(mounts: Any, homes: Any) -> None:
        if mounts.is_serving and mounts._process.poll() is not None:
            mounts._checked = mounts._checks
        else:
            listen(mounts, homes)

    mounts_class.listen = vouch_for_the_dead


def _cramp() -> None:
    """Leave room for one read in memory, for a few small files on disk, and for a few names."""
    _module("blocks").MEMORY_BYTES = 1 << 20
    _module("names").MAX_KNOWN_NAMES = 40
    _module("file_system").MAX_FILE_NODES = 4
    cache_class = _module("cache").DiskCache
    begin = cache_class.__init__
    cache_class.__init__ = lambda cache, directory, _max_bytes: begin(cache, directory, 2 << 20)


PLANTS: dict[str, Callable[[], None]] = {
    "no-stale": _ignore_stale,
    "kernel-uninformed": _leave_kernel_uninformed,
    "cache-by-path": _cache_by_path,
    "writes-unreported": _hide_writes,
    "no-witness": _trust_dead_server,
}


def _obey() -> None:
    with open(os.environ[ORDERS], encoding="utf-8") as file:
        orders = json.load(file)
    if orders["plant"]:
        PLANTS[orders["plant"]]()
    if SERVER in sys.orig_argv and orders["is_cramped"]:
        _cramp()
    if SERVER in sys.orig_argv and orders["peer_without_fuse"] == os.getppid():
        _module("attaching").DEVICE = os.path.join(os.path.dirname(os.environ[ORDERS]), "no-fuse")


if __name__ == "sitecustomize" and ORDERS in os.environ and {SERVER, "peer"}.intersection(sys.orig_argv):
    _obey()
