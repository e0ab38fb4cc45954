"""Each advice about a cache is followed to the letter. The rows must be right, and the calls are counted."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.client.local_peers import LocalPeers

pytestmark = pytest.mark.slow

SERVICE = """
import json, os, threading
class Client:
    def __init__(self, api_key=None, model=None):
        self.lock = threading.Lock()
        self.model = model or os.getenv("MODEL", "mini")
    def ask(self, row):
        with open({calls!r}, "a") as calls:
            calls.write("x")
        return f"{{self.model}}:{{row}}"
"""
HEAD = "import os\nimport ringreduce as rr\nfrom service import Client\n"
ASKS = "def f(row): return Client().ask(row)\n"
ACTION = 'print(*rr.items(range(3)).map(f, cache="c").collect())\n'


class Project:
    """A user's folder and shell."""

    def __init__(self, folder: Path, variables: dict[str, str]) -> None:
        self.folder, self.variables = folder, variables
        self._calls = folder.parent / "calls"
        folder.mkdir()
        self.write("service.py", SERVICE.format(calls=str(self._calls)))

    def write(self, name: str, text: str) -> None:
        (self.folder / name).parent.mkdir(exist_ok=True)
        (self.folder / name).write_text(text)

    def replace(self, old: str, new: str) -> None:
        text = (self.folder / "label.py").read_text()
        assert old in text
        self.write("label.py", text.replace(old, new))

    def run(self, line: str = "python label.py", code: int = 0) -> tuple[str, int]:
        """Return what it has printed, and the number of its calls."""
        self._calls.write_text("")
        program, *words = shlex.split(line)
        command = [sys.executable, *(["-m", "p2p.cli"] if program == "ringreduce" else []), *words]
        done = subprocess.run(
            command,
            cwd=self.folder,
            env=self.variables,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        self.said = done.stderr
        assert done.returncode == code, done.stderr
        return done.stdout.strip(), len(self._calls.read_text())

    def advice(self, pattern: str) -> str:
        return re.findall(pattern, self.said)[-1]


def answers(model: str) -> str:
    return " ".join(f"{model}:{row}" for row in range(3))


@pytest.fixture(scope="module")
def peer(keys_directory: Path) -> Iterator[str]:
    with LocalPeers(options=["--keys", str(keys_directory), "--slots", "1"], quiet=True) as peers:
        peers.start(1)
        yield peers.peers[0].address


@pytest.fixture
def project(tmp_path: Path) -> Project:
    variables = {"PATH": "/usr/bin:/bin", "HOME": str(tmp_path)}
    return Project(tmp_path / "project", variables)


@pytest.fixture
def on_ring(project: Project, peer: str, keys_directory: Path) -> Iterator[Project]:
    project.variables |= {"RINGREDUCE_PEER": peer, "RINGREDUCE_KEYS": str(keys_directory)}
    yield project
    Project(project.folder.parent / "operator", project.variables).run(
        f"ringreduce kept --peer {peer} --remove c"
    )


def test_a_first_run_on_a_ring_that_forgets_a_variable_and_a_folder(on_ring: Project) -> None:
    reads = "def f(row):\n    path = f'data/{row}.txt'\n"
    on_ring.write(
        "label.py",
        f"{HEAD}{reads}    return Client().ask(open(path).read() if os.path.exists(path) else '')\n{ACTION}",
    )
    for row in range(3):
        on_ring.write(f"data/{row}.txt", str(row))
    on_ring.variables["MODEL"] = "large"
    assert on_ring.run("ringreduce python label.py", code=1)[1] == 3
    assert on_ring.run("ringreduce python label.py", code=1)[1] == 0
    command = on_ring.advice(r"run: .*?(ringreduce python .*)")
    assert on_ring.run(command) == (answers("large"), 3)
    assert on_ring.run(command) == (answers("large"), 0)
    assert "warning: cache" not in on_ring.said


def test_a_cache_moves_to_the_ring_and_back(on_ring: Project) -> None:
    on_ring.write("label.py", HEAD + ASKS + ACTION)
    on_ring.write("empty.py", HEAD + ASKS + ACTION.replace("3", "0"))
    on_ring.run()
    on_ring.run("ringreduce python empty.py")
    on_ring.run(on_ring.advice(r"copy them: (.*)"))
    assert on_ring.run("ringreduce python label.py") == (answers("mini"), 0)
    assert "project" not in on_ring.said
    on_ring.run("ringreduce kept --local --remove c")
    on_ring.run("python empty.py")
    on_ring.run(on_ring.advice(r"get a ring's with: (.*)"))
    assert on_ring.run() == (answers("mini"), 0)
    assert (
        "'mini:" in on_ring.run(f"ringreduce kept --peer {on_ring.variables['RINGREDUCE_PEER']} --show c")[0]
    )


def test_a_second_project_gets_the_results_of_its_own_files_and_cannot_remove_the_first_ones_results(
    on_ring: Project,
) -> None:
    second = Project(on_ring.folder.parent / "second", on_ring.variables)
    for project, model in ((on_ring, "first"), (second, "second")):
        project.write(
            "label.py",
            f"{HEAD}def f(row): return Client(model=open(f'data/{{row}}').read()).ask(row)\n{ACTION}",
        )
        for row in range(3):
            project.write(f"data/{row}", model)
        assert project.run("ringreduce python --share data label.py") == (answers(model), 3)
    second.run("ringreduce kept --remove c", code=2)
    assert on_ring.run("ringreduce python --share data label.py") == (answers("first"), 0)


def test_a_client_of_a_module_gets_its_variable_or_its_file(on_ring: Project) -> None:
    settings = "open('.env').read() if os.path.exists('.env') else None"
    on_ring.write("clients.py", f"{HEAD}client = Client(model={settings})")
    on_ring.write(
        "label.py", f"{HEAD}from clients import client\ndef f(row): return client.ask(row)\n{ACTION}"
    )
    on_ring.variables["MODEL"] = "large"
    assert on_ring.run("ringreduce python label.py", code=1)[1] == 0
    assert on_ring.run(f"ringreduce python {on_ring.advice('--env MODEL')} label.py") == (answers("large"), 3)
    del on_ring.variables["MODEL"]
    on_ring.write(".env", "filed")
    assert on_ring.run("ringreduce python label.py", code=1)[1] == 0
    assert on_ring.run(f"ringreduce python {on_ring.advice('--share .env')} label.py") == (
        answers("filed"),
        3,
    )


@pytest.mark.parametrize("form", ["module", "class"])
def test_a_client_that_was_moved_as_advised_does_not_hide_a_new_model(project: Project, form: str) -> None:
    client = "client = Client()\n" if form == "module" else "client = Client(); n = 1\n"
    project.write("label.py", f"{HEAD}{client}def f(row): return client.ask(row)\n{ACTION}")
    project.variables["API_KEY"] = "first"
    project.run(code=1)
    if form == "module":
        project.write("clients.py", project.advice(r"# clients.py, a new file:\n((?:.+\n)+)"))
        project.replace(client, project.advice(r"in place of line 4:\n(.+\n)"))
    else:
        example = project.advice(r"(?s)\n(class Ask:.*?ask\(row\)\n)")
        project.write("label.py", HEAD + example + ACTION.replace("(f,", "(Ask,"))
    assert project.run() == (answers("mini"), 3)
    project.variables["API_KEY"] = "second"
    assert project.run() == (answers("mini"), 0)
    assert "warning" not in project.said

    project.variables["MODEL"] = "large"
    assert project.run() == (answers("large"), 3)


def test_the_imports_and_the_initializer_of_workers_count(project: Project) -> None:
    project.write(
        "settings.py",
        "import os\nos.getenv('IMPORTED')\ndef start(): os.getenv('STARTED')\ndef same(row): return row",
    )
    action = f"with rr.session(initializer=settings.start):\n    {ACTION}"
    project.write(
        "label.py", f"{HEAD}import settings\ndef f(row): return Client().ask(settings.same(row))\n{action}"
    )
    project.run()
    project.variables |= {"IMPORTED": "1", "STARTED": "1"}
    assert project.run() == (answers("mini"), 3)
    assert "the variable `IMPORTED` has changed, the variable `STARTED` has changed;" in project.said


def test_an_edit_is_undone_or_accepted_and_a_cache_is_found_from_another_folder(project: Project) -> None:
    project.write("label.py", HEAD + ASKS + ACTION)
    project.run()
    project.write(
        "label.py",
        HEAD
        + ASKS.replace("(row)\n", "(int(row))\n")
        + ACTION.replace("*", "").replace("collect", "explain"),
    )
    option = re.findall(r'ignore_edits=".*?"', project.run()[0])[0]
    project.write(
        "label.py", HEAD + ASKS.replace("(row)\n", "(int(row))\n") + ACTION.replace('"c"', f'"c", {option}')
    )
    assert project.run() == (answers("mini"), 0)
    project.write(
        "label.py",
        HEAD + "os.chdir('..')\nrr.session(keep_in='project/.ringreduce').open()\n" + ASKS + ACTION,
    )
    assert project.run() == (answers("mini"), 0)


def test_rows_get_their_earlier_form(project: Project) -> None:
    action = (
        'print(*rr.read_csv("in.csv")MEND.map(lambda row: Client().ask(row["stars"]), cache="c").collect())'
    )
    project.write("label.py", HEAD + action.replace("MEND", ""))
    project.write("in.csv", "stars\n4\n5\n")
    project.run()
    project.write("in.csv", "stars,day\n4,1\n5,1\n4.5,1\n")
    whole = '.map(lambda row: {"stars": int(row["stars"]) if row["stars"] % 1 == 0 else row["stars"]})'
    project.write("label.py", HEAD + action.replace("MEND", f'.select("stars"){whole}'))
    assert project.run() == ("mini:4 mini:5 mini:4.5", 1)


def test_a_method_of_a_global_object_does_not_make_workers_run_the_script(project: Project) -> None:
    project.write(
        "model.py",
        "from service import Client\nclass Model:\n    def predict(self, row): return Client().ask(row)",
    )
    script = "import model\nopen('starts', 'a').write('x')\nm = model.Model()\nf = m.predict\n"
    project.write(
        "label.py", f"{HEAD}{script}names = {{1: 2}}\nrr.items([1]).map(names.get).count()\n{ACTION}"
    )
    assert project.run() == (answers("mini"), 3)
    assert (project.folder / "starts").read_text() == "x"
