"""The one mask for all text that is stored or shown: errors, logs, statuses, histories and reports.

Theory
------
It hides the values of `--env`, the credentials of URLs, bearer tokens, and secrets: the values of parameters
and variables whose names mark one (`secret_names`). Each process masks with what it has anyway
(`own_secrets`). A peer lacks its client's variables, so it is told the secrets that the job
holds (`packing.specs.spec_secrets`).

A program's own results must stay exact. So a call's exception and standard output lose only the values of
`--env`, as their user has asked.

A value may be quoted, cut short, or have its lines joined. So the mask covers any stretch of `PIECE_CHARS`
characters of a value, or all of a shorter one.

Pure.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from mapreduce.system.secret_names import holds_secret, is_marked, looks_issued

MASK = "***"
LEAST_CHARS = 4  # shorter values would match everywhere
PIECE_CHARS = 12
BLOCK_CHARS = PIECE_CHARS // 2  # each piece contains a block that begins at a multiple of this
FEW_BLOCKS = 512  # searching a text for each is then faster than looking up all its stretches
# A parameter may be a large table.  These bounds are for each parameter.
MOST_CHARS = 8_192
MOST_ITEMS = 1_024

# Before the host there may be user:password, for web servers a token alone; for abfs it is a container.
_LOGIN = r"(https?://|://[^/@:\s]*:)([^/\s]*)@"
_QUERY = r"(?i)([?&][^=&#?\s]*(?:signature|credential|token|secret|password|passwd|key|sig|auth)=)([^&#\s]+)"
_BEARER = r"(Bearer )((?=[^\s\d]{0,64}\d)[\w.~+/=-]{16,})"
_SETTING_IN_QUERY = r"(?i)[?&](?:(?:sort|group|partition|primary)[-_]?)?key=[a-z_]{1,11}\W*"


class _Values:
    """Finds the pieces of some values in texts."""

    def __init__(self, values: Iterable[str]) -> None:
        forms = {form for value in values for form in _forms(value)}
        self.pieces = {
            form[at : at + PIECE_CHARS] for form in forms for at in range(max(1, len(form) - PIECE_CHARS + 1))
        }
        self._lengths = set(map(len, self.pieces))
        self._blocks = {
            form[at : at + BLOCK_CHARS]
            for form in forms
            for at in range(0, max(1, len(form) - BLOCK_CHARS + 1), BLOCK_CHARS)
        }

    def may_be_in(self, text: str) -> bool:
        return len(self._blocks) > FEW_BLOCKS or any(block in text for block in self._blocks)

    def hide(self, text: str, spans: Sequence[tuple[int, int]] = ()) -> str:
        """Hide the values and these spans. In two passes, the first would spoil what the second looks for."""
        found = [
            (at, at + length)
            for at in self._starts(text)
            for length in self._lengths
            if text[at : at + length] in self.pieces
        ]
        return _without_spans(text, sorted([*spans, *found]))

    def _starts(self, text: str) -> Iterable[int]:
        """Return the places at which a piece may begin: at a block, or shortly before one."""
        if len(self._blocks) > FEW_BLOCKS:
            return range(len(text))
        starts: set[int] = set()
        for block in self._blocks:
            at = -1
            while (at := text.find(block, at + 1)) >= 0:
                starts.update(range(max(0, at - BLOCK_CHARS), at + 1))
        return starts


class Mask:
    """Hides some values wherever they are repeated, and the credentials of URLs.

    Args:
        variables: They are the values of `--env`.
        secrets: They are texts, or parameters that hold texts, bytes, paths and numbers.
    """

    def __init__(self, variables: Iterable[str] = (), secrets: Iterable[Any] = ()) -> None:
        of_variables = list(variables)
        of_secrets = {text for secret in secrets for text in _texts(secret)}
        of_secrets |= {quoted for text in of_secrets for quoted in _in_urls(text)}
        self._variables = _Values(of_variables)
        self._secrets = _Values(of_secrets)
        self._all = _Values([*of_variables, *of_secrets])

    def text(self, text: str) -> str:
        """Return a text with `MASK` in place of all that is hidden."""
        return self._all.hide(text, _credential_spans(text, spares_settings=True))

    def printed(self, data: bytes) -> bytes:
        """Do the same for what a program has printed, which need not be UTF-8."""
        return self.text(data.decode(errors="surrogateescape")).encode(errors="surrogateescape")

    def without_variables(self, text: str) -> str:
        """Hide only the values of `--env`: the text is a program's result, or the engine reads it."""
        return self._variables.hide(text)

    def without_secrets(self, text: str) -> str:
        """Hide all but the ordinary values of `--env`: the text describes the user's data."""
        return self._secrets.hide(text, _credential_spans(text, spares_settings=True))

    def may_change(self, data: bytes | bytearray) -> bool:
        """Whether any text within some packed data may have something to hide."""
        text = data.decode(errors="replace")
        return self._all.may_be_in(text) or without_credentials(text) != text

    def error(self, error: BaseException, *, is_result: bool = False) -> None:
        """Mask an error's text, notes and details.

        Args:
            is_result: User code has raised it, and the script may read it; see `without_variables`.
        """
        hide = self.without_variables if is_result else self.text
        if is_result and not self._variables.pieces:
            return
        for name in (*vars(error), "args", "code", "filename", "filename2", "msg", "strerror"):
            value = getattr(error, name, None)
            masked = _within(value, hide)
            if masked is not value and masked != value:
                with suppress(AttributeError):  # a read-only property
                    setattr(error, name, masked)


