"""What a script has set reaches its workers, or refuses the job."""

import subprocess
import sys

import pytest

CONFIG = """
import os, uuid
MODE = {"name": "lax"}
RUN = uuid.uuid4(), os.getpid()
TABLE = {}
def mode(_): return MODE["name"]
def run(_): return RUN
def look_up(line): yield line, TABLE.setdefault(line, "unknown")
"""
SCRIPT = """
import csv, sqlite3, threading, config, ringreduce as rr
from mapreduce.packing.user_code.code_packing import pack

def refusal(function):
    try:
        pack(rr.Job(mapper=function))
    except rr.JobDefinitionError as error:
        return str(error)
"""


@pytest.fixture
def run(tmp_path):
    def run(source):
        (tmp_path / "config.py").write_text(CONFIG)
        (tmp_path / "main.py").write_text(SCRIPT + source)
        command = [sys.executable, "main.py"]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr

    return run


@pytest.mark.slow
def test_a_setting_that_stays_behind_refuses_only_the_jobs_whose_rows_it_may_change(run):
    run("""
config.MODE = {"name": "strict", "lock": threading.Lock()}
sqlite3.register_adapter(complex, str)
csv.field_size_limit(1 << 30)
assert "config.MODE was changed" in refusal(config.mode)
assert "calls sqlite3.register_adapter" in refusal(lambda _: sqlite3.connect(":memory:"))
assert not refusal(lambda line: csv.reader([line]))
""")


@pytest.mark.slow
def test_what_pythons_start_has_wrapped_refuses_nothing(run, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text("import time\nreal = time.time\ntime.time = lambda: real()")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    run("import time\nassert not refusal(lambda _: time.time())")


@pytest.mark.slow
def test_workers_get_a_value_that_differs_at_each_import_and_a_table_that_the_job_fills_too(run):
    run("""
assert rr.items([1]).map(config.run).collect() == [config.RUN]
config.TABLE["a"] = "known"
assert list(rr.Job(config.look_up).run(lines=["a"], workers=1)) == [("a", "known")]
""")
