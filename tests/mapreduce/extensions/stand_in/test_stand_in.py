"""`ringreduce python` and `install`, with `python` itself as the oracle."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

import pytest

from p2p import LocalSwarm

NO_POOL = "ringreduce: the program used no process pool in its main process, so it ran only here\n"
RUNS_HERE = "warning: a pool runs on this machine: "
HEAD = """
import csv, multiprocessing as mp, multiprocessing.pool, os, sys, threading, time
from concurrent.futures import ProcessPoolExecutor

def is_ours(_=None):
    return mp.current_process().name.startswith("Worker-")
"""


@pytest.fixture(autouse=True)
def _in_an_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RINGREDUCE_ON", "local")


@pytest.fixture
def on_ring(shared_ring: LocalSwarm) -> list[str]:
    return ["--on=ring", "--peer", ",".join(shared_ring.peers), "--keys", str(shared_ring.keys_directory)]


def python(*words: str, stdin: str = "") -> tuple[int, str, str]:
    done = subprocess.run(
        [sys.executable, *words], input=stdin, capture_output=True, text=True, timeout=90, check=False
    )
    return done.returncode, done.stdout, done.stderr


def ours(*words: str, stdin: str = "") -> tuple[int, str, str]:
    return python("-m", "ringreduce", "python", *words, stdin=stdin)


def script(text: str) -> str:
    Path("main.py").write_text(HEAD + dedent(text))
    return "main.py"


SELF_PORTRAIT = """
import os, signal, sys, traceback
print(sys.argv, sys.orig_argv, sys.path, sys.flags, traceback.format_stack(), sys.stdin.read())
print(sorted(globals()), __name__, __package__, globals().get("__file__"), sorted(os.environ.items()))
print([signal.getsignal(number) for number in range(1, 16)], signal.pthread_sigmask(signal.SIG_BLOCK, []))
print(sys.modules.get("sitecustomize"), flush=True)
exec(sys.argv[-1])
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "words",
    [
        ["app/__main__.py", "--share", "--", "-h", "1 / 0"],
        *(
            pytest.param(words, marks=pytest.mark.slow)
            for words in (
                ["-m", "app", "--workers", "sys.exit(7)"],
                ["-uOc", SELF_PORTRAIT, "-I", "sys.exit('text')"],
                ["-W", "error::ImportWarning", "app", "signal.raise_signal(signal.SIGINT)"],
                ["-", "signal.raise_signal(signal.SIGTERM)"],
                ["missing.py"],
            )
        ),
    ],
)
def test_a_program_sees_and_ends_as_under_python(words: list[str], monkeypatch: pytest.MonkeyPatch) -> None:
    Path("app").mkdir()
    Path("app/__main__.py").write_text(SELF_PORTRAIT)
    if "-m" in words:
        Path("app/sitecustomize.py").write_text("")
        monkeypatch.setenv("PYTHONPATH", "app")
    code, output, errors = ours(*words, stdin=SELF_PORTRAIT)
    expected = python(*words, stdin=SELF_PORTRAIT)
    with_workers_hashes = expected[1].replace("hash_randomization=1", "hash_randomization=0")
    assert output.split() == with_workers_hashes.split()
    assert (code, errors.removesuffix(NO_POOL)) == (expected[0], expected[2])


@pytest.mark.slow
def test_a_program_keeps_its_module_that_is_named_like_ours() -> None:
    Path("mapreduce.py").write_text("print('own')")
    command = str(Path(sys.executable).with_name("ringreduce"))
    code, output, errors = python(command, "python", script("import mapreduce"))
    assert (code, output) == (0, "own\n"), errors
    assert "rename" in errors


@pytest.mark.slow
def test_a_program_without_a_pool_is_told_so() -> None:
    assert ours("-c", "from multiprocessing.dummy import Pool; Pool(2).map(abs, [1])") == (0, "", NO_POOL)


