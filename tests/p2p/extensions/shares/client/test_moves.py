"""Moves and removals on a real working folder leave at home what they leave on one machine."""

from __future__ import annotations

import errno
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from contextlib import chdir, closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from mapreduce.system.sharing.paths import shared_paths
from mapreduce.system.sharing.worker_files import NOTES
from p2p.cli import cli
from p2p.client.trash import runs
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, Laptop, batch, edited
from tests.p2p.extensions.shares.peer.conftest import peer  # noqa: F401  # a fixture
from tools.checks.shares.operations import tree
from tools.checks.shares.played_peer import claiming

pytestmark = pytest.mark.skipif(
    sys.platform != "linux", reason="only Linux tells moved folders from new ones"
)

FILES = ("in/a", "in/b", "in/.env", "in/.git/HEAD", "in/deep/c", "in/deep/.mark", "out/d", "out/.env")
Action = str | Callable[[], object]


class Both:
    """A project that shares some paths, and its one peer."""

    def __init__(self, project: Path, played, share: list[str]) -> None:
        self.peer = played
        self.laptop = Laptop(project, shared_paths(share))
        self.attempt = 0
        with closing(Manifest(shared_paths(share), print)) as manifest:
            manifest.notice()
            played.channel.send(q.Entries(tuple(manifest.plan(manifest.look()).entries.values())))
        played.update({})
        (played.root / NOTES).mkdir(exist_ok=True)  # for the claims

    def call(self, *actions: Action, meanwhile: Action = "true") -> None:
        """Run a batch with a call for each action, and store all its changes as one harvest."""
        self.peer.heard.clear()
        self.attempt = self.peer.begin()
        for index, action in enumerate(actions):
            with chdir(self.peer.root), claiming(str(self.peer.root), (self.attempt, index)):
                perform(action)
        self.peer.report(self.attempt)
        self.peer.turn(40)
        perform(meanwhile)
        self.laptop.receive(A, *self.peer.heard)


def perform(action: Action) -> None:
    if callable(action):
        action()
    else:
        subprocess.run(["sh", "-ec", action], check=True)


def everything() -> dict[str, str]:
    return tree(os.listdir())


@pytest.fixture
def both(request, tmp_path, monkeypatch):
    project = tmp_path / "project"
    for path in FILES:
        (project / path).parent.mkdir(parents=True, exist_ok=True)
        (project / path).write_text(path)
    (project / "in/.link").symlink_to(".env")
    (project / "in/deep").chmod(0o700)
    monkeypatch.chdir(project)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return Both(project, request.getfixturevalue("peer"), getattr(request, "param", ["."]))


ACTIONS: list[Action] = [
    "mv in/a out/e",
    "mv in/a in/b",
    "mv in/b in/old; mv in/a in/b; echo new > in/a",
    "mv in/a x; mv in/b in/a; mv x in/b",
    "mv in done",
    "mv in done; mkdir in",
    "mv in/deep out/deeper; rm -r in",
    "mv in x; mv out in; mv x out",
    "rm -r in; mkdir fresh",
    "rm -r in; mkdir -p in/deep; echo new > in/.env",
    "rm -r out; mv in out",
    "rm -r in; echo file > in",
    "mv in done; echo more >> done/a",
    lambda: shutil.rmtree("in"),
    lambda: (shutil.rmtree("in"), os.makedirs("in/deep")),
    lambda: shutil.move("in", "out"),
]


@pytest.mark.slow
@pytest.mark.parametrize("action", ACTIONS)
def test_hidden_files_follow_their_folder_without_travelling_and_all_can_be_restored(both, tmp_path, action):
    before = everything()
    with chdir(shutil.copytree(".", tmp_path / "one machine", symlinks=True)):
        perform(action)
        expected = everything()
    both.call(action)
    assert (everything(), both.laptop.error) == (expected, "")
    assert both.laptop.destination.adopted <= {"in/.env", "in"}
    assert CliRunner().invoke(cli, ["trash", "restore"]).exit_code == 0
    assert everything().items() >= before.items()


@pytest.mark.parametrize("action", [one for one in ACTIONS if callable(one)])
def test_a_lost_calls_move_or_removal_is_taken_back_with_the_hidden_files(both, action):
    before = everything()
    both.call(action)
    both.laptop.retry(lost=both.attempt, retry=1000)
    assert everything() == before
    assert not both.laptop.error


