"""`ringreduce each`, on this machine and on peers."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
from functools import partial
from pathlib import Path

import pytest
from click.testing import CliRunner

from mapreduce.errors import BadValue, UsageError
from mapreduce.extensions.each_and_launch.mentions import mentions_of, version_of
from mapreduce.extensions.each_and_launch.receiving import Receiver
from mapreduce.extensions.each_and_launch.templates import completed, own_path, script_of, variables_for
from mapreduce.interfaces.sessions import session as sessions
from p2p.client.local_peers import LocalPeers
from p2p.extensions.each_and_launch.cli.each import each
from tests.p2p.conftest import Run

ODD = "a  $(echo b) `echo c` 'd' \"e\" *\n{} \\.tar.gz"


def files_in(directory: str) -> dict[str, bytes]:
    found = (path for path in Path(directory).rglob("*") if path.is_file() and path.name != "_SUCCESS")
    return {str(path.relative_to(directory)): path.read_bytes() for path in found}


@pytest.fixture(autouse=True)
def _in_a_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    for name in "abc":
        Path("in", name).write_text(f"{name}\n")


@pytest.fixture(params=["here", "on peers"])
def where(request: pytest.FixtureRequest) -> tuple[str, ...]:
    if request.param == "here":
        return ("--local",)
    peers: LocalPeers = request.getfixturevalue("local")
    return ("--peer", peers.peers[0].address)


@pytest.mark.parametrize("shell", ["bash", "sh"])
@pytest.mark.parametrize(
    "command",
    [
        "printf %s {}",
        "printf %s",
        'printf %s "{}"',
        "printf %s '{}'",
        'printf %s "$(printf %s {})"',
        """printf %s "$(printf %s '{}')\"""",
        "(: \\' \"'\" '\"'); printf %s {}",
        "# it's\nprintf %s {} # isn't it",
        "out=; printf %s ${out}{}",
        "sh -c 'printf %s {}'",
        "env -i sh -ec 'printf %s {1}'",
        'sh -c "printf %s {}"',
        "bash -c \\\n  'printf %s {}'",
        "${SHELL} -c 'printf %s {}'",
        "trap 'printf %s {}' EXIT",
        "eval printf %s {}",
        'f() { printf %s "$2"; }; : sh; f -c "{}"',
        "x=$(:); case {} in *) printf %s {};; esac",
        "x=$(case a in a) :;; esac); printf %s {} <<END\nEND",
        ': ; printf 2>&1 %s%.0s {} "a phrase with {}"',
    ],
)
def test_a_name_is_one_word_and_no_code_however_it_is_quoted(command: str, shell: str) -> None:
    if not shutil.which(shell):
        pytest.skip(f"{shell} is missing")
    variables = {**os.environ, **variables_for(ODD, ""), "SHELL": "sh"}
    script = script_of(completed(command), variables)
    assert subprocess.check_output([shell, "-c", script], env=variables, text=True) == ODD


@pytest.mark.parametrize(
    "command",
    [
        """sh -c "printf %s '{}'\"""",
        """sh -c 'printf %s "{}"'""",
        "tr -d '\\n' <<'END'\n{}\nEND",
        "any-runner 'cat {}'",
        "any-runner cat\\ {}",
        "echo; any-runner '{} --flag'",
        "sh -c 'cat '{}",
        "sh <<< 'cat {}'",
        """python -c "print(open('{}').read())\"""",
        """perl -e 'open(F,"{}")'""",
        r"""node -e "require(\"{}\")" """,
        "echo 'cat {}' | sh",
        ': "$(case a in a) cat {};; esac)"',
        ": $'it\\'s'; printf %s {}",
        """printf %s "`printf %s '{}'`\"""",
    ],
)
def test_where_quotes_are_not_followed_a_plain_name_is_text_and_another_fails(command: str) -> None:
    script = script_of(command, variables_for("in/é-1.txt", ""))
    assert script == command.replace("{}", "in/é-1.txt")
    with pytest.raises(BadValue, match="use the variable EACH_PATH"):
        script_of(command, variables_for(ODD, ""))


@pytest.mark.parametrize("name", ["a[$(id)]", "a[`id`]", "a[\n${x@P}]", "a[$(id)]/1"])
@pytest.mark.parametrize("command", ["echo $(( {} + 1 ))", "n={}; [[ n -gt 1 ]]", "let EACH_PATH"])
def test_a_name_that_bash_would_run_as_a_number_fails(command: str, name: str) -> None:
    with pytest.raises(BadValue, match="rename"):
        script_of(command, variables_for(name, ""))


def test_a_name_with_harmless_brackets_is_accepted() -> None:
    assert "EACH_PATH" in script_of("cat {}", variables_for("Ke$ha [live, $5] (it`s new).mp3", ""))


