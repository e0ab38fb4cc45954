"""One pass through everything that needs a dependency or depends on Python's version.

`python -m tools.release` runs this against the built packages, on each Python and with the lowest versions.
"""

from __future__ import annotations

import json
import os
import pty
import subprocess
import sys
import zipfile
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from mapreduce import Job, Parquet, Warc, steps
from p2p import LocalSwarm
from tools.checks.dashboard.scene import dashboard_of
from tools.checks.engines.samples import sample_input

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    Path("in.txt").write_text("b a b\n")


def ringreduce(line: str) -> str:
    return subprocess.check_output([sys.executable, "-m", "p2p", *line.split()], text=True)


def test_a_new_job_imports_ringreduce_and_runs() -> None:
    assert "Connection:" in ringreduce("submit --help")
    ringreduce("new count")
    assert ringreduce("run count.py in.txt") == "a\t1\nb\t2\n"


def test_the_installation_adds_no_import_hook() -> None:
    assert [name for name in sys.modules if name.startswith("__editable___ringreduce")] == []


def test_a_pipeline_reads_a_url_and_writes_compressed_parts_and_a_report() -> None:
    with zipfile.ZipFile("in.zip", "w") as archive:
        archive.write("in.txt")
    ringreduce("run top_words zip://*.txt::in.zip -o out --compress zstd --report report.json")
    assert ringreduce("run wordcount out") == "1\t1\n2\t1\na\t1\nb\t1\n"
    assert len(json.loads(Path("report.json").read_text())["steps"]) == 2


def test_a_terminal_gets_a_progress_bar() -> None:
    Path("endless.py").write_text("import signal\ndef mapper(line):\n    signal.pause()\n")
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "p2p", "run", "endless.py", "in.txt", "--max-runtime", "60"]
    shown, bar = b"", b"\x1b["
    with (
        open(ours, "rb", buffering=0) as terminal,
        subprocess.Popen(command, stderr=theirs, env={**os.environ, "TERM": "xterm"}) as process,
    ):
        os.close(theirs)
        with suppress(OSError):  # the command has ended
            while not (bar in shown and b"map" in shown) and (more := terminal.read(4096)):
                shown += more
        process.terminate()
    assert bar in shown
    assert process.returncode == 130


def test_closures_and_their_classes_run_here_and_on_a_swarm() -> None:
    @dataclass
    class Weight:
        value: int

    weight = Weight(2)
    job = Job(lambda line: [(word, weight.value) for word in line.split()], lambda k, v: [(k, sum(v))])
    with job.run("in.txt") as result, LocalSwarm(peers=3) as swarm, swarm.submit(job, "in.txt") as handle:
        assert dict(handle.result()) == dict(result) == {"a": 2, "b": 4}


FIRST_DECODINGS = """
from __future__ import annotations
import sys, threading
from concurrent.futures import ThreadPoolExecutor
from msgspec import Struct, msgpack

def decode(data):
    start.wait()
    return {msgpack.Decoder(Message).decode(data) for _ in range(20)}

sys.setswitchinterval(1e-6)
start = threading.Barrier(4)
with ThreadPoolExecutor(4) as threads:
    for _ in range(300):
        class Row(Struct, frozen=True):
            names: tuple[str, ...]
        class Message(Struct, frozen=True):
            rows: tuple[Row, ...]
        message = Message((Row(("a",)),))
        assert list(threads.map(decode, [msgpack.encode(message)] * 4)) == [{message}] * 4
"""


def test_threads_may_meet_a_type_of_message_at_the_same_time() -> None:
    """A client's threads do, when they send packages. Before 0.23, msgspec then crashed the process."""
    subprocess.run([sys.executable, "-c", FIRST_DECODINGS], check=True)


def test_the_html_report_finds_its_assets() -> None:
    ringreduce("run wordcount in.txt --report report.html")
    assert "<script" in Path("report.html").read_text()


def test_the_dashboard_extra_serves_its_page_and_metrics() -> None:
    pytest.importorskip("uvicorn")
    with (
        LocalSwarm(peers=1) as swarm,
        dashboard_of(swarm.peers[0], "--keys", str(swarm.keys_directory)) as dashboard,
    ):
        assert [dashboard.get(path)[0] for path in ("/", "/metrics")] == [200, 200]


def test_the_arrow_extra_writes_and_aggregates_parquet() -> None:
    pytest.importorskip("pyarrow")
    ringreduce("run wordcount in.txt -o counts --out-format parquet")
    with steps.sum("value", by="key", reader=Parquet()).run("counts") as result:
        assert result.to_arrow().to_pydict() == {"key": ["a", "b"], "sum": [1, 2]}


def test_the_warc_extra_reads_a_crawl(tmp_path: Path) -> None:
    pytest.importorskip("warcio")
    with Job(lambda _: [("page", 1)], reader=Warc()).run(
        sample_input("crawl_summary", 1, tmp_path)
    ) as result:
        assert list(result) == [("page", 1)]
