"""`ringreduce up` and `ringreduce down`: a ring on other machines, over SSH."""

from __future__ import annotations

import ipaddress
import os
import shutil
import sys
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from mapreduce.errors import UsageError
from mapreduce.interfaces.cli.console import FAILED, Command, Size, interruptible
from mapreduce.system.machine import MIN_MEMORY_BYTES
from mapreduce.system.plain_text import plain
from p2p.cli.options import key_options, key_source, repair_after_option

if TYPE_CHECKING:
    from p2p.extensions.hosts.ring import LockedRing, Wishes
    from p2p.transport.saved_ring import SavedHost, SavedRing


_PEER_OPTIONS = ("slots", "memory", "max_disk", "max_cache", "repair_after", "profile")
_quiet_option = click.option("-q", "--quiet", is_flag=True, help="Print only warnings and errors.")


@click.command(cls=Command)
@click.argument("hosts", metavar="[HOST[=IP]]…", nargs=-1)
@click.option(
    "--slurm",
    is_flag=True,
    help="'up --slurm -- COMMAND' runs a ring on a Slurm allocation until COMMAND exits.",
)
@click.option(
    "--port", type=click.IntRange(1, 65_534), help="Peers use this port and the next one [default: 7700]."
)
@click.option(
    "--with",
    "packages",
    multiple=True,
    metavar="PACKAGE",
    help="Also send this installed package and its dependencies; repeatable.",
)
@click.option("--without", multiple=True, metavar="PACKAGE", help="Undo an earlier --with; repeatable.")
@click.option(
    "--python", metavar="PATH", help="The hosts' Python [default: find or send this one's version]."
)
@click.option(
    "--remote-dir",
    metavar="DIR",
    help="Where new hosts keep software and data [default: below ~/.local/state/ringreduce].",
)
@click.option("--via", metavar="HOST", help="Reach the hosts, and later the ring, through this SSH host.")
@click.option(
    "--over-ssh/--no-over-ssh",
    default=None,
    help="All peers connect through SSH, so no other port must be open. Adds a line to authorized_keys.",
)
@click.option(
    "--slots", type=click.IntRange(min=1), help="Tasks at a time on each host [default: its cores]."
)
@click.option("--memory", type=Size(), metavar="SIZE", help="Memory limit of each task.")
@click.option("--max-disk", type=Size(), metavar="SIZE", help="How much each peer may store.")
@click.option("--max-cache", type=Size(), metavar="SIZE", help="Size limit of all caches of each peer.")
@repair_after_option
@click.option(
    "--profile",
    type=click.Choice(["local", "lan", "wan"]),
    help="The kind of network, which sets the timeouts [default: lan].",
)
@click.option("--at-boot/--no-at-boot", default=None, help="Start the peers again when their hosts boot.")
@click.option("--nice", type=click.IntRange(0, 19), metavar="N", help="Run the peers with this niceness.")
@click.option(
    "--take-up",
    is_flag=True,
    help="With a new --keys folder: use your ring on HOST, instead of a second one.",
)
@click.option("--downgrade", is_flag=True, help="Replace a later release on the hosts with this one.")
@_quiet_option
@key_options
def up(hosts: Sequence[str], quiet: bool, **given: Any) -> int:
    """Install ringreduce on each HOST and start a peer there. Other commands then use this ring.

    A HOST is any destination that ssh accepts. It needs only an SSH server, and 'localhost' not even that.
    If it lacks this machine's minor version of Python, that is sent too. Other peers connect to the address
    at which its SSH server was reached, or to IP if you give one.

    Repeat the command to add hosts, restart dead peers, or upgrade the ring once its jobs have ended. Options
    are remembered. They apply to the hosts that you name, or to all if you name none. To use your ring from
    another computer, run this command there with any one of its hosts.

    Exits with 1 if some hosts failed, and with 3 if no host of the ring is ready.
    """
    from p2p.errors import NoPeerReached
    from p2p.extensions.hosts.taking_up import TakenUp

    if given["memory"] is not None and given["memory"] < MIN_MEMORY_BYTES:
        raise UsageError(f"--memory: a task needs at least {MIN_MEMORY_BYTES >> 20} MiB")
    if given["slurm"]:
        return _run_on_slurm(hosts, given, quiet)
    if "t" in sys.abiflags:
        raise UsageError("this Python is free-threaded, which 'up' does not support: use a regular build")
    named = dict(map(_name_and_ip, hosts))
    wishes = _wishes(named, given)
    while True:
        with suppress(TakenUp), interruptible(), _ring(given, quiet, may_create=bool(named)) as ring:
            wanted = _wanted_hosts(ring.saved, named, given)
            packages = dict.fromkeys([*ring.saved.packages, *given["packages"]])
            ring.saved.packages = [name for name in packages if name not in given["without"]]
            running = ring.up(wanted, wishes)
            break
    wanted = [host for host in wanted if host not in ring.left_out]
    if given["remote_dir"]:
        addressed = [host for host in running if host.name in named or not named]
        _warn_of_unmoved_data(addressed, given["remote_dir"])
    _warn_of_stopped([host.name for host in ring.saved.hosts if not host.is_up and host not in wanted])
    if not running:
        raise NoPeerReached("no host is ready")
    _warn_of_overriding_variables()
    if not quiet or len(running) < len(wanted):
        _warn(f"{len(running)} of {len(wanted)} hosts are ready")
    return 0 if len(running) == len(wanted) else FAILED


