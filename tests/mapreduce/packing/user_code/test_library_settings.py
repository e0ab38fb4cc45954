"""Every library on the closed list can be read, and what was read can be set again."""

import csv
import subprocess
import sys
from types import ModuleType

import pytest

from mapreduce.packing.user_code.state.capture import capture_of
from mapreduce.packing.user_code.state.left_behind import unsent_state, warnings_of
from mapreduce.packing.user_code.state.library_settings import ERROR_FILTERS, LIBRARIES, changed_settings
from mapreduce.system.csv_limit import DEFAULT_LIMIT, raise_limit

EXAMPLES = {
    "sys": ("depth", 4321),
    "calendar": ("first", 6),
    "logging": ("root", 13),
    "decimal": ("prec", 5),
    "numpy": ("under", "raise"),
    "pandas": ("display.precision", 2),
    "sklearn": ("assume_finite", True),
    "matplotlib": ("lines.linewidth", 7.0),
}
# These cannot be undone, so `test_library_state` changes them in scripts.
IN_SCRIPTS = {"_csv", "mapreduce.packing.user_code.code", "mimetypes", ERROR_FILTERS[0]}


def test_the_list_is_closed():
    assert LIBRARIES.keys() == EXAMPLES.keys() | IN_SCRIPTS


@pytest.mark.slow
@pytest.mark.parametrize("name", EXAMPLES)
def test_what_a_setter_sets_is_read_as_a_change(name):
    module = pytest.importorskip(name)
    library = LIBRARIES[name]
    option, value = EXAMPLES[name]
    (before,) = (found for key, found, _ in library.read(module) if key == option)
    exec(library.setter_source, {"m": module, "name": option, "value": value})
    try:
        assert changed_settings([name], library.asked_by).values[name, option] == value
    finally:
        exec(library.setter_source, {"m": module, "name": option, "value": before})


@pytest.mark.parametrize(("own", "sent"), [(DEFAULT_LIMIT, None), (9, 9), (1 << 40, 1 << 40)])
def test_the_programs_limit_for_csv_fields_travels_and_not_that_of_our_reader(own, sent):
    before = csv.field_size_limit(own)
    try:
        raise_limit(1 << 30)
        raise_limit(1 << 31)
        assert changed_settings(["csv"]).values.get(("_csv", "field_size_limit")) == sent
    finally:
        csv.field_size_limit(before)


@pytest.mark.slow
def test_a_theme_travels_with_its_colors_and_draws_no_warning(tmp_path):
    pytest.importorskip("matplotlib")
    script = """if True:
        import matplotlib as mpl, matplotlib.pyplot as plt, ringreduce
        def look():
            names = "axes.facecolor", "font.size", "figure.dpi", "axes.prop_cycle"
            return [plt.rcParams[name] for name in names], mpl.colors.to_hex("b"), plt.get_cmap()(0.0)
        plt.style.use("ggplot")
        plt.rc("font", size=21)
        plt.rcParams["figure.dpi"] = 33
        getattr(mpl.colormaps, "register")(mpl.colors.ListedColormap(["red"], "own"))
        plt.rcParams.update({"image.cmap": "own"})
        getattr(mpl.colors, "ColorConverter").colors["b"] = (0.1, 0.2, 0.3)
        print(ringreduce.Executor(1, on="local").submit(look).result() == look())
    """
    (tmp_path / "main.py").write_text(script)
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert (done.stdout, done.stderr) == ("True\n", "")


def test_a_library_whose_settings_cannot_be_read_draws_a_warning(monkeypatch):
    pandas = ModuleType("pandas")
    pandas.__file__ = "/site-packages/pandas/__init__.py"
    monkeypatch.setitem(sys.modules, "pandas", pandas)
    assert "the settings of pandas cannot be read (AttributeError" in next(warnings_of(capture_of([pandas])))


@pytest.mark.parametrize(
    ("source", "warns"),
    [
        ("def find(name): return globals().get(name)", True),
        ("def find(row): return row.globals()", False),
        ("globals = dict\ndef find(name): return globals().get(name)", False),
    ],
)
def test_a_standard_pool_whose_script_looks_into_its_globals_stays_at_home(source: str, warns: bool) -> None:
    script = {"__name__": "__main__"}
    exec(source, script)
    texts = unsent_state(capture_of([script["find"]]))
    assert any("find calls globals()" in text for text in texts) == warns
