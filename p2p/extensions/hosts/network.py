"""Chooses the addresses of the peers, and checks that the hosts reach each other there."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from p2p.extensions.hosts.fleet import Fleet, Host
from p2p.extensions.hosts.login import HostFailed
from p2p.transport.addresses import HostPort, parse_address


def choose_addresses(fleet: Fleet) -> None:
    """Give each host the IP address by which the others reach it."""
    for host in fleet.working:
        host.ip = host.saved.fixed_ip or host.facts["ip"]
    logged_in = [host.saved for host in fleet.working]
    absent = [saved for saved in fleet.saved.hosts if saved.is_up and saved not in logged_in]
    ips = [*(host.ip for host in fleet.working), *(parse_address(one.address).host for one in absent)]
    routable = [ip for ip in ips if _is_routable(ip)]

    def choose(host: Host) -> None:
        if routable and not _is_routable(host.ip) and not host.saved.fixed_ip:
            host.ip = host.call("route", ip=routable[0])
        if not host.ip or (routable and not _is_routable(host.ip)):
            raise HostFailed(f"other hosts need an address for it: write {host.saved.name}=IP")
        if host.saved.fixed_ip and host.call("lacks_ip", ip=host.ip):  # as behind a cloud's NAT
            reached = host.facts["ip"]
            is_usable = _is_routable(reached) and HostPort(reached, 0).family == HostPort(host.ip, 0).family
            host.target = reached if is_usable else host.call("route", ip=host.ip)

    fleet.each(choose, fleet.working)
    taken = {saved.address: saved.name for saved in absent}
    for host in sorted(fleet.working, key=lambda host: not host.saved.is_up):
        first = taken.setdefault(host.address, host.saved.name)
        if first != host.saved.name:
            fleet.fail(
                host, f"{first} has its address, {host.address}; if they are two machines, write HOST=IP"
            )


def hold_ports(host: Host) -> None:
    """Have the agent listen where the host's peer will, and does not yet."""
    ip = host.target or host.ip
    ports = host.ports
    if host.is_running:
        old = parse_address(host.saved.address or host.address)
        if not host.saved.address or (host.saved.target or old.host) == ip:
            ports = [port for port in ports if port not in (old.port, old.port + 1)]
    if ports:
        host.call("listen", ip=ip, ports=ports)


def probe_ports(source: Host, targets: Sequence[Host]) -> list[str]:
    """Return for each target why a host does not reach its ports directly; "" if it does."""
    pairs = [(target.ip, port) for target in targets for port in target.ports]
    is_open = dict(zip(pairs, source.call("probe", targets=pairs), strict=True))
    problems = []
    for target in targets:
        closed = " and ".join(str(port) for port in target.ports if not is_open[target.ip, port])
        problems.append(f"cannot connect to port {closed} of {target.ip}" if closed else "")
    return problems


def probe_links(fleet: Fleet, probe: Callable[[Host, Sequence[Host]], list[str]]) -> None:
    """Fail the new hosts that no other reaches, and warn of those that only some reach."""
    hosts = fleet.working
    new = [one for one in hosts if one.is_new]
    problems: dict[Host, dict[Host, str]] = {target: {} for target in new}  # by the source

    def probe_from(source: Host) -> None:
        place = hosts.index(source)  # each begins elsewhere, or all would log in to one sshd at once
        targets = [one for one in hosts[place + 1 :] + hosts[:place] if one in new]
        for target, problem in zip(targets, probe(source, targets), strict=True):
            if problem:
                problems[target][source] = problem

    fleet.each(probe_from, hosts)
    sources = fleet.working
    for target in sorted(new, key=lambda one: -len(problems[one])):
        blocked = [source for source in sources if source in problems[target]]
        is_cut_off = len(blocked) == len(sources) - 1
        named = [source for source in blocked if is_cut_off or not source.failure]
        if not named:
            continue
        text = f"{', '.join(one.saved.name for one in named)} {problems[target][named[0]]}: {_remedy(target)}"
        if is_cut_off:
            fleet.fail(target, text)
        else:
            fleet.warn(f"warning: {target.saved.name}: {text}")


def _remedy(host: Host) -> str:
    other_address = f"if other hosts know it by another address, write {host.saved.name}=IP"
    if host.over_ssh:
        return f"{other_address}; hosts that cannot reach each other need a VPN, such as WireGuard"
    return f"open the firewall, or use --over-ssh; {other_address}"


def _is_routable(ip: str) -> bool:
    return bool(ip) and not HostPort(ip, 0).is_loopback and not ip.startswith("fe80:")
