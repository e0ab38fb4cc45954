"""A pool that meets a difference in a late call goes on with its standard workers, or fails and says why."""

from __future__ import annotations

import os
from pathlib import Path
from textwrap import dedent

import pytest

from tests.mapreduce.extensions.stand_in.test_stand_in import (
    _in_an_empty_folder,  # noqa: F401 - a fixture
    on_ring,  # noqa: F401 - a fixture
    ours,
    script,
)

pytestmark = pytest.mark.slow

COMES_HOME = "warning: a pool runs on this machine from now on: "
STAYS = "the pool cannot go on here, since "
# The first look cannot know the variable's name.
RATE = """
def rate(): return int(os.environ.get("OF_" + "SHELL".upper(), 1))
def where(): return "ring" if os.getppid() != SCRIPT else "here"
SCRIPT = os.getpid()
fork = mp.get_context("fork")
"""


@pytest.fixture(autouse=True)
def _with_rate(_in_an_empty_folder: None, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setenv("OF_SHELL", "5")


@pytest.fixture
def run(on_ring: list[str]):  # noqa: F811
    return lambda text: ours(*on_ring, "--share=.", script(RATE + dedent(text)))


def falls_back(ending: tuple[int, str, str]) -> str:
    code, output, errors = ending
    assert (code, errors.startswith(COMES_HOME), errors.count("\n")) == (0, True, 1), errors
    return output


def stays(ending: tuple[int, str, str]) -> str:
    code, _, errors = ending
    assert (code, STAYS in errors) == (1, True), errors
    return errors


def test_finished_calls_stay_and_a_lost_call_edits_its_file_once(run) -> None:
    for name in "abc":
        Path(name).write_text("2")
    ending = run("""
        def scale(name):
            factor = 10 if name == "a" else 1 + rate()
            old = int(open(name).read())
            with open(name, "w") as file: file.write(str(old * factor))
            open(f"{name}-by-{factor}", "x").close()
            return where()
        with fork.Pool(2) as pool:
            print(*(pool.apply(scale, [name]) for name in "abc"))
    """)
    assert falls_back(ending) == "ring here here\n"
    assert "up to 1 begun call will run again" in ending[2]
    assert ending[2].endswith("--env OF_SHELL main.py\n")
    assert [Path(name).read_text() for name in "abc"] == ["20", "12", "12"]
    assert sorted(name for name in os.listdir() if "by" in name) == ["a-by-10", "b-by-6", "c-by-6"]


def test_imap_keeps_its_order_and_callbacks_run_once_in_one_thread_also_after_close(run) -> None:
    output = falls_back(
        run("""
        def work(box): return box[0] * (rate() if box[0] % 100 == 99 else 5)
        def boxes():
            box = [0]
            for box[0] in range(400): yield box
        threads, got = set(), []
        def note(value): threads.add(threading.get_ident()); got.append(value)
        pool = fork.Pool(2)
        results = pool.imap(work, boxes())
        for number in range(300): pool.apply_async(work, [[number]], callback=note)
        chunks = pool.map_async(work, [[number] for number in range(400)], 7)
        pool.close()
        pool.join()
        right = list(range(0, 2000, 5))
        print(list(results) == chunks.get() == right, sorted(got) == right[:300], len(threads))
    """)
    )
    assert output == "True True 1\n"


@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_an_executor_falls_back_during_its_shutdown_with_its_initializer(method: str, run) -> None:
    output = falls_back(
        run(f"""
        def begin(value): global base; base = value
        def work(number): return base + 10 // number * (rate() if number < 3 else 5)
        if __name__ == "__main__":
            with ProcessPoolExecutor(2, mp.get_context({method!r}), begin, [100]) as executor:
                futures = [executor.submit(work, number) for number in range(5, -1, -1)]
            print([one.result() for one in futures[:-1]], repr(futures[-1].exception())[:4])
            print(mp.active_children())
    """)
    )
    assert output == "[110, 110, 115, 125, 150] Zero\n[]\n"


@pytest.mark.parametrize("pool", ["fork.Pool(2)", "ProcessPoolExecutor(2, fork)"])
def test_the_workers_here_were_forked_when_python_would_have(pool: str, run) -> None:
    output = falls_back(
        run(f"""
        FACTOR = 2
        def work(number): return number * FACTOR
        with {pool} as pool:
            print(*pool.map(work, [1, 2]))
            FACTOR = 3
            print(*pool.map(work, [1, 2]))
    """)
    )
    assert output == "2 4\n2 4\n"


@pytest.mark.parametrize("backend", ["loky", "multiprocessing"])
def test_joblib_falls_back_and_its_next_parallel_uses_the_ring_again(backend: str, run) -> None:
    output = falls_back(
        run(f"""
        from joblib import Parallel, delayed
        def work(number): return number * (rate() if number == 30 else 5)
        if __name__ == "__main__":
            print(Parallel(2, {backend!r})(map(delayed(work), range(60))) == list(range(0, 300, 5)))
            print(Parallel(2, {backend!r})([delayed(is_ours)()]))
    """)
    )
    assert output == "True\n[True]\n"


def test_an_outcome_that_leaves_before_its_batch_ends_is_dropped_too(run) -> None:
    output = falls_back(
        run("""
        def work(number):
            if number == 2001 and where() == "ring": time.sleep(60)
            return rate() if number == 2000 else 5
        with fork.Pool(2) as pool:
            print(set(pool.imap(work, range(4000))))
    """)
    )
    assert output == "{5}\n"


def test_a_running_call_is_ended_and_what_its_subprocess_has_written_is_taken_back(run) -> None:
    output = falls_back(
        run("""
        def slow(written):
            os.system("mkdir made && echo line >> made/log")
            with written: pass
            if where() == "ring": time.sleep(60)
        def late(): return rate()
        with mp.Manager() as manager, fork.Pool(2) as pool:
            running = pool.apply_async(slow, [manager.Lock()])
            while not os.path.exists("made/log"): time.sleep(0.01)
            print(pool.apply(late), running.get(), open("made/log").read().split())
    """)
    )
    assert output == "5 None ['line']\n"


def test_what_a_lost_calls_command_has_written_is_taken_back_beside_finished_calls(run) -> None:
    Path("log-150").write_text("earlier\n")
    output = falls_back(
        run("""
        def word(number): return "$OF_" + "SHELL".upper() if number == 150 else 5
        def work(number): os.system(f"echo {word(number)} >> log-{number}")
        with fork.Pool(2) as pool:
            list(pool.imap(work, range(200)))
        print(sum(open(f"log-{number}").read() == "5\\n" for number in range(200)))
    """)
    )
    assert (output, Path("log-150").read_text()) == ("199\n", "earlier\n5\n")


NUMBERED = """
    import itertools, shutil
    numbers = {numbers}
    def own(): return "out-%d" % mp.current_process()._identity
    def begin(): {begin}
    def work(word):
        with open({name}, "a") as file: file.write(word + " ")
    def late(): return rate()
    with fork.Pool(2, {initializer}) as pool:
        pool.map(work, "abc")
        print(pool.apply(late))
        pool.map(work, "def")
    print(*sorted(word for name in os.listdir() if "out" in name for word in open(name).read().split()))
"""


@pytest.mark.parametrize("initializer", ["None", "begin"])
def test_numbered_workers_without_state_go_on_with_their_files(initializer: str, run) -> None:
    text = NUMBERED.format(
        numbers="()", begin="global name; name = own()", name="own()", initializer=initializer
    )
    assert falls_back(run(text)) == "5\na b c d e f\n"


@pytest.mark.parametrize(
    ("numbers", "begin", "name"),
    [
        ("itertools.count()", "pass", "own() + str(next(numbers))"),
        ("()", "os.path.exists(own()) and os.remove(own())", "own()"),
    ],
)
def test_numbered_workers_that_could_spoil_their_files_are_an_error(
    numbers: str, begin: str, name: str, run
) -> None:
    text = NUMBERED.format(numbers=numbers, begin=begin, name=name, initializer="begin")
    assert "repeat the numbers" in stays(run(text))


def test_workers_that_hold_journals_complete_them_first(run) -> None:
    output = falls_back(
        run("""
        import glob, multiprocessing.util
        def begin():
            global journal
            journal = open(f"journal-{os.getpid()}", "w")
            mp.util.Finalize(None, journal.close, exitpriority=0)
        def note(number): journal.write(f"{number} ")
        def late(): return rate()
        pool = fork.Pool(2, begin)
        pool.map(note, range(4))
        print(pool.apply(late))
        pool.map(note, range(4, 8))
        pool.close()
        pool.join()
        print(*sorted(word for name in glob.glob("journal-*") for word in open(name).read().split()))
    """)
    )
    assert output == "5\n0 1 2 3 4 5 6 7\n"


def test_a_counter_of_the_initializer_begins_anew_and_that_of_calls_goes_on(run) -> None:
    output = falls_back(
        run("""
        def begin(counter, value):
            global device, total
            with counter.get_lock(): device = "ab"[counter.value]; counter.value += 1
            total = value
        def add(number):
            with total.get_lock(): total.value += number
        def late(_): return rate() * len(device)
        total = fork.Value("i")
        with fork.Pool(2, begin, [fork.Value("i"), total]) as pool:
            pool.map(add, range(5))
            print(set(pool.map(late, range(20))), pool.map(add, [7]), total.value)
    """)
    )
    assert output == "{5} [None] 17\n"


@pytest.mark.parametrize(("printed", "differs"), [("'begins'", False), ("rate()", True)])
def test_lines_that_were_shown_are_not_repeated_and_other_ones_are_a_warning(
    printed: str, differs: bool, run
) -> None:
    found, output, errors = run(f"""
        def work(lock):
            print({printed})
            with lock: pass
            print(rate())
        with mp.Manager() as manager, fork.Pool(2) as pool:
            pool.apply(work, [manager.Lock()])
    """)
    assert (found, "did not print again" in errors) == (0, differs), errors
    assert output == ("1\n5\n5\n" if differs else "begins\n5\n")


def test_a_lost_call_that_has_changed_a_shared_object_is_an_error(run) -> None:
    errors = stays(
        run("""
        def work(queue): queue.put(rate())
        with mp.Manager() as manager, fork.Pool(2) as pool:
            pool.apply(work, [manager.Queue()])
    """)
    )
    assert errors.rstrip().endswith("--env OF_SHELL main.py")


@pytest.mark.parametrize(
    ("workers", "begin", "first", "late", "named"),
    [
        (1, "random.seed(1)", "random.random()", "rate()", "one worker"),
        (
            2,
            "state = open(f'log-{os.getpid()}', 'w')",
            "state.write('a')",
            "state.write(str(rate()))",
            "open files",
        ),
        (2, "open('log', 'w').close()", "print(1, file=open('log', 'a'))", "rate()", "write log again"),
    ],
)
def test_state_that_new_workers_would_lose_or_spoil_is_an_error(
    workers: int, begin: str, first: str, late: str, named: str, run
) -> None:
    assert named in stays(
        run(f"""
        import random
        def begin(): global state; {begin}
        def work(is_late): return {late} if is_late else {first}
        with fork.Pool({workers}, begin) as pool:
            pool.apply(work, [False])
            pool.apply(work, [True])
    """)
    )


def test_every_pool_that_repeats_calls_says_so(run) -> None:
    _, _, errors = run("for _ in 'ab':\n    with fork.Pool(2) as pool: pool.apply(rate)")
    assert errors.count("will run again") == 2, errors


def test_a_late_read_of_a_variable_of_the_users_login_brings_the_pool_home(
    run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CONDA_DEFAULT_ENV", "of-the-test")
    code, output, errors = run("""
        def work(): os.environ.get("conda_default_env".upper()); return where()
        with fork.Pool(2) as pool: print(pool.apply(work), pool.apply(work))
    """)
    assert (code, output, "CONDA_DEFAULT_ENV" in errors) == (0, "here here\n", True)


@pytest.mark.parametrize(
    "use",
    [
        "with fork.Pool(2) as pool: list(pool.imap(work, iter(names)))",
        "pool = fork.Pool(2); pool.map_async(work, names, 1); pool.close(); pool.join()",
        "with ProcessPoolExecutor(2, fork) as pool: pool.map(work, names)",
        "with ringreduce.Pool(2) as pool: pool.map(work, names, 1)",
        "Parallel(2)(map(delayed(work), names))",
        "with Parallel(2, 'multiprocessing') as parallel: parallel(map(delayed(work), names))",
    ],
)
def test_a_pool_that_must_fail_stops_and_takes_back_its_calls(use: str, run) -> None:
    for number in range(60):
        Path(f"note-{number}").touch()
    code, output, errors = run(f"""
        import functools, ringreduce
        from joblib import Parallel, delayed
        def prune(seen, name):
            seen.append(name)
            if rate() == 1: os.remove(name)
        seen = mp.Manager().list()
        work, names = functools.partial(prune, seen), [f"note-{{number}}" for number in range(60)]
        try:
            {use}
        finally:
            print(len(seen) < 60)
    """)
    assert (code, output, len(list(Path().glob("note-*")))) == (1, "True\n", 60), errors
    assert errors.rstrip().endswith("--env OF_SHELL main.py")


def test_a_failed_pool_names_every_path_that_stays_doubtful(run) -> None:
    errors = stays(
        run("""
        def add(text):
            for number in range(15):
                with open(f"sum-{number}", "a+") as file: file.write(text)
        def lost(written, edited): add("lost"); written.set(); edited.wait(); rate()
        with mp.Manager() as manager, fork.Pool(2) as pool:
            written, edited = manager.Event(), manager.Event()
            result = pool.apply_async(lost, [written, edited])
            written.wait(); pool.apply(add, ["finished"]); edited.set()
            result.get()
    """)
    )
    assert ", ".join(sorted(f"sum-{number}" for number in range(15))) in errors


def test_a_failed_pool_ends_the_waits_of_its_calls_and_its_script_and_completes_journals(run) -> None:
    stays(
        run("""
        def begin(): global journal; journal = open(f"journal-{os.getpid()}", "w")
        def work(step, queue, waits):
            if step == "note": journal.write("finished")
            if step == "wait": waits.set(); queue.get()
            if step == "miss": waits.wait(); rate()
        with mp.Manager() as manager, fork.Pool(2, begin) as pool:
            shared = manager.Queue(), manager.Event()
            pool.apply(work, ["note", *shared])
            for step in ("wait", "miss"): pool.apply_async(work, [step, *shared])
            shared[0].get()
    """)
    )
    assert "".join(path.read_text() for path in Path().glob("journal-*")) == "finished"
