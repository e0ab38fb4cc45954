"""Every worker may open as many files as the system allows, whichever limit its script began with."""

import resource
import subprocess
import sys

import pytest

PROGRAM = """
import os, resource
resource.setrlimit(resource.RLIMIT_NOFILE, (256, 1000))
os.environ["RINGREDUCE_ON"] = "local"
import ringreduce as rr

def limit(_):
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]

"""
SLOW = pytest.mark.slow


@pytest.mark.slow
@pytest.mark.skipif(0 < resource.getrlimit(resource.RLIMIT_NOFILE)[1] < 1000, reason="the hard limit is low")
@pytest.mark.parametrize(
    "limits",
    [
        "with rr.session(workers=1): found = rr.items([1]).map(limit).collect()",
        pytest.param(
            "with rr.session(workers=4): found = rr.items(range(99)).map(limit).collect()", marks=SLOW
        ),
        pytest.param("found = dict(rr.Job(lambda row: [(limit(row), 1)]).run(records=[1]))", marks=SLOW),
        pytest.param("with rr.Executor(2) as pool: found = list(pool.map(limit, range(9)))", marks=SLOW),
    ],
    ids=["early child", "template", "job", "pool"],
)
def test_a_worker_has_the_raised_limit(limits, tmp_path):
    command = [sys.executable, "-c", f"{PROGRAM}{limits}\nprint(*set(found))"]
    assert (
        subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout == "1000\n"
    )
