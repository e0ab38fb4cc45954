"""`ringreduce launch`: a script that runs on peers, and starts again when its life ends."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from p2p.client.local_peers import LocalPeers
from p2p.extensions.each_and_launch.cli.launch import _warn_of_pools
from tests.p2p.conftest import Run

HEAD = """
import os, random, signal, sys, time
import ringreduce as rr

def noted(text):
    with open(os.environ["NOTES"], "a") as file:
        print(text, file=file)
    return open(os.environ["NOTES"]).read().split().count(str(text))
"""


@pytest.fixture(scope="module")
def peer(keys_directory: Path) -> Iterator[str]:
    """One peer with one slot, which the script must leave to its jobs."""
    with LocalPeers(options=["--keys", str(keys_directory), "--slots", "1"], quiet=True) as peers:
        peers.start(1)
        yield peers.peers[0].address


@pytest.fixture
def command(ringreduce: Run, peer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)
    Path("notes").touch()
    return lambda *words: ringreduce(*words, RINGREDUCE_PEER=peer, NOTES=str(tmp_path / "notes"))


@pytest.mark.slow
def test_modules_and_inputs_travel_and_output_files_and_exit_code_return(command: Run) -> None:
    for name, text in {
        "bin/helper.py": "def double(line): return 2 * line",
        "data/a": "x\n",
        "changed": "1",
        "bin/my-script.py": HEAD
        + """
if __name__ == "__main__":
    from helper import double
    rr.read(sys.argv[1]).map(double).write("doubled")
    open("changed", "a").write("2")
    print(sys.argv[1:])
    glob = "forgotten/*.csv"
    print("oh", file=sys.stderr)
    sys.exit(7)
""",
    }.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(text)
    Path("forgotten").mkdir()
    begun = command("launch", "--detach", "--input", "changed", "bin/my-script.py", "data", "-o", ".")
    assert "the script names ., NOTES, forgotten, which" in begun.stderr
    job = begun.stdout.strip()
    done = command("attach", job, "-o", "out", "-q")
    assert (done.returncode, done.stdout, done.stderr.splitlines()[-1]) == (7, "['data', '-o', '.']\n", "oh")
    assert "SCRIPT_FAILED" in command("jobs").stdout
    assert "exit code 7" in command("status", job).stdout
    assert sorted(os.listdir("out")) == ["_SUCCESS", "changed", "doubled"]
    assert "".join(map(Path.read_text, sorted(Path("out/doubled").glob("part-*")))) == "xx\n"
    assert (Path("out/changed").read_text(), Path("changed").read_text()) == ("12", "1")


@pytest.mark.slow
def test_a_changed_input_returns_private_only_if_it_was(command: Run) -> None:
    Path("shared").touch(0o644)
    Path("secret").touch(0o600)
    Path("script.py").write_text("import sys\nfor name in sys.argv[1:]: open(name, 'a').write('more')")
    command("launch", "-o", "out", "script.py", "shared", "secret")
    for name in ("shared", "secret"):
        assert Path("out", name).stat().st_mode == Path(name).stat().st_mode


@pytest.mark.slow
def test_a_second_life_reuses_its_own_actions_and_no_others(command: Run) -> None:
    Path("script.py").write_text(
        HEAD
        + """
life = noted("life")
print("begun")
def draw(_):
    if _ == "unsure":
        os.system(":")
    return random.SystemRandom().random()
kept = rr.items([0]).map(draw).keep()
draws = [*kept, *kept, *rr.items([0]).map(draw), *rr.items([0]).map(draw), *rr.items(["unsure"]).map(draw)]
noted(",".join(map(str, draws)))
factor = 1
scaled = rr.items([1]).map(lambda one: one * factor).keep()
scaled.group_by(str).collect()
factor = 5
print(rr.items([0]).map(lambda _: life).collect(), scaled.collect())
if life == 1:
    os.kill(os.getpid(), signal.SIGKILL)
