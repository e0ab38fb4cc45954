"""The option `share`: which files and folders a session has on every peer.

Theory
------
A working folder on a peer stands for one folder of the client, the *root*, and a path's *name* is relative to
that. The root is the project, unless anything outside it is needed. Then the share is *wide*: its root is
`/`, so `../data` leads to the same name on both sides. A wide folder is mostly empty. Only its `places` have
content: the project, the named paths, and the folders in which patterns match. Their *ancestors* lead there.

Read-only paths (`mapreduce.system.sharing.readonly_paths`) have names too. They may be in shared folders.
A shared path that is in a read-only one is a *hole*.

Users never see a name. Messages and kept records hold what `SharedPaths.shown` returns.

Shell: reads the settings and the current directory.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace

from mapreduce.errors import UsageError
from mapreduce.system.key_files import holds_private_key
from mapreduce.system.optional_files import read_in
from mapreduce.system.settings_file import SETTINGS_FILE, read_settings
from mapreduce.system.sharing.outside import alias_of, is_system_folder, split_at_wildcard
from mapreduce.system.sharing.patterns import is_machines_own, matches, may_match_below, names_key_file
from mapreduce.system.shell_words import quoted

VARIABLE = "RINGREDUCE_SHARE"
_AFTER_BASE = "//"  # no normalised path has this


@dataclass(frozen=True, slots=True)
class SharedPaths:
    """What a session shares.

    Attributes:
        root: It is the project, or `/` if the share is wide.
        paths: These names are normalised and sorted. None is below another.
        umask: The script's umask gives new files their modes on peers too.
        patterns: See `mapreduce.system.sharing.patterns` and `split_pattern`. All that tasks write in the
            folder of a pattern is copied back.
        same_path: Workers see the files at the client's paths, where their host allows it.
        project_name: In a wide share, it names the directory that was current when the paths were given.
            Otherwise it is "".
        aliases: The user has named paths through these links. Each is listed with its target.
        home: In a wide share, it names the user's home folder.
        readonly: Tasks only read these names, which are sorted. None is below another, or is the root.
        holes: These names are within read-only paths, but are shared all the same.
        inner: These named paths are below others. They may turn out to be holes.
    """

    root: str
    paths: tuple[str, ...]
    umask: int = field(default=0o022, compare=False, repr=False)
    patterns: tuple[str, ...] = ()
    same_path: bool = False
    project_name: str = ""
    aliases: tuple[tuple[str, str], ...] = ()
    home: str = ""
    readonly: tuple[str, ...] = ()
    holes: tuple[str, ...] = ()
    inner: tuple[str, ...] = field(default=(), compare=False, repr=False)

    @property
    def is_empty(self) -> bool:
        """Whether the user has named nothing."""
        return not (self.paths or self.patterns or self.readonly)

    @property
    def is_wide(self) -> bool:
        """Whether the root is above the project."""
        return bool(self.project_name)

    @property
    def project(self) -> str:
        """The project's absolute path."""
        return self.location(self.project_name)

    @property
    def given(self) -> tuple[str, ...]:
        """The patterns and paths, as the user could write them in the project."""
        patterns = (os.path.normpath(os.path.join(*split_pattern(one))) for one in self.patterns)
        holes = (hole for hole in self.holes if hole not in (*self.paths, *self.bases))
        return tuple(map(self.shown, (*patterns, *self.paths, *holes)))

    @property
    def given_readonly(self) -> tuple[str, ...]:
        """The read-only paths, as the user could write them in the project."""
        return tuple(map(self.shown, self.readonly))

    @property
    def bases(self) -> tuple[str, ...]:
        """The names of the folders in which patterns match."""
        return tuple(sorted({split_pattern(pattern)[0] for pattern in self.patterns}))

    @property
    def places(self) -> tuple[str, ...]:
        """The names of the project and of what is named outside it. None is below another."""
        if not self.is_wide:
            return ("",)
        return outermost({self.project_name, *self.bases, *self.paths, *self.readonly, *dict(self.aliases)})

    @property
    def ancestors(self) -> set[str]:
        """The names of the folders between the root and `places`."""
        return {ancestor for place in self.places for ancestor in with_parents(os.path.dirname(place))}

    @property
    def watched(self) -> tuple[str, ...]:
        """The names below which changes count."""
        return (*(base or os.curdir for base in self.bases), *self.paths)

    @property
    def follows_bytecode(self) -> bool:
        """Whether a peer notes changes of Python's caches too."""
        return self.same_path or bool(self.patterns or self.readonly)

    def with_same_path(self, same_path: bool | None) -> SharedPaths:
        """Apply the option `same_path`; None leaves the default."""
        return self if same_path is None else replace(self, same_path=same_path)

    def widened(self) -> SharedPaths:
        """Return the same files below the root `/`."""
        project = self.root.lstrip(os.sep)
        if not project:
            return self
        return replace(
            self,
            root=os.sep,
            paths=tuple(os.path.join(project, path) for path in self.paths),
            patterns=tuple(join_pattern(project, pattern) for pattern in self.patterns),
            readonly=tuple(os.path.join(project, path) for path in self.readonly),
            holes=tuple(os.path.join(project, path) for path in self.holes),
            inner=tuple(os.path.join(project, path) for path in self.inner),
            project_name=project,
            home=os.path.realpath(os.path.expanduser("~")).lstrip(os.sep),
        )

    def as_copied(self) -> SharedPaths:
        """Return what a working folder holds that has copies of the read-only paths."""
        return replace(self, paths=outermost({*self.paths, *self.readonly}), readonly=(), holes=())

    def location(self, path: str) -> str:
        """Return the client's absolute path for a name."""
        return os.path.join(self.root, path) if path not in ("", os.curdir) else self.root

    def shown(self, path: str) -> str:
        """Return a name for the user: relative to the project if it is there, and otherwise absolute."""
        rest = relative_to(path, self.project_name)
        return self.location(path) if rest is None else rest or os.curdir

    def name_of(self, location: str) -> str | None:
        """Return the name of one of the client's absolute paths; None unless it is within `places`."""
        name = relative_to(location, self.root)
        return name if name is not None and self.holds(name) else None

    def holds(self, path: str) -> bool:
        """Whether a name is within `places`, though it may not be shared."""
        if is_below(path, self.project_name) or self.copies_back(path) or self.is_readonly(path):
            return True
        return any(is_below(path, alias) for alias, _ in self.aliases)

    def holds_private_files(self, path: str) -> bool:
        """Whether a wide share's name is the project or the home folder, or is above one."""
        return self.is_wide and (is_below(self.project_name, path) or is_below(self.home, path))

    def without_alias(self, path: str) -> str:
        """Return the name to which another leads."""
        for alias, target in self.aliases:
            if is_below(path, alias):
                return target + path[len(alias) :]
        return path

    def is_readonly(self, path: str) -> bool:
        """Whether a name is in a read-only path, and in no hole."""
        is_inside_one = any(is_below(path, named) for named in self.readonly)
        return is_inside_one and not any(is_below(path, hole) for hole in self.holes)

    def names(self, path: str) -> bool:
        """Whether a name is one of `paths`, or is below one."""
        return any(is_below(path, shared) for shared in self.paths)

    def covers(self, path: str) -> bool:
        """Whether a name is shared or read-only, as far as its spelling tells."""
        if self.is_readonly(path):
            top = next(named for named in self.readonly if is_below(path, named))
            return not self.holds_private_files(top) or matches(os.curdir, os.path.relpath(path, top))
        return self.names(path) or any(matches(pattern, rest) for pattern, rest in self._trials(path))

    def takes_key_file(self, path: str) -> bool:
        """Whether the user has named a path or its folder, so that it travels even if it is a key file."""
        if self.is_readonly(path):
            return not any(is_below(path, top) and self.holds_private_files(top) for top in self.readonly)
        return self.names(path) or any(names_key_file(pattern, rest) for pattern, rest in self._trials(path))

    def copies_back(self, path: str) -> bool:
        """Whether what a task writes at a name goes to the client."""
        return (any(self._trials(path)) or self.names(path)) and not self.is_readonly(path)

    def leaves_out(self, path: str) -> bool:
        """Whether neither a name nor anything below it is shared. This looks at the files in `root`."""
        if any(is_below(named, path) for named in (*self.paths, *self.bases, *self.readonly)):
            return False
        if self.names(path) or self.is_readonly(path):
            return not self.covers(path)
        fits = may_match_below if os.path.isdir(self.location(path)) else matches
        for pattern, rest in self._trials(path):
            base = self.location(path.removesuffix(rest))
            folders = (os.path.join(base, part) for part in with_parents(rest))
            if fits(pattern, rest) and not any(map(is_machines_own, folders)):
                return not self.takes_key_file(path) and holds_private_key(self.location(path))
        return True

    def _trials(self, path: str) -> Iterator[tuple[str, str]]:
        """Yield each pattern whose base holds a name, with the name's rest."""
        for base, pattern in map(split_pattern, self.patterns):
            if (rest := relative_to(path, base)) is not None:
                yield pattern, rest or os.curdir


