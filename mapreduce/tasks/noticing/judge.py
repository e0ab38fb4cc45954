"""Decides whether a notice shows a difference from the user's machine, and how much that weighs.

A *notice* states something that user code has met on another machine, such as a missing file (`notices`).

Theory
------
==============  ======================================================================================
weight          the code has met
==============  ======================================================================================
`DIFFERENCE`    what changes a result, as far as anyone can tell
`DOUBT`         what a right program may meet too: it seems written for both cases, or this is a guess
`REMARK`        what a library uses for itself, or what may be meant to differ between machines
==============  ======================================================================================

The user's data weighs the same inside and outside the project. A path that is meant to be each peer's own is
declared with `peers:PATH`, and gives no notice.
`mapreduce.system.difference_rule` says what becomes of each weight.

The judge touches nothing: it asks a `Machine`.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum, IntEnum, auto
from posixpath import basename, dirname, isabs, normpath
from typing import NamedTuple, Protocol

from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.tasks.noticing import notices as kinds
from mapreduce.tasks.noticing.notices import Notice

_REPOSITORIES = (".git", ".hg")  # tools seek these only to find the project's top
_OF_MACHINES = ("/var/cache/", "/var/log/", "/var/folders/", "/private/var/folders/")
_MASKED = "***"  # it stands for a sent variable's value that `masked_paths` could not restore


class Weight(IntEnum):
    """See the module's table."""

    REMARK = auto()
    DOUBT = auto()
    DIFFERENCE = auto()


class Finding(Enum):
    """What differs."""

    MISSED = auto()  # only the user's machine has the path
    EXCLUDED = auto()  # as `MISSED`, because of the setting exclude
    RESPELT = auto()  # only the user's disk finds a name in this spelling
    OTHER = auto()  # the code has used another file, or a folder that lacks some names
    LEFT = auto()  # it has written a file that stays there
    RETURNED = auto()  # a result names such a file
    UNREACHED = auto()  # its host cannot show a shared path
    VARIABLE = auto()
    ALL_VARIABLES = auto()
    MODULE = auto()
    PROGRAM = auto()
    OVERFLOW = auto()  # it has used more than was noted


OF_PATHS = (Finding.MISSED, Finding.RESPELT, Finding.OTHER, Finding.LEFT, Finding.RETURNED)
# These need no comparison: a detached script's plan has told its host what the user has.
_SETTLED = {
    kinds.LEFT_BEHIND: (Finding.MISSED, Weight.DIFFERENCE),
    kinds.EXCLUDED: (Finding.EXCLUDED, Weight.DIFFERENCE),
    kinds.LISTED: (Finding.OTHER, Weight.DIFFERENCE),
    kinds.UNREACHED: (Finding.UNREACHED, Weight.DIFFERENCE),
    kinds.OVERFLOW: (Finding.OVERFLOW, Weight.REMARK),
    kinds.ALL_VARIABLES: (Finding.ALL_VARIABLES, Weight.REMARK),
}


class Verdict(NamedTuple):
    """A difference. Of `RESPELT`, `spelling` is the path as the user's disk has it."""

    notice: Notice
    finding: Finding
    weight: Weight
    spelling: str = ""


class Rules(NamedTuple):
    """How the code was started.

    Attributes:
        has_stand_in: See the function of this name in `mapreduce.system.difference_rule`.
        is_unedited: The code was written for one machine: it is neither a task, nor a call of a pool that was
            written for peers.
        is_detached: The code is a detached script, which cannot fall back to the user's machine.
        is_guest: Another process has submitted the job, so only what a task has lacked is certain.
        began_at_s: A file that has appeared on the user's machine since this time does not count as missed.
    """

    has_stand_in: bool = False
    is_unedited: bool = False
    is_detached: bool = False
    is_guest: bool = False
    began_at_s: float = 0.0


