"""The commands about a ring's keys: make, bring, hand out, replace.

Only click and the console are imported here; what a command needs is imported when it runs.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import Command
from p2p.cli.options import (
    format_option,
    key_options,
    key_source,
    print_json,
    print_table,
    split_addresses,
    token_option,
)

if TYPE_CHECKING:
    from p2p.transport.keys import KeySet, SshHost


ROLES = click.Choice(["peer", "submit", "observe"])


@click.command(cls=Command)
@key_options
@click.option("--token", metavar="TOKEN|-", help="Take the keys from a token; '-' reads it from stdin.")
@click.option("--update", is_flag=True, help="Replace local keys with newer ones of the same ring.")
def init(keys: Path | None, cluster: str | None, token: str | None, update: bool) -> int:
    """Make the keys of a new ring, or take those of an existing one from a token.

    Where the ring runs, 'ringreduce token' prints the token.  Existing keys are
    never changed, unless --update is given.
    """
    from p2p.transport import keys as key_files
    from p2p.transport.zmq_sockets import new_key_pair

    if token == "-":
        token = sys.stdin.read(key_files.MAX_TOKEN_CHARS + 1)
    if token is None:
        made = key_files.generate(cluster or key_files.DEFAULT_CLUSTER, new_key_pair)
    else:
        made = key_source(None, cluster, token).load().keys
    directory = key_source(keys, made.cluster).path
    path = directory / key_files.KEY_FILE
    if update and path.exists():
        _refuse_others(made, key_files.load(directory, made.cluster), path)
    if not key_files.store(made, directory, replaces=update):
        click.echo(
            f"error: {path} already exists, and peers can use it as it is. "
            "For another cluster, name another --cluster or --keys; this one's peers need these keys",
            err=True,
        )
        return 2
    click.echo(path)
    return 0


def _refuse_others(made: KeySet, before: KeySet, path: Path) -> None:
    """Refuse to replace keys by those of another cluster, or of a lesser role."""
    remedy = "name another --keys, or move it away first; keep it, since it may be the only copy"
    if made.ring.public != before.ring.public:
        raise UsageError(f"{path} holds the keys of another cluster of that name: {remedy}")
    if made.strongest_role < before.strongest_role:
        had = before.strongest_role.label
        has = made.strongest_role.label
        raise UsageError(f"{path} holds keys for {had}, and the token only for {has}: {remedy}")


@click.command(cls=Command)
@click.option(
    "--role",
    type=ROLES,
    default="peer",
    show_default=True,
    help="What its holder may do: join as a peer, submit jobs, or only observe.",
)
@click.option("--peer", default="", metavar="ADDR[,ADDR…]", help="Addresses of peers to contact first.")
@key_options
def token(role: str, peer: str, keys: Path | None, cluster: str | None) -> None:
    """Print a token on stdout.  It holds secret keys: pass it on as you would a password."""
    from p2p.messages.roles import Role
    from p2p.transport.addresses import parse_address
    from p2p.transport.keys import MAX_TOKEN_CHARS, Token

    addresses = tuple(str(parse_address(address)) for address in split_addresses(peer))
    source = key_source(keys, cluster)
    held = source.load().keys.restricted_to(Role[role.upper()])
    text = Token(held, addresses, () if role == "peer" else _ssh_hosts(source.path)).to_text()
    if len(text) > MAX_TOKEN_CHARS:
        click.echo(
            "warning: the ring's hosts do not fit into a token, so its holder needs open ports", err=True
        )
        text = Token(held, addresses).to_text()
    click.echo(text)


def _ssh_hosts(directory: Path) -> tuple[SshHost, ...]:
    """Return the running hosts of a ring of `up --over-ssh`."""
    from p2p.errors import BadConfig
    from p2p.transport import saved_ring
    from p2p.transport.keys import SshHost

    try:
        ring = saved_ring.load(directory)
    except BadConfig:  # the keys are of use without it
        return ()
    running = [host for host in ring.hosts if host.is_up and ring.over_ssh]
    return tuple(SshHost(host.address, host.sshd.port, host.target) for host in running if host.sshd)


@click.command(cls=Command)
@click.option(
    "--renew", type=ROLES, metavar="ROLE", help="Make a new key for ROLE; the present one stays valid."
)
@click.option(
    "--retire", type=ROLES, metavar="ROLE", help="Make ROLE's older key invalid; there must be a new one."
)
@format_option
@key_options
@token_option
def keys(renew: str | None, retire: str | None, format: str, **given: Any) -> None:
    """List the public keys, and the roles whose secret key is on this machine.

    Keys of a role (peer, submit or observe) can be replaced while the ring runs: see 'Replace keys' in
    docs/rings/keys.md.
    """
    held = key_source(**given).load().keys
    if renew is not None or retire is not None:
        held = _changed(held, renew, retire, given)
    pairs = [("ring", held.ring, False)]
    for is_new, by_role in ((False, held.roles), (True, held.successors)):
        pairs += [(role.label, pair, is_new) for role, pair in sorted(by_role.items())]
    columns = ("cluster", "role", "public", "secret", "new")
    rows = [
        dict(zip(columns, (held.cluster, name, pair.public, pair.secret is not None, is_new), strict=True))
        for name, pair, is_new in pairs
    ]
    if format == "json":
        print_json(rows)
        return
    print_table(rows, columns if held.successors else columns[:-1])


def _changed(held: KeySet, renew: str | None, retire: str | None, given: dict[str, Any]) -> KeySet:
    """Replace a role's key in the key file, in one of two steps."""
    from p2p.messages.roles import Role
    from p2p.transport.keys import store
    from p2p.transport.zmq_sockets import new_key_pair

    if given["token"] is not None:
        raise UsageError("keys are replaced in a key file, and these come from a token: leave --token out")
    if renew is not None and retire is not None:
        raise UsageError("--renew and --retire are two steps: copy the new key to all machines in between")
    role = Role[(renew or retire or "").upper()]
    held = held.with_successor(role, new_key_pair()) if renew is not None else held.without_older(role)
    store(held, key_source(given["keys"], held.cluster).path, replaces=True)
    click.echo(
        "now copy the keys to every other machine with peers: 'ringreduce token' here, "
        "'ringreduce init --update --token -' there",
        err=True,
    )
    return held
