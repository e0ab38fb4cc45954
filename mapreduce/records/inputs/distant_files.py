"""Lets planning look into files that only peers store, without fetching them.

The path that planning gets for a `ring:` file opens its beginning at most. The ring's client also offers the
whole file under that path (`p2p.client.sending.file_pages`), of which only the pages that are read travel.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Protocol


class DistantFile(Protocol):
    """A whole file, whose bytes never change, and are verified.

    Reading and both methods raise `EnvironmentFailed` if no peer supplies a block. Reading raises
    `InputError` once it has fetched more than a small share of the file, apart from the prefetched ranges.
    """

    path: str
    """Readers open this."""

    def prefetch(self, ranges: Iterable[range]) -> None:
        """Fetch short ranges of bytes together, which saves a round trip for each."""

    def even_until(self, start: int, end: int) -> int:
        """Return a byte from `start` to `end`, such that no odd run of quotes lies wholly in between."""


Opener = Callable[[bytes], AbstractContextManager[DistantFile]]
"""Takes the byte that is a quote, or b"" if `even_until` is to know nothing."""

# Not a plain global: threads may plan with one file, each through its own connection.
_openers: ContextVar[Mapping[str, Opener]] = ContextVar("distant files")


@contextmanager
def offered(openers: Mapping[str, Opener]) -> Iterator[None]:
    """Let these paths stand for distant files, for a `with` block."""
    token = _openers.set(openers)
    try:
        yield
    finally:
        _openers.reset(token)


def is_distant(path: str) -> bool:
    """Whether a path stands for a distant file."""
    return path in _openers.get({})


def opened_distant(path: str, quote: bytes = b"") -> AbstractContextManager[DistantFile]:
    """Lend the file of a path that `is_distant`; see `Opener`."""
    return _openers.get()[path](quote)


@contextmanager
def whole_path(path: str, first_bytes: int = 0) -> Iterator[str]:
    """Lend a path that opens all of a file, be it distant or not. So many of its first bytes will be read."""
    if not is_distant(path):
        yield path
        return
    with opened_distant(path) as file:
        file.prefetch([range(first_bytes)])
        yield file.path
