"""A ring of `up` from more than one computer, on hosts in memory."""

from __future__ import annotations

import io
from pathlib import Path

import pytest
from click.testing import Result

from p2p.extensions.hosts import found_rings, ssh_access
from p2p.extensions.hosts.agent import Agent
from p2p.transport import keys, saved_ring
from tests.p2p.extensions.hosts.world import World
from tools.release.compat import sample_singles
from tools.release.compat.releases import recorded

FIRST, SECOND = Path("ringreduce/default"), Path("second")


@pytest.fixture(autouse=True)
def _without_openssh(monkeypatch: pytest.MonkeyPatch) -> None:
    def public_key(path: Path) -> str:
        if not path.exists():
            path.write_text(f"made in {path.parent.name}")
        return "ssh-ed25519 AAAA"

    monkeypatch.setattr(ssh_access, "_public_key", public_key)


def on_second(world: World, *words: str) -> Result:
    return world.run(*words, f"--keys={SECOND}")


def names_in(directory: Path) -> list[str]:
    return sorted(host.name for host in saved_ring.load(directory).hosts)


def test_one_host_gives_a_second_computer_the_whole_ring_without_a_restart(world: World) -> None:
    world.run("up", "m1", "m2", "--over-ssh", "--slots=3", "--port=7800")
    result = on_second(world, "up", "-q", "--take-up", "m2")
    assert (result.exit_code, world.steps) == (0, [])
    assert "m2: found your ring 'default', and took it up with m1, m2" in result.stderr
    assert (keys.load(SECOND), (SECOND / "ssh_key").read_text()) == (keys.load(FIRST), "made in default")
    assert (SECOND / "ssh_key").stat().st_mode & 0o077 == 0
    assert on_second(world, "down").exit_code == 0
    assert (world.running, world.authorized) == ({}, {"m1": set(), "m2": set()})


@pytest.mark.slow
def test_each_computer_learns_what_the_other_has_changed(world: World) -> None:
    world.run("up", "m1", "m2")
    on_second(world, "up", "m1", "m3")
    on_second(world, "down", "m2", "--delete-data")
    assert (world.run("up", "m3").exit_code, world.steps, names_in(FIRST)) == (0, [], ["m1", "m3"])
    world.run("up", "--slots=3")
    assert (on_second(world, "up").exit_code, world.steps) == (0, [])


@pytest.mark.parametrize("command", ["up", "down"])
def test_the_hosts_list_alone_adds_no_host_to_a_computers_own(world: World, command: str) -> None:
    world.run("up", "m1")
    on_second(world, "up", "m1", "m2")
    result = world.run(command)
    assert (result.exit_code, world.steps, names_in(FIRST)) == (2, [], ["m1"])
    assert "run 'ringreduce up m2' here first" in result.stderr


def test_the_hosts_list_starts_no_peer_on_this_computer(world: World) -> None:
    world.run("up", "m1", "m2")
    world.stored["m1"]["copy"] = world.stored["m1"]["copy"].replace('"m2"', '"localhost"')
    on_second(world, "up", "m1")
    assert names_in(SECOND) == ["m1"]


def test_renewed_keys_are_not_undone_by_the_other_computer(world: World) -> None:
    world.run("up", "m1")
    on_second(world, "up", "m1")
    world.run("keys", "--renew=submit")
    renewed = keys.load(FIRST)
    world.run("up")
    on_second(world, "up")
    assert keys.from_text(world.stored["m1"]["keys"]) == keys.load(SECOND) == renewed


def test_each_computer_keeps_its_own_names(world: World) -> None:
    world.run("up", "localhost", "m1", "m2")
    world.failing = {("m2", "open"), ("10.0.0.100", "open")}
    on_second(world, "up", "op@m1")
    assert "it is the ring's host m2" in on_second(world, "up", "op@m2").stderr
    assert names_in(SECOND) == ["10.0.0.100", "op@m1", "op@m2"]
    world.failing = set()
    assert (world.run("up").exit_code, world.steps, names_in(FIRST)) == (0, [], ["localhost", "m1", "m2"])


def test_a_host_that_does_not_answer_leaves_no_keys_that_would_hide_its_ring(world: World) -> None:
    world.run("up", "m1")
    world.failing = {("m1", "open")}
    assert on_second(world, "up", "m1").exit_code == 3
    world.failing = set()
    assert "took it up" in on_second(world, "up", "m1").stderr


@pytest.mark.parametrize("has_keys", [False, True])
def test_a_second_ring_on_a_host_is_never_started_in_silence(world: World, has_keys: bool) -> None:
    world.run("up", "m1")
    if has_keys:
        on_second(world, "init")
    result = on_second(world, "up", "-q", "m1", *([] if has_keys else ["--port=7800"]))
    assert "warning: m1: you have another ring 'default' there, running in /d" in result.stderr
    assert keys.load(SECOND) != keys.load(FIRST)


def test_a_ring_without_copies_is_rebuilt_from_its_peers_if_all_routes_stay(world: World) -> None:
    world.run("up", "m1", "m2", "--over-ssh", "--slots=3", "--nice=5", "--at-boot")
    for files in world.stored.values():
        files["copy"] = ""
    refused = on_second(world, "up", "m1")
    assert (refused.exit_code, "also name its hosts at 10.0.0.2" in refused.stderr) == (2, True)
    assert (on_second(world, "up", "m1", "m2").exit_code, world.steps) == (0, [])
    assert sorted(world.at_boot) == ["m1", "m2"]


def test_a_copy_of_a_later_release_is_left_alone(world: World) -> None:
    world.run("up", "m1")
    later = world.stored["m1"]["copy"] = '{"ring": {"format": 2}}'
    assert (world.run("up").exit_code, world.stored["m1"]["copy"]) == (2, later)


