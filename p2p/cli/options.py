"""What the commands that talk to peers share: options, and how rows are printed.

Only click is imported here; what a command needs is imported when it runs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Seconds
from mapreduce.system.peer_names import name_of
from mapreduce.system.plain_text import plain
from mapreduce.system.shell_words import line_of, quoted

if TYPE_CHECKING:
    from p2p.client.connection import Client
    from p2p.client.job_client import JobClient
    from p2p.transport.key_source import KeySource
    from p2p.transport.keys import KeySet


DEFAULT_ADDRESS = "127.0.0.1:7700"
PEER_DEFAULT_HELP = f"[default: the ring of 'up', else {DEFAULT_ADDRESS}]"
# A key of click's `meta`.
_VIA = "ringreduce.via"

ClientT = TypeVar("ClientT", bound="Client")
F = TypeVar("F", bound=Callable[..., Any])


def options(*options: Callable[[F], F]) -> Callable[[F], F]:
    def decorate(function: F) -> F:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


def some_peer(ctx: click.Context, _parameter: click.Parameter, value: str) -> str:
    """Default to the ring that `up` started. Refuse an empty --peer, as an unset variable gives it."""
    if ctx.get_parameter_source("peer") is click.core.ParameterSource.DEFAULT:
        from p2p.transport.saved_ring import default_ring

        # These options are eager, so they have been read.
        given: dict[str, Any] = {k: v for k, v in ctx.params.items() if isinstance(v, str | Path)}
        source = key_source(given.get("keys"), given.get("cluster"), given.get("token"))
        value = default_ring(source)
    if not split_addresses(value):
        raise UsageError(f"--peer is empty: name a peer by HOST:PORT, as in {DEFAULT_ADDRESS}")
    return value


def _choose_route(ctx: click.Context, _parameter: click.Parameter, value: str | None) -> None:
    """Send the command's connections through the SSH host of --via; directly if that is empty."""
    if value is not None and not ctx.resilient_parsing:
        from p2p.transport import tunnel
        from p2p.transport.ssh import check_host

        tunnel.choose(check_host(value) if value else "")
        ctx.meta[_VIA] = value
        ctx.find_root().call_on_close(tunnel.release)


def choose_ring(ctx: click.Context) -> None:
    """Settle --peer and --via as a client command does, for a command that otherwise only passes them on."""
    parameters = {parameter.name: parameter for parameter in ctx.command.params}
    ctx.params["peer"] = some_peer(ctx, parameters["peer"], ctx.params["peer"] or "")
    _choose_route(ctx, parameters["via"], ctx.params["via"])


def ring_of_up(given: Mapping[str, Any]) -> str | None:
    """Return the peers that `up` has started, for a command that otherwise runs its job on this machine."""
    from p2p.transport import saved_ring

    if named := os.environ.get("RINGREDUCE_PEER"):
        return named if named == os.environ.get(saved_ring.SLURM_RING) else None
    source = key_source(given["keys"], given["cluster"], given["token"])
    ring = saved_ring.use(source)
    return ",".join(ring.addresses) or None


def via_parameter() -> click.Option:
    """Return the option --via. It must follow --peer, and is not passed to the command."""
    return click.Option(["--via"], **_VIA_SETTINGS)


_VIA_SETTINGS: dict[str, Any] = {
    "metavar": "HOST",
    "callback": _choose_route,
    "expose_value": False,
    "help": "Reach the peers through this SSH host.",
}
key_options = options(
    click.option(
        "--keys",
        type=click.Path(path_type=Path),
        is_eager=True,
        help="Directory of the ring's keys [default: below ~/.local/state/ringreduce].",
    ),
    click.option(
        "--cluster", is_eager=True, help="The ring's name [default: that of the keys, or 'default']."
    ),
)
token_option = click.option(
    "--token",
    is_eager=True,
    help="A token instead of key files; best given as RINGREDUCE_TOKEN, which ps does not show.",
)
repair_after_option = click.option(
    "--repair-after",
    type=click.IntRange(0, 7 * 24 * 3600),
    metavar="SECONDS",
    help="How long a peer may be absent before the others replace its copies of idle data [default: 300].",
)
format_option = click.option(
    "--format", type=click.Choice(["text", "json"]), default="text", show_default=True
)


def peer_settings(verb: str) -> dict[str, Any]:
    """Return click's arguments for `--peer`; the verb says in its help what the peer is for."""
    text = f"Peer to {verb}; further addresses are fallbacks {PEER_DEFAULT_HELP}."
    return {"default": DEFAULT_ADDRESS, "callback": some_peer, "metavar": "ADDR[,ADDR…]", "help": text}


