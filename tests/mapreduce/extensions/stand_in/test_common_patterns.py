"""Patterns from questions and bug reports that count on the workers of a standard pool."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mapreduce.extensions.stand_in.test_stand_in import (
    RUNS_HERE,
    _in_an_empty_folder,  # noqa: F401 - a fixture
    ours,
    python,
    script,
)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kill", ["process.terminate()", "os.kill(pid, 9)"])
def test_killing_the_processes_of_an_executor_ends_its_calls(kill: str) -> None:
    main = script(f"""
        if __name__ == "__main__":
            with ProcessPoolExecutor(1) as executor:
                futures = [executor.submit(time.sleep, 3600) for _ in range(5)]
                for pid, process in executor._processes.items():
                    {kill}
            print([type(future.exception()) for future in futures])
    """)
    assert ours(main) == python(main)


def test_cancelling_futures_after_ctrl_c_ends_the_running_calls() -> None:
    main = script("""
        with ProcessPoolExecutor(1) as executor:
            try:
                executor.submit(time.sleep, 3600)
                raise KeyboardInterrupt
            except KeyboardInterrupt:
                executor.shutdown(cancel_futures=True)
    """)
    assert ours(main) == (0, "", "")


@pytest.mark.parametrize(
    ("setup", "shared", "use", "reason"),
    [
        ("given.get()", "mp.Queue(); shared.put(7)", "own", "Queue.get()"),
        ("given", "mp.Array('i', [7])", "own.get_obj()[0]", "Array"),
    ],
)
def test_a_pool_runs_here_if_its_workers_share_out_items_or_memory(
    setup: str, shared: str, use: str, reason: str
) -> None:
    main = script(f"""
        def begin(given):
            global own
            own = {setup}

        def work():
            return {use}

        if __name__ == "__main__":
            shared = {shared}
            with mp.Pool(1, begin, [shared]) as pool:
                print(pool.apply(work))
    """)
    code, output, errors = ours(main)
    (line,) = errors.splitlines()
    assert (code, output, line.startswith(RUNS_HERE), reason in line) == (0, "7\n", True, True)


def test_a_pool_runs_here_if_a_global_array_is_in_shared_memory() -> None:
    main = script("""
        import numpy

        def fill():
            row[0] = 7

        row = numpy.frombuffer(mp.RawArray("d", 1))
        with mp.get_context("fork").Pool(1) as pool:
            pool.apply(fill)
        print(row)
    """)
    code, output, errors = ours(main)
    assert (code, output, f"{RUNS_HERE}`row`" in errors) == (0, "[7.]\n", True), errors


def test_a_global_that_only_earlier_calls_have_set_is_named_but_a_cache_is_not() -> None:
    main = script("""
        rate = cache = None

        def load():
            global cache
            cache = cache or 1

        def set_rate():
            global rate
            rate = 2
            load()

        def work():
            load()
            return rate, cache

        with mp.get_context("fork").Pool(2) as pool:
            pool.apply(set_rate)
            pool.apply(work)
    """)
    code, _, errors = ours(main)
    assert (code, "`rate`" in errors, "`cache`" in errors) == (1, True, False)


def test_the_lock_of_tqdm_is_no_reason_to_warn() -> None:
    pytest.importorskip("tqdm")
    main = script("""
        from tqdm import tqdm

        def work():
            return list(tqdm([is_ours()], disable=True))

        if __name__ == "__main__":
            tqdm.set_lock(mp.RLock())
            with mp.Pool(1, tqdm.set_lock, [tqdm.get_lock()]) as pool:
                print(pool.apply(work))
    """)
    assert ours(main) == (0, "[True]\n", "")


def test_a_lock_of_a_module_works_in_forks_and_exit_handlers() -> None:
    Path("speaking.py").write_text(
        "import multiprocessing\n"
        "lock = multiprocessing.Lock()\n"
        "def say(word):\n"
        "    with lock: print(word, flush=True)\n"
    )
    main = script("""
        import atexit, ringreduce, speaking

        def in_fork(function):
            child = mp.get_context("fork").Process(target=function)
            child.start()
            child.join()
            return child.exitcode

        def work():
            atexit.register(speaking.say, "exit")
            with speaking.lock:
                assert in_fork(lambda: sys.exit(speaking.lock.acquire(False))) == 0
            in_fork(lambda: speaking.say("fork"))

        with ringreduce.Executor(1) as executor:
            with speaking.lock:
                assert not executor.submit(lambda: speaking.lock.acquire(False)).result()
            executor.submit(work).result()
    """)
    code, output, errors = python(main)
    assert (code, output) == (0, "fork\nexit\n"), errors


def test_a_call_that_logs_through_a_queue_can_run_again() -> None:
    main = script("""
        import logging.handlers, ringreduce

        def work():
            logging.handlers.QueueHandler(records).handle(logging.makeLogRecord({"msg": "begun"}))
            total.value += 1
            if not os.path.exists(marker):
                os.mkdir(marker)
                os._exit(1)

        records, total, marker = mp.Queue(), mp.Value("i"), os.path.abspath("died")
        with ringreduce.LocalSwarm(peers=1) as ring, ringreduce.Executor(on=ring) as executor:
            executor.submit(work).result()
            print(total.value, records.get().msg, records.get().msg)
    """)
    code, output, errors = python(main)
    assert (code, output) == (0, "1 begun begun\n"), errors


def test_a_refused_use_of_an_object_fails_a_program_that_reads_no_results() -> None:
    main = script("""
        import ringreduce

        row = mp.Array("i", 1)
        with ringreduce.Executor(1) as executor:
            executor.submit(lambda: row.get_obj())
    """)
    code, _, errors = python(main)
    assert (code, "get_obj() is shared memory" in errors) == (1, True)
