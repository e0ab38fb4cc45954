"""Suggests encodings for undecodable text in error messages. No reader acts on the guess.

Bytes fit many encodings, and only a reader of the language knows which one is right.  So the advice shows how
the passage reads in the likeliest ones.  Those are found by what text looks like: letters of one case stand
together, a mark of punctuation does not stand inside a word, and a script keeps to itself.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator

SAMPLE_BYTES = 64 << 10
SHOWN_CHARACTERS = 24
LEAVE_OUT = "--on-bad-record skip:N skips up to N such records"
REPLACE = 'errors="replace" (--errors replace) replaces invalid bytes with �'

# With who writes it; the first of those that fit alike is taken.
_CANDIDATES = (
    ("utf-8", "what most programs write"),
    ("cp1252", "Excel on Windows"),
    ("mac_roman", "old Macs"),
    ("cp850", "DOS"),
    ("cp1250", "Central European Windows"),
    ("cp1251", "Cyrillic Windows"),
    ("koi8-r", "Cyrillic Unix"),
    ("cp1253", "Greek Windows"),
    ("cp932", "Japanese Windows"),
    ("gb18030", "Chinese"),
    ("big5", "Chinese, traditional"),
    ("cp949", "Korean"),
)
_WORD = re.compile(rb"[A-Za-z]*(?:[\x80-\xff][\x40-\x7e]?)+[A-Za-z]*")
_CONTROLS = bytes([*range(1, 7), *range(0x0E, 0x1A), *range(0x1C, 0x20)])
_PUNCTUATION = "“”‘’„‚«»–—…€£°§©®·•™ºª¿¡½¼¾²³×"


def advice(data: bytes, at: int, codec: str) -> str:
    """Say what to do about bytes that are not valid in a codec.

    Args:
        data: It holds the bad line, and perhaps more of the file around it.
        at: The first bad byte is at this index of `data`.
    """
    begin = max(0, at - SAMPLE_BYTES // 2)
    sample = data[begin : begin + SAMPLE_BYTES]
    # Where a zero byte belongs to every character, words are not to be seen in bytes.
    is_bytewise = len("\n".encode(codec)) == 1
    if is_bytewise and len(sample) - len(sample.translate(None, _CONTROLS)) > len(sample) // 100:
        return "this looks like binary data, not text; read it with a function marked @reader"
    readings = [] if not is_bytewise or _is_mostly(codec, sample) else list(_readings(sample, data, at))
    if readings:
        return f"{' or '.join(readings)}; {LEAVE_OUT}, and {REPLACE}"
    return f"if the bytes are damaged, {LEAVE_OUT}, and {REPLACE}; otherwise set the encoding (--encoding)"


def _is_mostly(codec: str, sample: bytes) -> bool:
    """Tell whether more of what is not ASCII is valid in the codec than not."""
    good = sum(character > "\x7f" for character in sample.decode(codec, "ignore"))
    bad = sample.decode(codec, "replace").count("\ufffd")
    return good > bad


def _readings(sample: bytes, data: bytes, at: int) -> Iterator[str]:
    words = _WORD.findall(sample)[:2_000]
    scores = [(_score(words, codec), codec, writer) for codec, writer in _CANDIDATES]
    best = max(score for score, _, _ in scores)
    if best <= 0:
        return
    seen: set[str] = set()
    for score, codec, writer in sorted(scores, key=lambda row: -row[0]):
        text = _around(data, at, codec)
        if score >= 0.8 * best and text not in seen and len(seen) < 2:
            seen.add(text)
            yield f"--encoding {codec.replace('_', '-')} ({writer}) reads {text!r}"


def _score(words: list[bytes], codec: str) -> float:
    """Return how well these words read, about 1 for each byte beyond ASCII."""
    total = 0.0
    for word in words:
        try:
            text = word.decode(codec)
        except UnicodeDecodeError:
            return -1.0
        for before, character, after in zip(" " + text, text, text[1:] + " ", strict=False):
            if character > "\x7f":
                total += _fit(before, character, after) * len(character.encode(codec))
    return total


def _fit(before: str, character: str, after: str) -> float:
    inside = before.isalpha() and after.isalpha()
    if character in _PUNCTUATION:
        return -1.0 if inside and character not in "’–—" else 0.9
    kind = unicodedata.category(character)
    foreign = character > "\u024f"
    if foreign and any(one.isascii() and one.isalpha() for one in (before, after)):
        return -1.0
    if kind == "Lo":
        if any(_is_hangul(character) != _is_hangul(one) for one in (before, after) if one > "\u3040"):
            return -1.0  # Korean seldom has Chinese signs among its own
        if "\u3041" <= character <= "\u30ff" or _is_hangul(character):
            return 0.9  # kana and hangul seldom come out of bytes that mean something else
        return 0.7 if "\u4e00" <= character <= "\u9fa5" else -1.0
    if kind not in ("Ll", "Lu") or (kind == "Lu" and before.islower()):
        return -1.0
    if not foreign and "\x7f" < before <= "\u024f" and before.isalpha():
        return 0.0  # Latin words have accents here and there
    # Letters beyond Latin-1 are rarer than those in it, and capitals rarer than small letters.
    return (0.9 if "\x80" <= character <= "\xff" or foreign else 0.7) + (0.1 if kind == "Ll" else 0.0)


def _is_hangul(character: str) -> bool:
    return "\uac00" <= character <= "\ud7a3"


def _around(data: bytes, at: int, codec: str) -> str:
    """Return the bad passage and what stands around it on its line, as the codec reads it."""
    begin = max(data.rfind(b"\n", 0, at), data.rfind(b"\r", 0, at)) + 1
    ends = [end for end in (data.find(b"\n", at), data.find(b"\r", at)) if end >= 0]
    line = data[begin : min(ends, default=len(data))]
    before = line[: at - begin].decode(codec, "replace")[-SHOWN_CHARACTERS // 2 :]
    after = line[at - begin :].decode(codec, "replace")[: SHOWN_CHARACTERS // 2]
    return (before + after).strip()
