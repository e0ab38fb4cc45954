"""What an initializer has set up lasts while its pool gets further programs, here and on peers."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from textwrap import dedent

import pytest

Run = Callable[..., list[str]]

pytestmark = pytest.mark.slow


@pytest.fixture(params=["local", "ring"])
def run(request: pytest.FixtureRequest, tmp_path: Path) -> Run:
    """Run a script in which `opened(initializer)` gives an executor with one worker."""
    on = "'local'"
    if request.param == "ring":
        on = "rr.LocalSwarm(peers=1, slots=1)"
    head = f"import ringreduce as rr\ndef opened(begin): return rr.Executor(1, on={on}, initializer=begin)\n"

    def lines_of(text: str, **variables: str) -> list[str]:
        (tmp_path / "main.py").write_text(head + dedent(text))
        command = ["env", *map("=".join, variables.items()), sys.executable, "main.py"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=90, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    return lines_of


def test_a_worker_keeps_what_the_script_has_not_changed(run: Run, tmp_path: Path) -> None:
    (tmp_path / "helper.py").write_text("RATE = 0\nMODEL = None\nLOADED = []\n")
    script = """
        import decimal, functools, logging, os, random, sys, warnings
        import helper

        FACTOR, MODEL, STATE, SEEN, count = 1, None, {}, [], 0
        LARGE = bytes(300_000)

        class Base:
            kinds = {}
            def __init_subclass__(cls):
                Base.kinds[cls.__name__] = cls

        class Holder(Base):
            model = None

        @functools.cache
        def token():
            return os.urandom(8)

        def begin():
            global MODEL, count, first_token
            print("begin")
            MODEL = helper.MODEL = Holder.model = token.model = "loaded"
            STATE["key"] = "filled"
            helper.LOADED.append(1)
            count, first_token = 0, token()
            random.seed(1)
            decimal.getcontext().prec = 7
            warnings.filterwarnings("ignore", "of the initializer")
            logging.getLogger("own").setLevel(5)

        def first(memory=[]):
            global count
            count += 1
            SEEN.append(count)
            memory.append(count)
            return random.random(), len(memory), len(LARGE)

        def second():
            models = {MODEL, helper.MODEL, Holder.model, token.model, Base.kinds["Holder"].model}
            setup = decimal.getcontext().prec, warnings.filters[0][1].pattern, logging.getLogger("own").level
            return models, STATE, helper.LOADED, token() == first_token, setup, SEEN, FACTOR, helper.RATE

        decimal.getcontext().prec = 9
        helper.MODEL = "of the script"
        logging.getLogger("own").setLevel(50)
        expected = random.Random(1)
        with opened(begin) as executor:
            print(executor.submit(first).result() == (expected.random(), 1, 300_000))
            print(*executor.submit(second).result())
            FACTOR = helper.RATE = 2
            MODEL = "ignored"
            sys.argv.append("more")
            print(executor.submit(first).result() == (expected.random(), 2, 300_000))
            print(*executor.submit(second).result()[-3:], executor.submit(lambda: MODEL).result())
            SEEN = []
            print(executor.submit(lambda: (SEEN, count)).result())
            for word in "ab":
                def again(word=word):
                    return word
                print(executor.submit(again).result(), executor.submit(lambda word=word: again()).result())
    """
    assert run(script) == [
        "begin",
        "True",
        "{'loaded'} {'key': 'filled'} [1] True (7, 'of the initializer', 5) [1] 1 0",
        "True",
        "[1, 2] 2 2 loaded",
        "([], 2)",
        "a a",
        "b b",
    ]


def test_globals_share_their_objects_and_only_a_new_process_runs_the_initializer_again(run: Run) -> None:
    script = """
        import atexit, os

        class Node:
            pass

        NODES = [Node(), Node()]
        START = NODES[1]
        STATE = {"round": 1}

        def begin():
            STATE["pid"] = os.getpid()
            atexit.register(print, "exit of round", STATE["round"])

        with opened(begin) as executor:
            first = executor.submit(lambda: len(NODES) and STATE["pid"]).result()
            print(executor.submit(lambda: (NODES.index(START), STATE["pid"])).result() == (1, first))
            STATE["round"] = 2
            state, pid = executor.submit(lambda: (STATE, os.getpid())).result()
            print(state == {"round": 2, "pid": pid}, pid != first)
    """
    assert sorted(run(script)) == ["True", "True True", "exit of round 1", "exit of round 2"]


def test_workers_have_the_hash_seed_that_the_script_was_started_with(run: Run) -> None:
    script = """
        import os
        os.environ["PYTHONHASHSEED"] = "1"
        with opened(None) as executor:
            print(set(executor.map(hash, ["word"] * 50)) == {hash("word")})
    """
    assert run(script, PYTHONHASHSEED="4711") == ["True"]
