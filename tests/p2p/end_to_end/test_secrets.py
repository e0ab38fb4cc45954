"""After jobs that fail with secrets, nothing that a ring or this machine stores or shows has them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

pytestmark = pytest.mark.slow

MARK = "madeup"
ESCAPE = "\x1b[2J"
CLIENT = {"API_KEY": "sk-madeup-0123456789", "SENT": "sent-madeup"}
QUOTING = f"""
import logging, os, sys, ringreduce as rr
KEY = os.environ.get("API_KEY", "")

def quoted(password):
    mark = "made" + "up"  # a traceback shows the source
    return " ".join([
        KEY,
        os.environ["SENT"],
        os.environ["OWN_TOKEN"],
        password,
        f"https://ann:login-{{mark}}@host.invalid/a",
        f"/v1?q=a&key=query-{{mark}}-1",
        {ESCAPE!r},
    ])

def fail(row):
    text = quoted(rr.task.params.get("password", ""))
    print(text, file=sys.stderr)
    logging.error(text)
    rr.task.status(text)
    raise ValueError(text)
"""
FILES = {
    "in.txt": "a\n",
    "job.py": f"{QUOTING}\njob = rr.Job(fail, max_attempts=1)",
    "dataset.py": f"""{QUOTING}
with rr.session(on=sys.argv[1] if sys.argv[1:] else None, env=["SENT"]):
    rr.items([1]).map(fail, max_attempts=2, divisible=True).collect()
""",
    "pool.py": f"""{QUOTING}
if __name__ == "__main__":
    with rr.Pool(1, on="ring", env=["SENT"]) as pool:
        pool.apply_async(fail, [1]).wait()
""",
    ".env": "FILE_TOKEN=file-madeup\n",
    "script.py": """import os, sys
print(sys.argv[1])
if os.path.exists(".env"):
    print(open(".env").read(), file=sys.stderr)
sys.exit(f"{sys.argv[1]} {os.environ['SENT']} /v1?token=query-made{'up'}")
""",
}


class Site:
    """A project, and a ring of two peers whose machines lack the client's variables."""

    def __init__(self, root: Path, stack: ExitStack) -> None:
        self.root = root
        self.project = root / "project"
        self._stack = stack
        self._variables = {name: text for name, text in os.environ.items() if "RINGREDUCE_" not in name} | {
            "XDG_STATE_HOME": str(root / "state"),
            "RINGREDUCE_KEYS": str(root / "keys"),
            "OWN_TOKEN": "own-madeup",
        }
        self.project.mkdir()
        for name, text in FILES.items():
            (self.project / name).write_text(text)
        peer = ["peer", "--listen=127.0.0.1:0", "--slots=1"]
        first = self._variables["RINGREDUCE_PEER"] = self.start("peer0", *peer, f"--data={root}/data0")
        self.start("peer1", *peer, f"--data={root}/data1", f"--join={first}")

    def start(self, name: str, *words: str) -> str:
        """Start a server, and return its address."""
        log = self._stack.enter_context((self.root / f"{name}.log").open("w"))
        command = [sys.executable, "-Pm", "p2p.cli", *words]
        options: dict[str, Any] = {"env": self._variables, "cwd": self.root, "text": True}
        server = self._stack.enter_context(
            subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, **options)
        )
        self._stack.callback(server.kill)
        assert server.stdout is not None
        return server.stdout.readline().split()[1]

    def python(self, *words: str, **variables: str) -> subprocess.CompletedProcess[str]:
        options: dict[str, Any] = {"env": self._variables | variables, "cwd": self.project, "timeout": 120}
        return subprocess.run(
            [sys.executable, *words],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            **options,
        )

    def ask(self, *words: str) -> str:
        """Run a command that knows none of the client's secrets."""
        done = self.python("-Pm", "p2p.cli", *words)
        return done.stdout + done.stderr


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(tmp_path, stack)


def test_secrets_of_six_kinds_reach_no_log_history_report_or_dashboard(site: Site) -> None:
    pytest.importorskip("uvicorn")
    cli = "-Pm", "p2p.cli"
    job = "job.py", "in.txt", "--param=password=pw-madeup-4711", "--env=SENT"
    key = CLIENT["API_KEY"]
    texts = {}
    for words in [
        (*cli, "run", *job, "--report=../embedded.html"),
        (*cli, "submit", *job, "--report=../ring.html"),
        ("dataset.py",),
        ("dataset.py", "ring"),
        ("pool.py",),
        (*cli, "each", "--env=SENT", f"echo {key}; echo {key} $SENT >&2; false # {{}}", "in.txt"),
        (*cli, "launch", "--env=SENT", "script.py", key),
    ]:
        done = site.python(*words, **CLIENT)
        assert "***" in done.stderr, done.stderr
        assert ESCAPE not in done.stderr or words == ("pool.py",)  # a call's output is the script's own
        assert done.stdout == (f"{key}\n" if {"each", "launch"} & set(words) else "")
        texts[" ".join(words)] = done.stderr

    sent = "--env=SENT", "--share=.", "--share=.env"
    detached = site.python(*cli, "python", "--detach", *sent, "script.py", key, **CLIENT)
    attached = site.python(*cli, "attach", detached.stdout.strip())
    assert attached.stdout == f"{key}\n", detached.stderr + attached.stderr
    assert "FILE_TOKEN=***" in attached.stderr
    texts["attach"] = attached.stderr

    texts["history"] = site.ask("history", "--jobs", "--format=json")
    texts["local history"] = site.ask("history", "--local", "--jobs", "--format=json")
    assert "***" in texts["history"]
    assert "***" in texts["local history"]
    url = urlsplit(site.start("dashboard", "dashboard", "--port=0"))

    def answer(path: str) -> str:
        with urlopen(f"http://{url.netloc}/{path}?{url.query}", timeout=60) as response:
            texts[path] = text = str(response.read().decode())
        return text

    for path in ("api/jobs", "api/history", "api/failures", "metrics"):
        answer(path)
    for row in json.loads(site.ask("jobs", "--format=json")):
        for path in ("api/status", "api/logs", "api/trace", "report"):
            answer(f"{path}/{row['id']}")
    assert any("***" in text for path, text in texts.items() if path.startswith("api/logs"))
    stored = [*site.root.glob("*.log"), *site.root.glob("*.html"), *(site.root / "state").rglob("*")]
    of_peers = list(site.root.glob("data*/history/**/*"))
    assert (len(list(site.root.glob("*.html"))), bool(of_peers)) == (2, True)
    stored += of_peers
    texts |= {str(path): path.read_text(errors="replace") for path in stored if path.is_file()}
    assert [name for name, text in texts.items() if MARK in text] == []
