"""A job's packages, variables, data files and time zone reach real peers, which have none of them."""

from __future__ import annotations

import json
import os
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.wheels import block, only_index, write_wheel

pytestmark = pytest.mark.slow
SECRET = "hunter2-of-the-database"


class Ring:
    """Two peers and a client, each with variables of its own."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.peers: list[subprocess.Popen[str]] = []
        self.addresses: list[str] = []
        kept = {name: text for name, text in os.environ.items() if not name.startswith("RINGREDUCE_")}
        self._common = kept | {"XDG_STATE_HOME": str(root / "state"), "RINGREDUCE_KEYS": str(root / "keys")}

    def start(self, prelude: str = "pass", **variables: str) -> None:
        words = ["peer", "--listen=127.0.0.1:0", "--slots=1", f"--data={self.root}/peer{len(self.peers)}"]
        command = [sys.executable, "-Pc", f"{prelude}; from p2p.cli import main; main()", *words]
        peer = subprocess.Popen(
            [*command, *(f"--join={one}" for one in self.addresses[:1])],
            env=self._common | {"TZ": "UTC0"} | variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self.peers.append(peer)
        assert peer.stdout is not None
        self.addresses.append(peer.stdout.readline().split()[1])
        while self.call("members", "--format=json").stdout.count('"alive"') < len(self.peers):
            assert peer.poll() is None

    def call(self, *words: str, code: int = 0, **variables: str) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [sys.executable, "-Pm", "p2p.cli", *words],
            env=self._common
            | only_index(self.root / "index")
            | {"RINGREDUCE_PEER": self.addresses[0]}
            | variables,
            cwd=self.root,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == code, done.stderr
        return done


@pytest.fixture(scope="module")
def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    ring = Ring(tmp_path_factory.mktemp("ring"))
    (ring.root / "in.txt").write_text("".join(f"{number}\n" for number in range(8)))
    for name in ("theirs", "ours"):
        (ring.root / name).mkdir()
        (ring.root / name / "tidy.py").write_text(f"WHOSE = {name!r}\n")
    try:
        for _ in range(2):
            ring.start(PYTHONPATH=str(ring.root / "theirs"), TZDIR=str(ring.root))
        yield ring
    finally:
        for peer in ring.peers:
            with peer:
                peer.kill()


def job(ring: Ring, name: str, head: str, value: str) -> tuple[str, ...]:
    source = (
        f"{head}\ndef mapper(line):\n    yield line, {value}\ndef reducer(k, values):\n    yield k, *values\n"
    )
    (ring.root / name).write_text(source)
    return name, "in.txt", "--split-size=4", "-r16"


def test_packages_that_no_peer_has_give_the_bytes_of_run_and_are_sent_once(ring: Ring) -> None:
    write_wheel(ring.root / "index", "only_here", "1.0", "below", "ringreduce")
    write_wheel(ring.root / "index", "below", "2.0")
    words = job(ring, "a.py", block("only-here", "ringreduce") + "import below", "below.SAYS")
    expected = ring.call("run", *words).stdout
    assert expected.count("2.0") == 8
    shutil.rmtree(ring.root / "index")
    first, second = ring.call("submit", *words), ring.call("submit", *words)
    assert first.stdout == second.stdout == expected
    assert ["sending the job's packages" in one.stderr for one in (first, second)] == [True, False]
    assert [len(list(ring.root.glob(f"peer{n}/environments/*"))) for n in range(2)] == [1, 1]
    assert "packages" not in ring.call("ls").stdout


@pytest.mark.skipif(not os.path.exists("/usr/share/zoneinfo/Asia/Tokyo"), reason="needs tzdata")
def test_variables_data_files_and_the_time_zone_travel_and_other_versions_are_named(ring: Ring) -> None:
    (ring.root / "words").mkdir()
    (ring.root / "words/__init__.py").write_text("")
    (ring.root / "words/list.txt").write_text("stop")
    head = "import os, time, tidy, words, importlib.resources as r\nA = os.environ['A']"
    value = "[A, os.environ['B'], time.localtime(0).tm_hour, (r.files(words) / 'list.txt').read_text()]"
    words = (*job(ring, "b.py", head, value), "--env", "A=1", "--env", "B")
    variables = {"B": "2", "TZ": "Asia/Tokyo", "PYTHONPATH": str(ring.root / "ours")}
    there = ring.call("submit", *words, **variables)
    assert there.stdout == ring.call("run", *words, **variables).stdout
    assert json.loads(there.stdout.splitlines()[0].split("\t")[1]) == ["1", "2", 9, "stop"]
    assert "tidy" not in there.stderr
    assert (
        ring.call("submit", *words, "--no-send-imports", **variables).stderr.count("has tidy with the") == 2
    )


@pytest.mark.parametrize("command", ["run", "submit"])
def test_a_value_that_a_job_prints_and_raises_is_shown_nowhere(ring: Ring, command: str) -> None:
    words = job(ring, "c.py", "import os", "print('key', os.environ['KEY']) or int(os.environ['KEY'])")
    failed = ring.call(command, *words, f"--env=KEY={SECRET}", "--report=report.html", code=1)
    shown = [failed.stderr, *(path.read_text() for path in ring.root.glob("report.html"))]
    if command == "submit":
        job_id = json.loads(ring.call("jobs", "--format=json").stdout)[0]["id"]
        shown += [ring.call(one, job_id).stdout for one in ("logs", "tasks", "status")]
    assert ("key ***" in "".join(shown), "'***'" in failed.stderr) == (True, True)
    assert "hunter2" not in "".join(shown)


def test_an_own_package_and_its_library_travel_without_a_block_and_an_edit_sends_little(ring: Ring) -> None:
    write_wheel(ring.root / "wheels", "rates", "1.0")
    shutil.unpack_archive(next((ring.root / "wheels").iterdir()), ring.root / "site-packages", "zip")
    (ring.root / "src/shop").mkdir(parents=True)
    (ring.root / "src/shop/__init__.py").write_text("")
    (ring.root / "src/shop/model").write_bytes(random.Random(0).randbytes(300_000))
    words = job(ring, "e.py", "from shop.prices import price", "price()")
    path = {"PYTHONPATH": f"{ring.root}/src:{ring.root}/site-packages", "PYTHONDONTWRITEBYTECODE": "1"}
    for factor, sent in [
        (2, r"rates, the job's own files, 29\d\.\d KiB"),
        (3, r"the job's own files, \d+ B"),
    ]:
        source = f"def price():\n    import rates\n    return rates.SAYS * {factor}\n"
        (ring.root / "src/shop/prices.py").write_text(source)
        done = ring.call("submit", *words, **path)
        assert done.stdout.count(f"\t{'1.0' * factor}\n") == 8
        assert re.search(f"sending {sent}", done.stderr), done.stderr
    (ring.root / "src/shop/prices.py").write_text("def price():\n    return 1 / 0\n")
    assert "src/shop/prices.py" in ring.call("submit", *words, code=1, **path).stderr


def test_peers_use_their_own_copy_only_if_told_so_where_the_submitters_does_not_import(ring: Ring) -> None:
    (ring.root / "bound").mkdir()
    (ring.root / "bound/tidy.py").write_text(
        "import os\nif 'HERE' not in os.environ: raise ImportError('libx')"
    )
    words = job(ring, "f.py", "import tidy", "tidy.WHOSE")
    variables = {"PYTHONPATH": str(ring.root / "bound"), "HERE": "1"}
    assert re.search("libx.*--no-send-imports", ring.call("submit", *words, code=2, **variables).stderr, re.S)
    assert ring.call("submit", *words, "--no-send-imports", **variables).stdout.count("theirs") == 8


def test_peers_of_another_python_or_without_wheels_are_left_out(ring: Ring) -> None:
    ring.start("import mapreduce.packing.user_code.versions as v; v.PYTHON = '3.99'")
    ring.start(
        "import mapreduce.packing.user_code.versions as v; v.own_platform = lambda: 'linux-s390x-glibc-2.28'"
    )
    machine = os.uname().machine
    write_wheel(ring.root / "index", "compiled", "1.0", tag=f"py3-none-linux_{machine}")
    done = ring.call("submit", *job(ring, "d.py", block("compiled") + "import compiled", "compiled.SAYS"))
    assert done.stdout.count("1.0") == 8
    assert "not to be had for linux-s390x" in done.stderr
    assert "runs Python 3.99" in done.stderr
    assert "  3.99" in ring.call("members").stdout
