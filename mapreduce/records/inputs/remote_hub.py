"""A repository of the Hugging Face Hub at one commit, as a read-only fsspec file system.

Theory of operation
-------------------
The Hub allows few API requests: 500 in five minutes without a login.  Downloads are counted apart.

Planning asks once which commit a branch is at (`commit_urls`), and tasks get URLs that name this commit.  Its
files cannot change, so a task makes no API request, and a listing stays valid.

Listing a directory costs a request, and so does each page of a recursive listing.  Which is cheaper is not
known in advance: a pattern may touch ten directories of a million files, or all thousand of a small
repository.  So the two race.  After the first few directories, each further one also advances a recursive
listing of their common parent.  Once that is complete, it answers everything below.

Shell: talks to the Hub.
"""

from __future__ import annotations

import posixpath
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache, partial
from itertools import islice
from typing import Any
from urllib.parse import unquote

import fsspec
from fsspec.spec import AbstractBufferedFile, AbstractFileSystem

from mapreduce.records.inputs.input_errors import file_changed
from mapreduce.records.inputs.retries import ASKED_LIMIT_S, with_retries, within

Info = dict[str, Any]

PLAIN_LISTINGS = 3
PAGE_ENTRIES = 1_000  # as the Hub sends them
RACE_ENTRIES = 2 * PAGE_ENTRIES
TIMEOUT_S = 60.0
_URL = re.compile(
    r"hf://(?P<repository>(?!buckets/)(?:(?P<kind>dataset|space|model)s/)?(?P<id>[\w.-]+/[\w.-]+))"
    r"(?:@(?P<revision>refs/convert/[\w.-]+|refs/pr/\d+|[^/]+))?(?=/|$)"
)
_COMMIT = re.compile(r"[0-9a-f]{40}")


def commit_urls(url: str, known: dict[str, str]) -> tuple[str, str]:
    """Return the start of a URL that names a repository, and the same with its current commit.

    Both are "" for other URLs, and if the Hub names no commit: then fsspec's own file system reads the URL.

    Args:
        url: It begins with "hf://".
        known: It caches the answers, so that all inputs of a job see the same commit.
    """
    if (named := _URL.match(url)) is None:
        return "", ""
    if named[0] not in known:
        commit = unquote(named["revision"] or "main")
        if not _COMMIT.fullmatch(commit):
            ask = partial(
                _api(*_account()).repo_info, named["id"], repo_type=named["kind"], timeout=TIMEOUT_S
            )
            try:
                with _as_os_errors(url):
                    commit = with_retries(partial(ask, revision=commit)).sha
            except FileNotFoundError:  # it may be an old name without an owner, followed by a path
                commit = ""
        known[named[0]] = f"hf://{named['repository']}@{commit}" if _COMMIT.fullmatch(commit or "") else ""
    return (named[0], known[named[0]]) if known[named[0]] else ("", "")


def system_at_commit(url: str) -> tuple[Commit, str] | None:
    """Return the file system and the path of a URL that names a commit."""
    named = _URL.match(url)
    if named is None or not _COMMIT.fullmatch(named["revision"] or ""):
        return None
    return _commit(named[0], *_account()), Commit._strip_protocol(url)


@lru_cache(maxsize=8)
def _commit(url: str, endpoint: str, token: str | bool | None) -> Commit:
    return Commit(url, _api(endpoint, token))


def _account() -> tuple[str, str | bool | None]:
    """Return the endpoint and the token, which fsspec's configuration may set."""
    system = fsspec.filesystem("hf")
    return system.endpoint, system.token


def _api(endpoint: str, token: str | bool | None) -> Any:
    from huggingface_hub import HfApi

    return HfApi(endpoint=endpoint, token=token)


@contextmanager
def _as_os_errors(path: str) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        kinds = {kind.__name__ for kind in type(error).__mro__}
        status = getattr(getattr(error, "response", None), "status_code", None)
        # Without a login, a missing repository has the status 401.
        if status == 404 or ("RepositoryNotFoundError" in kinds and "GatedRepoError" not in kinds):
            raise FileNotFoundError(path) from error
        if status in (401, 403):
            raise PermissionError(path) from error
        raise


