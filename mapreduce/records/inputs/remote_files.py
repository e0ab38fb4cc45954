"""Which files a URL stands for: a file, a directory or a glob.

A directory that a glob matches is read, as on this machine.  fsspec's own `glob` and `find` skip a directory
whose listing fails, which would drop its files silently; so servers are listed here, level by level.

In an object store `data` can be both an object and the prefix of other objects.  The name means the directory
if it ends in "/", or if the object is empty: some tools write such an object to mark a directory.

Shell: lists directories of servers and archives.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlsplit

from mapreduce.errors import EnvironmentFailed, InputError
from mapreduce.records.inputs.input_errors import as_permission_errors, reading
from mapreduce.records.inputs.names import BUCKETS, is_web, links_of, shown
from mapreduce.records.inputs.remarks import (
    JOURNAL,
    NO_FILES,
    Hidden,
    Remark,
    Remarks,
    is_bookkeeping,
    is_empty_output,
    is_hidden,
    is_unasked_metadata,
    refuse_half_published,
)
from mapreduce.records.inputs.remote import version_of
from mapreduce.records.inputs.remote_encoded import encoding_of
from mapreduce.records.inputs.store_connection import Connection, protocols_of
from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.records.inputs.web import probe
from mapreduce.system.warning_lines import warn

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem


# fsspec's description of a file or directory: "name", "type", "size" and more.
Info = dict[str, Any]

_WILDCARD = re.compile(r"[*?[]")
# A key such as "a//b" has a directory without a name, which fsspec's patterns do not match.
_EMPTY_PART = re.compile(r"(?<![^/])(?=/)")
# An archive is listed from its index, which cannot fail halfway.  Web servers have no real directories.
_LISTED_BY_FSSPEC = frozenset({"zip", "tar", "http", "https"})


class RemoteFile(NamedTuple):
    """A file that was found.

    Attributes:
        size_bytes: It is None if the server does not say.
        can_seek: The file can be read from any position.
        version: It changes whenever the file does. It is empty if changes are not checked.
        name: If the user knows the file by another URL than `url`, this is that URL.
    """

    url: str
    size_bytes: int | None
    can_seek: bool
    version: str
    name: str = ""


def remote_files(
    url: str, hidden: Hidden, remarks: Remarks, commits: dict[str, str] | None = None
) -> list[RemoteFile]:
    """Return the files that a URL stands for now, in the order of their names.

    Args:
        url: It names a file or a directory, or is a glob.
        hidden: In directories, these hidden names are read too.
        remarks: It counts what is left out.
        commits: All inputs of a job share this cache; see `mapreduce.records.inputs.remote_hub.commit_urls`.

    Raises:
        InputError: there are none, or the server cannot be asked.
    """
    try:
        with reading(url):
            if is_web(url) and not any(character in urlsplit(url).path for character in "*["):
                return [_web_file(url, remarks)]
            given, pinned = _hub_roots(url, {} if commits is None else commits)
            files = _list_files(pinned + url[len(given) :], url, hidden, remarks)
    except EnvironmentFailed as error:
        raise InputError(str(error)) from error
    # Such a version consists of the size alone: its other fields are empty.
    if any(file.size_bytes and file.version == f"{file.size_bytes}  " for file in files):
        warn(
            f"{shown(url.partition('://')[0])}:// names no version of its files, so a change that keeps a "
            "file's size goes unnoticed; do not change them while the job runs"
        )
    return [file._replace(name=given + file.url[len(pinned) :]) for file in files] if given else files


def _hub_roots(url: str, commits: dict[str, str]) -> tuple[str, str]:
    """Return the root of a Hugging Face URL as given, and pinned to a commit. Both are "" for other URLs."""
    if not url.startswith("hf://"):
        return "", ""
    from mapreduce.records.inputs.remote_hub import commit_urls

    return commit_urls(url, commits)


def matching_urls(url: str) -> list[str]:
    """Return the files and directories that a glob matches, sorted; without wildcards, itself if it exists.

    Raises:
        InputError: the server cannot be asked.
    """
    try:
        with reading(url):
            given, pinned = _hub_roots(url, {})
            at_commit = pinned + url[len(given) :]
            store, path = _connect(at_commit)
            if not _WILDCARD.search(path):
                return [url] if store.request(_exists, path) else []
            if store.request(lambda system: system.exists(path)):
                return [url]
            found = _matches(store, path)
            urls = {_url_of(at_commit, store.system, path, info["name"]) for info in found}
            return sorted(given + match[len(pinned) :] for match in urls)
    except EnvironmentFailed as error:
        raise InputError(str(error)) from error


def _connect(url: str) -> tuple[Connection, str]:
    store = Connection(url)
    store.system.invalidate_cache()
    return store, store.path


def _info(system: AbstractFileSystem, path: str) -> Any:
    if "abfs" not in protocols_of(system) or "/" in path.strip("/"):
        return system.info(path)
    # A SAS token for a container may list it, but never read its properties.
    with suppress(PermissionError), as_permission_errors():
        return system.info(path)
    return {"name": path, "type": "directory"}


def _exists(system: AbstractFileSystem, path: str) -> bool:
    """Tell whether a path exists; fsspec's own `exists` says no after any error."""
    try:
        _info(system, path)
    except FileNotFoundError:
        return False
    return True


