"""What the words of a Python command run, and which files and modules that program needs.

Reads the program's sources, and extends this process's module path.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from mapreduce.errors import UsageError
from mapreduce.packing.specs.shipments import Shipment
from mapreduce.packing.specs.user_code_files import Imports
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.imported_names import in_source
from mapreduce.packing.user_code.whose_code import is_installed, places_of
from mapreduce.system.next_command import PYTHON_OPTION
from mapreduce.system.optional_files import bytes_in
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import is_below


@dataclass(frozen=True, slots=True)
class Command:
    """A script, a module or a text of code, with its arguments.

    Attributes:
        label: Messages call the command by this name.
        root: Python puts this folder first on the module path.
    """

    label: str
    arguments: tuple[str, ...]
    root: str
    source: bytes = b""
    module: str = ""
    script: str = ""

    @property
    def script_place(self) -> str:
        """The script's absolute path, whose folder is free of links; "" for `-m` and `-c`."""
        return _real_place(self.script) if self.script else ""

    @property
    def imports(self) -> list[str]:
        """The modules that it names."""
        if self.module:
            return [self.module, f"{self.module}.__main__"]
        return in_source(self.source, as_program=True)


@dataclass(frozen=True, slots=True)
class OwnCode:
    """The user's code that can be at its own path on a peer.

    Attributes:
        places: They are the paths of the script, and of each top-level module or package.
        files: These files in `places` are sent with a job.
        module_path: Imports find `places` in these folders. Those that Python or the script adds are left
            out.
    """

    places: tuple[str, ...]
    files: tuple[str, ...]
    module_path: tuple[str, ...]


def command_of(words: Sequence[str]) -> Command:
    """Read Python's words; raises `UsageError` for a command that cannot run without the user."""
    index = 0
    while index < len(words) and words[index].startswith("-") and words[index] != "-":
        word = words[index]
        index += 1
        if word == "--":
            break
        option = PYTHON_OPTION.fullmatch(word)
        if option is None:
            raise UsageError(f"--detach does not take Python's option {word}")
        if "i" in option["flags"]:
            raise UsageError("Python's -i needs your terminal, so --detach cannot use it")
        value = option["value"]
        if option["last"] and not value:
            if index == len(words):
                raise UsageError(f"Python's -{option['last']} needs a value")
            value = words[index]
            index += 1
        if option["last"] == "m":
            return Command(f"-m {value}", tuple(words[index:]), os.getcwd(), module=value)
        if option["last"] == "c":
            return Command("-c", tuple(words[index:]), os.getcwd(), source=os.fsencode(value))
    if index == len(words) or words[index] == "-":
        raise UsageError("--detach cannot read a program from standard input: name a script, or use -m or -c")
    return _of_script(words, index)


def _of_script(words: Sequence[str], index: int) -> Command:
    script = words[index]
    if not os.path.exists(script):
        raise UsageError(f"there is no script {script}")
    if not os.path.isfile(script) or script.endswith((".pyc", ".pyz", ".zip")):
        raise UsageError(f"--detach cannot find what {script} imports: name a source file, or use -m")
    try:
        source = Path(script).read_bytes()
    except OSError as error:
        raise UsageError(f"cannot read {script}: {error.strerror}") from None
    root = os.path.dirname(os.path.realpath(script))
    arguments = tuple(words[index + 1 :])
    return Command(os.path.basename(script), arguments, root, source, script=script)


def texts_in(source: bytes) -> list[str]:
    """Return what may be the string literals of a source."""
    return [*map(os.fsdecode, re.findall(rb"""(?<=["'])[^"'\\\n\0]+(?=["'])""", source))]


def own_code(command: Command) -> OwnCode:
    """Find the program's own files. From now on, this process finds all of its modules too.

    Raises:
        UsageError: there is no module for `-m`.
        JobDefinitionError: a file cannot be read.
    """
    given_path = [os.path.realpath(one) for one in os.environ.get("PYTHONPATH", "").split(os.pathsep) if one]
    added = [folder for folder in (command.root, *_added_folders(command)) if folder not in sys.path]
    sys.path += added
    if command.module and not places_of(command.module.partition(".")[0]):
        raise UsageError(f"there is no module {command.module}")
    code = Code(job=b"", file=None, sys_path=(command.root,))
    found = Imports(code, command.root, command.imports).own
    modules = [_real_place(place) for places in found.values() for place in places]
    files = list(map(_real_place, Shipment(code, command.imports, with_packages=False).own_paths))
    scripts = [command.script_place] if command.script else []
    places = [
        place
        for place in (*modules, *scripts)
        if _can_be_shown(place) and any(is_below(file, place) for file in (*files, *scripts))
    ]
    folders = [os.path.dirname(place) for place in places if place in modules]
    is_root_found = not os.path.islink(command.script)  # a copy of the script replaces its link
    found_anyway = set(added) - (set() if is_root_found else {command.root})
    module_path = [*given_path, *(folder for folder in folders if folder not in found_anyway)]
    return OwnCode(
        places=tuple(places),
        files=tuple(file for file in (*files, *scripts) if any(is_below(file, place) for place in places)),
        module_path=tuple(dict.fromkeys(module_path)),
    )


def _added_folders(command: Command) -> list[str]:
    """Return the folders that a script may put on its module path."""
    if b"sys.path" not in command.source:
        return []
    starts = (os.getcwd(), command.root, os.path.dirname(command.root))
    texts = ("", *texts_in(command.source), *command.arguments)
    folders = (os.path.realpath(os.path.join(start, text)) for text in texts for start in starts)
    return [one for one in dict.fromkeys(folders) if os.path.isdir(one) and not is_system_folder(one)]


def _real_place(path: str) -> str:
    folder, name = os.path.split(os.path.abspath(path))
    return os.path.join(os.path.realpath(folder), name)


def _can_be_shown(place: str) -> bool:
    """A peer needs its own system and its own Python."""
    in_environment = sys.prefix != sys.base_prefix and is_below(place, os.path.realpath(sys.prefix))
    if in_environment or is_installed(os.path.dirname(place)):
        return False
    return is_below(place, os.getcwd()) or not is_system_folder(place)


def sources_of(command: Command, code: OwnCode) -> bytes:
    """Return the program's own source text."""
    return b"\n".join([command.source, *(bytes_in(file) for file in code.files if file.endswith(".py"))])