def join_pattern(base: str, pattern: str) -> str:
    """Undo `split_pattern`."""
    return base + _AFTER_BASE + pattern if base else pattern


def split_pattern(pattern: str) -> tuple[str, str]:
    """Return the name of the folder in which one of `SharedPaths.patterns` matches, and the pattern there."""
    base, _, rest = pattern.rpartition(_AFTER_BASE)
    return base, rest


def outermost(paths: set[str]) -> tuple[str, ...]:
    """Return in order those relative paths that are below no other."""
    return tuple(sorted(path for path in paths if paths.isdisjoint(with_parents(os.path.dirname(path)))))


def is_below(path: str, folder: str) -> bool:
    """Whether a path is the folder or is in it, by its spelling."""
    return relative_to(path, folder) is not None


def relative_to(path: str, folder: str) -> str | None:
    """Return the rest of a path behind a folder: "" for the folder itself, None for a path elsewhere."""
    inside = os.path.join(folder, "")
    return path[len(inside) :] if (path + os.sep).startswith(inside) else None


def is_bytecode(path: str) -> bool:
    """Whether a path is one of Python's caches, or is in one."""
    return "__pycache__" in path.split(os.sep)


def with_parents(path: str) -> Iterator[str]:
    """Yield a normalised relative path, and then its folders."""
    while path:
        yield path
        path = os.path.dirname(path)


