"""Reads the settings of matplotlib, which styles and seaborn's themes write too.

A theme also redefines the one-letter colors, and names a color map that only seaborn registers.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cache
from types import ModuleType

PLOT_METHODS = ("plot", "hist", "boxplot")  # pandas draws with these, and imports matplotlib only then
SETTER_SOURCE = (
    "kind, _, key = name.partition(' '); "
    "m.colors.get_named_colors_mapping().__setitem__(key, value) if kind == 'color' else "
    "m.colormaps.register(value, name=key) if kind == 'colormap' else "
    "m.rcParams.__setitem__(name, value)"
)

_OF_THE_DISPLAY = ("backend", "interactive", "macosx.", "savefig.directory", "tk.", "toolbar", "webagg.")
_CHANGES_SETTINGS = (
    r"matplotlib\.(.*\.)?(rcParams|rc|rcdefaults|rc_file|rc_file_defaults|set_cmap|style(\.core)?\.use)\b"
    r"|seaborn\.(.*\.)?(set|set_(theme|style|context|palette|color_codes)|reset_(defaults|orig))$"
)


def plot_options(matplotlib: ModuleType) -> Iterator[tuple[str, object, object]]:
    """Yield each option's name, value and default. A `matplotlibrc` counts as a change: peers lack it."""
    for name, default in _defaults(matplotlib):
        yield name, dict.__getitem__(matplotlib.rcParams, name), default
    colors = matplotlib.colors.get_named_colors_mapping()
    for letter, default in matplotlib.colors.BASE_COLORS.items():
        yield f"color {letter}", colors[letter], default
    name = matplotlib.rcParams["image.cmap"]
    if (
        isinstance(name, str)
        and name != matplotlib.rcParamsDefault["image.cmap"]
        and name in matplotlib.colormaps
    ):
        yield f"colormap {name}", _colormap(matplotlib, name), None


def is_plot_setting(target: str) -> bool:
    """Whether a statement changes only these options, if it calls or fills what has this full name."""
    return bool(re.match(_CHANGES_SETTINGS, target))


@cache
def _defaults(matplotlib: ModuleType) -> list[tuple[str, object]]:
    """Asking `rcParams` itself for the backend would open a window system."""
    options = dict.items(matplotlib.rcParamsDefault)
    return [(name, value) for name, value in options if not name.startswith(("_", *_OF_THE_DISPLAY))]


@cache
def _colormap(matplotlib: ModuleType, name: str) -> object:
    """The registry makes a copy each time, and each call compares the options."""
    return matplotlib.colormaps[name]
