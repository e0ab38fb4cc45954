"""Access tokens for HTTP endpoints. They are unrelated to the cluster's keys and give no access to peers."""

from __future__ import annotations

import contextlib
import os
import re
import secrets
import tempfile
from pathlib import Path

from p2p.errors import BadConfig

# Only characters that need no quoting in a URL, a header or a cookie.
_TOKEN = re.compile(rb"[A-Za-z0-9._~-]{16,256}")
_READ_BYTES = 1_024


def new_token() -> str:
    """Return a random token of 192 bits."""
    return secrets.token_hex(24)


def token_in(path: Path) -> str:
    """Return the token in a file. A missing file is created with a random token and mode 0600.

    Raises:
        BadConfig: the file cannot be read or created, or holds no token.
    """
    try:
        if not path.exists():
            # A link never replaces a file, so processes that start together agree on one whole token.
            with tempfile.NamedTemporaryFile(dir=path.parent, buffering=0) as new:
                new.write(f"{new_token()}\n".encode())
                with contextlib.suppress(FileExistsError):
                    os.link(new.name, path)
        with path.open("rb") as file:
            token = file.read(_READ_BYTES).strip()
    except OSError as error:
        raise BadConfig(f"token file {path}: {error.strerror}") from None
    if not _TOKEN.fullmatch(token):
        raise BadConfig(
            f"token file {path}: expected 16 to 256 letters, digits or ._~- characters; "
            "name a new file to get a random token"
        )
    return token.decode()


def bearer_of(authorization: str) -> str:
    """Return the token of an Authorization header, "" if it has another scheme."""
    scheme, _, token = authorization.partition(" ")
    return token.strip() if scheme.lower() == "bearer" else ""


def matches(given: str, token: str) -> bool:
    """Compare in constant time."""
    return given.isascii() and secrets.compare_digest(given, token)
