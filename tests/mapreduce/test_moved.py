"""The names that earlier releases gave to modules still lead to them."""

import importlib
import pickle
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path

import cloudpickle
import pytest

import mapreduce
import tools
from mapreduce.extensions.calls import call_mapper, first_look
from mapreduce.extensions.calls.direct import script_end
from mapreduce.extensions.calls.objects import handles, questions
from mapreduce.extensions.calls.objects.object_kinds import Kind
from mapreduce.extensions.calls.pickling import CallPickler
from mapreduce.moved import MOVED
from mapreduce.tasks import child_pool

ROOT = Path(__file__).parents[2]


def file_of(module):
    path = ROOT.joinpath(*module.split("."))
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


def python(*arguments):
    return subprocess.run(
        [sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout


def test_each_old_name_leads_to_a_file_and_hides_none():
    table = MOVED | tools.MOVED
    assert [new for new in table.values() if not file_of(new).is_file()] == []
    assert [old for old in table if file_of(old).is_file()] == []


def test_an_old_name_gives_the_very_module_of_the_new_one():
    assert importlib.import_module("mapreduce.tasks.pool") is child_pool
    assert importlib.import_module("mapreduce.calls.running") is call_mapper
    assert importlib.import_module("mapreduce.interfaces.calls.direct.program_end") is script_end


def test_an_old_package_has_the_names_and_modules_of_the_new_one():
    from mapreduce.calls import running
    from mapreduce.readers import Csv

    assert running is call_mapper
    assert Csv is mapreduce.Csv is mapreduce.readers.Csv


def test_what_an_earlier_release_has_left_on_disk_hides_no_old_name(tmp_path):
    # `git pull` leaves folders with only bytecode, and setuptools installs what lies in its `build` folder.
    (tmp_path / "readers" / "__pycache__").mkdir(parents=True)
    (tmp_path / "calls").mkdir()
    (tmp_path / "calls" / "__init__.py").write_text("raise SystemExit('old code')")
    script = (
        f"import mapreduce; mapreduce.__path__.append({str(tmp_path)!r}); import mapreduce.calls; "
        "from mapreduce.readers import Text; print(Text.__name__)"
    )
    assert python("-c", script) == "Text\n"


def test_a_module_that_never_existed_is_not_found_under_an_old_package():
    assert find_spec("mapreduce.readers.no_such_reader") is None


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("p2p.jobs.uploads", "p2p.jobs.submitting.uploads"),
        ("p2p.shares.host_links", "p2p.extensions.shares.peer.host_links"),
    ],
)
def test_a_fresh_process_finds_an_old_name_of_the_peers_package(old, new):
    assert python("-c", f"import {old} as old; print(old.__name__)") == f"{new}\n"


@pytest.mark.parametrize("dumps", [pickle.dumps, cloudpickle.dumps])
@pytest.mark.parametrize(
    ("value", "module"),
    [
        (call_mapper._error, b"mapreduce.calls.running"),
        (first_look.Seen, b"mapreduce.interfaces.calls.first_look"),
        (questions.Unusable, b"mapreduce.interfaces.calls.objects.questions"),
    ],
)
def test_what_results_hold_is_pickled_under_a_name_that_the_previous_release_knows(dumps, value, module):
    assert module in dumps(value)
    assert b"cloudpickle" not in dumps(value)
    assert pickle.loads(dumps(value)) is value


@pytest.mark.parametrize("method", ["Layout.of_table", "CsvLines.of_table", "CsvLines.fit_for_rows"])
def test_a_method_in_a_job_of_the_previous_release_is_found_in_the_module_that_defined_it(method):
    # cloudpickle names a bound method by its function's module, which `pickled_as_in` does not change.
    stored = f"cmapreduce.interfaces.datasets.running.writing\n{method}\n.".encode()
    assert pickle.loads(pickle.PROTO + b"\x04" + stored).__qualname__ == method


def test_a_handle_that_a_call_returns_names_only_modules_of_the_previous_release():
    classes = [one for one in vars(handles).values() if isinstance(one, type)]
    named = [handles._rebuild, *(one for one in classes if issubclass(one, handles._Forwarder))]
    assert b"extensions" not in pickle.dumps([*named, Kind.LOCK])
    assert pickle.loads(pickle.dumps(named)) == named

    table = {}
    CallPickler(lambda _: None, table).dump(named)
    assert not table  # every worker has them, so a new kind of handle needs no new program


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("tools.simulate", "tools.simulation"),
        ("tools.engines", "tools.checks.engines"),
    ],
)
def test_a_released_command_runs_the_tool_that_has_moved(old, new):
    assert python("-m", old, "--help").startswith(f"usage: python -m {new} ")


def test_the_list_of_tools_names_commands_and_not_their_parts():
    listed = [line.split()[0] for line in python("-m", "tools").splitlines() if line.startswith("tools.")]
    assert {"tools.chaos", "tools.simulation", "tools.checks.datasets.chains"} <= set(listed)
    assert "tools.chaos.churn.programs" not in listed
