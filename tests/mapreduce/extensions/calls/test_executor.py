"""An executor's calls give what they give in this process, and end one by one."""

from __future__ import annotations

import asyncio
import concurrent.futures as futures
import ctypes
import operator
import os
import subprocess
import sys
import textwrap
import threading
import time
from collections.abc import Iterator
from email.message import Message
from functools import partial
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import pytest
import ringreduce as rr

from mapreduce.extensions.calls.large_values import LargeValues
from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES
from mapreduce.extensions.calls.programs import Packer
from mapreduce.planned import Keep

LIMIT_S = 60


@pytest.fixture(scope="module")
def executor() -> Iterator[rr.Executor]:
    with rr.Executor(2, on="local") as executor:
        yield executor


def waiting_at(gate: Path) -> Any:
    """Return a function that returns its value, but for None only once `gate` exists."""
    path = str(gate)

    def wait(value: Any) -> Any:
        while value is None and not os.path.exists(path):
            time.sleep(0.01)
        return value

    return wait


def run_script(directory: Path, text: str) -> str:
    (directory / "main.py").write_text(f"import ringreduce as rr\n{textwrap.dedent(text)}")
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=directory, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "warning" not in done.stderr
    return done.stdout


@pytest.mark.slow
def test_many_calls_give_their_results_in_order(executor: rr.Executor) -> None:
    assert list(executor.map(pow, range(1000), [2] * 1000)) == [one**2 for one in range(1000)]
    assert list(executor.map(pow, [])) == []


@pytest.mark.slow
def test_arguments_and_closed_values_are_copied_at_submit(executor: rr.Executor) -> None:
    row, found = {"n": 0}, []
    for row["n"] in range(3):
        found += executor.submit(dict, row), executor.submit(lambda: dict(row))
    assert [one.result()["n"] for one in found] == [0, 0, 1, 1, 2, 2]


@pytest.mark.slow
def test_arguments_share_objects_but_calls_do_not(executor: rr.Executor) -> None:
    def grow(data: bytearray, holder: list[bytearray]) -> tuple[bool, int]:
        data.append(0)
        return holder[0] is data, len(data)

    large = bytearray(2 * LARGE_BYTES)
    assert set(executor.map(grow, [large] * 3, [[large]] * 3)) == {(True, len(large) + 1)}


@pytest.mark.slow
def test_an_exception_keeps_its_class_and_traceback_and_is_not_retried(
    executor: rr.Executor, tmp_path: Path
) -> None:
    class Picky(Exception):
        def __init__(self, code: int) -> None:
            super().__init__(f"code {code}")
            self.code = code

    def refuse(log: Path) -> None:
        with log.open("a") as file:
            file.write("ran ")
        raise Picky(7)

    with pytest.raises(Picky, match=r"^code 7$") as raised:
        executor.submit(refuse, tmp_path / "log").result()
    assert raised.value.code == 7
    assert "in refuse" in str(raised.value.__cause__)
    assert (tmp_path / "log").read_text() == "ran "


@pytest.mark.slow
def test_an_exception_keeps_the_fields_outside_its_dict(executor: rr.Executor) -> None:
    class Fatal(SystemExit):
        def __init__(self, why: str) -> None:
            super().__init__(f"fatal: {why}")

    class Missing(FileNotFoundError):
        def __init__(self, path: str) -> None:
            super().__init__(2, "no sample", path)

    class Absent(ImportError):
        def __init__(self, name: str) -> None:
            super().__init__(f"install {name}", name=name)

    class Slotted(Exception):
        __slots__ = ("row", "unset")

        def __init__(self, row: int | None = 0) -> None:
            super().__init__()
            self.row = row

    def arrived(make: Any) -> Any:
        def fail() -> None:
            raise make()

        return executor.submit(fail).exception()

    assert arrived(lambda: Fatal("full")).code == "fatal: full"
    missing = arrived(lambda: Missing("a"))
    assert (missing.errno, missing.filename, str(missing)) == (2, "a", str(Missing("a")))
    assert arrived(lambda: Absent("b")).name == "b"
    assert arrived(lambda: Slotted(None)).row is None
    group = arrived(lambda: ExceptionGroup("all", [Slotted(7), Missing("c")]))
    assert (group.exceptions[0].row, group.exceptions[1].filename) == (7, "c")
    with arrived(lambda: HTTPError("url", 404, "gone", Message(), None)) as response:
        assert response.code == 404
    assert "lock" in arrived(lambda: SystemExit(threading.Lock())).code