@pytest.mark.parametrize("path", ["in/.env", "in/.git/HEAD"])
def test_a_hidden_file_that_a_lost_call_has_written_anew_is_private_again(both, path):
    def write_anew() -> None:
        shutil.rmtree("in")
        Path(path).parent.mkdir(parents=True)
        Path(path).write_text("new")

    both.call(write_anew)
    with closing(Manifest(shared_paths("."), print, adopted=both.laptop.destination.adopted)) as manifest:
        manifest.notice()
        manifest.apply(manifest.plan(manifest.look()))
        assert manifest.entries[path].data == b"new"
        both.laptop.retry(lost=both.attempt, retry=1000)
        manifest.notice()
        manifest.apply(manifest.plan(manifest.look()))
        assert (Path(path).read_text(), manifest.entries.get(path)) == (path, None)


def write_scratch() -> None:
    Path("out/x").write_text("x")


def use_scratch() -> None:
    write_scratch()
    os.remove("out/x")


@pytest.mark.parametrize(
    ("first", "second", "finished_calls", "doubts"),
    [
        (lambda: os.rename("in/a", "out/x"), lambda: os.remove("out/x"), 1, ["out/x"]),
        (write_scratch, lambda: os.rename("out/x", "out/y"), 1, ["out/x"]),
        (write_scratch, lambda: os.remove("out/x"), 0, []),
        (use_scratch, use_scratch, 1, []),
    ],
)
def test_a_retry_is_in_doubt_if_its_lost_call_took_a_file_that_never_came_home(
    both, first, second, finished_calls, doubts
):
    both.call(first, second)
    both.laptop.retry(lost=both.attempt, retry=1000, finished_calls=finished_calls)
    assert list(both.laptop.ledger.names_in_doubt(1000)) == doubts


def test_a_renamed_folder_is_not_downloaded_copied_or_called_deleted(both):
    before = os.stat("in/a")
    both.call("mv in done")
    runs.end_runs()
    assert os.path.samestat(before, os.stat("done/a"))
    assert os.stat("done/a").st_nlink == 1
    assert (both.peer.seen(q.FileData), both.laptop.trashed(), both.laptop.lines) == ([], [], [])


def test_a_move_needs_no_hard_links(both, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.EPERM, "not on this disk")

    monkeypatch.setattr(os, "link", refuse)
    both.call("mv in/a out/a")
    assert (Path("out/a").read_text(), os.path.exists("in/a"), both.laptop.trashed()) == ("in/a", False, [])


def test_a_moved_file_that_is_replaced_later_is_still_the_original_of_its_old_path(both):
    both.call("mv in/a in/x")
    both.call("mv in/x out/y")
    both.laptop.harvest(A, batch(99), edited("out/y", "other", "in/a"))
    CliRunner().invoke(cli, ["trash", "restore", "in/a"])
    assert (Path("in/a").read_text(), Path("out/y").read_text()) == ("in/a", "other")


def test_moving_a_file_that_the_script_has_changed_meanwhile_fails_and_keeps_the_scripts(both):
    both.call("mv in/a out/a", meanwhile="echo script > in/a")
    assert "it was moved from in/a, which has changed" in both.laptop.error
    assert (Path("in/a").read_text(), os.path.exists("out/a")) == ("script\n", False)


def test_a_folder_that_only_seems_empty_keeps_its_hidden_files_and_fails(both):
    both.call("rm out/d")
    both.call("rmdir out")
    assert os.listdir("out") == [".env"]
    assert "cannot delete out" in both.laptop.error


def test_removing_the_visible_files_and_then_the_folder_is_no_rmtree(both):
    both.call(lambda: (os.remove("out/d"), os.rmdir("out")))
    assert os.listdir("out") == [".env"]
    assert "cannot delete out" in both.laptop.error


def test_renaming_a_hidden_folder_does_not_publish_what_this_machine_has_in_it(both):
    both.call("mkdir in/.git; echo new > in/.git/new")
    both.call("mv in/.git visible")
    assert "HEAD would no longer be private" in both.laptop.error
    assert (os.path.exists("in/.git/HEAD"), os.listdir("visible")) == (True, ["new"])


@pytest.mark.parametrize("both", [[".", "out"]], indirect=True)
def test_moving_a_folder_into_a_named_one_does_not_publish_its_hidden_files(both):
    both.call("mv in out/in")
    assert ".env would no longer be private" in both.laptop.error
    assert (os.path.exists("in/.env"), os.path.exists("out/in/.env")) == (True, False)


def test_a_move_is_finished_although_its_harvest_fails(both):
    both.call("mv in/a out/a; rm in/b; mkfifo out/pipe")
    assert "out/pipe" in both.laptop.error
    assert (os.stat("out/a").st_nlink, os.path.exists("in/b")) == (1, True)
