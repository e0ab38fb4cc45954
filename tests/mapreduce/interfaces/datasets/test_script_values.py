"""Workers get what a plain loop would find in a cached function, through `globals()`, or after an import."""

import pickle
import subprocess
import sys
from functools import lru_cache
from pathlib import Path

import pytest

from mapreduce.packing.user_code.state.cache_contents import CacheContent
from tests.mapreduce.interfaces.datasets.test_dataset_processes import python

GETTERS = """
import dataclasses, functools, os, threading

@dataclasses.dataclass
class Settings:
    tax: float = 0.0
    def set_tax(self, tax): self.tax = tax

def note(name):
    with open("calls", "a") as file: print(name, file=file)

@functools.lru_cache
def assigned(): return Settings()
@functools.cache
def through_method(): return Settings()
@functools.lru_cache(1)
def of_region(name, *, year=0): return {"tax": 0}
class Shop:
    @staticmethod
    @functools.cache
    def rates(): return [0]
@functools.cache
def through_helper(): return Settings()
def configure(settings): settings.tax = 5
@functools.cache
def by_name(): return Settings()
@functools.cache
def copied(): return {"pid": os.getpid()}
@functools.cache
def client(): return {"lock": threading.Lock(), "pid": os.getpid()}
@functools.cache
def ask(prompt): note(prompt); return {"pid": os.getpid()}

def price(net):
    own = client()["pid"] == ask("hi")["pid"] == copied()["pid"] == os.getpid()
    net += through_helper().tax + by_name().tax
    return net, assigned().tax, through_method().tax, of_region("eu", year=1)["tax"], Shop.rates()[-1], own
"""
CHANGING = """
import ringreduce as rr
def main():
    assigned().tax = 1
    through_method().set_tax(2)
    region = of_region("eu", year=1)
    region["tax"] = 3
    Shop.rates().append(4)
    configure(through_helper())
    setattr(by_name(), "tax", 6)
    copy = copied()
    copy = dict(copy)
    copy["more"] = 1
    print(client() and ask("hi") and open("calls").read().split())
    print(rr.items([7]).map(price).collect(), open("calls").read().split())
main()
"""


@pytest.mark.parametrize("head", [GETTERS, "from conf import *"], ids=["in the script", "in a module"])
def test_a_cached_result_travels_only_if_the_script_has_changed_it_and_no_other_call_is_repeated(head):
    Path("conf.py").write_text(GETTERS)
    Path("main.py").write_text(head + CHANGING)
    assert python("main.py") == ["['hi']", "[(18, 1, 2, 3, 4, True)] ['hi', 'hi']"]


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["map(taxed, cache='c')", "map(taxed).keep('k')"])
def test_a_changed_cached_result_counts_for_reuse(verb):
    Path("conf.py").write_text(GETTERS + "def taxed(net): return net + assigned().tax")
    Path("main.py").write_text(
        "import sys, ringreduce as rr\nfrom conf import *\n"
        f"assigned().tax = int(sys.stdin.read())\nprint(rr.items([10]).{verb}.collect())"
    )
    assert [python("main.py", stdin=tax) for tax in "12"] == [["[11]"], ["[12]"]]


@pytest.mark.slow
def test_an_executor_sees_a_change_of_a_result_that_was_not_cached_at_its_first_call():
    Path("conf.py").write_text(GETTERS + "def taxed(): return assigned().tax")
    script = """
import ringreduce as rr, conf
with rr.Executor(1, on="local") as executor:
    for tax in (1, 2, 3):
        print(executor.submit(conf.taxed).result())
        conf.assigned().tax = tax
"""
    assert python("-c", script) == ["0.0", "1", "2"]


@pytest.mark.parametrize("typed", [False, True])
@pytest.mark.parametrize("maxsize", [None, 8])
def test_a_cache_is_filled_for_any_kind_of_call_and_its_function_stays_as_it_was(maxsize, typed):
    made = []

    @lru_cache(maxsize, typed)
    def given(*arguments, flag=False, **named):
        made.append(arguments)
        return [arguments, flag, named]

    calls = [((), {}), ((1,), {}), (((1, 2),), {}), ((1.5, "a"), {"flag": True, "b": 2}), ((), {"b": 3})]
    results = [given(*arguments, **named) for arguments, named in calls]
    fill, arguments = CacheContent(given).__reduce__()
    given.cache_clear()
    fill(*arguments)
    assert all(given(*call[0], **call[1]) is result for call, result in zip(calls, results, strict=True))
    assert (given(9), len(made)) == ([(9,), False, {}], len(calls) + 1)


