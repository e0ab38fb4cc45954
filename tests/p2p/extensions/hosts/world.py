"""Hosts in memory, for `up` and `down`."""

from __future__ import annotations

import json
from contextlib import nullcontext
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

from click.testing import CliRunner, Result

from membership.bounds import NodeId
from membership.features import LEVEL
from membership.view import Member, Status
from p2p.cli import cli
from p2p.extensions.hosts.login import HostFailed, NoPython
from p2p.jobs.knowledge import MAX_ROWS
from p2p.transport.saved_ring import SavedHost


@dataclass
class World:
    """Hosts m1, m2, … at 10.0.0.1, 10.0.0.2, …"""

    digest: str = "first"
    running: dict[str, dict[str, Any]] = field(default_factory=dict)
    installed: set[tuple[str, str]] = field(default_factory=set)
    deleted: set[tuple[str, str]] = field(default_factory=set)  # by the start of another environment
    failing: set[tuple[str, str]] = field(default_factory=set)  # (host, request)
    closed: set[tuple[str, int]] = field(default_factory=set)
    is_behind_firewall: bool = False
    steps: list[str] = field(default_factory=list)
    last_start: dict[str, dict[str, Any]] = field(default_factory=dict)
    without_python: set[str] = field(default_factory=set)
    unusable_pythons: set[str] = field(default_factory=set)  # origins
    files: dict[str, set[str]] = field(default_factory=dict)  # with their holders
    jobs: list[Any] = field(default_factory=list)
    is_full: bool = False
    levels: dict[str, int] = field(default_factory=dict)  # by digest, where they differ from ours
    releases: dict[str, str] = field(default_factory=dict)
    free_bytes: dict[str, int] = field(default_factory=dict)
    remedies: dict[str, str] = field(default_factory=dict)  # of the hosts that forbid mounts
    at_boot: dict[str, dict[str, Any]] = field(default_factory=dict)
    authorized: dict[str, set[str]] = field(default_factory=dict)  # the ports, where the file was opened
    routes: dict[str, list[str]] = field(default_factory=dict)
    without_forwarding: set[str] = field(default_factory=set)
    loose_homes: set[str] = field(default_factory=set)
    with_32_bits: set[str] = field(default_factory=set)
    stored: dict[str, dict[str, str]] = field(default_factory=dict)  # the files for another computer, by host

    def answer(self, host: str, method: str, **given: Any) -> Any:
        if (host, method) in self.failing:
            raise HostFailed(f"cannot {method}")
        host = host.removeprefix("op@")
        if method in ("install", "start", "stop", "delete"):
            self.steps.append(f"{method} {host}")
        match method:
            case "open":
                if host in self.without_python:
                    raise NoPython("no Python", {"home": "/home/op", "hostname": host})
                installed = [digest for name, digest in self.installed if name == host]
                ip = "127.0.0.1" if host == "localhost" else f"10.0.0.{host[-1]}"
                facts = {
                    "platform": {},
                    "bits": 32 if host in self.with_32_bits else 64,
                    "ip": ip,
                    "installed": installed,
                    "release": self.releases.get(host, ""),
                    "has_data": host in self.last_start,
                }
                facts["directory"] = given["directory"] or given["parent"] or "/d"
                facts["last_start"] = self.last_start.get(host, {})
                digest = facts["last_start"].get("digest")
                facts["level"] = self.levels.get(digest, LEVEL) if digest else None
                return facts | {"started": self.running.get(host)}
            case "free_bytes":
                return self.free_bytes.get(host, 50 << 30)
            case "route":
                return "10.0.0.100"
            case "install":
                self.installed.add((host, given["digest"]))
                self.deleted.discard((host, given["digest"]))
            case "probe":
                return [target not in self.closed for target in given["targets"]]
            case "at_boot":
                self.at_boot[host] = given
            case "never_at_boot":
                self.at_boot.pop(host, None)
            case "start":
                if (host, given["digest"]) in self.deleted:
                    raise HostFailed("no such environment")
                others = {one for one in self.installed if one[0] == host and one[1] != given["digest"]}
                self.installed -= others
                self.deleted |= others
                self.running[host] = {name: value for name, value in given.items() if name != "join"}
                self.last_start[host] = self.running[host]
            case "stop":
                return self.running.pop(host, None) is not None
        return self._answer_about_ring(host, method, given)

    def _answer_about_ring(self, host: str, method: str, given: dict[str, Any]) -> Any:
        files = self.stored.setdefault(host, dict.fromkeys(("keys", "copy", "identity", "routes"), ""))
        match method:
            case "prove":
                return True
            case "store_keys":
                files["keys"] = given["text"]
            case "store_copy":
                files.update(copy=given["text"], keys=given["keys"] or files["keys"])
            case "store_ssh":
                files["identity"] = given["files"].get("ssh_key", files["identity"])
                files["routes"] = given["files"].get("routes.json", files["routes"])
            case "delete_ssh":
                files.update(identity="", routes="")
            case "delete":
                del self.stored[host]
            case "describe_ring" | "find_rings":
                facts = {"directory": "/d", "last_start": self.last_start.get(host, {}), **files}
                facts |= {"is_running": host in self.running, "at_boot": host in self.at_boot}
                return facts if method == "describe_ring" else [facts]
        return self._answer_about_network(host, method, given)

    def _answer_about_network(self, host: str, method: str, given: dict[str, Any]) -> Any:
        match method:
            case "blocked_paths":
                return [list(given["inodes"]), self.remedies[host]] if host in self.remedies else [[], ""]
            case "lacks_ip":
                return not given["ip"].startswith("10.")
            case "describe_sshd":
                return {"user": "op", "ip": f"10.0.0.{host[-1]}", "port": 22, "host_key": f"key of-{host}"}
            case "authorize":
                self.authorized[host] = set(given["ports"])
                return True
            case "store_ssh" if text := given["files"].get("routes.json"):
                self.routes[host] = [peer["address"] for peer in json.loads(text)["peers"]]
            case "delete_ssh":
                self.routes.pop(host, None)
            case "loose_ssh_paths":
                return ["/home/op"] if host in self.loose_homes else []
            case "try_ssh":
                return [self._forward(f"m{words[-1][-1]}", words[-3][2:]) for words in given["logins"]]
        return None

    def _forward(self, host: str, port: str) -> str:
        if host in self.loose_homes:
            return "Permission denied (publickey)."
        is_allowed = port in self.authorized[host] and host not in self.without_forwarding
        return "" if is_allowed else "open failed: administratively prohibited"

    def send_python(self, host: SavedHost, origin: str, _approach: object) -> str:
        self.steps.append(f"python from {origin} to {host.directory.rpartition('-')[0]}")
        if origin in self.unusable_pythons:
            return "GLIBC_2.38 not found"
        self.without_python.remove(host.name)
        return ""

    def retirement(self, _keys: object, leaving: dict[str, str], *_: object) -> Any:
        staying = self.running.keys() - leaving.values()

        def drain(running: list[str]) -> bool:
            for name in [leaving[address] for address in running if staying]:
                self.steps.append(f"drain {name}")
                for holders in self.files.values():
                    holders |= staying if name in holders and not self.is_full else set()
            return bool(staying)

        return SimpleNamespace(
            staying=lambda: [f"10.0.0.{name[-1]}:7700" for name in staying],
            reaches_staying=lambda: True,
            drain=drain,
            lost=lambda: [name for name, holders in self.files.items() if not holders & staying],
        )

    def listed_jobs(self, prefix: str = "") -> Any:
        return SimpleNamespace(jobs=[row for row in self.jobs if row.job.startswith(prefix)][:MAX_ROWS])

    def client(self, *_: object) -> Any:
        status = dict.fromkeys(self.last_start, Status.DEAD) | dict.fromkeys(self.running, Status.ALIVE)
        members = [Member(NodeId(name), f"10.0.0.{name[-1]}:7700", status=status[name]) for name in status]
        client = SimpleNamespace(
            ask_members=lambda: SimpleNamespace(members=members),
            files=lambda _prefix: [],
            jobs=self.listed_jobs,
            forget_absent=lambda: self.steps.append("forget-absent"),
        )
        return nullcontext(client)

    def run(self, *words: str) -> Result:
        self.steps.clear()
        return CliRunner().invoke(cli, words)