class Machine(Protocol):
    """The user's machine. Marks are those of `this_machine`, and paths start at the current directory."""

    def host_name(self) -> str: ...
    def variable_mark(self, name: str) -> str: ...
    def has_module(self, name: str) -> bool: ...
    def has_program(self, name: str) -> bool: ...
    def file_mark(self, path: str) -> str: ...
    def content_mark(self, path: str) -> str: ...
    def listing_mark(self, folder: str, selection: str) -> str: ...
    def spelling_on_disk(self, path: str) -> str: ...
    def is_folder(self, path: str) -> bool: ...
    def is_in_project(self, path: str) -> bool: ...
    def is_in_cache(self, path: str) -> bool: ...
    def is_hidden_in_home(self, path: str) -> bool: ...
    def is_excluded(self, path: str) -> bool: ...
    def is_of_system(self, path: str) -> bool: ...
    def is_temporary_folder(self, path: str) -> bool: ...
    def is_made_by_peers(self, path: str) -> bool: ...
    def is_users_data(self, path: str) -> bool: ...
    def is_key_file(self, path: str) -> bool: ...
    def selected_paths(self, folder: str, selection: str) -> list[str]: ...

    def variable_mark_in_forks(self, name: str) -> str:
        """Return that of the value which standard workers would have kept."""


def verdicts_on(notices: Iterable[Notice], machine: Machine, rules: Rules) -> list[Verdict]:
    """Return the differences among some notices, in their order."""
    return [verdict for notice in notices if (verdict := verdict_on(notice, machine, rules)) is not None]