def how_to_share(paths: Iterable[str]) -> str:
    """Return the remedy for paths that peers lack."""
    names = list(paths)
    options = " ".join(f"--share {quoted(name)}" for name in names)
    return f"add {options}, or {', '.join(map(repr, names))} to share=[…]"


def shared_paths(given: object, source: str = "share", project: str = "") -> SharedPaths:
    """Check a path or several of a `project`, by default the current folder. `source` names them in errors.

    Raises:
        UsageError: one is no path, or is a folder of the system.
    """
    if isinstance(given, SharedPaths):
        return given
    if isinstance(given, str | bytes | dict) or not isinstance(given, Iterable):
        given = [given]
    checked = {_checked(name, source, project) for name in given}
    if not checked:
        return SharedPaths("", ())
    outside = {path for path in checked if _is_outside(path)}
    patterns = tuple(sorted(path for path in checked - outside if _is_pattern(path, project)))
    named = checked.difference(outside, patterns)
    paths = outermost(named)
    inner = tuple(named.difference(paths))
    shared = SharedPaths(
        project or os.getcwd(), paths, _umask(), patterns, same_path=os.curdir in patterns, inner=inner
    )
    return _with_outside(shared.widened(), sorted(outside), source) if outside else shared


def _with_outside(shared: SharedPaths, outside: Iterable[str], source: str) -> SharedPaths:
    paths = set(shared.paths)
    patterns = set(shared.patterns)
    aliases = {}
    for given in outside:
        place, pattern = split_at_wildcard(given) if _is_pattern(given, shared.project) else (given, "")
        place = os.path.join(shared.project, place)
        real = os.path.realpath(place)
        _refuse_system_folder(given, real, source)
        name = real.lstrip(os.sep)
        if pattern or shared.holds_private_files(name):  # as `.` does, it leaves out keys and environments
            patterns.add(join_pattern(name, pattern or os.curdir))
        else:
            paths.add(name)
        if alias := alias_of(place):
            aliases[alias[0].lstrip(os.sep)] = alias[1].lstrip(os.sep)
    shared = replace(shared, paths=outermost(paths), patterns=tuple(sorted(patterns)), same_path=True)
    shared = replace(shared, inner=(*shared.inner, *paths.difference(shared.paths)))
    needed = outermost({alias for alias in aliases if not shared.holds(alias)})
    return replace(shared, aliases=tuple((alias, aliases[alias]) for alias in needed))


