"""Fetches the files of a launched script that still runs, was cancelled or has failed."""

from __future__ import annotations

import io
import os
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from mapreduce.errors import BadValue
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.named_files import checked_file
from mapreduce.system.plain_text import plain, some_of
from mapreduce.system.warning_lines import warn
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import FileClient
from p2p.client.storing.many_files import remove_all
from p2p.errors import PeerError
from p2p.extensions.each_and_launch.client.detached.findings import MISSES_NAME
from p2p.extensions.each_and_launch.client.elsewhere import name_in_output
from p2p.extensions.each_and_launch.client.saver import put_signal
from p2p.extensions.each_and_launch.client.snapshots import (
    SPARE_TTL_S,
    BaleReader,
    LaunchSnapshot,
    Saved,
    current_snapshot,
    folder_of,
)

SILENCE_S = 12.0  # several pulses of a life that saves
POLL_S = 0.2
PIN_TTL_S = 86400.0


def latest_snapshot(client: FileClient, job: str, *, is_running: bool) -> LaunchSnapshot | None:
    """Wait for the script's peer to save all files. If it does not, warn, and return what the ring has."""
    request = _ask(client, job) if is_running else None

    def is_answer(snapshot: LaunchSnapshot) -> bool:
        return snapshot.is_last or (request is not None and snapshot.request >= request)

    snapshot = _awaited(client, job, is_answer)
    if snapshot is not None and snapshot.files and not (is_answer(snapshot) and snapshot.has_all_files):
        when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(snapshot.taken_at_s))
        warn(f"the script's peer has not sent all its latest files; these are the ones saved by {when}")
    return snapshot


def await_last_save(client: FileClient, job: str) -> None:
    """Wait while the peer of a script that has failed or was cancelled still saves its files."""
    _awaited(client, job, lambda snapshot: snapshot.is_last)


def _ask(client: FileClient, job: str) -> int:
    name = f"{folder_of(job)}wanted"
    put_signal(client, name)
    return client.file(name).version


def _awaited(
    client: FileClient, job: str, is_answer: Callable[[LaunchSnapshot], bool]
) -> LaunchSnapshot | None:
    snapshot = None
    seen: set[str] = set()
    deadline = time.monotonic() + SILENCE_S
    while time.monotonic() < deadline:
        files = {row.file for row in client.files(folder_of(job)) if row.name.endswith(("/index", "/pulse"))}
        if files - seen:
            with suppress(FileUnknown):  # a new life has just taken over
                _, snapshot = current_snapshot(client, job) or (0, None)
                seen = files
            if snapshot is not None and is_answer(snapshot):
                break
            deadline = time.monotonic() + SILENCE_S
        time.sleep(POLL_S)
    return snapshot


@contextmanager
def pinned(client: FileClient, job: str, snapshot: LaunchSnapshot) -> Iterator[None]:
    """Keep a snapshot's bales during a slow download, while the script replaces its files."""
    folder = f"{folder_of(job)}fetch-{os.urandom(8).hex()}/"
    bales = [] if snapshot.is_last else snapshot.bales.values()
    names = []
    try:
        with suppress(PeerError):  # a ring that gives no names can still be read
            for bale in bales:
                now = time.time()
                names.append(folder + bale.file)
                client.link(replace(bale, made_at_s=now, expires_at_s=now + PIN_TTL_S), names[-1])
        yield
    finally:
        remove_all(client, names)


def files_of(client: FileClient, snapshot: LaunchSnapshot) -> Iterator[tuple[str, Iterable[bytes], int]]:
    """Yield the files as `NamedFiles.write_pieces` takes them."""
    reader = BaleReader(client, snapshot.bales)
    files = _by_name(snapshot)
    if project := snapshot.project:
        files.pop(MISSES_NAME, None)
        files = {name_in_output(os.path.relpath(os.fsencode(name), project)): files[name] for name in files}
    if unfinished := sorted(name for name, file in files.items() if file.kind == "unfinished"):
        warn(f"the script was still writing {plain(some_of(unfinished, 5))}")
    for name, file in sorted(files.items(), key=lambda item: (item[1].bale, item[1].offset)):
        try:
            checked_file((name, b""))
        except BadValue:
            warn(f"{shown(name)} does not arrive: an output cannot have a file of that name")
        else:
            yield name, reader.pieces(file), file.mode


def _by_name(snapshot: LaunchSnapshot) -> dict[str, Saved]:
    """An unfinished version never hides a whole one. A link arrives as a copy, as in a result."""
    files = {os.fsdecode(file.path): file for file in snapshot.files if file.kind == "file"}
    for file in snapshot.files:
        name = os.fsdecode(file.path)
        if file.kind == "unfinished":
            files.setdefault(f"{name}.partial" if name in files else name, file)
        elif file.kind == "link":
            target = os.path.normpath(os.path.join(os.path.dirname(name), os.fsdecode(file.target)))
            if target in files:
                files[name] = files[target]
    return files


def let_expire(client: FileClient, job: str) -> None:
    """Give an expiry to the saved files of a script that has ended, once they are fetched.

    The ring takes the same file under the same name for a repeated request, and changes nothing. So an index
    is stored again, and a bale, which is read by its entry in the index, gets another name.
    """
    for name in [row.name for row in client.files(folder_of(job)) if not row.expires_at_s]:
        entry = client.file(name)
        if name.endswith("/index"):
            content = io.BytesIO(client.read(name))
            client.put(content, name, replicas=entry.replicas, replaces=True, ttl_s=SPARE_TTL_S)
        else:
            now = time.time()
            client.link(replace(entry, made_at_s=now, expires_at_s=now + SPARE_TTL_S), f"{name}-fetched")
            client.remove(name)


def remove_saved(client: FileClient, job: str) -> None:
    """Remove a launch's snapshots from the ring."""
    remove_all(client, [row.name for row in client.files(folder_of(job))])
