"""Which names mark a secret. The mask and the notes of caches share these words.

The two err in opposite directions. A cache that takes a setting for a key misses a change, so it heeds only a
word at the end of a name. A mask that takes a key for a setting leaks it, so it also heeds abbreviations, and
words within a name. But it spares values that would hide ordinary text: numbers, switches, paths and words.

Pure.
"""

from __future__ import annotations

import re
from functools import lru_cache

# Stored notes depend on these three: after a change, caches would report variables as changed.
_WORDS = r"(?:key(?:_id)?|token|secrets?|password|passwd|auth|credentials?)"
SECRET_WORD = rf"(?:api[-_]?|(?<![a-z])){_WORDS}"
# "Key" alone may mean a setting, as in PROMPT_KEY. Its value decides: issued keys are long, and have digits.
MERE_KEY = r"(?i)(?<!api)(?<!api[-_])(?<!access[-_])(?<!secret[-_])(?<!private[-_])key$"
ISSUED = r"(?=[a-zA-Z]{0,32}\d)[a-zA-Z\d]{12}"

# These are compiled when a name first needs them: most processes have no secrets.
_STEMS = ("key", "token", "secret", "pass", "pwd", "auth", "credential")
_PASSWORD = r"(?:password|passwd|passphrase|(?<![a-z])pass|_pwd)"
_MARK = rf"(?:{SECRET_WORD}|{_PASSWORD}|(?:access|auth)token|(?:access|secret)key|authorization)"
_SWITCHES = frozenset({"true", "false", "none", "null", "auto", "basic", "bearer", "required", "disabled"})
_PATH = r"(?s)(?:~|\.\.?)/.*|/[a-z_]+/.*|.*/.*\.\w{1,7}|[\w.-]+\.(?:json|pem|key|txt|csv|ya?ml)"
_SHORT_NUMBER = r"[-+.\d]{1,7}"


@lru_cache(maxsize=4_096)
def is_marked(name: str) -> bool:
    """Whether a name has a word for a secret."""
    lower = name.lower()
    return any(stem in lower for stem in _STEMS) and bool(re.search(rf"{_MARK}s?(?![a-z])", _words_of(name)))


def names_password(name: str) -> bool:
    """Whether a name ends with a word for a password."""
    return re.search(rf"{_PASSWORD}$", _words_of(name)) is not None


def holds_secret(name: str, value: str) -> bool:
    """Whether a variable or a parameter of this name and value is to be masked."""
    if not is_marked(name) or value.lower() in _SWITCHES:
        return False
    if names_password(name):
        return True
    words = _words_of(name)
    if re.search(rf"{_MARK}$", words) and not re.search(MERE_KEY, words):
        return not re.fullmatch(f"{_PATH}|{_SHORT_NUMBER}", value)
    return looks_issued(value) and "://" not in value and not re.fullmatch(_PATH, value)


def looks_issued(value: str) -> bool:
    """Whether a value looks like a key that a service has made, and not like a word or a column's name."""
    if re.search(r"\s", value):
        return False
    is_mixed = len(value) >= 16 and re.search(r"[a-zA-Z]", value) and len(re.findall(r"\d", value)) >= 3
    return bool(is_mixed or re.search(ISSUED, value) or re.search(r"[a-zA-Z]{24}", value))


def _words_of(name: str) -> str:
    """Return a name in lower case, with "_" between its words: "api_key" for "apiKey"."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])|-", "_", name).lower()
