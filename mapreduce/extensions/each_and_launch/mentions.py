"""Finds the files, variables and shell functions of this machine that a shell command or a script names.

A command that runs on a peer needs these. And its earlier result may be reused only if they are unchanged.
We cannot observe what another program reads, so `mentions_of` searches the command's text for their names.

For `python tag.py $MODEL`, it finds tag.py, the modules beside it that it imports, and the variable MODEL.
Files below the current directory are sent with the command. Programs and other files are only compared for
reuse (`version_of`). What the search misses is neither sent nor compared.

Shell: reads variables, and looks at files.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from collections.abc import Callable, Iterable, Sequence
from glob import glob
from typing import NamedTuple

from mapreduce.extensions.each_and_launch.command_rows import is_below, path_for
from mapreduce.packing.specs.bundling import files_of_script, keys_of_script
from mapreduce.packing.specs.user_code_files import Imports
from mapreduce.packing.user_code.code import Code
from mapreduce.system.changes.digest_cache import fast_digest
from mapreduce.system.changes.stamps import stamp_of
from mapreduce.system.key_files import is_key_file
from mapreduce.system.machine_variables import Exempt, is_exempt
from mapreduce.system.optional_files import bytes_in
from mapreduce.system.sharing.patterns import names_key_file

MAX_SCRIPT_BYTES = 1 << 20
_SCRIPTS = ".sh", ".bash", ".py", ".pl", ".rb", ".R", ".js", ".awk"
_OUTPUT_REDIRECTION = re.compile(r">[>|]?\s*[^\s;|&<>()]+")
_FUNCTION_NAME = re.compile(r"[\w:.-]+")
_CURRENT_FOLDER = re.compile(r"\$\{?PWD\}?\"?/")
_BARE_WORD = re.compile(r"[^\s'\"`;|&<>()=]+")
_QUOTED_WORD = re.compile(r"(?<=['\"])[^'\"]+(?=['\"])")
_ESCAPED_WORD = re.compile(r"(?:\\.|[^\s'\"`;|&<>()=])+")
_PATH_IN_SCRIPT = re.compile(r"[\w/-]*[./][\w./-]+|(?<=['\"])[\w-]+(?=['\"])")
_GLOB_IN_SCRIPT = re.compile(r"(?<![\w$/}.*-])(?:[\w.-]+/[\w./*-]*\*[\w./*-]*|[\w-]*\*[\w*-]*\.\w+)")
_WORD_AS_STRING = re.compile(r"""["'][^"'\s]+["']""")
_DOCSTRING = re.compile(r"(?s)(\"\"\"|''').*?\1")
_MESSAGE = re.compile(r"(?m)\s#\s.*|\b(?:echo|printf|print|die)\b[ (]*\"[^\"$`\n]*(?:\$\w+[^\"$`\n]*)*\"")
_PROGRAM_IN_SCRIPT = re.compile(r"[\w./+-]+")
_OTHER_CODE = (
    ".cjs",
    ".go",
    ".java",
    ".jl",
    ".jq",
    ".lua",
    ".mjs",
    ".mk",
    ".php",
    ".r",
    ".ts",
    ".zsh",
    "Makefile",
)
_INTERPRETED_FILE = re.compile(
    r"(?:(?:^|[\n;|&({])\s*\.|\b(?:source|(?:ba|da|k|z)?sh|python[\d.]*|perl|ruby|node|Rscript))"
    r"\s+(?:-\S+\s+)*[\"']?([^\s'\";|&<>()]+)"
)
_VARIABLE_REFERENCE = re.compile(
    r"""
    \$ [{(]? [!\#]? [\w.:]+                                               # $A, ${A}, $(A)
    | \(\( .*? \)\)                                                       # the shell's arithmetic
    | env (?:iron|_var)? (?:\.get|\.fetch)? [ ]? [.:(\[{"'] ["']? \w+     # getenv("A"), ENVIRON["A"], env.A
    """,
    re.VERBOSE | re.IGNORECASE,
)


class Mentions(NamedTuple):
    """What a command names.

    Attributes:
        functions: It holds the definitions of the exported bash functions that the command uses.
        variables: It names the environment variables that the command or its files may read.
        files: It lists the files below the current directory, including the modules beside Python scripts.
        keys: It lists the key files among `files` that are included only because of a script's package.
        matched_keys: It lists those that are included only because of a pattern such as `*.json`.
        beside: It lists the words that hold a placeholder, and so may name a file beside each input.
        unsent: It lists the folders that the command names, and what its scripts name or match.
        elsewhere: It lists the paths of programs and other files, including those that its scripts name.
    """

    functions: str
    variables: list[str]
    files: list[str]
    keys: list[str]
    matched_keys: list[str]
    beside: list[str]
    unsent: list[str]
    elsewhere: list[str]


def mentions_of(command: str) -> Mentions:
    """Return what a command names, also through its functions and variables."""
    functions = _exported_functions(command)
    shell_code = functions + command
    reading_code = _OUTPUT_REDIRECTION.sub(" ", _CURRENT_FOLDER.sub("", shell_code))
    spelt = _spelt_paths(reading_code)
    matches = _matches(reading_code)
    paths = spelt.union(path for _, path in matches)
    spelt.update(path for word, path in matches if names_key_file(*map(os.path.basename, (word, path))))

    sent = sorted(path for path in paths if is_below(path) and os.path.isfile(path))
    elsewhere = sorted(filter(os.path.isfile, map(_resolved, paths.difference(sent))))
    matched_keys = [path for path in sent if path not in spelt and is_key_file(path)]
    keys = [path for path in _modules_beside(sent, keys_of_script) if path not in sent]
    sent += [path for path in _modules_beside(sent) if path not in sent]
    elsewhere += _modules_beside(elsewhere)

    for script in filter(_is_script, sent):
        text = _text_of(script)
        if script.endswith(".py"):  # only a whole string is a path, and no docstring
            text = " ".join(_WORD_AS_STRING.findall(_DOCSTRING.sub("", text)))
        text = _MESSAGE.sub("", text)
        paths.update(_PATH_IN_SCRIPT.findall(text))
        paths.update(path for pattern in _GLOB_IN_SCRIPT.findall(text) for path in glob(pattern))
    for script in filter(_is_script, sent + elsewhere):
        elsewhere += _outside_paths(script)
    elsewhere = sorted(filter(os.path.isfile, set(elsewhere)))

    return Mentions(
        functions=functions,
        variables=_variables(shell_code, sent + elsewhere),
        files=sent,
        keys=keys,
        matched_keys=matched_keys,
        beside=sorted(word for word in _expandable_words(reading_code) if "{" in word),
        unsent=sorted(path for path in paths if path.strip("./") and is_below(path) and os.path.exists(path)),
        elsewhere=elsewhere,
    )


def version_of(path: str) -> tuple[object, ...]:
    """Return what reuse compares of a file that a command names.

    The time counts besides the content, because an upgrade often writes the same launcher for new libraries.
    """
    stamp = stamp_of(path)
    try:
        return path, stamp.modified_ns, fast_digest(path)
    except OSError:  # such as a program that may be run, but not read
        return path, *stamp


def _exported_functions(command: str) -> str:
    """Return the definitions of the exported bash functions that a command calls, directly or not."""
    definitions: dict[str, str] = {}
    names = _FUNCTION_NAME.findall(command)
    for name in names:  # grows
        body = os.environ.get(f"BASH_FUNC_{name}%%")
        if body and name not in definitions:
            definitions[name] = f"{name} {body}; export -f {name}\n"
            names += _FUNCTION_NAME.findall(body)
    return "".join(definitions.values())


def _spelt_paths(shell_code: str) -> set[str]:
    """Return the words of shell code, with their variables expanded."""
    paths = set()
    for pattern in (_BARE_WORD, _QUOTED_WORD, _ESCAPED_WORD):
        for word in pattern.findall(shell_code):
            unescaped = re.sub(r"\\(.)", r"\1", word)
            paths.add(_expanded(unescaped))
    return paths


def _matches(shell_code: str) -> list[tuple[str, str]]:
    """Return the globs of shell code, each with a path that it matches."""
    # `*` alone is more often a product, or the last pattern of a `case`.
    words = [_expanded(word) for word in _expandable_words(shell_code) if word.strip("*?/.")]
    return [(word, path) for word in words for path in glob(word)]


def _expandable_words(shell_code: str) -> list[str]:
    """Return the words outside single quotes. Inside them, a `*` belongs to a regular expression."""
    return _BARE_WORD.findall(re.sub(r"'[^']*'|\"", "", shell_code))


def _expanded(word: str) -> str:
    return os.path.expanduser(os.path.expandvars(word))


def _resolved(word: str) -> str:
    """Return the path of the program with this name, or else the word."""
    return shutil.which(word) or word


def _modules_beside(
    paths: Iterable[str], files_of: Callable[[str], list[str]] = files_of_script
) -> list[str]:
    """Return the files that the Python scripts among these paths import from their own folders."""
    modules = []
    for path in paths:
        if path.endswith(".py"):
            folder = os.path.dirname(path)
            modules += [os.path.join(folder, name) for name in files_of(path)]
    return modules


def _is_script(path: str) -> bool:
    return path.endswith(_SCRIPTS) or bytes_in(path, 2) == b"#!"


def _outside_paths(script: str) -> list[str]:
    """Return the programs and files outside the current directory that a script may use."""
    text = _text_of(script)
    words = set(_PROGRAM_IN_SCRIPT.findall(_OUTPUT_REDIRECTION.sub("", text)))
    paths = set(map(_resolved, words))
    folder = os.path.dirname(script)
    paths.update(f"{folder}/{name}" for name in _PATH_IN_SCRIPT.findall(text))  # `$(dirname $0)/lib.sh`
    # The times of files in /proc always change, which would prevent reuse.
    return [path for path in paths if not is_below(path.removeprefix("/proc/"))]


def _variables(shell_code: str, files: Iterable[str]) -> list[str]:
    """Return the variables of this process that shell code or its files may read.

    Code has countless ways to read one, so any word of it counts. In other files, such as templates or lists
    of patterns, only a reference like `$NAME` does.
    """
    interpreted = set(map(_expanded, _INTERPRETED_FILE.findall(shell_code)))
    texts = [shell_code]
    for path in files:
        if _is_script(path) or path.endswith(_OTHER_CODE) or path in interpreted:
            texts.append(_text_of(path))
        else:
            texts += _VARIABLE_REFERENCE.findall(_text_of(path))
    words = set(re.findall(r"\w+", " ".join(texts)))
    return [name for name in os.environ if name in words and not is_exempt(name, Exempt.SENDING)]


def _text_of(path: str) -> str:
    """Return the beginning of a file without its comments; nothing if it is binary."""
    data = bytes_in(path, MAX_SCRIPT_BYTES)
    if b"\0" in data[:1024]:
        return ""
    return re.sub(r"(?m)^[ \t]*#.*", "", data.decode(errors="replace"))


def paths_in(arguments: Sequence[str]) -> list[str]:
    """Return the paths that a script's arguments may mean: as in `a`, `-ia`, `data=a,b` or `'d/*.txt'`."""
    short_option_values = [argument[2:] for argument in arguments if re.match(r"-\w", argument)]
    words = [*arguments, *short_option_values]
    parts = []
    for word in words:
        parts.append(word.partition("=")[2])
        parts += re.split("[=,]", word)
    paths = [word for word in dict.fromkeys(words + parts) if word.strip("*?/.")]
    matches = [match for path in paths if is_below(path) for match in glob(path, recursive=True)]
    return paths + matches


def module_folders(script: str, imports: Iterable[str], texts: Iterable[str]) -> tuple[tuple[str, str], ...]:
    """Return the project's modules that a script imports, each with its folder in the script's directory.

    Args:
        texts: They are the script's strings. If the script mentions `sys.path`, those that name folders are
            added to this process's `sys.path`.
    """
    root = os.path.dirname(os.path.realpath(script))
    if b"sys.path" in bytes_in(script):
        sys.path += [os.path.abspath(text) for text in texts if text.strip("./") and os.path.isdir(text)]
    own_modules = Imports(Code(job=b"", file=None, sys_path=(root,)), root, imports).own
    script_folder = os.path.dirname(path_for(script))
    folders = []
    for module, places in own_modules.items():
        parent = os.path.dirname(places[0])
        folder = script_folder if parent == root else os.path.relpath(parent)
        if is_below(folder):
            folders.append((module, folder))
    return tuple(folders)
