"""Mistakes that can be planted in `share`, to show that the generated programs find them."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any
from unittest.mock import patch

from msgspec.structs import replace

from p2p.client.trash.pool_trash import Trash, item_of
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.client.user_files.writing import Occupant
from p2p.extensions.shares.client import storing
from p2p.extensions.shares.client.arrivals import Arrival
from p2p.extensions.shares.client.ledger import Ledger, Verdict, Version
from p2p.extensions.shares.client.ring_share import RingShare
from p2p.extensions.shares.client.storing import ArrivingFiles, Deletions
from p2p.extensions.shares.peer.kept import folder_reuse
from p2p.extensions.shares.peer.kept.folder_reuse import FolderReuse
from p2p.extensions.shares.peer.tree import Tree, has_same_content
from p2p.extensions.shares.peer.updates import Update
from p2p.messages.shares import FOLDER, Entry, EntryKind

_is_intact = FolderReuse._is_intact
_append = ArrivingFiles._append
_judge = Ledger.judge
_sync = RingShare.sync
_keep_folder = Tree._keep_folder
_adopt = Update._adopt


def _let_last_writer_win(ledger: Ledger, path: str, version: Version, local: str) -> Verdict:
    verdict = _judge(ledger, path, version, local)
    return Verdict.REPLACE if verdict is Verdict.CONFLICT else verdict


def _sync_only_when_idle(share: RingShare, *, is_busy: bool = False) -> None:
    if not is_busy:
        _sync(share)


def _let_tail_replace(
    files: ArrivingFiles, arrival: Arrival, place: AnchoredPath, version: Version, found: Occupant
) -> None:
    """Write the tail where it lies on its peer."""
    if arrival.tail is not None and found.status is not None and found.status.size > arrival.tail.offset:
        os.truncate(place, arrival.tail.offset)
    _append(files, arrival, place, version, found)


def _trust_size_and_mtime(
    reuse: FolderReuse, line: Any, path: str, status: os.stat_result, fresh: Any
) -> bool:
    if line.entry.kind is EntryKind.FILE:
        line = replace(line, changed_ns=status.st_ctime_ns)
    return _is_intact(reuse, line, path, status, fresh)


def _remove_folder_of_both(tree: Tree, path: str) -> None:
    """Undo a folder that the script has made too, with the script's files."""
    if tree.version(path).state == FOLDER:
        _keep_folder(tree, path)
    else:
        shutil.rmtree(tree.location(path))


def _adopt_all_names(update: Update, path: str, entry: Entry) -> None:
    """Record what lies at a file's other names as their versions, though a call has changed them."""
    tree = update._tree
    status = tree.status(path)
    names = tree.watcher.names_of(status) if status else set()
    names = {name for name in names if has_same_content(tree.version(name).status, status)}
    _adopt(update, path, entry)
    for name in names:
        tree.versions[name].status = tree.status(name)


# Mistakes that few seeds show. `tools.checks.shares.races` finds each.
RARE_PLANTS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    "links-miss-writes": lambda: patch.object(ArrivingFiles, "_check_other_name", lambda *_: None),
    "undo-takes-folder": lambda: patch.object(Tree, "_keep_folder", _remove_folder_of_both),
    "kept-out-forgotten": lambda: patch.object(Tree, "_note_kept_out", lambda _: None),
    "chmod-hides-deletion": lambda: patch.object(Update, "_adopt", _adopt_all_names),
    "echo-is-applied": lambda: patch.object(Update, "_equals_version", lambda *_: False),
}
PLANTS: dict[str, Callable[[], AbstractContextManager[Any]]] = {
    "no-trash": lambda: patch.object(Trash, "keep", lambda _trash, place, state, **_: item_of(place, state)),
    "deletions-stay": lambda: patch.object(Deletions, "_remove", lambda *_: None),
    "stale-when-busy": lambda: patch.object(RingShare, "sync", _sync_only_when_idle),
    "last-writer-wins": lambda: patch.object(Ledger, "judge", _let_last_writer_win),
    "retries-unknown": lambda: patch.object(RingShare, "note_retry", lambda *_: None),
    "stale-under-lock": lambda: patch.object(RingShare, "hand_over", lambda *_, **__: 0),
    "headers-merge": lambda: patch.object(storing, "_seems_to_have_header", lambda *_: False),
    "tails-replace": lambda: patch.object(ArrivingFiles, "_append", _let_tail_replace),
    "kept-by-mtime": lambda: patch.object(FolderReuse, "_is_intact", _trust_size_and_mtime),
    "kept-leftovers": lambda: patch.object(FolderReuse, "corrections", lambda *_: {}),
    "kept-with-strays": lambda: patch.object(folder_reuse, "becomes_unused", lambda *_: True),
}
