"""The command of `each`, with GNU parallel's placeholders.

A *plain* value, which no shell treats specially, replaces its placeholder wherever that stands. Any other
never becomes a part of the script. It is in a variable, and the script gets a reference to that:

=============================================  ===========================================================
the placeholder stands                         it becomes
=============================================  ===========================================================
outside quotes, or in double ones              `${X+"$X"}`, which is one word in both
in single quotes                               the same, between a closing and an opening quote
in `sh -c '…'`, before any quote of its own    the same, for a variable with the value in quoted form
in a phrase, unless that is `_DATA`            nothing: the file fails
elsewhere, or behind syntax of `_UNFOLLOWED`   nothing: the file fails
=============================================  ===========================================================

A *phrase* is a word with a quoted blank, `;`, `<`, `>` or quote. Any program may run one as code, as `watch`,
`flock -c` and `python -c` do. So the lists below only name what is allowed: what they lack is refused.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from shlex import quote

from mapreduce.errors import BadValue, UsageError
from mapreduce.system.shell_words import quoted

_VARIABLES = {
    "{}": "EACH_PATH",
    "{.}": "EACH_PATH_STEM",
    "{/}": "EACH_NAME",
    "{/.}": "EACH_STEM",
    "{//}": "EACH_FOLDER",
    "{out}": "EACH_OUT",
}
_PLACEHOLDER = r"(?<!\$)\{(?:|\.|/|/\.|//|out)\}"
_UNSUPPORTED_PLACEHOLDER = re.compile(r"(?<!\$)\{([#%]|=.*=|-?\d+(\.|/|/\.|//|=.*=)|-1)\}", re.DOTALL)
_TOKENS = re.compile(rf"{_PLACEHOLDER}|\$\(|(?<!\S)#|\bcase(?=\s)|[<>]&|&>|>\||[\\'\"()\s;|&<>`]")
_WORD = re.compile(r"""(?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|[^\s;|&<>()])*""", re.DOTALL)
_COMMENT_OR_WORD = re.compile(r"""#[^\n]*|(?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|\S)+""", re.DOTALL)
_SUBSTITUTION = re.compile(r"\$\([^()]*\)|`[^`]*`|\\\n")
# These match a simple command up to a word.
_START = r"\s*((if|elif|then|else|while|until|do|!|\{)\s+)*"
# The next word is code for another shell, as after `sh -c`, `eval` or `ssh HOST`.
_INNER_CODE = re.compile(
    r"(.*[\s/])?((ba|da|k|z)?sh|\"?\$\{?(BASH|SHELL)\}?\"?)(\s+(-\S+|pipefail))*\s+-\w*c\s+"
    rf"|{_START}((su|flock)\s.*\s-c\s+|trap\s+|(eval|ssh)\s(.*[^\s<>])?\s*)"
)
# The next word is printed, tested or assigned, or is the target of a redirection.
_DATA = re.compile(rf"{_START}((echo|printf|test|\[\[?|export|local)\s.*|.*(?<!<)[<>]\s*)")
_INTO_SHELL = re.compile(r"\|\s*(\S*/)?\w*sh\b")
# Quoting that the scanner cannot follow: `$'…'`, here-documents, and single quotes after a backtick.
_UNFOLLOWED = re.compile(r"\$'|(?<!<)<<(?!<)|`.*'", re.DOTALL)
_PLAIN_VALUE = re.compile(r"[\w@%+=:,./-]+")
_CLOSING = {"(": ")", "#": "\n", "'": "'", '"': '"'}
_ENDING = re.compile(r"\.[^/.]*\Z")


def completed(command: str) -> str:
    """Replace `{1}` by `{}`, and append `{}` if the command has no placeholder for the file.

    Raises:
        UsageError: it is empty, or has another of GNU parallel's placeholders.
    """
    command = re.sub(r"(?<!\$)\{1(|\.|/|/\.|//)\}", r"{\1}", command)
    if not command.strip() or _UNSUPPORTED_PLACEHOLDER.search(command):
        raise UsageError(f"COMMAND is a shell command, whose placeholders can be {' '.join(_VARIABLES)}")
    references = re.findall(rf"{_PLACEHOLDER}|\bEACH_(?:PATH|NAME|STEM|FOLDER)", command)
    if any(reference != "{out}" for reference in references):
        return command
    word_ends = [word.end() for word in _COMMENT_OR_WORD.finditer(command) if not word[0].startswith("#")]
    before_last_comment = command[: max(word_ends, default=len(command))]
    return before_last_comment + " {}"


def script_of(command: str, variables: Mapping[str, str]) -> str:
    """Return the shell script for one file.

    Raises:
        BadValue: its name cannot be put safely where a placeholder stands.
    """
    # In arithmetic, bash expands the subscript in a value such as `a[$(id)]`, however that was quoted.
    if re.search(r"(?s)\[.*(\$[({]|`).*\]", variables["EACH_PATH"]):
        raise BadValue("bash could run the text between the brackets of this name; rename the file")
    return _TOKENS.sub(_Scanner(command, variables).replacement, command)


