"""What `up` and `down` do in which order, on hosts in memory; and how other commands find the ring."""

from __future__ import annotations

import io
import shutil
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from membership import features
from membership.features import LEVEL, RELEASE
from p2p.cli.jobs.submit import submit
from p2p.cli.ring import members
from p2p.client.swarm import Swarm
from p2p.extensions.hosts.agent import Agent
from p2p.extensions.hosts.login import HostFailed
from p2p.extensions.mrjobs.cli import _Launcher, mrjob
from p2p.extensions.streaming import cli as streaming
from p2p.transport import saved_ring
from tests.p2p.extensions.hosts.world import World


def peers_of(*words: str) -> str:
    with members.make_context("members", list(words)) as ctx:
        return ctx.params["peer"]


def test_commands_use_the_ring_between_up_and_down(world: World) -> None:
    assert world.run("up", "m1", "m2").exit_code == 0
    assert world.steps[2:] == ["start m1", "start m2"]
    assert "--bulk-port=7701" in world.running["m1"]["arguments"]
    assert peers_of() == ",".join(Swarm().peers) == "10.0.0.1:7700,10.0.0.2:7700"
    assert submit.make_context("submit", ["job", "input"]).params["peer"] == peers_of()
    assert world.run("down").exit_code == 0
    assert (sorted(world.steps), peers_of()) == (["stop m1", "stop m2"], "127.0.0.1:7700")
    assert world.run("up").exit_code == 0
    assert world.steps == ["start m1", "start m2"]


@pytest.mark.slow
def test_what_starts_at_boot_follows_up_and_down(world: World) -> None:
    world.run("up", "m1", "m2", "--at-boot", "--nice", "10")
    assert world.at_boot["m1"] == world.running["m1"] | {"nice": 10, "join": ["10.0.0.2:7700"]}
    world.run("up")
    assert world.steps == []
    world.digest = "second"
    world.run("up")
    assert world.at_boot["m2"]["digest"] == "second"
    world.run("down")
    assert not world.at_boot
    world.run("up")
    world.run("up", "m1", "--no-at-boot")
    assert list(world.at_boot) == ["m2"]


@pytest.mark.parametrize("is_new", [True, False])
def test_at_boot_is_not_remembered_for_a_host_where_it_fails(world: World, is_new: bool) -> None:
    world.run("up", "m1" if is_new else "m2")
    world.failing.add(("m2", "at_boot"))
    assert world.run("up", "m1", "m2", "--at-boot").exit_code == 1
    assert world.run("up").exit_code == 0
    assert list(world.at_boot) == ["m1"]


