"""Under `ringreduce python`, a script runs the code that it has imported, whatever becomes of the files."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.mapreduce.extensions.stand_in.test_stand_in import (
    _in_an_empty_folder,  # noqa: F401 - a fixture
    on_ring,  # noqa: F401 - a fixture
    ours,
    python,
    script,
)

pytestmark = pytest.mark.slow

FILES = {
    "model.py": "import os, sys\nsys.path.insert(0, os.path.dirname(__file__))\n"
    "import helper\nfrom parts import words\nTABLE = dict(zip('ab', range(2)))\n"
    "def score(): return helper.word(), words.WORD, TABLE",
    "helper.py": "def word(): return 'old'",
    "late.py": "def word(): return 'old'",
    "parts/__init__.py": "",
    "parts/words.py": "WORD = 'old'",
}
HEAD = """
import importlib, shutil, model
from pathlib import Path
model.TABLE['c'] = 2
def work():
    import late
    return model.score(), late.word()
def show(pool): print(pool.apply(work), flush=True); print(pool.apply(is_ours), file=sys.stderr)
def new_pool(**options): return mp.get_context('fork').Pool(1, **options)
def save(*names):
    for name in names: Path(name).write_text(Path(name).read_text().replace('old', 'newer'))
"""
EDITS = {
    "saved": "save('helper.py', 'parts/words.py')",
    "half saved": "Path('model.py').write_text('def score(')",
    "renamed": "os.rename('helper.py', 'aid.py'); os.remove('model.py'); shutil.rmtree('parts')",
    "now a package": "os.remove('helper.py'); os.mkdir('helper'); Path('helper/__init__.py').touch()",
}


@pytest.fixture(params=["here", "on a ring"])
def options(request: pytest.FixtureRequest) -> list[str]:
    return [] if request.param == "here" else [*request.getfixturevalue("on_ring"), "--share", "."]


def assert_as_under_python(text: str, options: list[str]) -> str:
    endings = []
    for run in (python, lambda *words: ours(*options, *words)):
        for left in ("helper/__init__.py", "aid.py"):
            Path(left).unlink(missing_ok=True)
        if Path("helper").exists():
            Path("helper").rmdir()
        Path("parts").mkdir(exist_ok=True)
        for name, source in FILES.items():
            Path(name).write_text(source)
        endings.append(run("-B", script(HEAD + text)))
    code, output, errors = endings[0]
    assert endings[1] == (0, output, errors.replace("False", "True"))
    assert code == 0
    return output


@pytest.mark.parametrize("edit", EDITS)
def test_an_edit_reaches_neither_the_first_pool_nor_a_new_worker(edit: str, options: list[str]) -> None:
    text = f"{EDITS[edit]}\nwith new_pool(maxtasksperchild=1) as pool: show(pool); show(pool)"
    assert "newer" not in assert_as_under_python(text, options)


@pytest.mark.parametrize("edit", ["save('helper.py')", "os.remove('model.py')"])
def test_an_edit_does_not_reach_a_running_pool(edit: str, options: list[str]) -> None:
    text = f"with new_pool() as pool: show(pool); {edit}; show(pool)"
    assert "newer" not in assert_as_under_python(text, options)


def test_a_new_pool_gets_what_was_reloaded_and_what_only_calls_import(options: list[str]) -> None:
    text = (
        "with new_pool() as pool: show(pool)\n"
        "save('helper.py', 'late.py', 'parts/words.py'); importlib.reload(model.helper)\n"
        "with new_pool() as pool: show(pool)"
    )
    assert assert_as_under_python(text, options).count("newer") == 2


def test_a_call_that_reloads_gets_the_file_as_it_is(options: list[str]) -> None:
    Path("config.py").write_text("WORD = 'old'")
    main = script(
        "import importlib, config\ndef work(): return importlib.reload(config).WORD, is_ours()\n"
        "with mp.get_context('fork').Pool(1) as pool:\n"
        "    print(*pool.apply(work))\n"
        "    with open('config.py', 'w') as file: file.write('WORD = \"newer\"')\n"
        "    print(*pool.apply(work))"
    )
    assert ours(*options, main)[:2] == (0, "old True\nnewer True\n")


def test_a_worker_keeps_its_state_through_an_edit(on_ring: list[str]) -> None:  # noqa: F811
    text = (
        "def begin(): global calls; calls = []\ndef count(): calls.append(model.score()); return len(calls)\n"
        "with new_pool(initializer=begin) as pool:\n"
        "    print(pool.apply(count)); save('helper.py'); print(pool.apply(count))"
    )
    assert assert_as_under_python(text, on_ring) == "1\n2\n"


def test_one_worker_with_an_initializer_stays_here_after_an_edit() -> None:
    Path("config.py").write_text("WORD = 'old'")
    main = script("""
        import config
        def work(): return config.WORD, is_ours()
        with open('config.py', 'w') as file: file.write('WORD = "newer"')
        with mp.get_context('fork').Pool(1, int) as pool: print(*pool.apply(work))
    """)
    assert ours(main)[:2] == (0, "old False\n")


def test_a_worker_keeps_its_state_through_an_edit_of_the_script(on_ring: list[str]) -> None:  # noqa: F811
    text = (
        "def begin(): global calls; calls = []\ndef count(): calls.append('old'); return len(calls)\n"
        "with new_pool(initializer=begin) as pool:\n"
        "    print(pool.apply(count)); save('main.py'); pool.apply(is_ours); print(pool.apply(count))"
    )
    assert assert_as_under_python(text, on_ring) == "1\n2\n"


@pytest.mark.parametrize(("first", "stays"), [("sys.path.insert(0, os.getcwd())", True), ("pass", False)])
def test_a_call_imports_the_module_that_it_has_written(
    first: str,
    stays: bool,
    on_ring: list[str],  # noqa: F811
) -> None:
    Path("config.py").write_text("WORD = 'old'")
    main = script(f"""
        def work():
            {first}
            with open('config.py', 'w') as file: file.write('WORD = "newer"')
            import config
            return config.WORD, is_ours()
        with mp.get_context('fork').Pool(2) as pool: print(*pool.apply(work))
    """)
    assert ours(*on_ring, "--share=.", main)[:2] == (0, f"newer {stays}\n")


def test_a_new_worker_imports_the_module_that_the_script_has_written_for_calls() -> None:
    text = "with new_pool(maxtasksperchild=1) as pool: show(pool); save('late.py'); show(pool)"
    assert assert_as_under_python(text, []).count("newer") == 1


def test_a_pool_that_does_not_fork_runs_a_module_that_was_rewritten_before_it() -> None:
    Path("config.py").write_text("WORD = 'old'")
    main = script(
        "import config\ndef work(): return config.WORD\nif __name__ == '__main__':\n"
        "    with open('config.py', 'w') as file: file.write('WORD = \"newer\"')\n"
        "    with mp.get_context('spawn').Pool(1) as pool: print(pool.apply(work))"
    )
    assert ours(main)[:2] == (0, "newer\n")
