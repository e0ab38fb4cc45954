"""What counts of a variable or a file that cached calls have read. A new API key or token is no change.

Shell: reads files.
"""

from __future__ import annotations

import os
import re
from hashlib import blake2b

from mapreduce.system.secret_names import ISSUED, MERE_KEY, SECRET_WORD

__all__ = ["is_secret", "is_value_of_secret", "state_of_file", "state_of_variable"]

SETTINGS_BYTES = 32 << 10  # a larger file is not searched for keys, which takes 0.1 s for each MiB
WHOLE_BYTES = 1 << 20  # of a larger file, such as a model, only samples count
SAMPLES = 16

_SECRET_NAME = re.compile(rf"(?i){SECRET_WORD}(?:\.(?!csv|tsv|jsonl|parquet|md)\w+)?$|netrc$|\.pem$")
_SECRET_SETTING = re.compile(
    rf"""(?im)({SECRET_WORD})["']?[ \t]*[=:][ \t]*("[^"\n]*"|'[^'\n]*'|[^\s,]+[ \t]*$)""".encode()
)
_MERE_KEY = re.compile(MERE_KEY.encode())
_ISSUED = re.compile(ISSUED.encode())
_LOCAL_PORT = re.compile(rb"(localhost|127\.0\.0\.1):\d+")  # a local server may get another at each start
_PRESENT = b"present"


def is_secret(name: str, value: str | None = None) -> bool:
    """Whether a variable or a file seems to hold a key or a token, which may change at any time."""
    is_setting = value is not None and _is_setting(os.fsencode(name), os.fsencode(value))
    return bool(_SECRET_NAME.search(name)) and not is_setting


def is_value_of_secret(text: str) -> bool:
    """Whether a variable for a key has this value. Programs test whether it is the key, or its file."""
    return any(value == text and is_secret(name) for name, value in os.environ.items())


def state_of_variable(name: str, value: str | None) -> bytes:
    """Return what counts of a value; nothing if the variable is not set."""
    if value is None:
        return b""
    return _PRESENT if is_secret(name, value) else _state_of(os.fsencode(value))


def state_of_file(path: str) -> bytes:
    """Return what counts of a file's content; nothing if it is missing, or cannot be read."""
    if is_secret(path) or not os.path.isfile(path):
        return _PRESENT if os.path.exists(path) else b""
    try:
        with open(path, "rb", buffering=0) as file:
            size_bytes = os.fstat(file.fileno()).st_size
            if size_bytes <= WHOLE_BYTES:
                content = file.read()
                if size_bytes > SETTINGS_BYTES:
                    return blake2b(content).digest()
                return _state_of(_SECRET_SETTING.sub(_without_secret, content))
            sample_bytes = WHOLE_BYTES // SAMPLES
            starts = ((size_bytes - sample_bytes) * number // (SAMPLES - 1) for number in range(SAMPLES))
            samples = b"".join(os.pread(file.fileno(), sample_bytes, start) for start in starts)
            return blake2b(b"%d %b" % (size_bytes, samples)).digest()
    except OSError:
        return b""


def _is_setting(name: bytes, value: bytes) -> bool:
    return bool(_MERE_KEY.search(name)) and not _ISSUED.search(value)


def _without_secret(found: re.Match[bytes]) -> bytes:
    name = found.string[max(0, found.start() - len("private_")) : found.end(1)]
    return found[0] if _is_setting(name, found[2]) else found[1]


def _state_of(content: bytes) -> bytes:
    return blake2b(_LOCAL_PORT.sub(rb"\1", content)).digest()