"""
    )
    done = command("launch", "-q", "--env", "NOTES", "script.py")
    assert (done.returncode, done.stdout) == (0, "begun\n[2] [1]\n")
    assert "reused" not in done.stderr
    first, second = (line.split(",") for line in Path("notes").read_text().split()[1::2])
    assert first[:4] == second[:4]
    assert len({*first, *second}) == 5  # a task that starts a program is a doubt
    assert command("kept", "--format", "json").stdout == "[]\n"


@pytest.mark.slow
def test_a_second_life_reuses_an_action_only_while_the_files_of_its_tasks_are_there(command: Run) -> None:
    Path("script.py").write_text(
        HEAD
        + """
import tempfile
life, start = noted("life"), os.environ["NOTES"] + "-"
def write(name, mode):
    with tempfile.NamedTemporaryFile(), open(start + name, mode) as file:
        file.write("x")
    if name == "lost":  # as if the next life had cleared its folder meanwhile
        import ctypes
        ctypes.CDLL(None).unlink(os.fsencode(file.name))
    return time.time()
for name, mode in ("log", "a"), ("stays", "w"), ("lost", "w"), ("cleared", "w"), ("emptied", "a"):
    if name in ("cleared", "emptied"):
        open(start + name, "w").close()
    began = time.time()
    print(name, rr.items([0]).map(lambda _: write(name, mode)).collect()[0] > began)
if life == 1:
    os.kill(os.getpid(), signal.SIGKILL)
"""
    )
    done = command("launch", "-q", "--env", "NOTES", "script.py")
    assert done.stdout == "log False\nstays False\nlost True\ncleared True\nemptied True\n", done.stderr
    assert [Path(f"notes-{name}").read_text() for name in ("log", "cleared", "emptied")] == ["x"] * 3


@pytest.mark.slow
@pytest.mark.parametrize("detaches", [False, True])
def test_the_jobs_of_a_failed_launch_are_ended(command: Run, detaches: bool) -> None:
    def states() -> set[str]:
        return {row["state"] for row in json.loads(command("jobs", "--format", "json").stdout)}

    Path("script.py").write_text(HEAD + "rr.items([0]).map(lambda _: time.sleep(60)).collect()")
    done = command("launch", "-q", "--max-runtime", "4", *["--detach"] * detaches, "script.py")
    while detaches and "FAILED" not in command("status", done.stdout.strip()).stdout:
        time.sleep(0.05)
    assert command("cancel", done.stdout.strip()).returncode == 0 if detaches else done.returncode
    assert "RUNNING" not in states()


@pytest.mark.slow
def test_unsent_files_are_told_that_modules_patterns_and_deeper_paths_name(command: Run) -> None:
    files = dict.fromkeys(["config.json", "a.csv", "log_a.txt", "data/train.csv", "data/exclude.txt"], "")
    files["settings.py"] = "NAMES = 'config.json', 'NOTES'"
    files["script.py"] = "import settings\n'*.csv', f'log_{1}.txt', 'data/exclude.txt', 'data/*.csv', '*.py'"
    Path("data").mkdir()
    for name, text in files.items():
        Path(name).write_text(text)
    begun = command("launch", "--detach", "script.py", "data/train.csv")
    assert "names NOTES, a.csv, config.json, data/exclude.txt, log_a.txt, which" in begun.stderr


@pytest.mark.slow
def test_cancel_ends_the_script_and_its_jobs(command: Run) -> None:
    def until(holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 30
        while not holds():
            assert time.monotonic() < deadline
            time.sleep(0.05)

    Path("script.py").write_text(
        HEAD + "noted(os.getpid())\nrr.items([0]).map(lambda _: (noted('task'), time.sleep(60))).collect()"
    )
    job = command("launch", "--detach", "--env", "NOTES", "script.py").stdout.strip()
    until(lambda: "task" in Path("notes").read_text())
    assert command("cancel", job).returncode == 0
    assert "RUNNING" not in {row["state"] for row in json.loads(command("jobs", "--format", "json").stdout)}
    until(lambda: not Path("/proc", Path("notes").read_text().split()[0], "cwd").exists())


@pytest.mark.slow
def test_a_script_finds_its_project_and_what_its_arguments_name(command: Run) -> None:
    save = "import pathlib\ndef save(): pathlib.Path(__file__).with_suffix('.bin').write_text('m')\n"
    script = """