_peer_option = options(click.option("--peer", **peer_settings("ask")), click.option("--via", **_VIA_SETTINGS))


def job_timeout(*names: str) -> Callable[[F], F]:
    """Return the option that limits the wait for a job."""
    text = "Stop waiting after this time, with exit code 4; the job continues. Without a quorum: code 3."
    return click.option(*names, type=Seconds(min=0.001), metavar="S", help=text)


def _answer_timeout(*names: str) -> Callable[[F], F]:
    return click.option(
        *names,
        type=Seconds(min=0.1),
        default=3.0,
        show_default=True,
        metavar="SECONDS",
        help="How long to wait for each peer's answer.",
    )


asked_options = options(_peer_option, _answer_timeout("--timeout"), key_options, token_option)
peer_options = options(_peer_option, _answer_timeout("--timeout"), format_option, key_options, token_option)
# Of a command whose --timeout is how long it waits for a job.
waiting_options = options(
    _peer_option, _answer_timeout("--peer-timeout"), format_option, key_options, token_option
)


def split_addresses(addresses: str) -> tuple[str, ...]:
    return tuple(part.strip() for part in addresses.split(",") if part.strip())


def key_source(keys: Path | None, cluster: str | None, token: str | None = None) -> KeySource:
    from p2p.transport.key_source import KeySource

    return KeySource(directory=keys, cluster=cluster, token=token)


def same_swarm(command: str, *arguments: str) -> str:
    """Return a command line that asks the ring of the present command, to be pasted as it is."""
    given = click.get_current_context().params
    flags = _flags(given["peer"], given["keys"], given["cluster"])
    return f"ringreduce {command} {line_of(arguments)} {flags}"


def _flags(peer: str, keys: Path | None, cluster: str | None) -> str:
    ctx = click.get_current_context(silent=True)
    via = ctx.meta.get(_VIA) if ctx else None
    named = {"--peer": peer, "--via": via, "--keys": keys, "--cluster": cluster}  # the token is a secret
    return " ".join(f"{flag} {quoted(str(value))}" for flag, value in named.items() if value is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Where:
    """Which ring, and by which peers: what the options of a command about jobs say.

    Attributes:
        peer: It gives the addresses of the peers to contact.
        timeout: Each peer has this many seconds to answer.
        keys, cluster, token: They select the ring's keys, as `key_source` describes.
    """

    peer: str
    timeout: float
    keys: Path | None
    cluster: str | None
    token: str | None

    @classmethod
    def of(cls, given: Mapping[str, Any], timeout: float) -> Where:
        """Pick the ring from all options of a command."""
        keys, cluster, token = map(given.get, ("keys", "cluster", "token"))
        return cls(peer=given["peer"], timeout=timeout, keys=keys, cluster=cluster, token=token)

    @property
    def flags(self) -> str:
        """The options that name this ring, quoted for a shell."""
        return _flags(self.peer, self.keys, self.cluster)

    def held_keys(self) -> KeySet:
        """Load the keys that the options name."""
        return key_source(self.keys, self.cluster, self.token).load().keys

    def ring_client(self) -> Client:
        """Return a client for questions about the ring itself."""
        from p2p.client.connection import Client

        return self.connect(Client)

    def client(self) -> JobClient:
        """Return a client of that ring.

        Raises:
            PeerError: there are no such keys.
        """
        from p2p.client.job_client import JobClient

        return self.connect(JobClient)

    def connect(self, kind: type[ClientT]) -> ClientT:
        """Like `client`, for any kind of client."""
        return kind(self.held_keys(), split_addresses(self.peer), timeout_s=self.timeout)


def print_json(rows: Sequence[Mapping[str, Any]]) -> None:
    """A JSON list with a row a line, for programs and for grep."""
    import json

    click.echo("[" + ",\n ".join(json.dumps(row) for row in rows) + "]")


def _cell(column: str, text: str) -> str:
    return plain(name_of(text) if column in ("peer", "leader") else text)


def print_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    cells = [[_cell(column, str(row[column])) for column in columns] for row in rows]
    widths = [max(len(line[place]) for line in [list(columns), *cells]) for place in range(len(columns))]
    for line in [list(columns), *cells]:
        click.echo("  ".join(text.ljust(width) for text, width in zip(line, widths, strict=True)).rstrip())
