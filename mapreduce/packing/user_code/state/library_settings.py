"""The closed list of library settings that travel with a job.

Workers do not run the script, so as a rule they lack what it has configured. `LIBRARIES` lists the
exceptions. Other libraries are configured with `session(initializer=…)`.

A setting is sent if it differs from its default. From then on every job sends it, because a warm worker may
hold the other value.

Shell: reads the settings of imported libraries.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from functools import cache
from types import ModuleType
from typing import NamedTuple

from mapreduce.packing.user_code.pickles import Deferred
from mapreduce.packing.user_code.state import plot_settings
from mapreduce.system.csv_limit import DEFAULT_LIMIT, programs_limit

Setting = tuple[str, str]
"""A module of `LIBRARIES`, and the name of one of its options."""

OPTIMIZATION: Setting = "mapreduce.packing.user_code.code", "-O"
# No value shows whether the program or a test runner has set such a filter, so a `Capture` adds this one.
ERROR_FILTERS: Setting = "mapreduce.packing.user_code.inherited.warning_filters", "error"

Option = tuple[str, object, object]
"""An option's name, value and default. It is a plain tuple, because each call reads all options."""


class Library(NamedTuple):
    """How the options of one module travel.

    Attributes:
        read: It takes the module, and returns its options.
        setter_source: This code sets `name` to `value` in the module `m`. It is text, so that every release
            runs it.
        used_by: The options travel with jobs that use one of these packages. If it is empty, they travel with
            all jobs.
        asked_by: If it is given, the options travel only with jobs whose code has one of these names.
        implied_by: A job whose code has one of these names counts as using the packages.
    """

    read: Callable[[ModuleType], Iterable[Option]]
    setter_source: str
    used_by: tuple[str, ...] = ()
    asked_by: tuple[str, ...] = ()
    implied_by: tuple[str, ...] = ()

    def travels_with(self, packages: set[str], names: Collection[str]) -> bool:
        """Whether a job gets the options, if it uses these packages and its code has these names."""
        is_used = not self.used_by or not packages.isdisjoint(self.used_by)
        if not is_used and not any(map(names.__contains__, self.implied_by)):
            return False
        return not self.asked_by or any(map(names.__contains__, self.asked_by))


class Settings(NamedTuple):
    """The values of settings, and a message for each library whose options could not be read."""

    values: dict[Setting, object]
    problems: list[str]


def _paired(values: Mapping[str, object], defaults: Mapping[str, object]) -> list[Option]:
    return [(name, values[name], defaults[name]) for name in values.keys() & defaults.keys()]


def _recursion_limit(_: ModuleType) -> Iterator[Option]:
    yield "depth", sys.getrecursionlimit(), 1000


def _optimization_level(_: ModuleType) -> Iterator[Option]:
    yield "-O", sys.flags.optimize, 0


def _mime_types(mimetypes: ModuleType) -> Iterator[Option]:
    if not mimetypes.inited:
        mimetypes.init()
    yield "all", dict(mimetypes.types_map), None  # each machine has its own defaults


def _first_weekday(calendar: ModuleType) -> Iterator[Option]:
    yield "first", calendar.firstweekday(), 0


def _csv_options(compiled_csv: ModuleType) -> Iterator[Option]:
    import csv

    yield "field_size_limit", programs_limit(), DEFAULT_LIMIT
    defaults = _built_in_dialects(compiled_csv)
    for name in csv.list_dialects():
        yield name, _dialect_fields(csv.get_dialect(name)), defaults.get(name)


@cache
def _built_in_dialects(compiled_csv: ModuleType) -> dict[str, dict[str, object]]:
    import csv

    built_in = {"excel": csv.excel, "excel-tab": csv.excel_tab, "unix": csv.unix_dialect}
    return {name: _dialect_fields(compiled_csv.Dialect(kind)) for name, kind in built_in.items()}


def _dialect_fields(dialect: object) -> dict[str, object]:
    names = ("delimiter", "doublequote", "escapechar", "lineterminator", "quotechar", "quoting")
    return {name: getattr(dialect, name) for name in (*names, "skipinitialspace", "strict")}


def _logging_levels(logging: ModuleType) -> Iterator[Option]:
    for name, logger in list(logging.root.manager.loggerDict.items()):
        if name != "root":  # a placeholder above a logger named "root.x"
            yield name, getattr(logger, "level", logging.NOTSET), logging.NOTSET
    yield "root", logging.root.level, logging.WARNING
    yield "", logging.root.manager.disable, logging.NOTSET


def _decimal_context(decimal: ModuleType) -> Iterator[Option]:
    context = decimal.getcontext()
    defaults = {
        "prec": 28,
        "rounding": decimal.ROUND_HALF_EVEN,
        "Emin": -999999,
        "Emax": 999999,
        "capitals": 1,
        "clamp": 0,
    }
    for name, default in defaults.items():
        yield name, getattr(context, name), default
    trapped = decimal.InvalidOperation, decimal.DivisionByZero, decimal.Overflow
    traps = context.traps.copy()
    yield "traps", traps, {signal: signal in trapped for signal in traps}