@pytest.mark.slow
@pytest.mark.parametrize(
    "words", [["--on", "moon"], ["--share", "/"], ["--workers", "0"], ["-uI"], ["--shar"]]
)
def test_a_wrong_option_ends_the_command_before_the_program_starts(words: list[str]) -> None:
    assert ours(*words, "-c", "print(1)")[:2] == (2, "")


@pytest.mark.slow
def test_standard_pools_run_on_the_ring_and_share_files(on_ring: list[str]) -> None:
    main = script("""
        def copy(name):
            with open(name) as source, open(name + ".copy", "w") as target:
                target.write(source.read() + os.environ["SUFFIX"])
            return is_ours(), os.environ.copy().get("Secret".upper())  # a direct read would fail

        if __name__ == "__main__":
            os.environ.update(SUFFIX="-copied", SECRET="unnamed")
            with mp.Pool(2) as pool, ProcessPoolExecutor() as executor:
                print(pool.map(copy, ["a"]), list(executor.map(is_ours, iter([1, 2]))))
    """)
    Path("a").write_text("text")
    code, output, errors = ours(*on_ring, "--share", ".", main)
    assert (code, output) == (0, "[(True, None)] [True, True]\n"), errors
    assert Path("a.copy").read_text() == "text-copied"


@pytest.mark.slow
def test_env_sends_a_variable_that_the_program_sets(on_ring: list[str]) -> None:
    main = script("""
        os.environ["MODE"] = "on"
        print(ProcessPoolExecutor().submit(os.system, "test $MODE = on").result())
    """)
    assert ours(*on_ring, "--env", "MODE", main) == (0, "0\n", "")


@pytest.mark.slow
def test_a_later_call_that_misses_an_unshared_file_runs_here(on_ring: list[str]) -> None:
    main = script("""
        def size(name):
            try:
                return len(open(name).read())
            except OSError:
                return 0

        if __name__ == "__main__":
            print(list(mp.Pool().imap(size, iter(["a"]))))
    """)
    Path("a").write_text("text")
    code, output, errors = ours(*on_ring, main)
    assert (code, output) == (0, "[4]\n")
    assert "--share" in errors


@pytest.mark.slow
def test_a_map_calls_the_submit_that_was_set_on_its_executor() -> None:
    main = script("""
        def counting(*call):
            futures.append(standard(*call))
            return futures[-1]

        if __name__ == "__main__":
            futures = []
            with ProcessPoolExecutor(1) as executor:
                standard, executor.submit = executor.submit, counting
                print(list(executor.map(is_ours, range(3), timeout=60)), len(futures))
    """)
    assert ours(main) == (0, "[True, True, True] 3\n", "")


@pytest.mark.slow
def test_subclasses_and_contexts_follow_but_threads_children_and_workers_do_not() -> None:
    main = script("""
        class Counting(mp.pool.Pool):
            count = 0
            def apply_async(self, *args):
                self.count += 1
                return super().apply_async(*args)

        class Doubling(ProcessPoolExecutor):
            def submit(self, function, chunk):
                return super().submit(function, chunk * 2)

        def own_pool():
            with mp.Pool(1) as pool:
                assert pool.apply(eval, ["__import__('multiprocessing').current_process().daemon"])

        if __name__ == "__main__":
            with Counting(1) as pool:
                assert pool.apply(is_ours) and pool.count == 1
                pool.apply(own_pool)
                result = pool.map_async(func=abs, iterable=iter([-1, -2]), chunksize=1)
                assert (result.get(), result._number_left, pool._processes) == ([1, 2], 0, 1)
            with Doubling(1) as executor:
                assert list(executor.map(is_ours, [1])) == [True, True]
            with mp.pool.ThreadPool(1) as pool:
                assert isinstance(pool, mp.pool.Pool) and pool.apply(os.getpid) == os.getpid()
            for context in map(mp.get_context, ["fork", "spawn"]):
                pool = context.Pool(1, print, ["once"])
                assert type(pool) is mp.pool.Pool and next(pool.imap(is_ours, [1, 2], 2))
                pool.close()
                pool.join()
                child = context.Process(target=own_pool)
                child.start()
                child.join()
                assert child.exitcode == 0
    """)
    assert ours(main) == (0, "once\nonce\n", "")


