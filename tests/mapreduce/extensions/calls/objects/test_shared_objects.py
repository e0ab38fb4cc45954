"""Calls share locks, queues and values with their script, as those of a forked pool do."""

from __future__ import annotations

import ctypes
import multiprocessing as mp
import os
import pickle
import shutil
import signal
import subprocess
import sys
from multiprocessing.shared_memory import SharedMemory
from pathlib import Path
from types import SimpleNamespace

import pytest
import ringreduce as rr

from mapreduce.errors import TaskFailed
from mapreduce.extensions.calls.direct.decisions import Policy
from mapreduce.extensions.calls.direct.owner import Owner
from mapreduce.extensions.calls.direct.sites import Asked, SiteLost, SiteReady
from mapreduce.extensions.calls.direct.waiting import Call
from mapreduce.extensions.calls.objects.exchange import ObjectExchange
from mapreduce.extensions.calls.objects.questions import INITIALIZER, Answer, Request, label_of_call
from mapreduce.extensions.calls.objects.registry import NotShareable, Registry

FORK = mp.get_context("fork")  # the objects of other contexts start a process that outlives the test
COUNTERS = """
import multiprocessing, types
tally = types.SimpleNamespace(count=multiprocessing.get_context("fork").Value("i", 0))
def bump():
    with tally.count:
        tally.count.value += 1
"""


@pytest.mark.slow
@pytest.mark.parametrize("package", ["multiprocessing", "multiprocess"])
def test_a_program_prints_the_same_as_with_a_forked_pool(tmp_path, package):
    pytest.importorskip(package)
    (tmp_path / "counters.py").write_text(COUNTERS)
    script = shutil.copy(Path(__file__).with_name("sharing_script.py"), tmp_path)
    standard, local, ring = (
        subprocess.check_output([sys.executable, script, on, package], cwd=tmp_path, text=True, timeout=90)
        for on in ("standard", "local", "ring")
    )
    assert standard == local == ring


@pytest.mark.slow
def test_a_call_that_dies_or_is_terminated_leaves_no_lock_held():
    lock, rlock, never, began = FORK.Lock(), FORK.RLock(), FORK.Event(), FORK.Event()

    def hold(dies):
        with lock, rlock, rlock:
            if dies:
                os._exit(1)
            began.set()
            never.wait()

    with rr.Executor(1) as executor:
        assert isinstance(executor.submit(hold, True).exception(60), TaskFailed)
        executor.submit(hold, False)
        assert began.wait(60)
        executor.terminate_workers()
    assert lock.acquire(timeout=60)
    assert rlock.acquire(timeout=60)


@pytest.mark.slow
@pytest.mark.parametrize("differs", [False, True])
def test_a_retry_gets_a_slot_although_all_wait_for_its_lock(tmp_path, differs):
    total, arrived, killed = FORK.Value("i", 0), FORK.Queue(), FORK.Event()
    pid_file = tmp_path / "pid"

    def add():
        arrived.put(None)
        with total:
            total.value += 1

    def hold():
        pid_file.write_text(str(os.getpid()))
        with total:
            total.value += 100
            arrived.put(os.getpid() if differs else None)
            killed.wait()

    with rr.LocalSwarm(peers=1, slots=2) as ring, rr.Executor(on=ring) as executor:
        holder = executor.submit(hold)
        arrived.get(timeout=60)
        others = [executor.submit(add) for _ in range(6)]
        arrived.get(timeout=60)
        os.kill(int(pid_file.read_text()), signal.SIGKILL)
        killed.set()
        error = holder.exception(60)
        assert [other.result(60) for other in others] == [None] * 6
    assert total.value == 106
    assert "used Queue.put() in another way" in str(error) if differs else error is None