@pytest.mark.slow
def test_what_cannot_be_pickled_fails_only_its_call(executor: rr.Executor) -> None:
    found = executor.submit(str, threading.Lock()), executor.submit(threading.Lock), executor.submit(abs, -1)
    assert [type(one.exception()) for one in found] == [TypeError, rr.BadValue, type(None)]


@pytest.mark.slow
def test_a_file_for_reading_and_writing_does_not_travel(executor: rr.Executor, tmp_path: Path) -> None:
    with open(tmp_path / "log", "w+") as file:
        assert isinstance(executor.submit(print, "lost", file=file).exception(), TypeError)


@pytest.mark.slow
def test_a_function_that_workers_cannot_load_fails_no_later_call(tmp_path: Path) -> None:
    script = """
        class Fragile:
            def __reduce__(self):
                return int, ("x",)
        HELD = Fragile()
        with rr.Executor(1) as executor:
            print(type(executor.submit(lambda: HELD).exception()).__name__, executor.submit(int).result())
    """
    assert run_script(tmp_path, script) == "JobDefinitionError 0\n"


def test_a_view_that_would_arrive_as_something_else_is_refused(executor: rr.Executor) -> None:
    for view in (memoryview(bytes(8)).cast("d"), ctypes.c_int.from_buffer(bytearray(4))):
        assert "views other memory" in str(executor.submit(str, view).exception())


@pytest.mark.slow
def test_a_call_that_kills_its_process_fails_alone(executor: rr.Executor) -> None:
    def end_at(value: int) -> int:
        return os._exit(3) if value == 20 else value

    found = [executor.submit(end_at, value) for value in range(30)]
    with pytest.raises(rr.TaskFailed, match="exited with code 3"):
        found.pop(20).result()
    assert [one.result() for one in found] == [*range(20), *range(21, 30)]


@pytest.mark.slow
def test_a_slow_call_among_quick_ones_holds_back_no_other(executor: rr.Executor, tmp_path: Path) -> None:
    wait = waiting_at(tmp_path / "gate")
    list(executor.map(wait, range(50)))  # so that they are batched
    found = [executor.submit(wait, None if value == 20 else value) for value in range(60)]
    slow = found.pop(20)
    try:
        assert [one.result(LIMIT_S) for one in found] == [*range(20), *range(21, 60)]
        assert not slow.done()
    finally:
        (tmp_path / "gate").touch()
    assert slow.result() is None


@pytest.mark.slow
def test_what_a_call_prints_reaches_standard_output(
    executor: rr.Executor, capsys: pytest.CaptureFixture[str]
) -> None:
    executor.submit(print, "apple").result()
    executor.submit(os.system, "echo pear").result()
    assert capsys.readouterr() == ("apple\npear\n", "")


@pytest.mark.slow
def test_what_a_call_prints_need_not_be_text(
    executor: rr.Executor, capsysbinary: pytest.CaptureFixture[bytes]
) -> None:
    executor.submit(os.write, 1, b"caf\xe9 \xff\r\n").result()
    assert capsysbinary.readouterr().out == b"caf\xe9 \xff\r\n"


@pytest.mark.slow
def test_asyncio_awaits_a_call(executor: rr.Executor) -> None:
    async def main() -> int:
        return await asyncio.get_running_loop().run_in_executor(executor, partial(int, base=2), "11")

    assert asyncio.run(main()) == 3


@pytest.mark.slow
def test_a_waiting_call_is_cancelled_and_a_running_one_ended(tmp_path: Path) -> None:
    with rr.Executor(1, on="local") as executor:
        running = executor.submit(waiting_at(tmp_path / "never"), None)
        waiting = executor.submit((tmp_path / "ran").touch)
        assert waiting.cancel()
        executor.terminate_workers()
    with pytest.raises(futures.CancelledError):
        running.result()
    assert not (tmp_path / "ran").exists()
    with pytest.raises(RuntimeError, match="after shutdown"):
        executor.submit(int)