FORKED = "pool = mp.get_context('fork').Pool(1, print, ['begun'])"
STAYING = {
    "`log`": f"log = open('log', 'w')\ndef work(): return log.name\n{FORKED}",
    "sqlite3.register_adapter": "import sqlite3\nsqlite3.register_adapter(complex, str)\n"
    f"def work(): return len(sqlite3.adapters)\n{FORKED}",
    "add_constructor": "from handing import add_constructor, known\nadd_constructor('a')\n"
    f"def work(): return known()\n{FORKED}",
    "`rate`": f"rate = 1\ndef work(): return rate\n{FORKED}\nrate = 2",
    "`rates`": f"rates = {{'a': 1}}\ndef work(): return rates\n{FORKED}\nrates['a'] = 2",
    "globals()": f"rate = 1\ndef work(): return globals().get('ra' + 'TE'.lower())\n{FORKED}",
    "handing.rate": f"from handing import work, prepare\n_ = prepare()\n{FORKED}",
    "Process()": "class Own(mp.pool.Pool):\n"
    "    def Process(self, context, **named): return context.Process(**named)\n"
    "work = int\npool = Own(1, context=mp.get_context('fork'))",
}


@pytest.mark.slow
@pytest.mark.parametrize("reason", STAYING)
def test_a_pool_that_needs_its_forks_runs_here_and_says_why(
    reason: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("site-packages").mkdir()
    package = "rate = 1\ndef work(): return rate\ndef prepare():\n    global rate\n    rate = 2\n"
    package += "made = {}\ndef add_constructor(name): made[name] = 1\ndef known(): return list(made)\n"
    Path("site-packages/handing.py").write_text(package)
    monkeypatch.setenv("PYTHONPATH", os.path.abspath("site-packages"))
    main = script(f"{STAYING[reason]}\nresult = pool.apply(work)\npool.close()\npool.join()\nprint(result)")
    code, output, errors = ours(main)
    assert (code, output, "") == python(main)
    (line,) = errors.splitlines()
    assert line.startswith(RUNS_HERE)
    assert reason in line


@pytest.mark.slow
def test_a_global_that_changes_after_the_first_call_is_named() -> None:
    main = script(
        f"rate = 1\ndef work(): return rate\n{FORKED}\npool.apply(work)\nrate = 2\npool.apply(work)"
    )
    code, _, errors = ours(main)
    assert (code, "error: calls see the new value of the global `rate`" in errors) == (1, True)


@pytest.mark.slow
def test_an_initializer_may_be_the_work() -> None:
    main = script("""
        if __name__ == "__main__":
            queue = mp.Queue()
            with mp.Pool(1, queue.put, ["done"]):
                print(queue.get())
    """)
    assert ours(main)[:2] == (0, "done\n")


@pytest.mark.slow
def test_a_thread_keeps_its_pool_after_the_main_thread_has_ended() -> None:
    main = script("""
        def work():
            with mp.Pool(1) as pool:
                pool.apply(int)
                has_begun.set()
                pool.apply(time.sleep, [0.2])
                print(pool.apply(is_ours))

        if __name__ == "__main__":
            has_begun = threading.Event()
            threading.Thread(target=work).start()
            has_begun.wait()
    """)
    assert ours(main) == (0, "True\n", "")


@pytest.mark.slow
def test_without_a_ring_all_pools_run_here() -> None:
    main = script("""
        if __name__ == "__main__":
            from joblib import Parallel, delayed
            print(mp.Pool(1).apply(is_ours), ProcessPoolExecutor(1).submit(is_ours).result())
            print(Parallel(2)([delayed(is_ours)()]))
    """)
    code, output, errors = ours("--on", "ring", "--keys", "no-keys", main)
    assert (code, output, errors.count(RUNS_HERE)) == (0, "False False\n[False]\n", 1), errors


@pytest.mark.slow
def test_install_covers_earlier_imports_and_the_process_backends_of_joblib() -> None:
    main = script("""
        from joblib import Parallel, delayed, parallel_config

        def fill(array):
            array[0] = 7

        if __name__ == "__main__":
            import numpy, ringreduce
            ringreduce.install()
            assert ProcessPoolExecutor().submit(is_ours).result()
            calls = [delayed(is_ours)()] * 9
            assert not any(Parallel()(calls) + Parallel(2, prefer="threads")(calls))
            assert all(Parallel(2, backend="multiprocessing")(calls))
            with parallel_config("loky", n_jobs=-1), Parallel(return_as="generator") as parallel:
                try:
                    list(parallel([delayed(int)("x")]))
                except ValueError:
                    print(all(parallel(calls)))
            array = numpy.memmap("array", mode="w+", shape=1)
            Parallel(2)([delayed(fill)(array)] * 9)
            print(array)
    """)
    code, output, errors = python(main)
    assert (code, output, errors.count(RUNS_HERE)) == (0, "True\n[7]\n", 1), errors


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["ringreduce.Pool", "mp.Pool", "ProcessPoolExecutor"])
def test_an_interrupted_map_frees_its_slots_and_the_pool_goes_on(kind: str, on_ring: list[str]) -> None:
    main = script(f"""
        import ringreduce, signal, traceback

        def hang(script):
            if script:
                os.kill(script, signal.SIGINT)
            threading.Event().wait()

        # An earlier exception could strike after `map` and before `list`, where no pool sees it.
        def interrupt_once_waiting(_, frame):
            if "waiter.acquire(True" in traceback.extract_stack(frame)[-1].line:
                raise KeyboardInterrupt
            signal.setitimer(signal.ITIMER_REAL, 0.01)

        if __name__ == "__main__":
            signal.signal(signal.SIGINT, interrupt_once_waiting)
            signal.signal(signal.SIGALRM, interrupt_once_waiting)
            with {kind}() as pool:
                try:
                    list(pool.map(hang, [os.getpid(), 0, 0, 0, 0, 0]))
                except KeyboardInterrupt:
                    print(list(pool.map(abs, [-1])))
    """)
    assert ours(*on_ring, main) == (0, "[1]\n", "")


@pytest.mark.slow
def test_workers_on_a_ring_have_names_that_no_other_has(on_ring: list[str]) -> None:
    main = script("""
        def who(_):
            return os.getpid(), mp.current_process().name, mp.current_process()._identity[0]

        if __name__ == "__main__":
            workers = set()
            for _ in range(2):
                with mp.Pool(maxtasksperchild=3) as pool:
                    workers.update(pool.map(who, range(6), 1))
            assert all(len(set(column)) == len(workers) > 3 for column in zip(*workers)), workers
    """)
    assert ours(*on_ring, main) == (0, "", "")


@pytest.mark.slow
def test_exclude_holds_wherever_the_program_goes() -> None:
    Path("ringreduce.toml").write_text("exclude = ['/app/key.py']")
    Path("app").mkdir()
    program = script("""
        os.chdir("app")
        from mapreduce.system.exclusions import Exclusions
        print(Exclusions().covers("key.py"))
    """)
    assert ours(program)[1] == "True\n"


@pytest.mark.slow
def test_a_pool_in_the_programs_own_session_counts_as_used() -> None:
    program = "import ringreduce as rr\nwith rr.session(), rr.Pool() as pool: pool.map(abs, [1])"
    assert ours("-c", program) == (0, "", "")
