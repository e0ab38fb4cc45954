"""What all tests share: signals as a terminal leaves them, no state in the user's home, and one ring.

A shell starts what it puts into the background with Ctrl-C ignored, and every process started from there
inherits that.  Commands honour it, as they should: so what tests of interruptions send would be ignored too,
and they would wait for ever.
"""

from __future__ import annotations

import contextlib
import gc
import os
import re
import signal
import sys
import tempfile
from unittest import mock

import pytest

os.environ["RINGREDUCE_HISTORY"] = "off"
_STATE = tempfile.TemporaryDirectory(prefix="state-")  # it is removed at the exit
os.environ["XDG_STATE_HOME"] = _STATE.name
_ENVIRONMENT = dict(os.environ)

for number, handler in ((signal.SIGINT, signal.default_int_handler), (signal.SIGHUP, signal.SIG_DFL)):
    if signal.getsignal(number) is signal.SIG_IGN:
        signal.signal(number, handler)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Hide the collected tests from the garbage collector: they are half a million objects that all stay."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()


def pytest_make_parametrize_id(val: object, argname: str) -> str | None:
    """Name bytes by their argument: gzip data holds the time, and all workers must collect the same ids."""
    return argname if isinstance(val, bytes) else None


@pytest.fixture(autouse=True, scope="session")
def _tools_are_not_part_of_the_program():
    """Pack jobs as if pytest had not imported `tools/` for other tests.

    Packing searches each module that the program has imported for changes to libraries. With all tools among
    them, that takes about as long as a small job.
    """
    from mapreduce.packing.user_code.state import script_code

    imported = script_code._imported_of_users

    def without_them(modules: tuple[str, ...]) -> list[str]:
        return [name for name in imported(modules) if not name.startswith("tools.")]

    with mock.patch.object(script_code, "_imported_of_users", without_them):
        yield


@pytest.fixture(autouse=True, scope="session")
def _this_process_has_started_by_the_real_clock():
    """The product asks once. After a simulator's answer, no later test's file would count as just edited."""
    from mapreduce.packing.user_code.state import module_sources

    module_sources._started_at()


@pytest.fixture(scope="session")
def _hidden_test_modules(pytestconfig: pytest.Config):
    """Take the collected files out of `sys.modules`, except for those that other files import.

    Each job searches the user's modules several times. A thousand of them make a small job twice as slow.
    """
    sources = (path.read_text("utf-8") for path in (pytestconfig.rootpath / "tests").rglob("*.py"))
    statements = (line for source in sources for line in re.findall(r"from tests\b.*", source))
    imported = {name for line in statements for name in re.findall(r"\btest_\w+", line)}
    names = (name for name in list(sys.modules) if re.fullmatch(r"tests\.(.*\.)?test_\w+", name))
    return {name: sys.modules.pop(name) for name in names if name.rpartition(".")[2] not in imported}


@pytest.fixture(autouse=True, scope="module")
def _only_the_running_file_is_part_of_the_program(request: pytest.FixtureRequest, _hidden_test_modules):
    with pytest.MonkeyPatch.context() as patch:
        if (name := request.module.__name__) in _hidden_test_modules:
            patch.setitem(sys.modules, name, request.module)
        yield


@pytest.fixture(autouse=True)
def _each_test_is_warned_anew():
    from mapreduce.system.warning_lines import forget_warnings

    forget_warnings()


@pytest.fixture(autouse=True)
def _no_test_inherits_a_reported_difference():
    """It would fail the next session that ends, or else this process."""
    from mapreduce.system.sharing import share_errors

    yield
    share_errors.Failures().unanswered()  # takes them over
    share_errors._unanswered.clear()


@pytest.fixture(autouse=True)
def _no_test_inherits_a_tasks_classes():
    """They would count as state of the next test's function, which then is not divided."""
    from mapreduce.records.values import class_lookup

    class_lookup.looked_up.clear()


@pytest.fixture(autouse=True)
def _no_test_inherits_connections_or_folders():
    from mapreduce.system.reserves import empty_reserves

    yield
    empty_reserves()


@pytest.fixture(scope="module")
def checkout_stays_here(pytestconfig: pytest.Config):
    """Have local peers import `tests/` and `tools/` from the checkout.

    A job that a test defines would take both packages along, which costs seconds for each submission.
    They are also more files than `bundle` accepts.
    """
    folders = [str(pytestconfig.rootpath / name) for name in ("tests", "tools")]
    # `patch.dict` would end by restoring all variables, also those of a test that has asked for this late.
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("RINGREDUCE_EXCLUDE", ",".join(folders))
        yield


@pytest.fixture(scope="session")
def _ring_of_this_process(pytestconfig: pytest.Config):
    from ringreduce import LocalSwarm

    # The first test that asks may have changed both, and the peers outlive it.
    with mock.patch.dict(os.environ, _ENVIRONMENT, clear=True), contextlib.chdir(pytestconfig.rootpath):
        ring = LocalSwarm(peers=2, slots=1)
    with ring:
        yield ring


@pytest.fixture(scope="module")
def shared_ring(_ring_of_this_process, checkout_stays_here):
    """A `LocalSwarm` of two peers with one slot each, for slow tests that hurt no peer.

    Each pytest process starts it once. A module finds it without files and running jobs, but with the ended
    jobs of other modules.
    """
    from p2p.client.job_client import JobUnknown

    ring = _ring_of_this_process
    yield ring
    assert all(peer.process.poll() is None for peer in ring.local.peers), "this module needs its own ring"
    with ring.client() as client:
        for row in client.jobs().jobs:
            if not row.state.is_final:
                with contextlib.suppress(JobUnknown):  # it has ended since the listing, and was dropped
                    client.cancel(row.job)
    for file in ring.ls():
        ring.rm(file.name)