def _refuse_system_folder(given: str, real: str, source: str) -> None:
    if is_system_folder(real):
        what = "the whole machine" if real == os.sep else "the system's"
        subject = f"{given!r} is" if given == real else f"{given!r} is in {real}, which is"
        raise UsageError(f"{source}: {subject} {what}; name a folder that holds only your data")


def configured_paths() -> SharedPaths:
    """Return the paths of `RINGREDUCE_SHARE`, else those of `share` in `ringreduce.toml`."""
    return shared_paths(*configured_names("share"))


def configured_names(setting: str) -> tuple[object, str]:
    """Return the unchecked paths of a setting, and where they are set."""
    variable = f"RINGREDUCE_{setting.upper()}"
    if variable in os.environ:  # an empty value overrides the file
        return split_names(os.environ[variable]), variable
    given = read_settings().get(setting, [])
    return split_names(given) if isinstance(given, str) else given, f"{SETTINGS_FILE}: {setting}"


def _umask() -> int:
    for line in read_in("/proc/self", "status").splitlines():
        if line.startswith("Umask:"):
            return int(line.split()[1], 8)
    umask = os.umask(0o077)  # elsewhere only setting it tells; other threads err on the safe side meanwhile
    os.umask(umask)
    return umask


def split_names(text: str) -> list[str]:
    """Return the paths in a setting that is one text."""
    return [name.strip() for name in text.split(",") if name.strip()]


def _is_pattern(path: str, project: str) -> bool:
    has_wildcard = "*" in path or "?" in path
    return path == os.curdir or (has_wildcard and not os.path.lexists(os.path.join(project, path)))


def _is_outside(path: str) -> bool:
    return os.path.isabs(path) or is_below(path, os.pardir)


def _checked(given: object, source: str, project: str) -> str:
    """Return a normalised path, which is relative if it is in the project."""
    name = os.fsdecode(given) if isinstance(given, str | os.PathLike) else ""
    if not name or "\0" in name or "://" in name:
        raise UsageError(f'{source}: expected paths such as ["photos", "small"], not {given!r}')
    name = os.path.expanduser(name)
    location = os.path.join(project, name)
    path = os.path.relpath(location, project or os.curdir)
    if is_below(path, os.pardir):  # it may reach the project through a link, as /tmp does on macOS
        path = os.path.relpath(os.path.realpath(location), project or os.curdir)
    if os.path.abspath(os.path.join(project, path)) == os.sep:
        raise UsageError(
            f"{source}: {name!r} is the whole machine; name the folders of your project and data"
        )
    if is_below(path, os.pardir):
        path = os.path.normpath(name).replace(os.sep * 2, os.sep)
    if "," in path and not os.path.lexists(location):
        first = path.partition(",")[0]
        if os.path.lexists(os.path.join(project, first)) or _is_pattern(first, project):
            raise UsageError(f"{source}: give several paths as a list, {split_names(name)}")
    return path
