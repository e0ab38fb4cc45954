"""Parse the command line of Hadoop Streaming.

Hadoop's options have one dash and ours have two.  They may come in any order; an unknown one is an error.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from mapreduce.errors import UsageError
from mapreduce.extensions.streaming.properties import new_name
from mapreduce.system.spelling import closest


@dataclass(kw_only=True)
class CommandLine:
    """A parsed command line.

    Attributes:
        texts: It maps each option that has a single value to that value.
        inputs, files, archives: They are as the user wrote them, so each may be a list with commas.
        environment: It holds the values of -cmdenv.
        properties: It holds the values of -D, under their new names.
        configurations: These files hold further properties.
        flags: These options were given, and take no value.
        rest: These words do not belong to Hadoop's options.
    """

    texts: dict[str, str] = field(default_factory=dict)
    inputs: list[str] = field(default_factory=list)
    files: list[str] = field(default_factory=list)
    archives: list[str] = field(default_factory=list)
    environment: dict[str, str] = field(default_factory=dict)
    properties: dict[str, str] = field(default_factory=dict)
    configurations: list[str] = field(default_factory=list)
    flags: set[str] = field(default_factory=set)
    rest: list[str] = field(default_factory=list)


_TEXTS = (
    *("output", "mapper", "combiner", "reducer", "partitioner", "numReduceTasks", "io"),
    *("inputformat", "outputformat", "inputreader", "mapdebug", "reducedebug", "fs", "jt", "dfs"),
)
_FLAGS = ("background", "debug", "help", "info", "lazyOutput", "verbose")
_LISTS = ("input", "file", "files", "archives", "cacheFile", "cacheArchive")
_OTHERS = ("D", "jobconf", "cmdenv", "conf", "additionalconfspec", "libjars")
_KNOWN = (*_TEXTS, *_FLAGS, *_LISTS, *_OTHERS)


def parse(arguments: Sequence[str]) -> CommandLine:
    """Parse a command line.

    Raises:
        UsageError: an option is not known, or has no value; the message names it.
    """
    command_line = CommandLine()
    left = list(arguments)
    if left[:1] == ["jar"]:
        del left[:2]
    while left:
        word = left.pop(0)
        if word.startswith("--") and word[2:] in _KNOWN:  # Hadoop accepts two dashes too
            word = word[1:]
        if not word.startswith("-") or word == "-":
            raise UsageError(
                f"unexpected argument {word!r}; name inputs with -input, and quote commands that contain "
                "spaces"
            )
        if word.startswith("--") or word.rstrip("0123456789") in ("-h", "-j", "-q"):  # ours, not Hadoop's
            command_line.rest.append(word)
            # The option's value is the next word, unless it follows "=".
            if "=" not in word and left and not left[0].startswith("-"):
                command_line.rest.append(left.pop(0))
            continue
        name = word[1:]
        if name.startswith("D") and len(name) > 1:
            name, left = "D", [name[1:], *left]
        if name not in _KNOWN:
            raise UsageError(
                f"no such option: {word}{closest(name, _KNOWN)}; see ringreduce streaming --help"
            )
        if name in _FLAGS:
            command_line.flags.add(name)
            continue
        if not left:
            raise UsageError(f"{word} needs a value")
        _take(name, left, command_line)
    return command_line


def _take(name: str, left: list[str], command_line: CommandLine) -> None:
    value = left.pop(0)
    match name:
        case _ if name in _LISTS:
            values = command_line.archives if name in ("archives", "cacheArchive") else command_line.files
            if name == "input":
                values = command_line.inputs
            values.append(value)
            while left and (not left[0].startswith("-") or left[0] == "-"):
                values.append(left.pop(0))
        case "D" | "jobconf" | "cmdenv":
            key, equals, text = value.partition("=")
            if not equals or not key.strip():
                raise UsageError(f"-{name} {value}: expected NAME=VALUE")
            if name == "cmdenv":
                command_line.environment[key] = text
            else:
                command_line.properties[new_name(key.strip())] = text  # Hadoop trims the name only
        case "conf" | "additionalconfspec":
            command_line.configurations.append(value)
        case "libjars":
            raise UsageError(f"-libjars {value}: Java classes are not supported")
        case _:
            command_line.texts[name] = value