def test_what_a_command_names_is_found_through_quotes_patterns_and_functions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name in ("my ref", "by-variable", "here", "helper.py", "written"):
        Path(name).touch()
    Path("tool.py").write_text("import helper")
    monkeypatch.setenv("BASH_FUNC_outer%%", "() { inner\n}")
    monkeypatch.setenv("BASH_FUNC_inner%%", "() { cat $REF $((N + 1))\n}")
    monkeypatch.setenv("REF", "by-variable")
    monkeypatch.setenv("N", "1")
    found = mentions_of(
        f'outer "my ref" in/[ab] $PWD/here {Path.cwd()}/in/c* 2>&1 >x|python tool.py >written'
    )
    assert {*found.files} == {"my ref", "by-variable", "here", "in/a", "in/b", "tool.py", "helper.py"}
    assert {"REF", "N"} <= {*found.variables}
    assert str(Path("in/c").absolute()) in found.elsewhere


@pytest.mark.slow
def test_no_command_sees_what_another_has_done_to_a_side_file(ringreduce: Run) -> None:
    Path("notes").write_text("0\n")
    done = ringreduce("each", "cat {} >>notes; cat notes gone | cat; : {//}/b", "in", "--local", "-j", "1")
    assert (done.stdout.split(), Path("notes").read_text()) == ([*"0a0b0c"], "0\n")
    assert (done.returncode, done.stderr.count("change to notes is lost")) == (1, 3)
    assert "has missed a file" in done.stderr


@pytest.mark.slow
def test_a_command_fails_without_a_file_that_it_names_beside_its_input(ringreduce: Run) -> None:
    command = "each", "cat {} {//}/b | cat", "in/a", "--local"
    done = ringreduce(*command)
    assert done.returncode == 1
    assert "names in/b, but has not seen it; add --side-file in" in done.stderr
    done = ringreduce(*command, "--side-file", "in")
    assert (done.returncode, done.stdout) == (0, "a\nb\n")


def test_the_file_beside_an_input_is_named_with_the_option_that_sends_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(sessions, "session", partial(sessions.session, inline=True))
    done = CliRunner().invoke(each, ["cat {} {//}/b | cat", "in/a", "--local"])
    assert "names in/b, but has not seen it; add --side-file in" in done.output


@pytest.mark.slow
def test_a_command_that_lists_the_folder_of_its_file_fails_until_it_has_that_folder(ringreduce: Run) -> None:
    command = ("each", "ls $(dirname {})", "in/a", "--local")
    done = ringreduce(*command)
    assert (done.returncode, "no other file: add --side-file in" in done.stderr) == (1, True)
    assert ringreduce(*command, "--side-file", "in").stdout == "a\nb\nc\n"


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("tool.py", '"""Give it one of *.csv, such as \'a.csv\'."""\nprint("see a.csv"), open("a.lst")'),
        ("tool.sh", 'echo "usage: $0 *.csv"\ncat *.lst # not a.csv'),
    ],
)
def test_a_file_in_a_scripts_comment_or_message_does_not_travel(name: str, text: str) -> None:
    Path(name).write_text(text)
    Path("a.csv").touch()
    Path("a.lst").touch()
    assert mentions_of(f"run {name}").unsent == ["a.lst", name]


def test_a_named_file_that_is_replaced_by_one_of_the_same_size_and_time_is_another_version() -> None:
    versions = []
    for text in ("rate=1", "rate=1", "rate=2"):
        Path("new").write_text(text)
        os.utime("new", (1e9, 1e9))
        os.replace("new", "rates")
        versions.append(version_of("rates"))
    assert versions[0] == versions[1] != versions[2]