def without_credentials(text: str) -> str:
    """Return a text with `MASK` for the passwords, tokens and signatures in its URLs."""
    return _without_spans(text, _credential_spans(text, spares_settings=False))


def _credential_spans(text: str, *, spares_settings: bool) -> list[tuple[int, int]]:
    """With `spares_settings`, a short word after a mere `key=` is none, as in `?key=city`."""
    found: list[re.Match[str]] = []
    if "@" in text and "://" in text:
        found += re.finditer(_LOGIN, text)
    if "Bearer " in text:
        found += re.finditer(_BEARER, text)
    if "=" in text and ("?" in text or "&" in text):
        queries = re.finditer(_QUERY, text)
        found += (one for one in queries if not (spares_settings and re.fullmatch(_SETTING_IN_QUERY, one[0])))
    return sorted(one.span(2) for one in found)


def _without_spans(text: str, spans: Sequence[tuple[int, int]]) -> str:
    kept: list[str] = []
    at = 0
    for start, end in spans:
        if start > at or not kept:
            kept.append(text[at:start])
        at = max(at, end)
    return MASK.join([*kept, text[at:]])


# ---- which values are secrets ------------------------------------------------------------------------------


def secrets_among(named: Mapping[Any, Any]) -> list[str]:
    """Return the secrets among variables or parameters, also those in their dicts and URLs."""
    found: list[str] = []
    items = list(named.items())
    most_items = len(items) + MOST_ITEMS
    for key, value in items:  # grows up to `most_items`, also if a value contains itself
        name = key if isinstance(key, str) else ""
        if isinstance(value, dict):
            items += islice(value.items(), most_items - len(items))
        elif isinstance(value, list | tuple | set | frozenset):
            items += ((name, item) for item in islice(value, most_items - len(items)))
        elif is_marked(name) or (isinstance(value, str) and "://" in value):
            for text in _texts(value):
                found += [text] if holds_secret(name, text) else _credentials_in(text)
    return found


def _credentials_in(text: str) -> list[str]:
    """Return the passwords and tokens of URLs, which an error may quote alone."""
    logins = [login.rpartition(":")[2] for _, login in re.findall(_LOGIN, text)]
    return logins + [value for _, value in re.findall(_QUERY, text) if looks_issued(value)]


# ---- texts -------------------------------------------------------------------------------------------------


def _texts(value: Any) -> Iterator[str]:
    """Yield the texts, bytes, paths and numbers in a value, the outermost first, up to `MOST_CHARS`."""
    room = MOST_CHARS
    items = [value]
    for item in items:  # grows up to `MOST_ITEMS`, also if the value contains itself
        if isinstance(item, dict | list | tuple | set | frozenset):
            items += islice(item.values() if isinstance(item, dict) else item, MOST_ITEMS - len(items))
        for whole in _spellings(item):
            yield whole[:room]
            room = max(0, room - len(whole))


def _spellings(item: Any) -> list[str]:
    if isinstance(item, str):
        return [item]
    if isinstance(item, bytes | bytearray):
        return [item[:MOST_CHARS].decode(errors="replace"), repr(bytes(item[:MOST_CHARS]))[2:-1]]
    is_number = isinstance(item, int) and not isinstance(item, bool) and item.bit_length() < MOST_CHARS
    return [str(item)] if is_number or isinstance(item, float) or hasattr(item, "__fspath__") else []


def _forms(text: str) -> list[str]:
    """Return a text as it is, as `repr` quotes it, and on one line."""
    return [form for form in (text, repr(text)[1:-1], " ".join(text.split())) if len(form) >= LEAST_CHARS]


def _in_urls(text: str) -> set[str]:
    """Return a text as URLs quote it. `urllib.parse` is slow to import."""
    quoted = re.sub(r"[^a-zA-Z0-9_.~-]+", _percent_encoded, text if len(text) >= LEAST_CHARS else "")
    return {quoted, quoted.replace("%20", "+"), quoted.replace("%2F", "/")}


def _percent_encoded(found: re.Match[str]) -> str:
    return "".join(f"%{byte:02X}" for byte in found[0].encode(errors="replace"))


def _within(value: Any, hide: Callable[[str], str], levels: int = 8) -> Any:
    if type(value) in (dict, list, tuple) and levels:
        items = value.items() if type(value) is dict else value
        return type(value)(_within(one, hide, levels - 1) for one in items)
    if not isinstance(value, str):
        return value
    masked = hide(value)
    return value if masked == value else masked  # a note may have a class of its own