def _wishes(named: Collection[str], given: dict[str, Any]) -> Wishes:
    from p2p.extensions.hosts.ring import Wishes
    from p2p.transport.ssh import check_host

    if given["via"]:
        check_host(given["via"])
    return Wishes(
        named=named,
        parent=given["remote_dir"] or "",
        port=given["port"],
        via=given["via"] or "",
        over_ssh=given["over_ssh"],
        prefers_new_ring=given["keys"] is not None and not given["take_up"],
        downgrades=given["downgrade"],
    )


def _warn_of_stopped(names: Sequence[str]) -> None:
    if names:
        _warn(f"still stopped: {', '.join(names)}; 'ringreduce up {' '.join(names)}' starts them")


def _warn_of_overriding_variables() -> None:
    for variable in ("RINGREDUCE_PEER", "RINGREDUCE_TOKEN"):
        if os.environ.get(variable):
            _warn(f"warning: other commands do not find this ring while {variable} is set")


@click.command(cls=Command)
@click.argument("hosts", metavar="[HOST]…", nargs=-1)
@click.option(
    "--delete-data",
    is_flag=True,
    help="Also remove data, keys and software from the hosts. With the last host go the results of cache=.",
)
@click.option(
    "--force",
    is_flag=True,
    help="With --delete-data: do not ask, and do not move data first. Data without another copy is lost.",
)
@click.option("--forget", is_flag=True, help="Remove these hosts from the ring: they are gone for good.")
@_quiet_option
@key_options
def down(
    hosts: Sequence[str], delete_data: bool, force: bool, forget: bool, quiet: bool, **given: Any
) -> int:
    """Stop the peers on all hosts, or on those named. Their data stays, and 'up' starts them again.

    While other hosts stay, --delete-data first moves files and results to them. If they cannot take
    everything, it deletes nothing and names what they lack. If no host stays, it names the work that still
    runs and the caches of a running ring, and on a terminal asks before it deletes them.

    Exits with 1 if a peer could not be stopped, or its data was not deleted.
    """
    from p2p.extensions.hosts.taking_up import TakenUp

    if forget and (delete_data or not hosts):
        raise UsageError("--forget needs the names of hosts, and cannot be combined with --delete-data")
    while True:
        with suppress(TakenUp), interruptible(), _ring(given, quiet, may_create=False) as ring:
            chosen = _known_hosts(ring.saved, hosts)
            if forget:
                ring.forget(chosen)
                return 0
            if len(ring.down(chosen, deletes_data=delete_data, is_forced=force)) == len(chosen):
                return 0
            break
    _warn("repeat the command when those hosts are back; 'ringreduce down --forget HOST' drops a lost one")
    return FAILED


def _known_hosts(ring: SavedRing, names: Sequence[str]) -> list[SavedHost]:
    """Return the hosts with these names; all if there is none."""
    known = {host.name: host for host in ring.hosts}
    for name in names:
        if name not in known:
            raise UsageError(f"{name!r} is not a host of this ring; it has {', '.join(known)}")
    return [host for name, host in known.items() if name in names or not names]


def _run_on_slurm(command: Sequence[str], given: dict[str, Any], quiet: bool) -> int:
    """Run a command with a ring on the allocation's nodes, and return its exit code."""
    import subprocess

    from p2p.extensions.hosts.slurm import slurm_ring

    ctx = click.get_current_context()
    for parameter in ctx.command.params:
        is_given = ctx.get_parameter_source(parameter.name or "") is click.core.ParameterSource.COMMANDLINE
        if is_given and parameter.name not in (*_PEER_OPTIONS, "hosts", "slurm", "quiet", "traceback"):
            raise UsageError(f"{parameter.opts[0]} has no effect with --slurm")
    if not command or not shutil.which(command[0]):
        raise UsageError("--slurm needs a command that exists, as in: ringreduce up --slurm -- python job.py")
    with (
        interruptible(),
        slurm_ring(_peer_options(given), (lambda _line: None) if quiet else _warn) as environment,
        subprocess.Popen(command, env=environment) as process,
    ):
        try:
            code = process.wait()
        except KeyboardInterrupt:
            process.terminate()
            process.wait()
            raise
    return code if code >= 0 else 128 - code