@dataclass(slots=True)
class _Scope:
    """A construct of the shell that is open.

    Attributes:
        opening: It is a quote, `#` for a comment, or `(` for code: the whole command, a subshell or a
            substitution.
        command_at, word_at: The current simple command and the current word start at these offsets.
    """

    opening: str
    command_at: int
    word_at: int


class _Scanner:
    """Follows the quoting of a command from left to right, and replaces its placeholders."""

    def __init__(self, command: str, variables: Mapping[str, str]) -> None:
        self._command = command
        self._variables = variables
        self._scopes = [_Scope("(", 0, 0)]
        self._escaped_at = -1  # the position after the latest backslash
        self._has_lost_track = False

    def replacement(self, token: re.Match[str]) -> str:
        """Take the next of `_TOKENS`, and return its text in the script."""
        text = token[0]
        if text in _VARIABLES:
            return self._value_or_reference(text, token.start())
        scope = self._scopes[-1]
        if token.start() != self._escaped_at:
            self._follow(text, token.end())
        elif text == "\n" and token.start() == scope.word_at + 1:
            scope.word_at = token.end()  # a line continuation is no part of the next word
        return text

    def _follow(self, text: str, end: int) -> None:
        scope = self._scopes[-1]
        expands = scope.opening in ("(", '"')
        if text == _CLOSING[scope.opening] and len(self._scopes) > 1:
            self._scopes.pop()
            if scope.opening == "#":  # the newline also ends the command before the comment
                self._scopes[-1] = _Scope("(", end, end)
        elif text == "\\" and expands:
            self._escaped_at = end
        elif text == "$(" and expands:
            self._scopes.append(_Scope("(", end, end))
        elif scope.opening == "(":
            self._follow_unquoted(text, end)

    def _follow_unquoted(self, text: str, end: int) -> None:
        scope = self._scopes[-1]
        if text in ("(", "#"):
            self._scopes.append(_Scope(text, end, end))
        elif text in ("'", '"'):
            self._scopes.append(_Scope(text, scope.command_at, scope.word_at))
        elif text == "case":
            if any(outer.opening == '"' for outer in self._scopes):
                self._has_lost_track = True  # the `)` of a pattern would close the quoted `$(`
        else:
            scope.word_at = end
            if text in ("\n", ";", "|", "&", ")", "`"):
                scope.command_at = end

    def _value_or_reference(self, placeholder: str, at: int) -> str:
        name = _VARIABLES[placeholder]
        if _PLAIN_VALUE.fullmatch(self._variables[name]):
            return self._variables[name]
        variable = self._safe_variable(name, at)
        if variable is None:
            raise BadValue(f"this name cannot be quoted where {placeholder} appears; use the variable {name}")
        if self._scopes[-1].opening == "'":
            return f"'\"${variable}\"'"
        return f'${{{variable}+"${variable}"}}'

    def _safe_variable(self, name: str, at: int) -> str | None:
        """Return the variable or its quoted form, whichever is safe at a position; None if neither is."""
        command = self._command
        if self._has_lost_track or at == self._escaped_at or _UNFOLLOWED.search(command, 0, at):
            return None
        scope = self._scopes[-1]
        earlier_words = command[scope.command_at : scope.word_at].replace("\\\n", " ").replace("\n", " ")
        if _INNER_CODE.fullmatch(earlier_words):
            has_inner_quotes = re.search(r"['\"\\`]", command[scope.word_at + 1 : at])
            return None if has_inner_quotes else f"{name}_QUOTED"
        word = _WORD.findall(_SUBSTITUTION.sub("", command[scope.word_at :]))[0]
        is_phrase = re.search(r"[\s;<>]", word) or re.search("['\"]", _unquoted(word))
        may_reach_a_shell = not _is_data(word, earlier_words) or _INTO_SHELL.search(command)
        return None if is_phrase and may_reach_a_shell else name


def _unquoted(word: str) -> str:
    """Return a word without its outer quotes."""
    return re.sub(r"""(?s)(\\.)|'([^']*)'|"((?:\\.|[^"\\])*)\"""", r"\1\2\3", word)


def _is_data(word: str, earlier_words: str) -> bool:
    """Whether a word is known not to be code: it is printed, tested or assigned, or it is a path."""
    if _DATA.fullmatch(earlier_words):
        return True
    if earlier_words.strip():
        return re.match(r"[\"']?\{out\}", word) is not None
    return re.match(r"\w+=", word) is not None


def own_path(name: str) -> str:
    """Return where a command finds an input: at its name, made relative, with `./` before a dash."""
    path = re.sub(r"^(\w+://|ring:)?/*", "", name)
    return f"./{path}" if path.startswith("-") else path


def variables_for(path: str, out: str) -> dict[str, str]:
    """Return the values of the placeholders, also in quoted form."""
    folder, name = posixpath.split(path)
    values = (path, _ENDING.sub("", path), name, _ENDING.sub("", name), folder or ".", out)
    found = dict(zip(_VARIABLES.values(), values, strict=True))
    return found | {f"{name}_QUOTED": quote(value) for name, value in found.items()}


def shown_command(command: str, variables: Mapping[str, str], escape: Callable[[str], str] = quoted) -> str:
    """Return a command with the escaped names in it, which is not for a shell to run."""
    return re.sub(_PLACEHOLDER, lambda found: escape(variables[_VARIABLES[found[0]]]), command)