def verdict_on(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    """Return None if this machine has the same, or the notice is of no kind that is compared."""
    if notice.kind in _SETTLED:
        return Verdict(notice, *_SETTLED[notice.kind])
    judge = _JUDGES.get(notice.kind)
    verdict = None if judge is None else judge(notice, machine, rules)
    if verdict is None:
        return None
    if verdict.finding in (Finding.MISSED, Finding.LEFT) and machine.is_excluded(notice.subject):
        return None
    return verdict._replace(weight=Weight.REMARK) if _is_tolerated(verdict, machine, rules) else verdict


def _is_tolerated(verdict: Verdict, machine: Machine, rules: Rules) -> bool:
    notice = verdict.notice
    is_lack = verdict.finding is not Finding.OTHER and not (
        verdict.finding is Finding.VARIABLE and notice.mark
    )
    if rules.is_guest and not is_lack:
        return True
    if verdict.finding not in OF_PATHS:
        return False
    path = notice.subject
    if basename(path) in _REPOSITORIES:
        return True
    if rules.has_stand_in:
        return False
    if path.startswith(_MASKED):  # it may be absolute, and this machine's very file
        return True
    if isabs(path) and (machine.is_of_system(path) or machine.is_hidden_in_home(path)):
        return True
    if _is_of_machine(notice, machine):
        return True
    # A peer that was started by hand may have a copy of the project.
    return verdict.finding is Finding.OTHER and _part(notice, 2) == machine.content_mark(path) != ""


def _of_variable(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    name = notice.subject
    own = machine.variable_mark(name)
    if own == notice.mark:
        return None
    if not own and notice.kind != kinds.VARIABLE:  # a library's own business, or only calls load the default
        return None
    is_of_login = is_exempt(name, Exempt.LIBRARY_WARNING)
    is_peers_own = not own and (is_of_login or name.endswith("_THREADS"))
    if notice.kind == kinds.LIBRARY_VARIABLE or is_peers_own:
        return Verdict(notice, Finding.VARIABLE, Weight.REMARK)
    is_as_in_forks = machine.variable_mark_in_forks(name) == notice.mark
    may_be_harmless = is_of_login or is_as_in_forks or (rules.is_detached and not own)
    return Verdict(notice, Finding.VARIABLE, Weight.DOUBT if may_be_harmless else Weight.DIFFERENCE)


def _of_module(notice: Notice, machine: Machine, _rules: Rules) -> Verdict | None:
    is_there = notice.mark != kinds.MISSING
    is_same = is_there == machine.has_module(notice.subject)
    return None if is_same else Verdict(notice, Finding.MODULE, Weight.DOUBT)


def _of_program(notice: Notice, machine: Machine, _rules: Rules) -> Verdict | None:
    if not machine.has_program(notice.subject):
        return None
    if notice.kind == kinds.LIBRARY_PROGRAM:
        return Verdict(notice, Finding.PROGRAM, Weight.REMARK)
    return Verdict(
        notice, Finding.PROGRAM, Weight.DOUBT if notice.mark == kinds.SOUGHT else Weight.DIFFERENCE
    )


def _of_reading(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    path = notice.subject
    if "__pycache__" in path or not _is_unseen(notice, machine, rules):
        return None
    if machine.is_in_project(path):
        weight = Weight.DIFFERENCE
    elif _is_found(notice):
        weight = Weight.REMARK
    elif not isabs(path):
        weight = Weight.DIFFERENCE
    elif machine.is_in_cache(path):
        weight = Weight.REMARK
    else:  # the code may only ask what its machine has installed
        weight = Weight.DIFFERENCE if _is_data(path, machine) else Weight.DOUBT
    return Verdict(notice, Finding.OTHER if _is_found(notice) else Finding.MISSED, weight)


def _of_packages_reading(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    """A package tries many paths, so only the user's data counts."""
    path = notice.subject
    if basename(path) in _REPOSITORIES or not (
        _is_unseen(notice, machine, rules) and _is_data(path, machine)
    ):
        return None
    # It may only prepare a folder for its own state.
    may_be_harmless = _is_hidden(path) and machine.is_folder(path) and not machine.is_in_project(path)
    weight = Weight.DOUBT if may_be_harmless or rules.is_detached else Weight.DIFFERENCE
    if not rules.is_unedited:  # the package is a library of the user's program
        weight = Weight.REMARK
    return Verdict(notice, Finding.OTHER if _is_found(notice) else Finding.MISSED, weight)


def _of_possible_key(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    path = notice.subject
    if machine.is_key_file(path) and machine.is_users_data(path) and _is_unseen(notice, machine, rules):
        return Verdict(notice, Finding.MISSED, Weight.DIFFERENCE)
    return None


def _of_shared_glob(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    """Calls may be writing into the folder, so other names alone are no difference."""
    mark, _, selection = notice.mark.partition("@")
    if machine.listing_mark(notice.subject, selection) in (mark, ""):
        return None
    paths = machine.selected_paths(notice.subject, selection)
    missed = (Notice(kinds.MAYBE_KEY, path, "", notice.host) for path in paths)
    return next(filter(None, (_of_possible_key(one, machine, rules) for one in missed)), None)


def _of_glob(notice: Notice, machine: Machine, _rules: Rules) -> Verdict | None:
    mark, _, selection = notice.mark.partition("@")
    if machine.listing_mark(notice.subject, selection) in (mark, ""):
        return None
    is_certain = machine.is_in_project(notice.subject)
    return Verdict(notice, Finding.OTHER, Weight.DIFFERENCE if is_certain else Weight.REMARK)


def _of_spelling(notice: Notice, machine: Machine, _rules: Rules) -> Verdict | None:
    spelling = machine.spelling_on_disk(notice.subject)
    return Verdict(notice, Finding.RESPELT, Weight.DIFFERENCE, spelling) if spelling else None


def _of_naming(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    """Judge a path in a command line, or in the values of a call."""
    path = notice.subject
    weight = Weight.DOUBT if notice.kind == kinds.MENTIONED else Weight.DIFFERENCE
    if _is_found(notice):  # the program has written it
        is_lost = not _is_here(notice, machine) and _is_output(notice, machine, rules)
        return Verdict(notice, Finding.LEFT, weight) if is_lost else None
    is_missed = _is_unseen(notice, machine, rules) and machine.is_users_data(path)
    lacks_folder = notice.mark == kinds.NO_FOLDER and machine.is_users_data(dirname(path.rstrip("/")))
    return Verdict(notice, Finding.MISSED, weight) if is_missed or lacks_folder else None


def _of_writing(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    if _is_here(notice, machine):
        return None
    if notice.kind == kinds.RETURNED:
        return Verdict(notice, Finding.RETURNED, Weight.DIFFERENCE)
    is_lost = _is_wanted_here(notice, machine, rules)
    return Verdict(notice, Finding.LEFT, Weight.DIFFERENCE if is_lost else Weight.REMARK)


def _of_loss(notice: Notice, machine: Machine, rules: Rules) -> Verdict | None:
    is_lost = not machine.file_mark(notice.subject) and _is_wanted_here(notice, machine, rules)
    return Verdict(notice, Finding.LEFT, Weight.DIFFERENCE) if is_lost else None


_JUDGES = {
    **dict.fromkeys((kinds.VARIABLE, kinds.LIBRARY_VARIABLE, kinds.DEFAULT), _of_variable),
    kinds.MODULE: _of_module,
    **dict.fromkeys((kinds.PROGRAM, kinds.LIBRARY_PROGRAM), _of_program),
    kinds.READ: _of_reading,
    kinds.PACKAGE_READ: _of_packages_reading,
    kinds.MAYBE_KEY: _of_possible_key,
    kinds.GLOBBED: _of_glob,
    kinds.SHARED_GLOB: _of_shared_glob,
    **dict.fromkeys((kinds.RESPELT, kinds.MAYBE_RESPELT), _of_spelling),
    **dict.fromkeys((kinds.NAMED, kinds.GIVEN, kinds.MENTIONED), _of_naming),
    **dict.fromkeys((kinds.WROTE, kinds.RETURNED), _of_writing),
    kinds.LOST: _of_loss,
}


def _is_data(path: str, machine: Machine) -> bool:
    return not machine.is_of_system(path) and machine.is_users_data(path)


def _is_hidden(path: str) -> bool:
    return "/." in normpath(path)


def _is_wanted_here(notice: Notice, machine: Machine, rules: Rules) -> bool:
    """Whether the user would miss a file that a task has written."""
    is_near = not isabs(notice.subject) or machine.is_in_project(notice.subject)
    return is_near or _is_output(notice, machine, rules)


def _is_output(notice: Notice, machine: Machine, rules: Rules) -> bool:
    """Whether a file belongs into a folder of this machine, unlike a cache or a temporary file."""
    folder = dirname(normpath(notice.subject))
    if _is_hidden(notice.subject) or machine.is_temporary_folder(folder):
        return False
    here = _inode(machine.file_mark(folder))
    if rules.is_detached or not (here or _is_of_machine(notice, machine)):
        return not _is_below_temporary(folder, machine)  # the code would have made the folder here
    # On a network file system the folder is the same, though the file may show late or be gone already.
    return here not in ("", _part(notice, 1))


def _is_of_machine(notice: Notice, machine: Machine) -> bool:
    """Whether a path outside the project is a library's download, or among a machine's logs and caches."""
    is_own = _part(notice, 2) == kinds.BY_LIBRARY or notice.subject.startswith(_OF_MACHINES)
    return is_own and isabs(notice.subject) and not machine.is_in_project(notice.subject)


def _is_below_temporary(folder: str, machine: Machine) -> bool:
    while folder != dirname(folder) and not machine.is_temporary_folder(folder):
        folder = dirname(folder)
    return machine.is_temporary_folder(folder)


def _is_here(notice: Notice, machine: Machine) -> bool:
    """Whether the task's file is this machine's. Elsewhere an inode's number alone may be equal by chance."""
    here = machine.file_mark(notice.subject)
    there, directory = _part(notice, 0), _part(notice, 1)
    if notice.host != machine.host_name():
        return here == there
    is_in_this_directory = not isabs(notice.subject) and directory == _inode(machine.file_mark("."))
    return _inode(here) == _inode(there) or is_in_this_directory


def _is_found(notice: Notice) -> bool:
    return bool(_part(notice, 0))


def _part(notice: Notice, index: int) -> str:
    """The mark of a path has up to three parts: those of its file, a folder, and its content or writer."""
    return [*notice.mark.split("@"), "", ""][index]


def _is_unseen(notice: Notice, machine: Machine, rules: Rules) -> bool:
    here = machine.file_mark(notice.subject)
    if not here or _is_here(notice, machine) or machine.is_made_by_peers(notice.subject):
        return False
    is_older = not rules.began_at_s or int(here.partition(":")[2]) < rules.began_at_s * 1e9
    return is_older or _is_found(notice)


def _inode(mark: str) -> str:
    return mark.partition(":")[0]