import glob, os, pathlib, sys
sys.path.insert(0, str(pathlib.Path(__file__).parent.parent / "src"))
import beside, project.model
beside.save(), project.model.save()
print(*sorted(glob.glob("**/*.txt", recursive=True)))
assert [os.stat(path).st_mtime for path in ("a.txt", "f", "f/g", "f/g/h")] == [0, 1, 2, 3]
assert open(sys.argv[1]).read() == "mine"  # the command has a module of this name
open(sys.argv[-1], "w").close()
os.symlink("results", "latest")
try:
    sys.stdin.read()
except OSError:
    print("no input")
"""
    files = {"bin/run.py": script, "restart.py": "mine", "bin/beside.py": save, "src/project/model.py": save}
    files |= dict.fromkeys(["a.txt", "b.txt", "c.txt", "d/e.txt", "results/old.dat", "f/g/h"], "")
    for name, text in (files | {"src/project/__init__.py": ""}).items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    for time_s, name in enumerate(["a.txt", "f", "f/g", "f/g/h"]):
        os.utime(name, (time_s, time_s))
    arguments = ["restart.py", "f", "data=a.txt,b.txt", "-ic.txt", "d/*.txt", "*", "results/new"]
    done = command("launch", "-q", "-o", "out", "bin/run.py", *arguments)
    assert (done.returncode, done.stdout) == (0, "a.txt b.txt c.txt d/e.txt\nno input\n"), done.stderr
    assert "links to folders do not arrive, such as latest" in done.stderr
    arrived = sorted(str(path.relative_to("out")) for path in Path("out").rglob("*") if path.is_file())
    assert arrived == ["_SUCCESS", "bin/beside.bin", "results/new", "src/project/model.bin"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("os.path.exists('stop.txt')", "--input stop.txt"),
        ("os.path.exists('rules/' + 'a')", "--input rules"),
        ("os.system(' '.join(['cat', 'stop.txt']))", "--input stop.txt"),
        ("os.getenv('STAGE')", "--env STAGE"),
        ("print('stop.txt', 'STAGE')", ""),
        ("os.makedirs('rules/new', exist_ok=True)", ""),
    ],
)
def test_a_script_fails_if_it_misses_what_it_names(
    command: Run, monkeypatch: pytest.MonkeyPatch, line: str, remedy: str
) -> None:
    Path("rules").mkdir()
    for name in ("stop.txt", "rules/a"):
        Path(name).touch()
    monkeypatch.setenv("STAGE", "final")
    Path("script.py").write_text(f"import os\ntry: {line}\nexcept Exception: pass")
    done = command("launch", "script.py")
    assert (done.returncode, f"was not sent; add {remedy}" in done.stderr) == (bool(remedy), bool(remedy))


@pytest.mark.slow
def test_links_among_inputs_stay_and_deep_patterns_and_files_above_the_directory_are_told(
    command: Run,
) -> None:
    for name in ("data/monday/rows", "raw/2024/a.csv", "raw/2024/b.tsv"):
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).touch()
    Path("data/latest").symlink_to("monday")
    source = "from pathlib import Path\nPath().rglob('*.csv'), '**/*.tsv'\nPath('../../../../score').touch()"
    Path("script.py").write_text(f"{source}\nprint(Path('data/latest').readlink())")
    done = command("launch", "script.py", "data")
    told = done.stderr
    assert done.returncode == 1
    assert (done.stdout, "links arrive" in told) == ("monday\n", False)
    assert "names raw/2024/a.csv, raw/2024/b.tsv, which" in told
    assert "../../../../score is lost: it is above the working directory" in told


@pytest.mark.slow
def test_actions_are_counted_on_when_the_script_replaces_its_process(command: Run) -> None:
    source = (
        "import os, sys, ringreduce as rr\n"
        "print(rr.items([0]).map(lambda _: os.urandom(8).hex()).collect(), flush=True)\n"
        "if len(sys.argv) == 1:\n"
        "    os.execv(sys.executable, [sys.executable, *sys.argv, 'again'])"
    )
    Path("script.py").write_text(source)
    assert len(set(command("launch", "script.py").stdout.split())) == 2


@pytest.mark.slow
def test_files_are_fetched_while_the_script_runs_and_after_cancel(command: Run) -> None:
    source = """
