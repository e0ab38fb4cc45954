"""Prints what calls make of shared objects. Arguments: "standard", "local" or "ring", and the package."""

import contextlib
import dataclasses
import functools
import importlib
import queue
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

import counters  # the test writes it
import ringreduce as rr

mp = importlib.import_module(sys.argv[2]).get_context("fork")
lock, other_lock, rlock, gate = mp.Lock(), mp.Lock(), mp.RLock(), mp.BoundedSemaphore(1)
event, condition, barrier = mp.Event(), mp.Condition(), mp.Barrier(2)
total, row = mp.Value("i", 0), mp.Array("d", 3)
inbox, small, simple = mp.JoinableQueue(), mp.Queue(1), mp.SimpleQueue()


@dataclasses.dataclass
class Parcel:
    content: int


def begin(given, started):
    global outbox  # noqa: PLW0603  # as initializers do
    outbox = given
    with started.get_lock():
        started.value = 1


def add(index):
    with lock, other_lock, rlock, rlock, gate:
        total.value += 1
        row[index % 3] += 0.5
    counters.bump()


def add_in_threads():
    with ThreadPoolExecutor(3) as threads:
        list(threads.map(add, range(6)))
    return list(row), len(row)


def error_of(function, *args, **kwargs):
    try:
        return function(*args, **kwargs)
    except (queue.Empty, queue.Full, KeyError, ValueError, AttributeError, ZeroDivisionError) as error:
        return type(error).__name__


def time_out():
    small.put(1)
    waits = [lock.acquire(timeout=0.01), lock.acquire(False), event.wait(0.01)]
    signal.signal(signal.SIGALRM, lambda *_: 1 / 0)
    signal.setitimer(signal.ITIMER_REAL, 0.2)
    waits.append(error_of(lock.acquire))
    return (
        waits,
        error_of(inbox.get, timeout=0.01),
        error_of(small.put, 2, True, 0.01),
        error_of(gate.release),
    )


def relay():
    event.wait()
    outbox.put(inbox.get().content + simple.get())
    inbox.task_done()
    outbox.close()
    with condition:
        barrier.wait()
        return condition.wait_for(lambda: total.value < 0), barrier.parties


def use_managed(table, space, value, channel, guard, flag):
    with guard, guard:
        table["nested"].append(len(table))
        space.count += 1
        value.value += 2
    channel.put(sorted(table.keys()))
    flag.set()
    return table["nested"], str(space), error_of(table.pop, "missing"), error_of(getattr, space, "missing")


with contextlib.ExitStack() as stack:
    manager = stack.enter_context(mp.Manager())
    on = stack.enter_context(rr.LocalSwarm(peers=2, slots=1)) if sys.argv[1] == "ring" else sys.argv[1]
    make_pool = mp.Pool if on == "standard" else functools.partial(rr.Pool, on=on)
    results, started = mp.Queue(), mp.Value("b", 0)
    pool = stack.enter_context(make_pool(2, begin, (results, started)))
    pool.map(add, range(12))
    print(pool.apply(add_in_threads), total.value, started.value, counters.tally.count.value)
    with lock:
        print(pool.apply(time_out))
    relayed = pool.apply_async(relay)
    inbox.put(Parcel(40))
    simple.put(2)
    event.set()
    inbox.join()
    barrier.wait()
    with condition:
        total.value = -1
        condition.notify()
    print(results.get(), relayed.get(), lock.acquire(False))
    nested = manager.list()
    managed = manager.Namespace(count=0), manager.Value("i", 0), manager.Queue(), manager.RLock()
    table, flag = manager.dict(nested=nested), manager.Event()
    returned, *rest = pool.apply(use_managed, (table, *managed, flag))
    print(list(returned), rest, managed[1].value, managed[2].get(), flag.is_set())