class Commit(AbstractFileSystem):  # type: ignore[misc]
    """The files of one commit.  Paths begin with the repository and the commit, as the URL does.

    Attributes:
        is_immutable: False if a mirror has named git's null id: it keeps no history.
    """

    protocol = "hf"
    cachable = False

    def __init__(self, url: str, api: Any, **_configured: Any) -> None:
        super().__init__()
        named = _URL.match(url)
        assert named is not None
        self.is_immutable = bool(named["revision"].strip("0"))
        self._api = api
        self._root = url.removeprefix("hf://")
        self._where = {"repo_id": named["id"], "repo_type": named["kind"], "revision": named["revision"]}
        self._lock = threading.Lock()
        self._forget()

    def invalidate_cache(self, _path: str | None = None) -> None:
        """Forget the listings, if they can change."""
        if not self.is_immutable:
            with self._lock:
                self._forget()

    def ls(self, path: str, detail: bool = True, **_: Any) -> list[Any]:
        """List a directory."""
        entries = self._listing(self._strip_protocol(path))
        return list(entries.values() if detail else entries)

    def info(self, path: str, **_: Any) -> Info:
        """Describe a file or directory."""
        path = self._strip_protocol(path)
        if path == self._root:
            return {"name": path, "type": "directory", "size": 0}
        if (found := self._listing(posixpath.dirname(path)).get(path)) is None:
            raise FileNotFoundError(path)
        return found

    def read_range(self, path: str, start: int, end: int, file_bytes: int) -> bytes:
        """Return a range of a file whose length is known."""
        from huggingface_hub import hf_hub_url
        from huggingface_hub.utils import build_hf_headers, hf_raise_for_status, http_backoff

        url = hf_hub_url(filename=path[len(self._root) + 1 :], endpoint=self._api.endpoint, **self._where)
        headers = {"Range": f"bytes={start}-{end - 1}", "Accept-Encoding": "identity"}
        with _as_os_errors(path):
            headers |= build_hf_headers(token=self._api.token)
            response = http_backoff("GET", url, headers=headers, timeout=TIMEOUT_S)
            hf_raise_for_status(response)
        if response.headers.get("Content-Range", "/*").rpartition("/")[2] not in ("*", str(file_bytes)):
            raise file_changed(f"hf://{path}")
        return bytes(response.content)

    def _open(self, path: str, mode: str = "rb", size: int | None = None, **_: Any) -> _File:
        if mode != "rb":
            raise NotImplementedError("a commit cannot be changed")
        return _File(self, path, size=size)

    def _forget(self) -> None:
        self._listings: dict[str, dict[str, Info]] = {}
        self._asked = 0
        self._parent_of_all = ""
        self._race: tuple[Iterator[Info], list[Info]] | None = None

    def _listing(self, directory: str) -> dict[str, Info]:
        try:
            return self._ask_listing(directory)
        except FileNotFoundError as error:
            # The Hub also says "not found" when a token stops working. That must not look like no files.
            listed = self._listings.get(posixpath.dirname(directory), {}).get(directory, {})
            if listed.get("type") == "directory":
                raise PermissionError(directory) from error
            raise

    def _ask_listing(self, directory: str) -> dict[str, Info]:
        with self._lock, _as_os_errors(directory):
            if directory not in self._listings:
                if directory not in self._listings.get(posixpath.dirname(directory), (directory,)):
                    raise FileNotFoundError(directory)
                self._advance_race(directory)
            if directory not in self._listings:
                self._listings[directory] = {info["name"]: info for info in self._tree(directory, False)}
            return self._listings[directory]

    def _advance_race(self, directory: str) -> None:
        self._asked += 1
        parent = posixpath.commonpath([self._parent_of_all or directory, directory])
        race, self._race = self._race, None  # a request that fails ends its iterator
        if race is None or parent != self._parent_of_all:
            race = (self._tree(parent, True), [])
            self._parent_of_all = parent
        rest, entries = race
        count = len(entries)
        if self._asked > PLAIN_LISTINGS:
            entries += islice(rest, RACE_ENTRIES)
        if self._asked <= PLAIN_LISTINGS or len(entries) == count + RACE_ENTRIES:
            self._race = race
            return
        for info in entries:
            self._listings.setdefault(posixpath.dirname(info["name"]), {})[info["name"]] = info
        self._asked = 0

    def _tree(self, directory: str, recursive: bool) -> Iterator[Info]:
        inner = directory[len(self._root) + 1 :] or None
        entries = iter(self._api.list_repo_tree(path_in_repo=inner, recursive=recursive, **self._where))
        # The client sets no timeout here, and may itself wait for a rate limit.
        while page := within(lambda: list(islice(entries, PAGE_ENTRIES)), ASKED_LIMIT_S):
            for entry in page:
                name = f"{self._root}/{entry.path}"
                if hasattr(entry, "blob_id"):
                    yield {"name": name, "type": "file", "size": entry.size, "blob_id": entry.blob_id}
                else:
                    yield {"name": name, "type": "directory", "size": 0}


class _File(AbstractBufferedFile):  # type: ignore[misc]
    def _fetch_range(self, start: int, end: int) -> bytes:
        end = min(end, self.size)
        return bytes(self.fs.read_range(self.path, start, end, self.size)) if start < end else b""