def _web_file(url: str, remarks: Remarks) -> RemoteFile:
    info = probe(url)
    if info.media_type == "text/html" and urlsplit(url).path.endswith("/"):
        remarks.add(Remark.PAGE, shown(url))
    can_seek = info.has_ranges and info.size_bytes is not None
    # A page without ranges is read by one request, and may be generated with a new ETag each time.
    return RemoteFile(url, info.size_bytes, can_seek, info.version if can_seek else "")


def _sizes_without_staged(below: Mapping[str, Any]) -> dict[str, int | None]:
    """Return {base name: bytes}, without the files that a job has staged for a later output."""
    return {
        _base_name(name): info.get("size")
        for name, info in below.items()
        if not _base_name(name.rpartition("/")[0]).startswith("_temporary.")
    }


def _list_files(url: str, given: str, hidden: Hidden, remarks: Remarks) -> list[RemoteFile]:
    store, path = _connect(url)
    first_link = next((link for link in links_of(url) if "://" in link), url)
    wants_directory = first_link.endswith("/")
    if _WILDCARD.search(path) and not store.request(lambda system: system.exists(path)):
        matches = _matches(store, path.rstrip("/"))
        matches = [info for info in matches if _is_directory(info) or not wants_directory]
        files = _files_of_matches(store, path, matches, hidden, remarks)
        why_empty = f"no file matches the pattern{remarks.hint}"
    else:
        info = store.request(_info, path)
        may_be_marker = store.is_bucket and (wants_directory or info.get("size") == 0)
        below = _files_below(store, path) if _is_directory(info) or may_be_marker else {}
        if not below and not _is_directory(info):
            return [_file_of(url, info)]
        files = {name: info for name, info in below.items() if not _is_left_out(name, path, hidden, remarks)}
        if not files and is_empty_output(_sizes_without_staged(below)):
            return []
        why_empty = NO_FILES
    if not files:
        raise InputError(f"{shown(given)}: {why_empty}")
    if not is_web(url):
        _check_outputs_around(store, path, files)
    urls = {name: _url_of(url, store.system, path, name) for name in sorted(files)}
    return [
        _web_file(found_url, remarks) if is_web(found_url) else _file_of(found_url, files[name])
        for name, found_url in urls.items()
    ]


def _files_of_matches(
    store: Connection, pattern: str, matches: list[Info], hidden: Hidden, remarks: Remarks
) -> dict[str, Info]:
    """Return the files that a glob matches, and those in the directories that it matches, by name."""
    name_pattern = _base_name(pattern)
    refuse_half_published({info["name"] for info in matches})
    if hidden is not True and not is_hidden(name_pattern):  # archives from macOS are full of metadata files
        matches = [info for info in matches if not is_bookkeeping(_base_name(info["name"]))]
        matches = [info for info in matches if not is_unasked_metadata(info["name"], pattern)]
    files = {info["name"]: info for info in matches if not _is_directory(info)}
    if files and f"/{pattern}".endswith(("/**", "/**/*")):  # those match the files themselves
        return files
    last_visited = None
    for directory in sorted(map(_prefix_of, filter(_is_directory, matches))):
        if last_visited is not None and directory.startswith(last_visited):  # covered by its parent
            continue
        last_visited = directory
        if _base_name(directory).startswith(".") and hidden is not True and not name_pattern.startswith("."):
            remarks.leaves_out([_base_name(directory)], hidden, directory)
            continue
        for name, info in _files_below(store, directory.rstrip("/")).items():
            if directory.endswith("//") and not name.startswith(directory):
                continue
            if name not in files and not _is_left_out(name, directory, hidden, remarks):
                files[name] = info
    return files


def _prefix_of(directory: Info) -> str:
    return str(directory.get("prefix") or directory["name"].rstrip("/") + "/")