def _peer_options(given: dict[str, Any]) -> dict[str, str]:
    return {
        f"--{name.replace('_', '-')}": str(given[name]) for name in _PEER_OPTIONS if given[name] is not None
    }


def _ring(given: dict[str, Any], quiet: bool, *, may_create: bool) -> LockedRing:
    from p2p.errors import KeysMissing, KeysUnusable
    from p2p.extensions.hosts.ring import LockedRing
    from p2p.transport import keys, saved_ring
    from p2p.transport.zmq_sockets import new_key_pair

    source = key_source(given["keys"], given["cluster"])
    if not may_create and not saved_ring.load(source.path).hosts:
        raise UsageError(
            "no hosts are known: 'ringreduce up HOST…' starts a ring, or connects to yours on that host"
        )
    try:
        held = source.load().keys
    except KeysMissing:
        if saved_ring.load(source.path).hosts:  # new keys would shut out the peers that exist
            raise
        held = keys.generate(source.cluster or keys.DEFAULT_CLUSTER, new_key_pair)
        try:
            source.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise KeysUnusable(f"keys cannot be written to {source.path}: {error.strerror}") from None
    if not held.may_serve:
        raise KeysUnusable(
            f"the keys in {source.path} cannot start peers: for a ring of your own, add --cluster NAME"
        )
    return LockedRing(source.path, held, (lambda _line: None) if quiet else _warn, _warn)


def _warn(line: str) -> None:
    click.echo(plain(line), err=True)


def _warn_of_unmoved_data(hosts: Sequence[SavedHost], remote_dir: str) -> None:
    for host in hosts:
        if remote_dir.strip("~/") not in host.directory:
            kept = f"its data stays in {host.directory}"
            _warn(f"warning: {host.name}: --remote-dir applies only to new hosts; {kept}")


def _name_and_ip(text: str) -> tuple[str, str]:
    from p2p.transport.ssh import check_host

    name, has_ip, ip = text.partition("=")
    check_host(name)
    if name.count(":") == 1 and not name.startswith("ssh://"):
        raise UsageError(
            f"{name!r}: write the port of sshd as ssh://{name}, and that of the peer with --port"
        )
    try:
        if has_ip and ipaddress.ip_address(ip).is_unspecified:
            raise ValueError(ip)
    except ValueError:
        raise UsageError(f"{text!r}: what follows '=' must be an IP address of that host") from None
    return name, str(ipaddress.ip_address(ip)) if has_ip else ""


def _wanted_hosts(ring: SavedRing, named: dict[str, str], given: dict[str, Any]) -> list[SavedHost]:
    """Return the named hosts and those that should be running.

    `named` maps a name to its fixed IP, or to "". The options apply to these hosts, or to all if it is empty.
    """
    from p2p.extensions.hosts.fleet import MAX_HOSTS

    hosts = {host.name: host for host in ring.hosts if host.is_up or host.name in named}
    if not hosts and not named:  # the whole ring is stopped
        hosts = {host.name: host for host in ring.hosts}
    addressed = list(named or hosts)
    for name in addressed:
        if name not in hosts:
            hosts[name] = _new_host(name, ring.hosts)
        if fixed_ip := named.get(name):
            hosts[name].fixed_ip = fixed_ip
        _apply_options(hosts[name], given)
    if len(hosts) > MAX_HOSTS:
        raise UsageError(f"{len(hosts)} hosts, and 'up' takes at most {MAX_HOSTS}")
    return list(hosts.values())


def _new_host(name: str, known: Sequence[SavedHost]) -> SavedHost:
    """Return a host with the port, profile and jump host of the ring that it joins."""
    from p2p.extensions.hosts.login import LOCALHOST
    from p2p.transport.saved_ring import SavedHost

    host = SavedHost(name=name, alias=f"host-{os.urandom(4).hex()}")
    if not known:
        return host
    first = known[0]
    host.port = first.port  # so that one firewall rule does for all
    if "--profile" in first.options:  # all peers need the same timeouts
        host.options["--profile"] = first.options["--profile"]
    jumps = [other.jump for other in known if other.jump and other.jump != name]
    if jumps and name != LOCALHOST:
        host.jump = jumps[0]
    return host


def _apply_options(host: SavedHost, given: dict[str, Any]) -> None:
    """Replace the host's remembered options by those that the command line gives."""
    for option in ("port", "python", "at_boot", "nice"):
        if given[option] is not None:
            setattr(host, option, given[option])
    if given["via"] == host.name:  # the jump host itself is reached directly
        host.jump = ""
    elif given["via"] is not None:
        host.jump = given["via"]
    host.options |= _peer_options(given)