from pathlib import Path
log = open("log", "w", buffering=1)
for epoch in "12":
    Path("model").write_text(epoch)
    print(epoch, file=log)
    open(os.environ["NOTES"] + epoch, "w").close()
    open(os.environ["NOTES"] + "go").read()
"""
    Path("script.py").write_text(HEAD + source)
    for name in ("notes1", "notes2", "notesgo"):
        os.mkfifo(name)
    job = command("launch", "--detach", "--env", "NOTES", "script.py").stdout.strip()
    Path("notes1").read_text()
    running = command("result", job, "-o", "out")
    assert (running.returncode, sorted(os.listdir("out"))) == (4, ["_PARTIAL", "log", "model"])
    assert "still writing log" in running.stderr
    Path("notesgo").write_text("")
    Path("notes2").read_text()
    command("cancel", job)
    assert command("attach", job, "-o", "out").returncode == 1
    assert (Path("out/model").read_text(), Path("out/log").read_text()) == ("2", "1\n2\n")


@pytest.mark.slow
def test_a_restarted_script_finds_its_shared_paths_and_no_others(command: Run) -> None:
    source = """
from pathlib import Path
if noted("life") == 1:
    Path("state/model").write_text("saved")
    log = open("state/log", "w")
    Path("scratch").write_text("lost")
    open(os.environ["NOTES"] + "1", "w").close()
    open(os.environ["NOTES"] + "go").read()
    Path("state/model").open("w"), os.kill(os.getpid(), signal.SIGKILL)
print(*sorted(map(str, Path().rglob("*"))), os.environ["RINGREDUCE_SHARE"])
"""
    Path("script.py").write_text(HEAD + source)
    Path("state").mkdir()
    Path("state/seed").touch()
    for name in ("notes1", "notesgo"):
        os.mkfifo(name)
    job = command("launch", "--detach", "--env", "NOTES", "--share", "state", "script.py").stdout.strip()
    Path("notes1").read_text()
    command("result", job, "-o", "out")  # has the files saved now
    Path("notesgo").write_text("")
    done = command("attach", job, "-o", "out", "-q")
    assert "lost the unclosed changes of state/log" in done.stderr
    assert done.stdout == "script.py state state/model state/seed state\n"
    assert sorted(os.listdir("out")) == ["_SUCCESS", "state"]
    assert Path("out/state/model").read_text() == "saved"


@pytest.mark.slow
def test_a_launch_takes_the_configured_project_and_says_what_it_does_not_do(command: Run) -> None:
    source = """
from multiprocessing import Pool
from pathlib import Path
with Pool(1) as pool:
    print(*sorted(map(str, Path().rglob("*"))), *pool.map(abs, [-1]))
"""
    Path("script.py").write_text(source)
    Path("ringreduce.toml").write_text('share = ["."]\nreadonly = ["data"]')
    for folder in ("data", "empty"):
        Path(folder).mkdir()
    for name in (".env", "data/a", "data/.key"):
        Path(name).write_text("x")
    done = command("launch", "-q", "script.py")
    assert done.stdout == "data data/a empty notes ringreduce.toml script.py 1\n"
    assert done.stderr.count("ringreduce python --detach") == 1
    assert "launch ignores ringreduce.toml: readonly" in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("source", "warns"),
    [
        (b"import multiprocessing as mp; mp.Pool()", True),
        (b"forest = Forest(n_jobs=-1)", True),
        (b"import ringreduce; ringreduce.Pool()", False),
        (b"from multiprocessing import cpu_count; from ringreduce import Pool; Pool()", False),
        (b"import joblib; rr.register_joblib(); joblib.Parallel(n_jobs=-1)", False),
        (b"from gevent.pool import Pool; Pool(8)", False),
    ],
)
def test_only_a_pool_that_stays_on_one_machine_is_pointed_out(
    source: bytes, warns: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    warnings: list[str] = []
    monkeypatch.setitem(_warn_of_pools.__globals__, "warn", warnings.append)
    _warn_of_pools(source)
    assert bool(warnings) == warns