def test_the_cache_of_a_class_cannot_travel():
    with pytest.raises(pickle.PicklingError):
        pickle.dumps(CacheContent(lru_cache(dict)))


BY_NAME = """
import sqlite3, threading, types, ringreduce as rr
DATABASE = types.SimpleNamespace(word='opensesame')
API_KEY, HEADERS = "sk-abc123def456ghi789", {"Authorization": "Bearer abc123def456ghi789x"}
LOCK, LARGE, SUFFIX, NAMED_TOKEN = threading.Lock(), bytes(17 << 20), "!", "zz123456789abcdefgh"
def clean_name(text): return text.title() + globals()["SUFFIX"]
def clean_key(text): return API_KEY
def clean(kind, text): return globals().get("clean_" + kind, str)(text)
def use(name):
    try: return len(globals()[name] or '')
    except Exception as error: return "was not sent" in str(error)
rows = rr.items([("name", "anna berg"), ("other", "x")])
print(rows.map(clean).collect())
names = rr.items(["API_KEY", "HEADERS", "LOCK", "LARGE", "clean_key", "rows", "DATABASE", "NAMED_TOKEN"])
print(names.map(lambda name: name if NAMED_TOKEN else "").map(use).collect())
def lazy(n):
    if "db" not in globals(): globals()["db"] = sqlite3.connect(":memory:")
    return globals()["db"].execute("select ?", [n]).fetchone()[0]
def by_constant(n): return globals().get("DATABASE").word
print(lazy(1), rr.items([2]).map(lazy).collect(), rr.items([1]).map(by_constant).collect())
"""


def test_globals_finds_what_can_travel_and_fails_for_secrets_and_the_rest():
    Path("main.py").write_text(BY_NAME)
    assert python("main.py") == ["['Anna Berg!', 'x']", str([True] * 7 + [19]), "1 [2] ['opensesame']"]


DRAWING = """
import os, tempfile, threading, time, types
OUT, SCRATCH = tempfile.mkdtemp(), tempfile.mkdtemp()
BEGAN = types.SimpleNamespace(at=time.time_ns())
CLIENT = types.SimpleNamespace(lock=threading.Lock(), pid=os.getpid())
LOG = tempfile.NamedTemporaryFile()
def save(n):
    open(os.path.join(OUT, str(n)), "w").close()
    return BEGAN.at, CLIENT.pid == os.getpid(), SCRATCH
def log(n): return LOG.name
"""


def test_what_each_import_makes_anew_is_the_scripts_unless_it_is_a_client_or_scratch_space(monkeypatch):
    monkeypatch.setenv("TMPDIR", str(Path.cwd()))
    Path("work.py").write_text(DRAWING)
    script = """
import atexit, os, shutil, work, ringreduce as rr
atexit.register(shutil.rmtree, work.SCRATCH)
(began, has_own_client, scratch), = rr.items([0]).map(work.save).collect()
print(os.listdir(work.OUT), began == work.BEGAN.at, has_own_client, scratch in vars(work).values())
try: print(rr.items([0]).map(work.log).collect() == [work.LOG.name])
except rr.JobDefinitionError as error: print(str(error).split()[0])
"""
    assert python("-c", script) == ["['0'] True True False", "work.LOG"]


@pytest.mark.parametrize(("line", "is_refused"), [("assert n", True), ("__debug__", True), ("pass", False)])
def test_python_o_fails_only_for_a_module_that_it_changes(line, is_refused):
    Path("work.py").write_text(f"def check(n):\n    {line}\n    return n")
    script = "import work, ringreduce as rr; print(rr.items([0]).map(work.check).collect())"
    done = subprocess.run([sys.executable, "-O", "-c", script], capture_output=True, text=True, check=False)
    assert ("set PYTHONOPTIMIZE" in done.stderr, done.stdout) == (is_refused, "" if is_refused else "[0]\n")
