"""Reads a command line as far as is needed to tell which programs, paths and variables it names.

It expands nothing and follows no `cd`, so its answers are only candidates.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

MAX_TEXT_CHARS = 10_000  # `shlex` is slow
MAX_WORDS = 200
_SHELLS = ("sh", "bash", "dash", "zsh")
_OVERWRITING = (">", "&>", ">|")
_PRINTERS = ("echo", "printf")
_DESCRIPTORS = re.compile(r"(?<!\S)\d(?=[<>])|[<>]&[\d-](?!\w)")  # as in `2>&1`
_QUOTED_OR_COMMENT = re.compile(r"""(\\.|"(?:\\.|[^"\\])*"|'[^']*')|(?<!\S)#.*""")
_ASSIGNMENT = re.compile(r"\w+=")
# A program follows these.
_LEADERS = ("!", "{", "do", "elif", "else", "env", "exec", "if", "nice", "nohup", "then", "time", "while")


class Command(NamedTuple):
    """One program of a command line.

    Attributes:
        arguments: They include the files of redirections.
        overwritten: These files follow a `>`.
    """

    program: str
    arguments: tuple[str, ...]
    overwritten: tuple[str, ...] = ()

    def paths(self) -> Iterator[str]:
        """Yield what may be a path: each operand, and the value of each `--option=value`."""
        for word in self.arguments:
            if "=" in word and "/" not in word.partition("=")[0]:
                yield word.partition("=")[2]
            elif not word.startswith("-"):
                yield word


def commands_in(words: Sequence[str]) -> list[Command]:
    """Return the command with these words; of a shell, those in its text."""
    text = _shell_text(words)
    if text is None:
        return [Command(words[0], tuple(words[1:MAX_WORDS]))] if words else []
    text = _DESCRIPTORS.sub("", text[:MAX_TEXT_CHARS])
    lexer = shlex.shlex(text, posix=True, punctuation_chars="();<>|&\n")
    lexer.whitespace = " \t\r"
    lexer.whitespace_split = True
    lexer.commenters = ""
    groups: list[list[str]] = [[]]
    try:
        for token in lexer:
            if token and not token.strip("();|&\n"):
                groups.append([])
            else:
                groups[-1].append(token)
    except ValueError:  # an open quote; the words before it count
        pass
    return [_command_of(group, is_piped="|" in text) for group in groups if group]


def variables_in(words: Sequence[str]) -> list[str]:
    """Return the variables that a shell's text reads and does not set."""
    text = _shell_text(words) or ""
    if "<<" not in text:  # in a here-document, `#` begins no comment
        text = _QUOTED_OR_COMMENT.sub(r"\1", text)
    text = re.sub("'[^']*'", "", text)
    own = re.findall(r"\b(\w+)=", text) + re.findall(r"\b(?:for|read) +(?:-r +)?(\w+)", text)
    return [name for name in re.findall(r"(?<!\\)\$\{?([A-Za-z_]\w*)", text) if name not in own]


def _shell_text(words: Sequence[str]) -> str | None:
    match words:
        case [shell, option, text, *_] if shell.rpartition("/")[2] in _SHELLS:
            return text if re.fullmatch(r"-[a-z]*c", option) else None
    return None


def _command_of(tokens: list[str], *, is_piped: bool) -> Command:
    while len(tokens) > 1 and (tokens[0] in _LEADERS or _ASSIGNMENT.match(tokens[0])):
        tokens = tokens[1:]
    overwritten = [after for before, after in pairwise(tokens) if before in _OVERWRITING]
    arguments = [token for token in tokens[1:MAX_WORDS] if token.strip("<>&|")]
    if tokens[0] in _PRINTERS and not is_piped:  # its words are only a message
        arguments = [after for before, after in pairwise(tokens) if before in (*_OVERWRITING, ">>")]
    return Command(tokens[0], tuple(arguments), tuple(overwritten))
