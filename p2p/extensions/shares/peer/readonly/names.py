"""What a server knows of the client's names.

A name is asked for alone, so the first byte costs the same in a folder of any size. A folder in which many
names are missed is listed too, one page for every `MISSES_PER_PAGE`. Pages are stored in the disk cache, and
the client only confirms those that have not changed.

Pure, except for calls of the cache.
"""

from __future__ import annotations

import posixpath
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from operator import attrgetter

from msgspec.msgpack import Decoder, encode

from p2p.extensions.shares.peer.readonly.cache import DiskCache
from p2p.extensions.shares.peer.readonly.waiting import Missing, Waiting, error_named
from p2p.messages import readonly as r

MISSES_PER_PAGE = 8
MAX_KNOWN_NAMES = 500_000  # each takes about 250 bytes
MAX_ASKED = r.MAX_QUESTIONS // 2  # the others are for blocks

_NAME = attrgetter("name")
_PAGE = Decoder(r.Listing)


@dataclass(slots=True, eq=False)
class _Folder:
    listed: list[r.Node] = field(default_factory=list)  # its first names, in order
    is_complete: bool = False
    found: dict[bytes, r.Node | None] = field(default_factory=dict)

    @property
    def last(self) -> bytes:
        return self.listed[-1].name if self.listed else b""

    @property
    def size(self) -> int:
        return 1 + len(self.listed) + len(self.found)


class Names:
    """The names of one share. `find` and `listing` raise `Missing` for what is not known yet.

    Args:
        mount_points: These are empty folders, unless the client has something there. No listing shows them.
    """

    def __init__(
        self,
        cache: DiskCache,
        waiting: Waiting,
        numbers: Iterator[int],
        send: Callable[[r.Question], None],
        mount_points: Iterable[bytes],
    ) -> None:
        self._cache = cache
        self._waiting = waiting
        self._numbers = numbers
        self._send = send
        self._mount_points = {way for point in mount_points for way in _with_parents(point)}
        self._folders: dict[bytes, _Folder] = {}
        self._count = 0
        self._subjects: set[bytes] = set()
        self._unsent: deque[r.AskName | r.AskListing] = deque()
        self._asked: dict[int, r.AskName | r.AskListing] = {}
        self._kept_pages: dict[int, r.Listing] = {}

    def find(self, path: bytes) -> r.Node | None:
        """Return what is at a path."""
        node = self._find_on_client(path)
        if node is None and path in self._mount_points:
            return r.Node(posixpath.basename(path), r.NodeKind.FOLDER, 0o755)
        return node

    def _find_on_client(self, path: bytes) -> r.Node | None:
        parent, name = posixpath.split(path)
        folder = self._folder(parent)
        if name in folder.found:
            return folder.found[name]
        index = bisect_left(folder.listed, name, key=_NAME)
        if index < len(folder.listed) or folder.is_complete:
            if index == len(folder.listed) or folder.listed[index].name != name:
                return None
            if folder.listed[index].kind != r.NodeKind.UNSERVED:
                return folder.listed[index]
        if path not in self._subjects:
            self._ask(r.AskName(next(self._numbers), path))
        raise Missing(path)

    def note_miss(self, path: bytes) -> None:
        """A name in this read-only folder was not known."""
        folder = self._folder(path)
        pages = len(folder.listed) // r.PAGE_NODES
        is_worth_a_page = len(folder.found) >= MISSES_PER_PAGE * (pages + 1)
        if is_worth_a_page and not folder.is_complete and len(folder.listed) < MAX_KNOWN_NAMES // 2:
            self._ask_for_page(path, folder)

    def listing(self, path: bytes) -> list[r.Node]:
        """Return all that is in a folder. The list never changes."""
        folder = self._folder(path)
        if not folder.is_complete:
            self._ask_for_page(path, folder)
            raise Missing(path + b"/")
        return folder.listed

    def following(self, path: bytes, count: int) -> list[r.Node]:
        """Return the next nodes of a path's folder, as far as they are known."""
        parent, name = posixpath.split(path)
        listed = self._folder(parent).listed
        start = bisect_left(listed, name, key=_NAME) + 1
        return listed[start : start + count]

    def forget(self, paths: set[bytes]) -> None:
        """Forget these paths, their folders' listings, and all below them."""
        parents = set(map(posixpath.dirname, paths))
        for path in list(self._folders):
            if path in parents or not paths.isdisjoint(_with_parents(path)):
                self._count -= self._folders.pop(path).size

    def take(self, answer: r.Found | r.Listing | r.Refused) -> bool:
        """Take an answer, and return whether it is to a question about names."""
        question = self._asked.pop(answer.number, None)
        if question is None:
            return False
        kept_page = self._kept_pages.pop(answer.number, None)
        subject = _subject_of(question)
        self._make_room()  # while the answer's folder counts as under way
        self._subjects.remove(subject)
        self._send_unsent()
        if isinstance(answer, r.Refused):
            self._waiting.end(subject, error_named(answer.errno_name, question.path))
            return True
        if isinstance(answer, r.Found):
            parent, name = posixpath.split(question.path)
            self._folder(parent).found[name] = answer.node
            self._count += 1
        elif isinstance(question, r.AskListing):
            if answer.nodes is not None:
                self._cache.put(_key_of(question.path, question.after), encode(answer))
            self._add_page(question, kept_page if answer.nodes is None and kept_page else answer)
        self._waiting.end(subject)
        return True

    def _folder(self, path: bytes) -> _Folder:
        if path not in self._folders:
            self._folders[path] = _Folder()
            self._count += 1
        return self._folders[path]

    def _add_page(self, question: r.AskListing, page: r.Listing) -> None:
        assert page.nodes is not None, "the client confirms only a page that was named"
        folder = self._folder(question.path)
        if folder.last == question.after:  # otherwise the earlier pages were forgotten meanwhile
            folder.listed += page.nodes
            folder.is_complete = page.is_last
            self._count += len(page.nodes)

    def _make_room(self) -> None:
        """Forget the oldest folders, except those whose listing is under way."""
        if self._count <= MAX_KNOWN_NAMES:
            return
        for path, folder in list(self._folders.items()):
            is_growing = path + b"/" in self._subjects
            if self._count > MAX_KNOWN_NAMES // 2 and not is_growing:
                self._count -= self._folders.pop(path).size
            elif is_growing:
                self._count -= len(folder.found)
                folder.found.clear()

    def _ask_for_page(self, path: bytes, folder: _Folder) -> None:
        if path + b"/" in self._subjects:
            return
        number = next(self._numbers)
        known = b""
        if kept := self._cache.get(_key_of(path, folder.last)):
            self._kept_pages[number] = _PAGE.decode(kept)
            known = self._kept_pages[number].digest
        self._ask(r.AskListing(number, path, folder.last, known))

    def _ask(self, question: r.AskName | r.AskListing) -> None:
        self._subjects.add(_subject_of(question))
        self._unsent.append(question)
        self._send_unsent()

    def _send_unsent(self) -> None:
        while self._unsent and len(self._asked) < MAX_ASKED:
            question = self._unsent.popleft()
            self._asked[question.number] = question
            self._send(question)


def _subject_of(question: r.AskName | r.AskListing) -> bytes:
    return question.path if isinstance(question, r.AskName) else question.path + b"/"


def _key_of(path: bytes, after: bytes) -> bytes:
    return b"page 1\0" + path + b"\0" + after


def _with_parents(path: bytes) -> Iterator[bytes]:
    while path:
        yield path
        path = posixpath.dirname(path)
