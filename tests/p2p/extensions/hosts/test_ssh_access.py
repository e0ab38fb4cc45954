"""`up` behind firewalls and address translations, on hosts in memory."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from p2p.extensions.hosts import ring, ssh_access
from tests.p2p.extensions.hosts.world import World


@pytest.fixture(autouse=True)
def _without_openssh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh_access, "_public_key", lambda path: path.write_text("key") and "ssh-ed25519 AAAA")


def over_ssh(world: World) -> list[str]:
    return sorted(name for name, started in world.running.items() if "--ssh-routes" in str(started))


def with_line(world: World) -> list[str]:
    return sorted(name for name, ports in world.authorized.items() if ports)


def test_closed_ports_advise_the_option_and_only_it_opens_authorized_keys(world: World) -> None:
    world.closed = {("10.0.0.2", 7700)}
    assert "--over-ssh" in world.run("up", "m1", "m2").stderr
    world.run("down")
    assert not world.authorized
    result = world.run("up", "m1", "m2", "--over-ssh")
    assert (result.exit_code, result.stderr.count("added a line to ~/.ssh/authorized_keys")) == (0, 2)
    assert world.authorized["m2"] == {"10.0.0.2:7700", "10.0.0.2:7701"}


@pytest.mark.slow
def test_lines_and_routes_follow_the_hosts_without_a_restart_of_others(world: World) -> None:
    world.run("up", "m1", "--over-ssh")
    world.run("up", "m2")
    assert (world.steps, world.routes["m1"]) == (
        ["install m2", "start m2"],
        ["10.0.0.1:7700", "10.0.0.2:7700"],
    )
    world.run("down", "m2")
    assert (with_line(world), world.routes) == (["m1"], {"m1": ["10.0.0.1:7700"]})
    world.run("down")
    assert (with_line(world), Path("ringreduce/default/ssh_key").exists()) == ([], False)
    world.run("up")
    assert over_ssh(world) == with_line(world) == ["m1", "m2"]
    world.run("down", "--forget", "m2")
    assert world.routes["m1"] == ["10.0.0.1:7700"]


def test_a_ring_switches_there_and_back_and_no_peer_runs_in_the_old_way_beside_the_new(world: World) -> None:
    world.run("up", "m1", "m2")
    for option, hosts in [("--over-ssh", ["m1", "m2"]), ("--no-over-ssh", [])]:
        assert world.run("up", "m1", option).exit_code == 0
        assert [step.split()[0] for step in world.steps] == ["stop", "stop", "start", "start"]
        assert over_ssh(world) == with_line(world) == hosts


def test_a_ring_stays_as_it_was_if_one_sshd_forbids_forwarding(world: World) -> None:
    world.run("up", "m1", "m2")
    world.without_forwarding = {"m2"}
    assert "its sshd forbids forwarding" in world.run("up", "--over-ssh").stderr
    assert (world.steps, with_line(world)) == ([], [])
    assert (world.run("up").exit_code, world.steps) == (0, [])


def test_the_tunnel_takes_the_first_host_that_allows_forwarding(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(ring.LockedRing, "_await_ring", lambda _: {})
    world.is_behind_firewall, world.without_forwarding = True, {"m1"}
    assert "commands connect through m2" in world.run("up", "m1", "m2", "m3").stderr
    world.without_forwarding = {"m1", "m2", "m3"}
    assert "AllowTcpForwarding" in world.run("up").stderr


def test_a_new_host_that_fails_keeps_no_line(world: World) -> None:
    world.without_forwarding = {"m2"}
    assert world.run("up", "m1", "m2", "--over-ssh").exit_code == 1
    assert over_ssh(world) == with_line(world) == ["m1"]


def test_a_ring_does_not_switch_back_to_closed_ports(world: World) -> None:
    world.closed = {("10.0.0.2", 7701)}
    world.run("up", "m1", "m2", "--over-ssh")
    assert world.run("up", "--no-over-ssh").exit_code != 0
    assert over_ssh(world) == with_line(world) == ["m1", "m2"]


def test_lines_stay_while_any_peer_has_not_switched_back(world: World) -> None:
    world.run("up", "m1", "m2", "--over-ssh")
    world.failing = {("m2", "stop")}
    world.run("up", "--no-over-ssh")
    assert (over_ssh(world), with_line(world)) == (["m2"], ["m1", "m2"])
    world.failing = set()
    world.run("up")
    assert over_ssh(world) == with_line(world) == []


def test_old_ports_are_withdrawn(world: World) -> None:
    world.run("up", "m1", "m2", "--over-ssh")
    assert world.run("up", "m2", "--port=7800").exit_code == 0
    assert world.authorized["m2"] == {"10.0.0.2:7800", "10.0.0.2:7801"}
    assert world.routes["m1"] == ["10.0.0.1:7700", "10.0.0.2:7800"]


@pytest.mark.parametrize("last", ["authorize", "store_ssh", "try_ssh", "start"])
def test_down_finds_the_lines_of_an_up_that_crashed(world: World, last: str) -> None:
    answer = world.answer

    def crashing(host: str, method: str, **given: Any) -> Any:
        result = answer(host, method, **given)
        if method == last:
            raise SystemExit(9)
        return result

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world, "answer", crashing)
        world.run("up", "m1", "m2", "--over-ssh")
    assert with_line(world)
    assert (world.run("down").exit_code, with_line(world)) == (0, [])


@pytest.mark.parametrize("is_full", [False, True])
def test_a_stopped_peer_has_access_only_while_it_hands_over(world: World, is_full: bool) -> None:
    world.run("up", "m1", "m2")
    world.files, world.is_full = {"a": {"m2"}}, is_full
    world.run("down", "m2")
    world.run("up", "--over-ssh")
    assert world.run("down", "m2", "--delete-data").exit_code == is_full
    assert "--ssh-routes" in str(world.last_start["m2"])
    assert (with_line(world), world.routes) == (["m1"], {"m1": ["10.0.0.1:7700"]})


def test_behind_a_translation_a_peer_listens_on_its_own_address_and_advertises_the_named(
    world: World,
) -> None:
    assert world.run("up", "m1", "m2=203.0.113.2").exit_code == 0
    assert {"--listen=10.0.0.2:7700", "--advertise=203.0.113.2:7700"} < set(world.running["m2"]["arguments"])


def test_a_running_peer_does_not_move_to_an_address_that_nobody_reaches(world: World) -> None:
    world.run("up", "m1", "m2")
    world.closed = {("203.0.113.9", 7700)}
    assert (world.run("up", "m2=203.0.113.9").exit_code, world.steps) == (1, [])
    assert (world.run("up").exit_code, world.steps) == (0, [])


def test_peers_that_move_all_stop_before_the_clients_route_is_chosen(world: World) -> None:
    world.run("up", "m1", "m2")
    world.is_behind_firewall = True
    result = world.run("up", "m1=10.1.0.1", "m2=10.1.0.2")
    assert (result.exit_code, "commands connect through m1" in result.stderr) == (0, True)
    assert [step.split()[0] for step in world.steps] == ["stop", "stop", "start", "start"]


def test_a_home_that_others_may_write_is_named(world: World) -> None:
    world.loose_homes = {"m2"}
    assert "run 'chmod go-w /home/op' there" in world.run("up", "m1", "m2", "--over-ssh").stderr


@pytest.mark.parametrize("option", ["--over-ssh", "--no-over-ssh"])
def test_a_trial_on_localhost_gives_way_to_hosts_that_cannot_reach_it(world: World, option: str) -> None:
    world.run("up", "localhost")
    world.closed, world.failing = {("10.0.0.100", 7700)}, {("localhost", "describe_sshd")}
    result = world.run("up", "m1", "m2", option)
    assert (result.exit_code, sorted(world.running)) == (0, ["m1", "m2"])
    assert "warning: localhost cannot join the others, so its peer is stopped" in result.stderr


def test_localhost_as_a_real_member_is_not_stopped_but_the_command_for_that_is_named(world: World) -> None:
    world.run("up", "localhost", "m1")
    world.failing = {("localhost", "describe_sshd")}
    assert "'ringreduce down localhost'" in world.run("up", "m1", "--over-ssh").stderr
    assert world.steps == []