def test_the_variables_of_a_script_travel(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("tool").write_text("#!/bin/sh\n# UNUSED\necho ${QUALITY:-1} $HOME")
    monkeypatch.setenv("QUALITY", "2")
    monkeypatch.setenv("UNUSED", "2")
    assert mentions_of("./tool").variables == ["QUALITY"]


def test_variables_travel_however_and_wherever_a_script_names_them(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = {"tool": "#!/bin/sh\n. $(dirname $0)/lib; echo $((WIDTH + 1))", "lib": "echo $DEPTH"}
    texts |= {"far.py": "import near", "near.py": "", "in/s.py": "getenv('quality')", "in/funcs": ": $LEVEL"}
    for name, text in texts.items():
        Path(name).write_text(text)
    for name in (names := {"WIDTH", "DEPTH", "quality", "LEVEL"}):
        monkeypatch.setenv(name, "2")
    monkeypatch.chdir("in")
    found = mentions_of("../tool; python s.py; . ./funcs; python ../far.py")
    assert names <= {*found.variables}
    assert {"lib", "near.py"} <= {Path(path).name for path in found.elsewhere}


@pytest.mark.slow
def test_a_program_that_is_missing_in_a_script_or_behind_another_fails_its_file(ringreduce: Run) -> None:
    Path("bin").mkdir()
    Path("bin/only-here").touch(0o755)
    Path("hushed.sh").write_text("nowhere 2>/dev/null | cat")
    Path("plain.sh").write_text("nowhere | cat")
    Path("in/d").touch()
    command = """case {/} in a) bash hushed.sh;; b) sh plain.sh;; c) nice only-here | cat;;
        d) echo 'note: cat: is there, and a key: not found' >&2;; esac"""
    path = os.environ["PATH"]
    words = "each", command, "in", "--local", "--env", f"PATH={path}"
    done = ringreduce(*words, PATH=f"{Path('bin').absolute()}:{path}")
    for name, program in {"a": "nowhere", "b": "nowhere", "c": "only-here"}.items():
        assert f"in/{name}: there is no program '{program}'" in done.stderr
    assert "1 done and 3 failed" in done.stderr


@pytest.mark.slow
def test_a_private_file_stays_private_and_names_with_an_underscore_need_a_choice(ringreduce: Run) -> None:
    for name in ("_started_at.log", "_temporary.txt", "_committed_rows", "_started_12", "_committed_12"):
        Path("in", name).touch()
    command = ("each", "umask 077; cat {} >{out}/{/}", "in", "-o", "out", "--local")
    refused = ringreduce(*command)
    assert (refused.returncode, "3 names, such as in/_committed_rows" in refused.stderr) == (2, True)
    assert ringreduce(*command, "--underscores", "skip").returncode == 0
    assert Path("out/a").stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
def test_files_that_a_script_names_or_matches_travel_but_key_files_do_not(
    ringreduce: Run, where: tuple[str, ...]
) -> None:
    Path("rules").mkdir()
    for name in ("skip.lst", "rules/1", "other"):
        Path(name).write_text(f"{name}\n")
    Path("server.pem").write_text("-----BEGIN PRIVATE KEY-----\n")
    Path("tool.sh").write_text("# in/b\ncat in/c *.lst rules/*; ls in; test -f 'server.pem'")
    assert ringreduce("each", "sh tool.sh", "in/a", *where).stdout == "c\nskip.lst\nrules/1\na\nc\n"
    assert "in" in mentions_of("test -d in").unsent
    Path("tool.sh").write_text("cat server.pem")
    assert ringreduce("each", "sh tool.sh", "in/a", *where).returncode == (where != ("--local",))


@pytest.mark.slow
def test_commands_have_the_users_locale_and_zone(ringreduce: Run, where: tuple[str, ...]) -> None:
    Path("in/a").write_bytes("é".encode())
    command = "wc -m <{}; date -d @0 +%H"
    variables = {"LANG": "C", "LC_ALL": "", "LC_CTYPE": "", "TZ": "JST-9"}
    done = ringreduce("each", command, "in/a", *where, **variables)
    assert (done.stdout.split(), "lacks" in done.stderr) == (["2", "09"], False)
    assert "lacks your locale" in ringreduce("each", command, "in/a", *where, "--env", "LANG=no_SUCH").stderr
    done = ringreduce("each", "sort {}", "in/a", *where, "--env", "LANG=no_SUCH")
    assert (done.returncode, done.stdout, "--env LC_ALL=C" in done.stderr) == (1, "", True)


def test_placeholders_are_those_of_gnu_parallel() -> None:
    for path, values in {
        "a.d/b.tar.gz": "a.d/b.tar b.tar.gz b.tar a.d",
        "a.d/b": "a.d/b b b a.d",
        "b": "b b b .",
    }.items():
        assert script_of("{.} {/} {/.} {//}", variables_for(path, "")) == values
    for other in ("{#}", "{2/}", "{= s/a/b/ =}"):
        with pytest.raises(UsageError, match="placeholders"):
            completed(f"echo {other}")


def test_an_input_has_a_relative_path_that_is_no_option() -> None:
    assert [*map(own_path, ["/a/b", "s3://a/b", "ring:a", "-n", "../a"])] == [
        "a/b",
        "a/b",
        "a",
        "./-n",
        "../a",
    ]


@pytest.mark.slow
def test_files_arrive_as_written_and_output_in_order(ringreduce: Run, where: tuple[str, ...]) -> None:
    for name, content in {ODD: os.urandom((2 << 20) + 1), "empty": b"", os.fsdecode(b"\xff"): b"\0"}.items():
        Path("in", name).write_bytes(content)
    Path("copy.sh").write_text('#!/bin/sh\nmkdir "$2/$TO"; cp "$1" "$2/$TO"; wc -c <"$1"; echo x >>"$1"')
    before = files_in("in")
    done = ringreduce("each", "TO=$SUB ./copy.sh {} {out}", "in", "-o", "out", *where, SUB="sub")
    assert done.returncode == 0, done.stderr
    assert files_in("out/sub") == files_in("in") == before
    assert done.stdout.split() == [str(len(before[name])) for name in sorted(before, key=os.fsencode)]


@pytest.mark.slow
def test_with_keep_only_new_changed_and_failed_files_run_again(
    ringreduce: Run, where: tuple[str, ...], tmp_path: Path
) -> None:
    command = f"cd {{//}}; cp {{/}} {{out}}; n={{/}}; cd {tmp_path}; echo $n >>log; ! test -e stop-$n"

    def run() -> tuple[int, list[str]]:
        Path("log").write_text("")
        done = ringreduce("each", command, "in", "-o", "out", "--keep", "k", *where)
        return done.returncode, sorted(Path("log").read_text().split())

    Path("stop-b").touch()
    assert run() == (1, ["a", "b", "c"])
    assert sorted(files_in("out")) == ["a", "c"]
    Path("stop-b").unlink()
    Path("in/c").write_text("changed")
    Path("in/0").write_text("new")
    assert run() == (0, ["0", "b", "c"])
    assert files_in("out") == files_in("in")
    Path("in/a").unlink()
    assert run() == (2, [])  # without --overwrite, no result is removed
    assert "a" in files_in("out")


@pytest.mark.slow
def test_each_kind_of_failure_is_listed_and_stops_no_other_file(ringreduce: Run) -> None:
    for name in "def":
        Path("in", name).touch()
    command = """case {/} in
        a) touch {out}/same stray too;; b) touch {out}/same {out}/b;; c) sleep 60 & sleep 60;;
        d) no-such-program | cat >{out}/d;; e) touch {out}/e; exit 3;;
        f) (sleep 0.1; touch {out}/late) >/dev/null 2>&1 & ;;
    esac"""
    done = ringreduce("each", command, "in", "-o", "out", "--task-timeout", "1.5", "--local", "-q")
    assert (done.returncode, sorted(files_in("out"))) == (1, ["late", "same"])
    for text in (
        "in/a: its change to stray is lost",
        "in/b: it writes same, as in/a does",
        "in/c: it ran for more than 1.5 s",
        "in/d: there is no program 'no-such-program' on the PATH; --env PATH=… sets it"
        f" (on {socket.gethostname()})",
        "in/e: exit code 3",
    ):
        assert text in done.stderr


def test_ten_lost_files_are_named_and_further_ones_mentioned(capsys: pytest.CaptureFixture[str]) -> None:
    list(Receiver().files(("warning", f"{number // 2} is lost") for number in range(40)))
    *named, last = capsys.readouterr().err.splitlines()
    assert named == [f"warning: {number} is lost" for number in range(10)]
    assert "more files are lost" in last


@pytest.mark.slow
def test_a_dry_run_prints_the_commands(ringreduce: Run) -> None:
    Path("x y.txt").touch()
    done = ringreduce("each", "cp {} {out}/{/.}", "x y.txt", "-o", "out", "--dry-run")
    assert (done.stdout, Path("out").exists()) == ("cp 'x y.txt' out/'x y'\n", False)


def test_a_word_that_only_resembles_a_variable_does_not_name_the_file() -> None:
    for command in ("grep -c FOREACH_PATH", "grep -c EACH_ITEM"):
        assert completed(command) == f"{command} {{}}"
    assert completed("cat ${EACH_PATH_STEM}.txt") == "cat ${EACH_PATH_STEM}.txt"


@pytest.mark.slow
def test_the_file_is_not_appended_to_a_comment() -> None:
    assert completed("wc -c # it's bytes\n# not lines\n") == "wc -c {}"
    for command in ("grep ' #'", 'grep " #"', "grep a#b", r"grep \ #", "# it's bytes\nwc -c"):
        assert completed(command) == f"{command} {{}}"


@pytest.mark.slow
def test_a_stopped_run_leaves_the_files_that_have_arrived(ringreduce: Run, where: tuple[str, ...]) -> None:
    command = f"""case {{/}} in a) sleep 600;; b) tee {{out}}/b <{{}};;
        c) until test -e {Path.cwd()}/out/b; do sleep 0.05; done; false;; esac"""
    done = ringreduce("each", command, "in", "-o", "out", "--max-failures", "1", "-j", "2", *where)
    assert (done.returncode, done.stdout, sorted(os.listdir("out"))) == (1, "b\n", ["_temporary", "b"])
    assert "stopped with 1 done and 1 failed" in done.stderr


@pytest.mark.slow
def test_the_step_is_named_after_the_command(ringreduce: Run) -> None:
    ringreduce("each", "cat {}", "in", "--local", "--report", "report.json")
    report = Path("report.json").read_text()
    assert '"each"' in report
    assert "map_batches" not in report
