"""The command that lists and removes kept steps and caches, on this machine and on a ring."""

from __future__ import annotations

import contextlib
import time
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from mapreduce.plan import DEFAULT_KEEP_IN, DEFAULT_KEEP_TTL_S
from mapreduce.system.plain_text import counted, seconds_text, size_text
from mapreduce.system.spelling import closest
from p2p.cli.options import (
    DEFAULT_ADDRESS,
    Where,
    peer_options,
    print_json,
    print_table,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from mapreduce.engines.kept.directory import KeptDirectory, KeptName
    from mapreduce.tasks.caching.local_caches import LocalCaches
    from mapreduce.tasks.caching.result_store import Caches
    from p2p.client.caches.ring_caches import RingCaches
    from p2p.client.sending.kept import SwarmStore
    from p2p.client.sending.kept_client import KeptClient

__all__ = ["kept"]

_RING = "swarm"  # the released value of `where` in JSON


@click.command(cls=Command)
@click.option("--remove", metavar="NAME", multiple=True, help="Remove what is kept under this name.")
@click.option(
    "--copy", metavar="NAME", multiple=True, help="Add this machine's cache of this name to the ring's."
)
@click.option(
    "--fetch", metavar="NAME", multiple=True, help="Add the ring's cache of this name to this machine's."
)
@click.option("--local", is_flag=True, help="Only what is kept on this machine; ask no peer.")
@click.option("--keep-in", default=DEFAULT_KEEP_IN, show_default=True, metavar="DIR", help="As for 'run'.")
@peer_options
def kept(
    remove: tuple[str, ...],
    copy: tuple[str, ...],
    fetch: tuple[str, ...],
    local: bool,
    keep_in: str,
    format: str,
    **given: Any,
) -> None:
    """List what --keep, Dataset.keep and cache= have stored, by name, or remove some.

    With --peer it looks at that ring. Without it, at this directory's .ringreduce, and at the ring of
    RINGREDUCE_PEER or of 'ringreduce up' if there is one.
    """
    from mapreduce.tasks.caching.local_caches import LocalCaches

    source = click.get_current_context().get_parameter_source("peer")
    is_ring_only = source is ParameterSource.COMMANDLINE
    if local and is_ring_only:
        raise UsageError("--local and --peer exclude each other")
    if copy or fetch:
        if local or remove:
            raise UsageError(f"--{'copy' if copy else 'fetch'} excludes --local and --remove")
        for name in copy:
            _copy(name, LocalCaches(keep_in), given)
        for name in fetch:
            _fetch(name, LocalCaches(keep_in), given)
        return
    with _Places() as places:
        if not is_ring_only:
            places.add_directory(keep_in)
        if not local and (source is not ParameterSource.DEFAULT or given["peer"] != DEFAULT_ADDRESS):
            places.add_ring(given, is_required=is_ring_only)
        for name in remove:
            _remove(name, places)
        if not remove:
            _print_all(places, as_json=format == "json")


class _Places(contextlib.ExitStack):
    """The kept tasks and the caches that the command looks at, by a directory's path or `_RING`."""

    def __init__(self) -> None:
        super().__init__()
        self.stores: dict[str, KeptDirectory | SwarmStore] = {}
        self.caches: dict[str, Caches] = {}
        self.client: KeptClient | None = None

    def add_directory(self, path: str) -> None:
        from mapreduce.engines.kept.directory import KeptDirectory
        from mapreduce.tasks.caching.local_caches import LocalCaches

        self.stores[path] = KeptDirectory(path, DEFAULT_KEEP_TTL_S)
        self.caches[path] = LocalCaches(path)

    def add_ring(self, given: dict[str, Any], *, is_required: bool) -> None:
        from p2p.client.sending.kept import SwarmStore
        from p2p.client.sending.kept_client import KeptClient
        from p2p.errors import PeerError

        try:
            client = self.enter_context(Where(**given).connect(KeptClient))
            client.look_around()
        except PeerError as error:
            if is_required:
                raise
            click.echo(f"warning: only this machine is looked at: {error}", err=True)
            return
        self.client = client
        self.stores[_RING] = SwarmStore(client, DEFAULT_KEEP_TTL_S)
        self.caches[_RING] = _ring_caches(given)


def _print_all(places: _Places, *, as_json: bool) -> None:
    rows = [(where, row) for where, store in places.stores.items() for row in store.names()]
    cache_rows = [row for where, caches in places.caches.items() for row in _cache_rows(where, caches)]
    if as_json:
        print_json([{**row._asdict(), "where": where} for where, row in rows] + cache_rows)
        return
    if rows or not cache_rows:
        _print_keeps(rows)
    if rows and cache_rows:
        click.echo()
    if cache_rows:
        _print_caches(cache_rows)


def _remove(name: str, places: _Places) -> None:
    from p2p.cli.jobs.removing import warn_of_absent

    if _RING in _remove_cheapest(name, places.stores, places.caches) and places.client is not None:
        warn_of_absent(places.client, name)


def _remove_cheapest(
    name: str, stores: Mapping[str, KeptDirectory | SwarmStore], caches: Mapping[str, Caches]
) -> list[str]:
    """Remove the kept tasks of a name, or else its caches, which have cost more. Return from where."""
    kept_in = [where for where, store in stores.items() if store.remove(name)]
    cached_in = [where for where, place in caches.items() if name in place.names()]
    if kept_in:
        stays = "; the cache of that name stays, unless you repeat this" if cached_in else ""
        click.echo(f"removed {name} from {' and '.join(map(_place_text, kept_in))}{stays}", err=True)
        return kept_in
    if not cached_in:
        known = [row.name for store in stores.values() for row in store.names()]
        known += [other for place in caches.values() for other in place.names()]
        raise UsageError(f"nothing is kept under {name!r}{closest(name, known)}")
    for where in reversed(cached_in):  # the ring may refuse, and then nothing should be gone
        caches[where].remove(name)
        click.echo(f"removed the cache {name} from {_place_text(where)}", err=True)
    return cached_in


def _copy(name: str, here: LocalCaches, given: dict[str, Any]) -> None:
    summary = here.settle(name)
    if summary is None:
        raise UsageError(f"this machine has no cache {name!r}{closest(name, here.names())}")
    _ring_caches(given).copy_from(here, name)
    click.echo(f"copied {counted(summary.rows, 'result')} of {name} to the ring", err=True)


def _fetch(name: str, here: LocalCaches, given: dict[str, Any]) -> None:
    ring = _ring_caches(given)
    summary = ring.settle(name)
    if summary is None:
        raise UsageError(f"the ring has no cache {name!r}{closest(name, ring.names())}")
    ring.copy_to(here, name)
    click.echo(f"fetched {counted(summary.rows, 'result')} of {name} from the ring", err=True)


def _cache_rows(where: str, caches: Caches) -> list[dict[str, Any]]:
    """They have the keys of kept tasks too, which scripts expect in every row."""
    summaries = {name: caches.settle(name) for name in caches.names()}
    return [
        {
            "name": name,
            "tasks": 0,
            "rows": summary.rows,
            "size_bytes": summary.size_bytes,
            "used_at_s": max((stored.newest_ns for stored in summary.versions), default=0) / 1e9,
            "where": where,
        }
        for name, summary in summaries.items()
        if summary is not None
    ]


def _print_caches(rows: Sequence[Mapping[str, Any]]) -> None:
    table = [
        {
            "cache": row["name"],
            "rows": f"{row['rows']:,}",
            "size": size_text(row["size_bytes"]),
            "where": _place_text(row["where"]),
        }
        for row in rows
    ]
    print_table(table, ("cache", "rows", "size", "where"))


def _print_keeps(rows: Sequence[tuple[str, KeptName]]) -> None:
    table = [
        {
            "name": row.name,
            "tasks": f"{row.tasks:,}",
            "size": size_text(row.size_bytes),
            "unused": seconds_text(max(0.0, time.time() - row.used_at_s)),
            "where": _place_text(where),
        }
        for where, row in rows
    ]
    print_table(table, ("name", "tasks", "size", "unused", "where"))


def _place_text(where: str) -> str:
    return "ring" if where == _RING else where


def _ring_caches(given: dict[str, Any]) -> RingCaches:
    from p2p.client.caches.ring_caches import CacheClient, RingCaches

    return RingCaches(lambda: Where(**given).connect(CacheClient))