@pytest.mark.slow
def test_a_failed_initializer_breaks_the_executor() -> None:
    with rr.Executor(1, on="local", initializer=int, initargs=("x",)) as executor:
        error = executor.submit(int).exception()
        assert isinstance(error, futures.BrokenExecutor)
        assert isinstance(error.__cause__, ValueError)
        with pytest.raises(futures.BrokenExecutor):
            executor.submit(int)


@pytest.mark.slow
def test_equal_large_arguments_are_stored_once_and_removed_with_their_calls(tmp_path: Path) -> None:
    large = LargeValues(str(tmp_path))
    packer, words = Packer(large, None, ()), list(map(str, range(100_000)))
    calls = [packer.prepare((max, n, words, {"in": bytes(LARGE_BYTES), "n": n}), {})[1] for n in range(5)]
    files = large.side_files(value for call in calls for value in call.large)
    assert len(files) == 2
    assert max(call.size_bytes for call in calls) < 1000
    del calls
    large.sweep(also_recent=True)
    assert not any(map(os.path.exists, files.values()))
    large.close()


@pytest.mark.slow
def test_calls_see_the_globals_of_their_submission_and_of_the_initializer(tmp_path: Path) -> None:
    (tmp_path / "settings.py").write_text("RATE = 0\ndef rate(): return RATE\n")
    script = """
        import functools, settings
        LIMITS, MODEL = {"most": 0}, None
        def load():
            global MODEL
            MODEL = "loaded"
        def look(_):
            return f"{settings.rate()}{LIMITS['most']} {MODEL}"
        executor, found = rr.Executor(1, initializer=load), []
        for settings.RATE in 1, 2:
            for LIMITS["most"] in 3, 4:
                found.append(executor.submit(functools.partial(look, 0)))
        print(*(one.result() for one in found), sep=",")
        executor.submit(print, "before the end")
    """
    assert run_script(tmp_path, script) == "13 loaded,14 loaded,23 loaded,24 loaded\nbefore the end\n"


@pytest.mark.slow
def test_a_restarted_script_gets_its_finished_calls_back(tmp_path: Path) -> None:
    script = """
        import os, sys
        def work(value):
            with open("log", "a") as file:
                file.write(str(value))
            return {} // value
        with rr.Executor(1, keep="work") as executor:
            print([one.exception() or one.result() for one in [executor.submit(work, n) for n in {}]][1:])
    """
    assert run_script(tmp_path, script.format(6, (0, 1, 1))) == "[6, 6]\n"
    assert run_script(tmp_path, script.format(6, (0, 2, 1, 1))) == "[3, 6, 6]\n"
    assert run_script(tmp_path, script.format(8, (0, 1))) == "[8]\n"
    assert (tmp_path / "log").read_text() == "011" + "02" + "01"


@pytest.mark.slow
def test_a_kept_call_runs_again_when_a_file_that_it_names_has_changed(tmp_path: Path) -> None:
    def access(path: str) -> int:
        return int(ctypes.CDLL(None).access(path.encode(), os.R_OK))  # unseen by Python's hooks

    def results() -> list[int]:
        with rr.Executor(1, on="local", keep="access", keep_in=tmp_path / "kept") as executor:
            return [
                one.result() for one in map(executor.submit, (partial(access, path), lambda: access(path)))
            ]

    (tmp_path / "data").touch()
    path = str(tmp_path / "data")
    assert results() == [0, 0]
    os.remove(path)
    assert results() == [-1, -1]