def _numpy_options(numpy: ModuleType) -> Iterator[Option]:
    printing = {
        "edgeitems": 3,
        "threshold": 1000,
        "floatmode": "maxprec",
        "precision": 8,
        "suppress": False,
        "linewidth": 75,
        "sign": "-",
        "legacy": False,
        "formatter": None,
        "nanstr": "nan",
        "infstr": "inf",
    }
    yield from _paired(numpy.get_printoptions(), printing)
    # These two need a callback, which does not travel.
    errors = {name: action for name, action in numpy.geterr().items() if action not in ("call", "log")}
    yield from _paired(errors, {"divide": "warn", "over": "warn", "under": "ignore", "invalid": "warn"})


def _pandas_options(pandas: ModuleType) -> Iterator[Option]:
    config = pandas._config.config  # the defaults are not public, and `get_option` warns of deprecated names
    for name, section, key, default in _pandas_places(config, len(config._registered_options)):
        yield name, section[key], default


@cache
def _pandas_places(config: ModuleType, _count: int) -> list[tuple[str, dict[str, object], str, object]]:
    """Find where each option is stored. That changes only when one is added."""
    return [(name, *config._get_root(name), one.defval) for name, one in config._registered_options.items()]


def _sklearn_options(sklearn: ModuleType) -> list[Option]:
    return _paired(sklearn.get_config(), sklearn._config._global_config)  # the defaults are not public


LIBRARIES = {
    "sys": Library(_recursion_limit, "m.setrecursionlimit(max(value, 1000))"),
    "mapreduce.packing.user_code.code": Library(_optimization_level, "m._process.optimize = value"),
    "mimetypes": Library(
        _mime_types, "[m.add_type(kind, ending) for ending, kind in value.items()]", used_by=("mimetypes",)
    ),
    "calendar": Library(_first_weekday, "m.setfirstweekday(value)"),
    "_csv": Library(
        _csv_options,
        "m.field_size_limit(value) if name == 'field_size_limit' "
        "else __import__('csv').register_dialect(name, **value)",
        used_by=("_csv", "csv", "pandas"),
    ),
    ERROR_FILTERS[0]: Library(lambda _: (), "m.inherit_errors()"),
    "logging": Library(
        _logging_levels,
        "m.getLogger(name).setLevel(value) if name else m.disable(value)",
        asked_by=("getEffectiveLevel", "isEnabledFor"),
    ),
    "decimal": Library(_decimal_context, "setattr(m.getcontext(), name, value)"),
    "numpy": Library(
        _numpy_options,
        "(m.seterr if name in m.geterr() else m.set_printoptions)(**{name: value})",
        used_by=("numpy", "pandas", "scipy", "sklearn"),
    ),
    "pandas": Library(_pandas_options, "m.set_option(name, value)", used_by=("pandas",)),
    "sklearn": Library(_sklearn_options, "m.set_config(**{name: value})", used_by=("sklearn",)),
    "matplotlib": Library(
        plot_settings.plot_options,
        plot_settings.SETTER_SOURCE,
        used_by=("matplotlib", "seaborn"),
        implied_by=plot_settings.PLOT_METHODS,
    ),
}
# A peer with another version may lack a setting.
_SET = "import contextlib\nwith contextlib.suppress(Exception): import {0} as m; {1}"

_sent: set[Setting] = set()


def changed_settings(
    libraries: Collection[str], names: Collection[str] = (), *, also: Collection[Setting] = ()
) -> Settings:
    """Return the settings that differ from their defaults.

    Args:
        libraries: The job uses these installed modules.
        names: The job's code has these names.
        also: These settings are returned even if they have their default.
    """
    packages = {name.partition(".")[0] for name in libraries}
    settings = Settings({}, [])
    for module, library in LIBRARIES.items():
        if not (sys.modules.get(module) and library.travels_with(packages, names)):
            continue
        try:
            changed = [
                ((module, name), value)
                for name, value, default in library.read(sys.modules[module])
                if value != default or (module, name) in also
            ]
            settings.values.update(sorted(changed))
        except Exception as error:  # another version may keep them elsewhere
            settings.problems.append(
                f"the settings of {module} cannot be read ({type(error).__name__}: {error})"
            )
    return settings


def settings_to_send(libraries: Collection[str], names: Collection[str]) -> Settings:
    """Return the changed settings, and those that an earlier job has sent."""
    return changed_settings(libraries, names, also=_sent)


def setting_calls(values: Mapping[Setting, object]) -> list[Deferred]:
    """Return what applies settings where its pickle is opened, and note them as sent."""
    _sent.update(values)
    return [
        Deferred(exec, _setter_of(module), {"name": name, "value": value})
        for (module, name), value in values.items()
    ]


def apply_setting(setting: Setting, value: object) -> None:
    """Do what one of the `setting_calls` does."""
    module, name = setting
    exec(_setter_of(module), {"name": name, "value": value})


def _setter_of(module: str) -> str:
    return _SET.format(module, LIBRARIES[module].setter_source)