def _matches(store: Connection, pattern: str) -> list[Info]:
    """Return the files and directories that a glob matches."""
    if protocols_of(store.system) & _LISTED_BY_FSSPEC:
        matched = store.request(lambda system: system.glob(pattern, detail=True))
        return [{**info, "name": name} for name, info in matched.items()]
    parts = pattern.split("/")
    first = next(index for index, part in enumerate(parts) if _WILDCARD.search(part))
    root = "/".join(parts[:first])
    if not root and pattern.startswith("/"):
        root = "/"
    found: list[Info] = [{"name": root, "type": "directory"}]
    deep: list[Info] = []
    for index, part in enumerate(parts[first:], first):
        directories = [info["name"] for info in found if _is_directory(info)]
        prefix = _WILDCARD.split(part)[0]
        rest = "/".join(parts[index:])
        found = []
        for directory in directories:
            if "**" in part:
                deep += _deep_matches(store, directory, rest)
                continue
            children = store.request(_children, directory, prefix)
            has_nameless = any(_prefix_of(info).endswith("//") for info in children)
            if has_nameless and part == "*":
                deep += _deep_matches(store, directory, rest)
                continue
            if index == len(parts) - 1:
                _check_published(store, directory, prefix, children)
            named = (info for info in children if "prefix" not in info)
            found += [info for info in named if fnmatchcase(_base_name(info["name"]), part)]
    return found + deep


def _check_published(store: Connection, directory: str, prefix: str, children: list[Info]) -> None:
    """Refuse a half-published output. Its markers begin with "_", so a listing by prefix lacks them."""
    is_filtered = prefix and protocols_of(store.system) & {"s3", "abfs"}
    # The right to list may cover only the prefix.
    with suppress(PermissionError), as_permission_errors():
        entries = store.request(_children, directory, "_") if is_filtered else children
        refuse_half_published({info["name"] for info in (*entries, *children)})


def _check_outputs_around(store: Connection, given: str, files: Iterable[str]) -> None:
    """Refuse parts in folders such as `day=1/` of a half-published output, whose markers are further up."""
    folders = {name.rpartition("/")[0] for name in files if _base_name(name).startswith("part-")}
    listed = given.partition("**")[0].rstrip("/") + "/"
    for outer in sorted({outer for folder in folders for outer in outputs_around(folder)}):
        if f"{outer}/".startswith(listed):  # `_files_below` has seen its markers
            continue
        markers = [f"{outer}/{name}" for name in ("_temporary", JOURNAL, "_SUCCESS")]
        with suppress(PermissionError), as_permission_errors():  # the keys may cover only the folder
            if store.request(_exists, markers[0]):
                found = [name for name in markers if store.request(_exists, name)]
                refuse_half_published([*found, *(name for name in folders if name.startswith(f"{outer}/"))])


def _deep_matches(store: Connection, directory: str, pattern: str) -> Iterator[Info]:
    """Yield what a pattern matches below a directory, from a listing of all levels."""
    from fsspec.utils import glob_translate

    matches = re.compile(glob_translate(pattern)).match
    start = len(directory.rstrip("/")) + 1
    parents: set[str] = set()
    for name, info in _files_below(store, directory).items():
        if matches(_EMPTY_PART.sub("\0", name[start:])):
            yield info
        parents.update(name[:end] for end in range(start, len(name)) if name[end] == "/")
    for name in sorted(parents):
        if matches(_EMPTY_PART.sub("\0", name[start:] + "/")[:-1]):
            yield {"name": name, "type": "directory", "prefix": name + "/"}


def _children(system: AbstractFileSystem, directory: str, prefix: str = "") -> list[Info]:
    """List a directory; entries whose names do not begin with `prefix` may be missing.

    A directory without a name, as in the key "a//b", has a "prefix" that ends in "//".  gcsfs
    lists the marker "a/" in the same way.
    """
    listed = _list_s3_prefix(system, directory, prefix)
    try:
        if listed is None:
            listed = _list_directory(system, directory, prefix)
    except FileNotFoundError:
        return []
    children = [info for info in listed if info["name"].strip("/") != directory.strip("/")]
    itself = [info for info in listed if info["name"].strip("/") == directory.strip("/")]
    if protocols_of(system) & BUCKETS and not prefix and any(map(_is_directory, itself)):
        children.append({"name": directory, "type": "directory", "prefix": directory.rstrip("/") + "//"})
    return [_link_target(system, info) if info["type"] == "link" else info for info in children]


def _list_s3_prefix(system: AbstractFileSystem, directory: str, prefix: str) -> list[Info] | None:
    """Let S3 filter a directory by a prefix of names. Return None where that is not possible."""
    if not prefix or "s3" not in protocols_of(system):
        return None
    # S3's directory buckets and their access points take only prefixes that end in "/".
    if re.match(r"[^/]*--xa?-s3(/|$)", directory):
        return None
    find = partial(system.find, directory, maxdepth=1, detail=True, prefix=prefix)
    listed = None
    with suppress(ValueError):  # older releases of s3fs cannot filter one level
        listed = list(find(withdirs=True).values())
        directories = list(filter(_is_directory, listed))
        if directories:  # each hides an object of the same name
            listed = [*directories, *find(withdirs=False).values()]
    return listed