@pytest.mark.slow
def test_on_peers_calls_share_a_large_argument_and_end_one_by_one(tmp_path: Path) -> None:
    script = """
        import os, pathlib, time
        from p2p.blocks import BLOB_MARK
        def work(value, table, gate):
            while value == 120 and not os.path.exists(gate):
                time.sleep(0.01)
            return os._exit(3) if value == 130 else value + len(table)
        table, gate = bytes(300_000), os.path.abspath("gate")
        ring = rr.LocalSwarm(peers=2, slots=1, data="peers")
        with rr.Executor(on=ring) as executor:
            list(executor.map(work, range(20), [table] * 20, [gate] * 20))
            print(len({blob.name for blob in pathlib.Path("peers").glob(f"*/segments/{BLOB_MARK}*")}))
            found = {value: executor.submit(work, value, table, gate) for value in range(100, 130)}
            slow = found.pop(120)
            print(all(one.result(60) == value + 300_000 for value, one in found.items()), slow.done())
            open(gate, "w").close()
            found = [executor.submit(work, value, table, gate) for value in (130, 131)]
            print(slow.result(), type(found[0].exception()).__name__, found[1].result())
        rr.Executor(on=ring).submit(lambda data: print("at exit", len(data)), table)
    """
    assert run_script(tmp_path, script) == "1\nTrue False\n300120 TaskFailed 300131\nat exit 300000\n"


@pytest.mark.slow
def test_one_worker_with_an_initializer_warns_on_peers(capsys: pytest.CaptureFixture[str]) -> None:
    with rr.LocalSwarm(peers=1, slots=2) as ring:
        rr.Executor(1, on=ring).shutdown()
        rr.Executor(1, on="local", initializer=int).shutdown()
        assert "initializer" not in capsys.readouterr().err
        rr.Executor(1, on=ring, initializer=int).shutdown()
    assert "warning: max_workers=1" in capsys.readouterr().err


@pytest.mark.slow
def test_a_change_between_two_calls_of_a_burst_is_seen(tmp_path: Path) -> None:
    script = """
        import decimal, types
        OPTIONS, BIG = {}, types.SimpleNamespace(data=bytes(1 << 20), k=1)
        def holder(k=1):
            def put(value):
                nonlocal k
                k = value
            return lambda: k, put
        get, put = holder()
        def look(options=OPTIONS):
            SEEN.append(1)
            return get(), look.k, len(options), BIG.k, decimal.getcontext().prec, len(SEEN)
        look.k, SEEN = 1, []
        changes = (
            lambda: put(2), lambda: setattr(look, "k", 2), lambda: OPTIONS.update(k=2),
            lambda: setattr(BIG, "k", 2), lambda: setattr(decimal.getcontext(), "prec", 2),
            lambda: globals().update(SEEN=[]),
        )
        with rr.Executor(1) as executor:
            found, expected = [executor.submit(look)], [(1, 1, 0, 1, 28, 1)]
            for change in changes:
                change()
                found.append(executor.submit(look))
                expected.append(look())
                SEEN.clear()
        assert [one.result() for one in found] == expected
    """
    run_script(tmp_path, script)


@pytest.mark.slow
def test_equal_calls_have_equal_keys_although_their_pickles_differ(tmp_path: Path) -> None:
    def key(value: Any) -> object:
        return Packer(large, Keep(name="kept"), ()).prepare((len, value), {})[1].pieces

    large = LargeValues(str(tmp_path))
    assert list({0, 8}) != list({8, 0})
    assert key({0, 8}) == key({8, 0}) != key({0, 9})
    assert key({1: 2}.keys()) != key({2: 2}.keys())
    large.close()


@pytest.mark.slow
def test_secrets_are_hidden_in_output_and_errors(capsys: pytest.CaptureFixture[str]) -> None:
    def tell() -> None:
        print(os.environ["KEY"])
        raise ValueError(os.environ["KEY"])

    with rr.Executor(1, on="local", env={"KEY": "dummy-value-1234567"}) as executor:
        error = executor.submit(tell).exception()
        assert "dummy" not in str(executor.submit(lambda: os.stat(os.environ["KEY"])).exception())
    assert error is not None
    assert "dummy" not in f"{error} {error.__cause__} {capsys.readouterr()}"


@pytest.mark.slow
def test_a_write_to_a_memory_map_is_not_lost_silently(executor: rr.Executor, tmp_path: Path) -> None:
    mapped = pytest.importorskip("numpy").memmap(tmp_path / "out", mode="w+", shape=4)
    assert executor.submit(len, mapped[::2]).result() == 2
    with pytest.raises(ValueError, match="read-only"):
        executor.submit(operator.setitem, mapped[::2], 0, 1).result()
