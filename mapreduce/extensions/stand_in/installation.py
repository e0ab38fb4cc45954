"""`install`, and what it leaves in a process. The engine is imported only when a pool gets its first call.

Shell: changes other modules, and prints.
"""

from __future__ import annotations

import atexit
import os
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property, partial
from importlib import import_module
from types import ModuleType
from typing import TYPE_CHECKING, Any

from mapreduce.extensions.stand_in import import_variables, script_folders
from mapreduce.interfaces.sessions import default_engine
from mapreduce.packing.user_code import held_sources
from mapreduce.system import difference_rule, line_starts, next_command
from mapreduce.system.exclusions import hold_exclusions
from mapreduce.system.import_hooks import after_import
from mapreduce.system.next_command import Options
from mapreduce.system.sharing.paths import SharedPaths, configured_paths, shared_paths
from mapreduce.system.sharing.readonly_paths import both_paths, configured_readonly, readonly_paths

if TYPE_CHECKING:
    from mapreduce.interfaces.sessions.session import Session


# {a library's module: the module of this folder whose `adapt` changes it}
_ADAPTERS = {
    "multiprocessing.pool": "standard_pool",
    "multiprocess.pool": "standard_pool",
    "concurrent.futures.process": "standard_executor",
    "joblib": "standard_joblib",
    "pandarallel.core": "pandarallel_pipes",
}

_latest: Installation | None = None


class Installation:
    """The options of `install`, and the state of the process at that time.

    Attributes:
        is_used: a pool has got a call, or ringreduce's own functions have asked for the session.
    """

    def __init__(self, options: dict[str, Any]) -> None:
        self.pid = os.getpid()
        self.variables = dict(os.environ)
        self.is_used = False
        self._options: dict[str, Any] = {"same_path": True} | options
        # These depend on the current directory, which the script may change.
        if options.get("on") is None:
            self._options["on"] = default_engine.configured_engine() or default_engine.RING
        share = options.get("share")
        self._options["share"] = configured_paths() if share is None else shared_paths(share)
        readonly = options.get("readonly")
        self._options["readonly"] = configured_readonly() if readonly is None else readonly_paths(readonly)

    @cached_property
    def session(self) -> Session:
        """The session of all work outside a session of the script's own."""
        from mapreduce.interfaces.sessions.session import session

        self.is_used = True
        return session(**self._options)

    @property
    def paths(self) -> Options:
        """Its shared and read-only paths, as the user could write them in the project."""
        share, readonly = self._options["share"], self._options["readonly"]
        return Options(share=share.given, readonly=readonly.given_readonly)

    def prepare_sharing(self, more: Options) -> Callable[[], None]:
        """Return what gives later pools a session with further paths. Raises `UsageError` for bad ones."""
        from mapreduce.interfaces.sessions.session import session

        before: tuple[SharedPaths, SharedPaths] = self._options["share"], self._options["readonly"]
        inner = map(before[0].shown, before[0].inner)
        names = [*self.paths.share, *inner, *more.share], [*self.paths.readonly, *more.readonly]
        # The names lead past the links through which the user has named a path.
        share, readonly = (
            replace(new, aliases=tuple(sorted({*old.aliases, *new.aliases})))
            for old, new in zip(before, both_paths(*names, difference_rule.project()), strict=True)
        )
        options: dict[str, Any] = self._options | {"share": share, "readonly": readonly}
        others = {name: value for name, value in options.items() if name != "on"}
        wider = session(self.session.options["on"] or default_engine.HERE, **others)

        def adopt() -> None:
            self._options = options
            self.session = wider
            next_command.adopt(more)

        return adopt


def install(**options: Any) -> None:
    """Run the standard process pools that this process makes from now on, on the ring.

        ringreduce.install(share=".")
        GridSearchCV(model, grid, n_jobs=-1).fit(X, y)

    It does for a notebook what `ringreduce python` does for a script. Calling it again replaces the options.

    Args:
        options: those of `session`, such as `share`, `readonly` and `env`. `on` defaults to "ring" and
            `same_path` to True. `workers` replaces the number of workers that each pool asks for.

    Raises:
        TypeError, UsageError: there is no such option, or its value is wrong.
        PeerError: this machine has no keys of a ring.
    """
    installation = Installation(options)
    _ = installation.session  # checks the options
    others = {name: value for name, value in options.items() if name not in ("share", "readonly")}
    next_command.remember_install(installation.paths, others)  # the options of a command no longer count
    _activate(installation)


def install_for_script(
    options: dict[str, Any], command_start: list[str], *, is_detached: bool = False
) -> None:
    """Install with options that were checked, and say at the end if nothing has used them.

    `command_start` holds the words of the user's command before those of Python. A script that `is_detached`
    has none of the user's other folders.
    """
    next_command.remember(command_start)
    _activate(Installation(options), watches_folders=not is_detached)
    held_sources.watch()
    atexit.register(_mention_if_unused)


def current_installation() -> Installation | None:
    """Return None in a forked process, which keeps the standard pools."""
    return _latest if _latest is not None and _latest.pid == os.getpid() else None


def _activate(installation: Installation, *, watches_folders: bool = True) -> None:
    global _latest  # noqa: PLW0603  # a setting of the process
    is_first = _latest is None
    _latest = installation
    hold_exclusions()
    difference_rule.note_stand_in()
    if is_first:
        default_engine.installed_session = _session
        import_variables.watch()
        line_starts.watch()
        if watches_folders:
            script_folders.watch()
        after_import({name: partial(_adapt, adapter) for name, adapter in _ADAPTERS.items()})


def _session() -> Session | None:
    installation = current_installation()
    return None if installation is None else installation.session


def _adapt(adapter: str, module: ModuleType) -> None:
    import_module(f"{__package__}.{adapter}").adapt(module)


def _mention_if_unused() -> None:
    if "mapreduce.interfaces.sessions.session" in sys.modules:  # the script may have had sessions of its own
        return
    installation = current_installation()
    has_crashed = hasattr(sys, "last_value")
    can_print = sys.stderr is not None and not getattr(sys.stderr, "closed", False)
    if installation is not None and not installation.is_used and not has_crashed and can_print:
        # Not earlier: an import that runs `exec` makes Python forget to end by the SIGINT of a Ctrl-C.
        from mapreduce.plan import LAUNCH_VARIABLE

        where = "on one peer" if LAUNCH_VARIABLE in os.environ else "here"
        line_starts.say(
            f"ringreduce: the program used no process pool in its main process, so it ran only {where}"
        )