def test_streaming_and_mrjob_use_the_ring_unless_told_to_stay_here(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    chosen: list[str | None] = []

    def run_job(_job: object, _inputs: object, given: dict[str, str | None]) -> tuple[int, dict[str, int]]:
        chosen.append(given["peer"])
        return 0, {}

    monkeypatch.setattr(streaming, "run_job", run_job)
    Path("in.txt").write_text("a\n")
    words = ("streaming", "-input", "in.txt", "-mapper", "cat")
    world.run(*words)
    world.run("up", "m1")
    world.run(*words)
    world.run(*words, "--local")
    assert chosen == [None, "10.0.0.1:7700", None]
    with mrjob.make_context("mrjob", ["FILE"]) as ctx:
        given = {"engine_args": [], "quiet": None, "num_cores": None, "local_tmp_dir": None}
        places = [_Launcher(ctx.params).is_remote(Namespace(runner=one, **given)) for one in (None, "local")]
    assert places == [True, False]


def test_settings_win_over_the_saved_ring(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    world.run("up", "m1")
    world.run("up", "m2", "--cluster", "other")
    assert peers_of("--token", "t") == "127.0.0.1:7700"
    monkeypatch.setenv("RINGREDUCE_CLUSTER", "other")
    assert peers_of() == "10.0.0.2:7700"
    Path("ringreduce.toml").write_text('peers = "file"')
    assert peers_of() == "file"
    monkeypatch.setenv("RINGREDUCE_PEER", "variable")
    assert (peers_of(), Swarm().peers, peers_of("--peer", "flag")) == ("variable", ["variable"], "flag")


def test_a_peer_that_runs_tasks_beside_its_data_is_restarted_with_empty_working_folders(world: World) -> None:
    world.run("up", "m1")
    world.running["m1"]["arguments"].remove("--working-folder=empty")
    assert world.run("up").exit_code == 0
    assert "--working-folder=empty" in world.running["m1"]["arguments"]


def test_repeating_up_adds_hosts_and_restarts_dead_peers_only(world: World) -> None:
    world.run("up", "m1", "m2")
    del world.running["m2"]
    assert world.run("up", "m3").exit_code == 0
    assert sorted(world.steps) == ["install m3", "start m2", "start m3"]


def test_a_failing_host_is_named_and_the_others_go_on(world: World) -> None:
    world.failing = {("m1", "start"), ("m2", "open")}
    result = world.run("up", "m1", "m2", "m3")
    assert (result.exit_code, list(world.running)) == (1, ["m3"])
    assert "m1: cannot start" in result.stderr
    assert "m2: cannot open" in result.stderr
    assert peers_of().startswith("10.0.0.3:7700")
    assert world.run("up", "m2", "--cluster=other").exit_code == 3


def test_a_host_with_a_closed_data_port_gets_no_peer(world: World) -> None:
    world.closed = {("10.0.0.2", 7701)}
    result = world.run("up", "m1", "m2", "m3")
    assert "m2: m1, m3 cannot connect to port 7701 of 10.0.0.2" in result.stderr
    assert (result.exit_code, sorted(world.running)) == (1, ["m1", "m3"])


def test_new_packages_restart_one_peer_at_a_time_up_to_the_first_failure(world: World) -> None:
    world.run("up", "m1", "m2", "m3")
    world.digest, world.failing = "second", {("m2", "start")}
    assert world.run("up").exit_code == 1
    assert world.steps[3:] == ["stop m1", "start m1", "stop m2"]
    assert world.running["m3"]["digest"] == "first"


def test_a_downgrade_is_named_before_any_change_and_needs_its_option(world: World) -> None:
    world.run("up", "m1", "m2", "m3")
    world.digest, world.releases = "second", {"m1": "0.9.0", "m2": "0.100.0", "m3": RELEASE}
    refused = world.run("up")
    assert (refused.exit_code, world.steps) == (2, [])
    assert f"would downgrade m2 (0.100.0) to ringreduce {RELEASE}" in refused.stderr
    assert "downgrading m2 (0.100.0)" in world.run("up", "--downgrade").stderr
    assert world.running["m2"]["digest"] == "second"


def test_a_host_says_which_release_its_stopped_peer_ran(tmp_path: Path) -> None:
    package = tmp_path / "env-abc/lib/python3.11/site-packages/membership"
    package.mkdir(parents=True)
    shutil.copy(features.__file__, package)
    (tmp_path / "started.json").write_text('{"digest": "abc"}')
    facts = Agent(io.BytesIO(), tmp_path).open(directory=str(tmp_path), parent="", cluster="", ring="")
    assert (facts["release"], facts["level"]) == (RELEASE, LEVEL)


def test_a_mistyped_option_leaves_the_peer_running_as_before_and_is_not_remembered(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.run("up", "m1")
    before, answer = world.running["m1"], world.answer

    def refusing(name: str, method: str, **given: Any) -> Any:
        if method == "start" and "--bulk-port=81" in given["arguments"]:
            raise HostFailed("permission denied")
        return answer(name, method, **given)

    monkeypatch.setattr(world, "answer", refusing)
    assert "started as before" in world.run("up", "--port=80").output
    assert (world.running["m1"]["arguments"], peers_of()) == (before["arguments"], "10.0.0.1:7700")
    assert (world.run("up").exit_code, world.steps) == (0, [])


def test_up_names_the_hosts_that_it_leaves_stopped(world: World) -> None:
    world.run("up", "m1", "m2")
    world.run("down", "m2")
    assert "'ringreduce up m2' starts them" in world.run("up").output


@pytest.mark.parametrize(("word", "complaint"), [("m1:22", "ssh://m1:22"), ("--memory=1k", "256 MiB")])
def test_an_obvious_mistake_is_refused_before_any_login(world: World, word: str, complaint: str) -> None:
    assert complaint in world.run("up", "m2", word).output
    assert not world.running


def test_options_apply_to_the_named_hosts_and_are_remembered(world: World) -> None:
    world.run("up", "m1", "m2")
    world.run("up", "m2", "--slots=3")
    assert world.steps == ["stop m2", "start m2"]
    world.run("up")
    assert (world.steps, "--slots=3" in world.running["m2"]["arguments"]) == ([], True)


def test_no_host_gets_loopback_beside_others_and_none_gets_two_peers(world: World) -> None:
    result = world.run("up", "localhost", "m1", "ann@m1", "m2=10.1.0.2")
    assert "ann@m1: m1 has its address" in result.stderr
    assert peers_of() == "10.0.0.100:7700,10.0.0.1:7700,10.1.0.2:7700"


def test_a_laptop_that_reaches_only_ssh_uses_a_tunnel(world: World) -> None:
    world.is_behind_firewall = True
    assert world.run("up", "m1", "m2").exit_code == 0
    assert saved_ring.load(Path("ringreduce/default")).via == "m1"


def test_a_new_host_is_reached_through_the_jump_host_of_the_others(world: World) -> None:
    world.run("up", "m1", "m2", "--via", "m1")
    world.run("up", "m3")
    assert [host.jump for host in saved_ring.load(Path("ringreduce/default")).hosts] == ["", "m1", "m1"]


def test_a_host_that_cannot_be_stopped_is_kept_until_it_is_forgotten(world: World) -> None:
    world.run("up", "m1", "m2")
    world.failing = {("m2", "open")}
    assert world.run("down", "--delete-data").exit_code == 1
    assert (world.steps, peers_of()) == (["stop m1", "delete m1"], "10.0.0.2:7700")
    assert world.run("down", "--forget", "m2").exit_code == 0
    assert "no hosts are known" in world.run("down").stderr


@pytest.mark.parametrize(
    ("off", "obstacle"), [(["m3"], ""), (["m2", "m3"], "also lacks m2"), ([], "still runs")]
)
def test_the_ring_forgets_a_host_only_if_exactly_that_one_is_absent(
    world: World, off: list[str], obstacle: str
) -> None:
    world.run("up", "m1", "m2", "m3")
    for name in off:
        del world.running[name]
    assert obstacle in world.run("down", "--forget", "m3").stderr
    assert world.steps == ([] if obstacle else ["forget-absent"])


def test_clients_from_before_and_after_down_know_that_the_ring_is_stopped(world: World) -> None:
    assert not saved_ring.is_stopped([peers_of()])
    world.run("up", "m1")
    earlier = Swarm().peers
    assert not saved_ring.is_stopped(earlier)
    world.run("down")
    assert saved_ring.is_stopped(earlier)
    assert saved_ring.is_stopped([peers_of()])


def test_a_host_without_our_python_gets_the_first_that_runs_there(world: World) -> None:
    world.without_python, world.unusable_pythons = {"m1"}, {"here", "uv"}
    result = world.run("up", "m1")
    assert (result.exit_code, "here: GLIBC_2.38 not found; uv: GLIBC" in result.stderr) == (3, True)
    world.unusable_pythons = {"here"}
    assert world.run("up", "m1", "--remote-dir=~/big").exit_code == 0
    assert world.steps == [
        *(f"python from {origin} to /home/op/big/peer-m1" for origin in ("here", "uv")),
        *("install m1", "start m1"),
    ]


def test_a_python_that_the_user_named_is_not_replaced(world: World) -> None:
    world.without_python = {"m1"}
    assert (world.run("up", "m1", "--python=/mine").exit_code, world.steps) == (3, [])


@pytest.mark.parametrize("step", ["listen", "install", "start"])
@pytest.mark.parametrize(("words", "directory"), [(["--remote-dir=/big"], "/big"), ([], "/d")])
def test_a_directory_in_which_a_new_host_failed_is_not_remembered(
    world: World, step: str, words: list[str], directory: str
) -> None:
    world.failing = {("m1", step)}
    assert world.run("up", "m1", "--remote-dir=/small").exit_code == 3
    assert ("delete m1" in world.steps) == (step != "listen")
    world.failing = set()
    assert world.run("up", "m1", *words).exit_code == 0
    assert saved_ring.load(Path("ringreduce/default")).hosts[0].directory == directory


def test_data_that_a_failing_host_already_had_stays_where_it_is(world: World) -> None:
    world.last_start, world.failing = {"m1": {"digest": "of a ring.json that was lost"}}, {("m1", "start")}
    world.run("up", "m1", "--remote-dir=/old")
    assert "delete m1" not in world.steps
    world.failing = set()
    assert "its data stays in /old" in world.run("up", "m1", "--remote-dir=/new").stderr


@pytest.mark.parametrize("is_stopped", [False, True])
def test_data_is_handed_over_before_it_is_deleted(world: World, is_stopped: bool) -> None:
    world.run("up", "m1", "m2")
    world.files = {"a": {"m2"}}
    if is_stopped:
        world.run("down", "m2")
    assert world.run("down", "m2", "--delete-data").exit_code == 0
    assert (world.steps[is_stopped], world.steps[-1], list(world.running)) == (
        "drain m2",
        "delete m2",
        ["m1"],
    )


@pytest.mark.parametrize(("obstacle", "remedy"), [("full", "make room"), ("stopped", "'ringreduce up m1'")])
def test_last_copies_are_named_and_deleted_only_by_force(world: World, obstacle: str, remedy: str) -> None:
    world.run("up", "m1", "m2")
    world.files, world.is_full = {"only/here": {"m2"}}, obstacle == "full"
    if obstacle == "stopped":
        world.run("down", "m1")
    result = world.run("down", "m2", "--delete-data")
    assert (result.exit_code, "lack only/here" in result.stderr, remedy in result.stderr) == (1, True, True)
    assert ("delete m2" in world.steps, "m2" in world.running) == (False, True)
    assert world.run("down", "m2", "--delete-data", "--force").exit_code == 0
    assert world.steps == ["stop m2", "delete m2"]


def test_running_work_is_named_only_when_the_last_host_is_deleted(world: World) -> None:
    world.run("up", "m1", "m2")
    world.jobs = [Namespace(name="python train.py", job="2" * 32, state=Namespace(is_final=False))]
    assert "train.py" not in world.run("down", "m2", "--delete-data").stderr
    ended = world.run("down", "--delete-data", "--quiet")
    assert (ended.exit_code, "python train.py" in ended.stderr, world.running) == (0, True, {})


@pytest.mark.parametrize(("text", "complaint"), [('{"format": 2}', "later release"), ("{", "cannot be read")])
def test_a_file_that_is_not_understood_is_left_alone(world: World, text: str, complaint: str) -> None:
    world.run("up", "m1")
    path = Path("ringreduce/default/ring.json")
    path.write_text(text)
    for line in (["up", "m2"], ["down"], ["members"]):
        result = world.run(*line)
        assert (result.exit_code, complaint in result.stderr, path.read_text()) == (2, True, text)
    assert peers_of("--peer", "flag") == "flag"


def test_up_shows_free_disk_space_and_warns_of_a_full_host_even_when_quiet(world: World) -> None:
    world.free_bytes["m2"] = 84 << 20
    assert "m1: 50.0 GiB free in /d" in world.run("up", "m1", "m2").output
    (line,) = world.run("up", "-q").output.splitlines()
    assert line.startswith("warning: m2: 84.0 MiB free in /d")


def test_down_finds_what_an_interrupted_up_has_installed(world: World) -> None:
    world.run("up", "m1")
    answer = world.answer

    def interrupted(host: str, method: str, **given: Any) -> Any:
        if (host, method) == ("m2", "build_core"):
            raise KeyboardInterrupt
        return answer(host, method, **given)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(world, "answer", interrupted)
        assert world.run("up", "m1", "m2", "--slots=9").exit_code == 130
    assert (world.run("up").exit_code, world.steps) == (0, [])
    world.run("down", "--delete-data")
    assert "delete m2" in world.steps


def test_a_host_where_no_call_runs_gets_no_peer_and_keeps_one_that_it_has(world: World) -> None:
    world.run("up", "m1", "m2")
    world.digest, world.failing = "second", {("m2", "prove"), ("m3", "prove")}
    assert world.run("up", "m3").exit_code == 1
    assert {name: started["digest"] for name, started in world.running.items()} == {
        "m1": "second",
        "m2": "first",
    }


def test_a_32_bit_system_is_refused_before_anything_is_sent(world: World) -> None:
    world.with_32_bits = {"m1"}
    assert "m1: its system or its Python has 32 bits" in world.run("up", "m1").stderr
    assert world.steps == []


def test_up_prints_the_command_that_would_let_a_host_show_the_shared_paths(world, monkeypatch):
    monkeypatch.setenv("RINGREDUCE_SHARE", "/data/songs")
    world.remedies["m2"] = "sudo install -d -o 1000 /data"
    (line,) = (line for line in world.run("up", "m1", "m2").output.splitlines() if "mounts" in line)
    assert line.startswith("warning: m2:")
    assert "/data/songs" in line
    assert line.endswith("run there: sudo install -d -o 1000 /data")
