"""Programs that count on what the workers of a standard pool are, with `python` as the oracle."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from p2p import LocalSwarm
from tests.mapreduce.extensions.stand_in.test_stand_in import RUNS_HERE, ours, python, script

pytestmark = pytest.mark.slow

ISTARMAP = """
    def istarmap(self, func, iterable):
        result = mp.pool.IMapIterator(self)
        batches = mp.pool.Pool._get_tasks(func, iterable, 2)
        tasks = self._guarded_task_generation(result._job, mp.pool.starmapstar, batches)
        self._taskqueue.put((tasks, result._set_length))
        return (item for chunk in result for item in chunk)

    def divide(top, bottom):
        return top // bottom, is_ours()

    if __name__ == "__main__":
        with mp.Pool(2) as pool:
            if sys.argv[1:]:
                assert isinstance(pool.map_async(abs, [1]), mp.pool.AsyncResult)
            print(list(istarmap(pool, divide, [(6, 1), (6, 2), (6, 3)])))
            try:
                list(istarmap(pool, divide, [(6, 0)]))
            except ZeroDivisionError:
                print("raised")
"""


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RINGREDUCE_ON", "local")
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)


def options_for(ring: LocalSwarm) -> list[str]:
    return ["--on=ring", "--peer", ",".join(ring.peers), "--keys", str(ring.keys_directory)]


def test_istarmap_follows_a_map_to_the_ring_and_else_runs_here() -> None:
    main = script(ISTARMAP)
    assert ours(main, "after a map") == (0, "[(6, True), (3, True), (2, True)]\nraised\n", "")
    code, output, errors = ours(main)
    assert (code, output, "") == python(main)
    (line,) = errors.splitlines()
    assert line.startswith(RUNS_HERE)


@pytest.mark.parametrize("ending", ["pool.terminate()", "pool.close(); pool.join()", "pass"])
def test_a_pool_ends_although_an_idle_worker_has_died_with_the_lock_of_its_queue(ending: str) -> None:
    main = script(f"""
        if __name__ == "__main__":
            pool = mp.get_context("fork").Pool(1)
            print(pool.apply(is_ours))
            while pool._inqueue._rlock.acquire(False):
                pool._inqueue._rlock.release()
            (worker,) = pool._pool
            worker.kill()
            while worker in pool._pool:
                time.sleep(0.01)
            {ending}
    """)
    assert ours(main) == (0, "True\n", "")


@pytest.mark.parametrize("wait", ["pool.apply(time.sleep, [3600])", "next(pool.imap(time.sleep, [3600]))"])
def test_a_ctrl_c_that_another_thread_takes_ends_the_wait_for_a_result(wait: str) -> None:
    main = script(f"""
        import signal

        def take_signal():
            while sys._current_frames()[threading.main_thread().ident].f_code.co_name != "wait":
                time.sleep(0.01)
            signal.raise_signal(signal.SIGINT)

        if __name__ == "__main__":
            with mp.Pool(1) as pool:
                pool.apply(int)
                threading.Thread(target=take_signal).start()
                {wait}
    """)
    assert ours(main)[0] == -signal.SIGINT


def test_an_idle_worker_gets_no_successor_that_could_outlive_a_terminated_script() -> None:
    main = script("""
        if __name__ == "__main__":
            with mp.get_context("fork").Pool(1) as pool:
                pool.apply(int)
                os.register_at_fork(after_in_parent=lambda: print("forked"))
                (worker,) = pool._pool
                worker.kill()
                while worker in pool._pool:
                    time.sleep(0.01)
                print(pool.apply(is_ours))
    """)
    assert ours(main) == (0, "True\n", "")


def test_a_worker_that_dies_during_the_choice_is_replaced_once_the_pool_runs_here() -> None:
    main = script("""
        from multiprocessing.connection import wait
        from mapreduce.extensions.stand_in import choosing

        def lose_worker_and_stay(*_):
            (worker,) = pool._pool
            while pool._inqueue._rlock.acquire(False):
                pool._inqueue._rlock.release()
            worker.kill()
            wait([worker.sentinel])
            pool._inqueue._rlock.release()

        if __name__ == "__main__":
            choosing.open_on_ring = lose_worker_and_stay
            with mp.get_context("fork").Pool(1) as pool:
                print(pool.apply(abs, [-1]))
    """)
    assert ours(main) == (0, "1\n", "")


def test_a_crash_and_killed_children_break_an_executor() -> None:
    main = script("""
        from concurrent.futures.process import BrokenProcessPool

        if __name__ == "__main__":
            with ProcessPoolExecutor(1) as executor:
                print(isinstance(executor.submit(os._exit, 3).exception(), BrokenProcessPool))
            with ProcessPoolExecutor(1) as executor:
                future = executor.submit(time.sleep, 3600)
                for child in mp.active_children():
                    child.kill()
            print(isinstance(future.exception(), BrokenProcessPool), mp.active_children())
    """)
    assert ours(main) == (0, "True\nTrue []\n", "")


def test_joblib_replaces_its_workers_when_it_is_asked_to() -> None:
    main = script("""
        from joblib import Parallel, delayed

        if __name__ == "__main__":
            parallel = Parallel(2, backend="multiprocessing", batch_size=1, maxtasksperchild=1)
            print(len(set(parallel([delayed(os.getpid)()] * 5))))
    """)
    assert ours(main) == (0, "5\n", "")


@pytest.mark.parametrize("seed", [None, "random", "4711"])
def test_workers_have_the_scripts_hashes(seed: str | None, monkeypatch: pytest.MonkeyPatch) -> None:
    if seed is not None:
        monkeypatch.setenv("PYTHONHASHSEED", seed)
    main = script("""
        if __name__ == "__main__":
            with mp.Pool(1) as pool:
                print(pool.apply(is_ours), pool.apply(hash, ["a"]) == hash("a"), os.getenv("PYTHONHASHSEED"))
    """)
    assert ours(main) == (0, f"True True {seed}\n", "")


def test_after_install_a_pool_that_needs_an_unknown_hash_seed_runs_here() -> None:
    main = script("""
        import ringreduce

        def bucket(word):
            return hash(word)

        ringreduce.install()
        with mp.get_context("fork").Pool(1) as pool:
            print(pool.apply(bucket, ["a"]) == hash("a"))
    """)
    code, output, errors = python(main)
    assert (code, output) == (0, "True\n")
    assert errors.startswith(RUNS_HERE)
    assert "PYTHONHASHSEED=0" in errors


def test_a_pool_that_tells_its_workers_apart_has_as_many_as_it_asked_for() -> None:
    main = script("""
        from mapreduce.extensions.calls.direct import dispatcher

        def by_number(_):
            global device
            device = "ab"[mp.current_process()._identity[0] - 1]

        def by_counter(counter):
            global device
            with counter.get_lock():
                device = "ab"[counter.value]
                counter.value += 1

        def work(_):
            time.sleep(0.05)
            return device

        if __name__ == "__main__":
            dispatcher.LASTING_S = 3600.0  # or a busy machine gets the advice to allow more workers
            with mp.Pool(2, globals()[sys.argv[1]], [mp.Value("i", 0)]) as pool:
                stages = [pool.map_async(one, range(20), 1) for one in (work, lambda _: device, abs)]
                first, second, _ = (set(stage.get()) for stage in stages)
                print(sorted(first | second), pool.apply(is_ours))
    """)
    with LocalSwarm(peers=2, slots=2) as ring:
        for initializer in ("by_number", "by_counter"):
            assert ours(*options_for(ring), main, initializer) == (0, "['a', 'b'] True\n", "")


def test_a_worker_stays_for_a_function_of_a_module_that_no_statement_imports() -> None:
    Path("plugin.py").write_text("import os\ndef process(): return os.getpid()\n")
    main = script("""
        if __name__ == "__main__":
            later = __import__("PLUGIN".lower())
            with mp.Pool(1, int) as pool:
                print(pool.apply(is_ours), pool.apply(os.getpid) == pool.apply(later.process))
    """)
    with LocalSwarm(peers=1, slots=1) as ring:
        assert ours(*options_for(ring), main)[:2] == (0, "True True\n")


def test_a_program_that_only_prints_its_workers_names_is_told_once_how_to_get_more() -> None:
    main = script("""
        from mapreduce.extensions.calls.direct import dispatcher

        def work(_):
            return mp.current_process().name

        if __name__ == "__main__":
            dispatcher.LASTING_S = 0.0
            for _ in range(2):
                with mp.Pool(2) as pool:
                    pool.map(work, range(20), 1)
    """)
    with LocalSwarm(peers=2, slots=2) as ring:
        (line,) = ours(*options_for(ring), main)[2].splitlines()
    assert "2 of the ring's 4 slots" in line
    assert "--workers 4" in line


def test_a_number_that_holds_for_each_machine_is_mentioned_if_slots_stay_idle() -> None:
    main = script("""
        from mapreduce.extensions.calls.direct import dispatcher
        from mapreduce.extensions.stand_in import choosing

        if __name__ == "__main__":
            dispatcher.LASTING_S = 0.0
            choosing.usable_cores = lambda: 8
            with mp.Pool(2) as pool:
                pool.map(abs, range(20), 1)
    """)
    with LocalSwarm(peers=2, slots=3) as ring:
        (line,) = ours(*options_for(ring), main)[2].splitlines()
    assert "4 of the ring's 6 slots" in line
    assert "each machine; to use all, give --workers 6" in line


@pytest.mark.parametrize("size_bytes", [1, 3_000_000])
def test_an_input_with_a_length_may_refill_one_buffer(size_bytes: int) -> None:
    main = script(f"""
        class Frames:
            def __len__(self):
                return 3

            def __iter__(self):
                buffer = bytearray({size_bytes})
                for buffer[-1] in range(3):
                    yield buffer

        def last(frame):
            return frame[-1], is_ours()

        if __name__ == "__main__":
            with mp.Pool(2) as pool:
                print(pool.map(last, Frames(), chunksize=1))
    """)
    assert python(main)[1] == "[(0, False), (1, False), (2, False)]\n"
    assert ours(main) == (0, "[(0, True), (1, True), (2, True)]\n", "")