def test_a_peer_that_was_given_up_changes_nothing_and_its_initializer_frees_its_lock():
    lock, applied, answers = FORK.Lock(), FORK.Event(), []
    registry = Registry(is_local=False, is_direct=True)
    registry.reduction(lock)
    owner = Owner(Policy(), lambda _: True)
    owner.receive(SiteReady(1, 1), 0.0)
    owner.submit(Call(program=1, function="f"))
    [send] = owner.advance(0.0)
    sites = SimpleNamespace(wake=applied.set, answer=lambda *fields: answers.append(fields[-1]))
    exchange = ObjectExchange(registry, owner, sites, print)

    def ask(call, method):
        request = call, 1, *registry.objects, method, pickle.dumps((method, (), {}))
        exchange.ask(Asked(1, send.batch, 1, pickle.dumps(request)), 0.0)

    ask(INITIALIZER, "acquire")
    assert applied.wait(60)
    owner.receive(SiteLost(1, "it is silent"), 0.0)
    exchange.advance(0.0)
    assert lock.acquire(timeout=60)
    ask(0, "release")
    exchange.close()
    assert Answer(*pickle.loads(answers[-1])).is_raised
    assert not lock.acquire(False)


def test_a_request_names_its_method():
    request = Request(INITIALIZER, 1, 1, label_of_call("Queue", "get"), b"")
    assert request.label == "Queue.get()"
    assert request.calls("get")
    assert not request.calls("get_nowait")
    assert not request._replace(label=label_of_call("Queue", "forget")).calls("get")


@pytest.mark.parametrize("make", [FORK.Queue, FORK.JoinableQueue])
def test_the_script_closes_only_its_own_end_of_a_queue(make):
    queue = make()
    registry = Registry(is_local=False, is_direct=True)
    registry.reduction(queue)
    queue.put("first")
    queue.close()
    queue.join_thread()
    registry.reduction(queue)
    [shared] = registry.objects.values()
    shared.value.put("second")
    assert [shared.value.get(timeout=60) for _ in range(2)] == ["first", "second"]
    with pytest.raises(NotShareable, match="has closed this"):
        Registry(is_local=False, is_direct=True).reduction(queue)


@pytest.mark.slow
def test_a_call_keeps_its_own_error_if_another_peer_cannot_repeat_its_operations():
    pids = FORK.Queue()

    def fail():
        pids.put(os.getpid())
        raise ModuleNotFoundError("No module named 'absent'")

    with rr.LocalSwarm(peers=2, slots=1) as ring, rr.Executor(on=ring) as executor:
        both = FORK.Barrier(2)
        list(executor.map(both.wait, [60, 60]))
        assert isinstance(executor.submit(fail).exception(60), ModuleNotFoundError)
    assert pids.qsize() == 1


def test_an_urgent_call_is_sent_beyond_all_limits():
    owner = Owner(Policy(), lambda _: True)
    owner.max_workers = 2
    for site in (1, 2):
        owner.receive(SiteReady(site, 1), 0.0)
        owner.submit(Call(program=1, function="f"))
    lost, kept = owner.advance(0.0)
    lost.calls[0].is_urgent = True
    owner.max_workers = 1
    owner.receive(SiteLost(lost.site, "it is silent"), 0.0)
    [retry] = owner.advance(0.0)
    assert (retry.site, retry.calls) == (kept.site, lost.calls)


def test_what_workers_cannot_use_is_refused_by_name():
    on_ring = Registry(is_local=False, is_direct=True)
    with pytest.raises(NotShareable, match="SharedMemory is shared memory"):
        on_ring.reduction(object.__new__(SharedMemory))
    with pytest.raises(NotShareable, match="subclass Counting"):
        on_ring.reduction(type("Counting", (type(FORK.Queue()),), {})(ctx=FORK))
    with pytest.raises(NotShareable, match="Pipe"):
        on_ring.reduction(FORK.Pipe()[0])
    with pytest.raises(NotShareable, match="Array holds structures"):
        on_ring.reduction(FORK.Array(ctypes.c_int * 2, 2))
    with pytest.raises(NotShareable, match=r"`keep`.* share no Lock"):
        rr.Executor(keep="locked", initializer=id, initargs=[FORK.Lock()])


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_the_objects_of_ended_managers_do_not_pile_up():
    registry = Registry(is_local=False, is_direct=True)
    for _ in range(3):
        with FORK.Manager() as manager:
            registry.reduction(manager.dict())
    assert len(registry.objects) == 1
