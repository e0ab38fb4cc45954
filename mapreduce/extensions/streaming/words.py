"""Split commands into words, and lists of paths into paths."""

from __future__ import annotations

import re
from collections.abc import Callable

from mapreduce.errors import UsageError

# The word between two commands of a pipeline.  No argument can equal it, as none contains a zero byte.
PIPE = "\0|"

_QUOTED = re.compile(r"""'[^']*'|"[^"]*\"""")
_WORD = re.compile(rf"(?:{_QUOTED.pattern}|\S)+")


def command_words(command: str, is_program: Callable[[str], bool] = lambda _: False) -> list[str]:
    """Split a command at spaces outside quotes.  As in Hadoop, a backslash is an ordinary character.

    An unquoted `|` becomes `PIPE` only if a program follows it: Hadoop jobs contain `cut -d | -f 1`.

    Raises:
        UsageError: a quote is not closed.
    """
    if unclosed := re.search("['\"]", _QUOTED.sub("", command)):
        raise UsageError(f"{command!r}: the quote {unclosed[0]} is not closed")
    written = _WORD.findall(command)
    words = [_QUOTED.sub(lambda quoted: quoted[0][1:-1], word) for word in written]
    for index in range(1, len(words) - 1):
        if written[index] == "|" and is_program(words[index + 1]):
            words[index] = PIPE
    return words


def split_paths(text: str) -> list[str]:
    """Cut a list of paths at its commas, but not within braces."""
    paths = [""]
    depth = 0
    for character in re.findall(r"\\.|.", text, re.DOTALL):  # a backslash escapes
        if character == "{":
            depth += 1
        elif character == "}":
            depth -= 1
        if character == "," and depth <= 0:
            paths.append("")
        else:
            paths[-1] += character
    return [path for path in paths if path]


_INNERMOST = re.compile(r"\{([^{}]*,[^{}]*)\}")


def expand_braces(path: str) -> list[str]:
    """Expand braces as a shell does: `2020-{01,02}` gives two patterns."""
    found = _INNERMOST.search(path)
    if found is None:
        return [path]
    before = path[: found.start()]
    after = path[found.end() :]
    choices = [f"{before}{choice}{after}" for choice in found[1].split(",")]
    # Expanding inner braces first repeats the outer alternatives.
    return list(dict.fromkeys(whole for choice in choices for whole in expand_braces(choice)))