def _list_directory(system: AbstractFileSystem, directory: str, prefix: str) -> list[Info]:
    if "abfs" in protocols_of(system) and directory.strip("/"):
        from mapreduce.records.inputs.remote_azure import list_blobs

        return list_blobs(system, directory, prefix)
    return list(system.ls(directory, detail=True))


def _link_target(system: AbstractFileSystem, link: Info) -> Info:
    target: Info = {**system.info(link["name"]), "name": link["name"], "islink": True}
    return {**target, "size": None} if target["type"] == "link" else target  # FTP gives the link's own size


def _files_below(store: Connection, directory: str) -> dict[str, Info]:
    """Return all files below a directory, by name."""
    if protocols_of(store.system) & (BUCKETS | _LISTED_BY_FSSPEC):  # an object store lists all levels at once
        found: dict[str, Info] = store.request(all_levels, directory)
        refuse_half_published(found)
        return {
            name: {**info, "name": name}
            for name, info in found.items()
            # Index pages link to themselves in other orders, as in "?C=N".
            if name.strip("/") != directory.strip("/") and not (is_web(name) and "/?" in name)
        }
    files = {}
    waiting = [directory]
    while waiting:
        for info in store.request(_children, waiting.pop()):
            # A link to a directory may lead in a circle.  It counts as a file, and opening it fails.
            if _is_directory(info) and not info.get("islink"):
                waiting.append(info["name"])
            else:
                files[info["name"]] = info
    refuse_half_published(files)
    return files


def all_levels(system: AbstractFileSystem, directory: str) -> dict[str, Info]:
    if "abfs" not in protocols_of(system):
        found = system.find(directory, detail=True).items()
        # An empty object whose key ends in "/" marks a directory.
        return {name: info for name, info in found if not (name.endswith("/") and info.get("size") == 0)}
    from mapreduce.records.inputs.remote_azure import list_blobs

    return {info["name"]: info for info in list_blobs(system, directory, is_deep=True)}


def _is_directory(info: Info) -> bool:
    return bool(info["type"] == "directory")


def _base_name(path: str) -> str:
    return path.rstrip("/").rpartition("/")[2]


def _is_left_out(name: str, root: str, hidden: Hidden, remarks: Remarks) -> bool:
    parts = [part for part in name.removeprefix(root).split("/") if part != "."]
    return remarks.leaves_out(parts, hidden, name)


def _file_of(url: str, info: Info) -> RemoteFile:
    size = info.get("size")
    if size is None:
        return RemoteFile(url, None, False, "")
    is_on_web = any(map(is_web, links_of(url)))
    can_seek = not is_on_web and not encoding_of(info)
    # The index of an archive has versions of its members; a cache in front of a web server has none.
    has_version = not is_on_web or url.startswith(("zip://", "tar://"))
    return RemoteFile(url, size, can_seek, version_of(info) if has_version else "")


def _url_of(url: str, system: AbstractFileSystem, path: str, found: str) -> str:
    """Return the URL of a file found below `url`, with host and chain kept as they were.

    Args:
        system, path: They come from `file_system(url)`.
        found: The file has this path in `system`.
    """
    links = links_of(url)
    place = next((number for number, link in enumerate(links) if "://" in link), 0)
    protocol, _, rest = links[place].partition("://")
    # The path may lack what the URL says of host or account.  So replace only the part in which they differ.
    parts = path.rstrip("/").split("/")
    found_parts = found.split("/")
    shared = 0
    for part, found_part in zip(parts, found_parts[:-1], strict=False):
        if part != found_part:
            break
        shared += 1
    tail = "/".join(["", *parts[shared:]])
    link = links[place].rstrip("/")
    if any(parts[:shared]) and link.endswith(tail) and not is_web(link):
        links[place] = "/".join([link.removesuffix(tail), *found_parts[shared:]])
        return "::".join(links)
    host, _, inner = rest.partition("/")
    path_omits_host = path.strip("/") == inner.strip("/") and path.strip("/") != rest.strip("/")
    if len(links) == 1 and host and path_omits_host:
        return f"{protocol}://{host}/{found.lstrip('/')}"
    if len(links) == 1:
        return str(system.unstrip_protocol(found))
    links[place] = f"{protocol}://{found.removeprefix(f'{protocol}://')}"
    return "::".join(links)