def test_a_directory_elsewhere_is_found_through_its_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    own = found_rings.directory_here(str(tmp_path / "big"), "default", "0123abcd")
    of_another_host = found_rings.directory_here("", "default", "2-0123abcd")
    for directory in (own, of_another_host):
        (directory / "keys").mkdir(parents=True)
        (directory / "keys/keys.json").touch()
    found_rings.link(own, "default")
    assert found_rings.directories("") == [own]
    found_rings.unlink(own)
    assert (found_rings.directories(""), found_rings.directories(str(own.parent))) == ([], [own])


@pytest.mark.slow
def test_an_outdated_computer_undoes_nothing_by_commands_that_miss_the_running_hosts(world: World) -> None:
    world.run("up", "m1", "m2")
    world.run("down", "m2")
    on_second(world, "up", "m1", "--slots=3")
    world.failing = {("m1", "open")}
    for _ in range(9):
        world.run("up")
    world.failing = set()
    world.run("down", "m2", "--delete-data")
    assert (world.run("up").exit_code, world.steps) == (0, [])


@pytest.mark.parametrize("is_running", [False, True])
def test_a_new_folder_of_keys_means_a_ring_of_its_own_if_there_is_room(
    world: World, is_running: bool
) -> None:
    world.run("up", "m1", "--port=7800" if is_running else "--port=7700")
    if not is_running:
        world.run("down")
    result = on_second(world, "up", "m1")
    assert keys.load(SECOND) != keys.load(FIRST)
    assert "--take-up --keys DIR" in result.stderr


@pytest.mark.parametrize("options", [["--take-up", f"--keys={SECOND}"], []])
def test_a_stopped_ring_is_taken_up_into_the_default_folder_or_on_request(
    world: World, options: list[str]
) -> None:
    world.run("up", "m1", "--keys=first")
    world.run("down", "--keys=first")
    assert "took it up" in world.run("up", "m1", *options).stderr


def test_a_host_that_was_stopped_during_a_renewal_does_not_bring_the_old_keys_back(world: World) -> None:
    world.run("up", "m1", "m2")
    world.run("down", "m2")
    world.run("keys", "--renew=submit")
    renewed = keys.load(FIRST)
    world.run("up")
    world.run("down")
    on_second(world, "up", "--take-up", "m2", "m1")
    world.run("up")
    assert keys.load(FIRST) == keys.load(SECOND) == renewed


def test_a_crash_between_taking_the_keys_and_the_list_does_not_count_as_a_renewal(world: World) -> None:
    world.run("up", "m1", "m2")
    on_second(world, "up", "m1")
    world.run("keys", "--renew=submit")
    world.run("up")
    keys.store(keys.load(FIRST), SECOND, replaces=True)
    on_second(world, "down", "m2")
    world.run("keys", "--retire=submit")
    retired = keys.load(FIRST)
    world.run("up")
    assert "keys have changed" in on_second(world, "up").stderr
    assert keys.from_text(world.stored["m1"]["keys"]) == retired


def test_renewed_keys_survive_the_loss_of_the_list_of_an_earlier_release(world: World) -> None:
    world.run("up", "m1")
    world.stored["m1"]["copy"] = ""
    (FIRST / "ring.json").unlink()
    world.run("keys", "--renew=submit")
    renewed = keys.load(FIRST)
    world.run("up", "m1")
    assert keys.from_text(world.stored["m1"]["keys"]) == keys.load(FIRST) == renewed


@pytest.mark.parametrize("command", ["up", "down"])
def test_a_computer_with_former_keys_does_not_undo_the_replacement_of_all(world: World, command: str) -> None:
    world.run("up", "m1")
    on_second(world, "up", "m1")
    (FIRST / "keys.json").unlink()
    world.run("init")
    assert "warning" not in world.run("up").stderr
    result = on_second(world, command)
    assert (result.exit_code, f"move {SECOND} away" in result.stderr) == (2, True)
    assert keys.from_text(world.stored["m1"]["keys"]) == keys.load(FIRST)


def test_a_list_that_an_earlier_release_has_written_keeps_its_hosts_and_packages(world: World) -> None:
    world.run("up", "m1", "m2")
    ring = saved_ring.load(FIRST)
    ring.revision, ring.keys_digest, ring.packages = 0, "", ["numpy"]
    for host in ring.hosts:
        host.alias = ""
    saved_ring.store(ring, FIRST)
    assert (world.run("up").exit_code, world.steps, names_in(FIRST)) == (0, [], ["m1", "m2"])
    assert saved_ring.load(FIRST).packages == ["numpy"]


@pytest.mark.parametrize("has_list", [True, False])
@pytest.mark.parametrize(
    "release",
    [one for one in recorded() if (one / sample_singles.ARCHIVE).exists()],
    ids=lambda one: one.name,
)
def test_a_ring_is_taken_up_from_the_files_that_a_release_has_left_on_a_host(
    world: World, release: Path, has_list: bool, tmp_path: Path
) -> None:
    sample_singles.unpack(release, tmp_path)
    if not has_list:
        (tmp_path / "host/hosts.json").unlink()
    world.stored["m1"] = Agent(io.BytesIO(), tmp_path / "host").describe_ring()
    held = keys.from_text(world.stored["m1"]["keys"])
    on_second(world, "up", "--take-up", "m1")
    (host,) = saved_ring.load(SECOND).hosts
    assert (host.port, host.options, host.nice) == (sample_singles.PORT, {"--slots": "3"}, 5)
    assert keys.load(SECOND) == held
