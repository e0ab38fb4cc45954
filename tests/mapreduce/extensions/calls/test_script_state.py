"""What a script has set up holds for its calls, or the user is told."""

import operator
import subprocess
import sys

import pytest
import ringreduce as rr


@pytest.fixture
def run(tmp_path):
    def run(source, *arguments, exit_code=0):
        (tmp_path / "main.py").write_text(f"import sys, ringreduce as rr{source}")
        command = [sys.executable, "main.py", *arguments]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == exit_code, done.stderr
        return done.stderr

    return run


@pytest.mark.slow
def test_a_file_that_the_initializer_is_given_counts_for_every_kept_call_and_is_named(run, tmp_path):
    source = """
def load(path):
    global MODEL
    MODEL = open(path).read()
with rr.Executor(1, keep="model", initializer=load, initargs=["model.txt"]) as pool:
    assert list(pool.map(lambda _: MODEL, range(3))) == [sys.argv[1]] * 3
"""
    for text in ("old", "newer"):
        (tmp_path / "model.txt").write_text(text)
        said = run(source, text)
    assert "model.txt" in said
    assert "model: reused 3 of 3 calls\n" in run(source, "newer")


@pytest.mark.slow
def test_a_kept_executor_says_once_why_it_reuses_nothing(run):
    source = """
RATE = int(sys.argv[1])
with rr.Executor(1, keep="rates") as pool:
    list(pool.map(lambda x: x * RATE, range(3)))
"""
    assert run(source, "1") == "rates: reused 0 of 3 calls\n"
    assert run(source, "2") == "rates: reused 0 of 3 calls; not reused: `RATE` has changed\n"


@pytest.mark.slow
def test_a_subclass_is_registered_once(run):
    run("""
BY_KIND, TOTAL = {}, 0
class Step:
    names, count, kind = [], 0, "any"
    def __init_subclass__(cls):
        global TOTAL
        Step.names.append(cls.__name__), BY_KIND.setdefault(cls.kind, []).append(cls.__name__)
        Step.count += 1
        TOTAL += 1
class Clean(Step): kind = "text"
class Sort(Step): pass
def look(_): return Step.names, Step.count, BY_KIND, TOTAL, Clean.kind, Sort.kind
with rr.Executor(1) as pool:
    assert pool.submit(look, 0).result() == look(0)
assert rr.items([0]).map(look).collect() == [look(0)]
""")


@pytest.mark.slow
def test_a_write_to_a_plain_view_of_a_memory_map_is_not_lost_silently(tmp_path):
    numpy = pytest.importorskip("numpy")
    mapped = numpy.memmap(tmp_path / "out", mode="w+", shape=4)
    with rr.Executor(1, on="local") as pool:
        pool.submit(operator.setitem, numpy.array(mapped)[:2], 0, 1).result()
        with pytest.raises(ValueError, match="read-only"):
            pool.submit(operator.setitem, numpy.asarray(mapped)[:2], 0, 1).result()


@pytest.mark.slow
def test_a_write_to_a_global_in_shared_memory_is_not_lost_silently(run, tmp_path):
    pytest.importorskip("numpy")
    (tmp_path / "lib.py").write_text("import mmap, numpy\nOUT = numpy.frombuffer(mmap.mmap(-1, 8))")
    said = run(
        """
import lib, mmap, multiprocessing as mp, numpy as np
SHARED = [
    np.frombuffer(mp.RawArray("d", 2)),
    np.ctypeslib.as_array(mp.Array("d", 4).get_obj())[::2],
    np.ndarray(2, "M8[s]", buffer=memoryview(mmap.mmap(-1, 16))),
    np.memmap("file", mode="w+", shape=2),
]
OWN = [np.zeros(2), np.frombuffer(bytearray(16)), np.memmap("file", mode="c")]
def fill(is_own, index):
    (OWN if is_own else SHARED)[index][0] = 1
with rr.Executor(1) as pool:
    assert pool.submit(lambda: list(map(len, SHARED))).result() == [2] * 4
    assert all("read-only" in str(pool.submit(fill, False, index).exception()) for index in range(4))
    assert not any(pool.submit(fill, True, index).exception() for index in range(3))
    print("so far", file=sys.stderr)
    pool.submit(lambda: lib.OUT.fill(1)).result()
""",
        exit_code=1,
    )
    assert said.startswith("so far\nwarning: workers make their own copy of a module's array")


@pytest.mark.slow
@pytest.mark.parametrize("call", ["lambda: poke(OUT)", "poke, OUT"])
def test_a_write_that_ignores_the_read_only_flag_fails_the_pool(run, call):
    pytest.importorskip("numpy")
    assert "write to an array in shared memory is lost" in run(
        f"""
import ctypes, mmap, numpy
OUT = numpy.frombuffer(mmap.mmap(-1, 8))
def poke(array): ctypes.memset(array.ctypes.data, 1, 1)
with rr.Executor(1) as pool:
    pool.submit({call}).result()
""",
        exit_code=1,
    )


@pytest.mark.slow
def test_a_block_of_shared_memory_outlives_the_workers(run):
    assert not run("""
from multiprocessing.shared_memory import ShareableList
SHARED = ShareableList([0])
with rr.Executor(1) as pool:
    pool.submit(ShareableList.__setitem__, SHARED, 0, 1).result()
assert SHARED[0] == 1
SHARED.shm.unlink()
""")


@pytest.mark.slow
def test_a_reducer_of_copyreg_applies_to_results(run):
    run("""
import copyreg
class Point: pass
copyreg.pickle(Point, lambda _: (Point, ()))
def make():
    point = Point()
    point.scratch = 1
    return point
with rr.Executor(1) as pool:
    assert not vars(pool.submit(make).result())
""")


@pytest.mark.parametrize("large", ["bytearray(1 << 20)", "[0] * 300_000", "dict.fromkeys(range(100_000), 0)"])
@pytest.mark.slow
def test_a_change_inside_a_large_global_reaches_the_next_call(run, large):
    assert not run(f"""
BIG, found = {large}, []
with rr.Executor(1) as pool:
    for number in range(4):
        BIG[99_999] = number
        found.append(pool.submit(lambda: BIG[99_999]))
assert [one.result() for one in found] == [0, 1, 2, 3]
""")


@pytest.mark.slow
@pytest.mark.parametrize("value", [0, 1])
def test_a_change_that_a_long_burst_may_have_missed_fails_the_pool(run, value):
    said = run(
        f"""
from mapreduce.extensions.calls import programs
programs.COMPARING_S, programs.PACKING_SHARE = 0.0, 1e-6
BIG = bytearray(1 << 20)
with rr.Executor(1) as pool:
    for number in (0, 0, {value}):
        BIG[0] = number
        pool.submit(lambda: BIG[0])
""",
        exit_code=value,
    )
    assert ("warning: a global above 256 KiB has changed" in said) if value else not said


@pytest.mark.slow
def test_joblib_fills_a_memory_map_from_a_large_global(run):
    pytest.importorskip("numpy")
    pytest.importorskip("joblib")
    assert not run("""
import joblib, numpy as np
TABLE, out = np.arange(100_000), np.memmap("out", mode="w+", shape=3)
def fill(out, index): out[index] = TABLE[index + 1]
rr.register_joblib()
joblib.Parallel(2, backend="ringreduce")(joblib.delayed(fill)(out, index) for index in range(3))
assert list(out) == [1, 2, 3]
""")
