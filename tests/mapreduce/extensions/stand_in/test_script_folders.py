"""The folders that a script lists or makes are advised, so that a printed command loses no output."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.mapreduce.extensions.stand_in.test_differences import follow
from tests.mapreduce.extensions.stand_in.test_stand_in import (
    RUNS_HERE,
    _in_an_empty_folder,  # noqa: F401 - a fixture
    on_ring,  # noqa: F401 - a fixture
    ours,
    python,
    script,
)

pytestmark = pytest.mark.slow

POOL = "with mp.get_context('fork').Pool(1) as pool:\n"
# Like `cv2.imwrite`, it writes unobserved, and says nothing if the folder is missing.
SHRINK = (
    "import ctypes, glob\n"
    "def shrink(photo):\n"
    "    ctypes.CDLL(None).close(ctypes.CDLL(None).creat(photo.replace('raw', 'thumbs').encode(), 0o600))\n"
    "    return is_ours()\n"
    "os.makedirs(TOP + 'thumbs', exist_ok=True)\n"
    f"{POOL}    print(*pool.map(shrink, glob.glob(TOP + 'raw/*')))"
)


@pytest.fixture(autouse=True)
def _in_a_project(_in_an_empty_folder: None, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    Path("project").mkdir()
    monkeypatch.chdir("project")


@pytest.mark.parametrize("top", ["../", ""])
def test_the_printed_command_brings_the_outputs_home(top: str, on_ring: list[str]) -> None:  # noqa: F811
    Path(top, "raw").mkdir()
    Path(top, "raw/1.pgm").touch()
    code, output, errors = ours(*on_ring, script(f"TOP = {top!r}\n{SHRINK}"))
    assert (code, output, errors.startswith(RUNS_HERE)) == (0, "False\n", True)
    Path(top, "thumbs/1.pgm").unlink()
    assert follow(errors) == (0, "True\n", "")
    assert os.listdir(f"{top}thumbs") == ["1.pgm"]


@pytest.mark.parametrize(("work", "given"), [("{'thumbs': given}", 1), ("open(given).close()", "main.py")])
def test_a_folder_that_only_the_script_uses_keeps_no_pool_here(
    work: str,
    given: object,
    on_ring: list[str],  # noqa: F811
) -> None:
    main = script(
        f"def work(given): {work}; return is_ours()\n"
        f"os.makedirs('../thumbs')\n{POOL}    print(pool.apply(work, [{given!r}]))"
    )
    assert ours(*on_ring, "--share=.", main) == (0, "True\n", "")


def test_an_outside_folder_that_calls_name_keeps_the_pool_here(on_ring: list[str]) -> None:  # noqa: F811
    main = script(
        "import ctypes\n"
        "def work(): ctypes.CDLL(None).creat(os.path.join('..', 'thumbs', 'a').encode(), 0); "
        "return is_ours()\n"
        f"os.makedirs('../thumbs')\n{POOL}    print(pool.apply(work))"
    )
    _, output, errors = ours(*on_ring, main)
    assert (output, errors.endswith("--share ../thumbs main.py\n")) == ("False\n", True)


def test_a_folder_that_is_walked_after_the_first_look_is_advised_whole(on_ring: list[str]) -> None:  # noqa: F811
    for name in ("a/1", "a/2", "b/1"):
        Path("../archive", name).mkdir(parents=True)
        Path("../archive", name, "x.txt").touch()
    main = script(
        "def read(path): open(path).close(); return is_ours()\n"
        "paths = (f'{top}/{name}' for top, _, names in os.walk('../archive') for name in names)\n"
        f"{POOL}    print(*pool.imap(read, paths))"
    )
    _, _, errors = ours(*on_ring, main)
    assert errors.endswith("--share ../archive main.py\n")
    assert follow(errors) == (0, "True True True\n", "")


def test_other_folders_keep_no_pool_here(on_ring: list[str]) -> None:  # noqa: F811
    Path("../site-packages").mkdir()
    Path("../site-packages/library.py").write_text("import os\ndef cache(): os.mkdir('../of-library')")
    Path("../modules").mkdir()
    main = script(
        "import pkgutil, tempfile\nsys.path += ['../site-packages', '../modules']\nimport library\n"
        "library.cache(); list(pkgutil.iter_modules()); os.listdir('../modules'); os.listdir('..')\n"
        "os.mkdir('results'); os.makedirs('../.cache/mine'); os.mkdir('../gone'); os.rmdir('../gone')\n"
        "os.mkdir(os.path.join(os.path.relpath(tempfile.mkdtemp(dir='..')), '..', '.lock'))\n"
        f"{POOL}    print(pool.apply(is_ours))"
    )
    assert ours(*on_ring, main) == (0, "True\n", "")


def test_the_watched_functions_behave_as_under_python() -> None:
    main = script(
        "import shutil\nfrom os import listdir\nclass Lister: scan = os.scandir\n"
        "def count(path): return len(listdir(path))\n"
        "print(os.mkdir, shutil.rmtree.avoids_symlink_attacks, os.mkdir in os.supports_dir_fd)\n"
        "print([entry.name for entry in Lister().scan('.')], os.listdir(), os.listdir(path=b'.'))\n"
        f"{POOL}    print(pool.map(os.listdir, ['.']), pool.apply(count, ['.']))\n"
        "os.listdir('missing')"
    )
    assert ours(main) == python(main)
