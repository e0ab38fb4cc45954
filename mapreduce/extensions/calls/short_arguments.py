"""The arguments by which an error tells a crashed call from the others.

They are noted at every submit. So only short, immutable values are kept: that runs none of the user's code,
and keeps no large value alive. A text is shown whole or not at all, since a mask would miss half a secret.

Shell: looks at the modules of this process, only to recognize paths.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from itertools import chain, islice, repeat

from mapreduce.system.masks import Mask

MAX_ARGUMENTS = 6
MAX_CHARACTERS = 80
MAX_BITS = 64

ShortArguments = Sequence[tuple[str, object]]
"""Each argument's keyword, if any, and its value or `...`."""


def short_arguments(values: Sequence[object], keywords: Mapping[str, object]) -> ShortArguments:
    """Note the first few arguments of a call."""
    if len(values) == 1 and not keywords:  # as for each item of a map
        return (("", values[0] if _is_short(values[0]) else ...),)
    arguments = islice(chain(zip(repeat(""), values), keywords.items()), MAX_ARGUMENTS)
    noted = [(keyword, value if _is_short(value) else ...) for keyword, value in arguments]
    if len(values) + len(keywords) > MAX_ARGUMENTS:
        noted.append(("", ...))
    return noted


def describe_arguments(arguments: ShortArguments, mask: Mask) -> str:
    """Return what stands between a call's parentheses."""
    texts = ((keyword, _text_of(value, mask)) for keyword, value in arguments)
    return ", ".join(f"{keyword}={text}" if keyword else text for keyword, text in texts)


def _is_short(value: object) -> bool:
    if type(value) is int:
        return value.bit_length() <= MAX_BITS
    if type(value) is str or _is_path(value):
        return len(str(value)) <= MAX_CHARACTERS
    return value is None or type(value) in (bool, float)


def _is_path(value: object) -> bool:
    """`pathlib` is slow to import, and a script that has a path has imported it."""
    return type(value) is getattr(sys.modules.get("pathlib"), "PosixPath", None)


def _text_of(value: object, mask: Mask) -> str:
    if value is ...:
        return "..."
    text = mask.text(str(value))  # before `repr`, whose escapes would hide a secret from the mask
    return repr(text) if isinstance(value, str) or _is_path(value) else text
