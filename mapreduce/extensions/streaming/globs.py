"""Translate Hadoop's input patterns into inputs of the engine.

Hadoop's globs differ from Python's: `{a,b}` lists alternatives, `[^a]` negates, a backslash escapes, a
wildcard also matches a leading dot, and a match whose own name begins with `_` or `.` is no input.  A pattern
is passed on where the engine would find the same files; otherwise its matches are.

Shell: lists directories.
"""

from __future__ import annotations

import glob
import os
import re

from mapreduce.errors import InputError
from mapreduce.extensions.streaming.words import expand_braces
from mapreduce.records.inputs.local_files import local_files
from mapreduce.records.inputs.names import is_url, is_web, links_of, shown
from mapreduce.records.inputs.remarks import Hidden, Remarks, is_bookkeeping, is_hidden

_SPECIAL = re.compile(r"\\(.)|\[\^?(\]?(?:\\.|[^]\\])*)\]", re.DOTALL)
_ESCAPED_BRACES = {"\\{": "\0(", "\\}": "\0)", "\\,": "\0;"}  # no path has a zero byte


def inputs_of(path: str, *, hidden: Hidden = False) -> list[str]:
    """Return the engine's inputs for one path or pattern of -input.

    Args:
        hidden: Names that begin with "." or "_" are read too.

    Raises:
        InputError: only hidden names match, or a server cannot be listed.
    """
    path = re.sub("^file:(//|(?=/))", "", path)
    if os.path.exists(path):
        return [path]
    patterns = [one if is_web(one) else _translated(one) for one in _alternatives(path)]
    if path.startswith(("ring:", "peers:")):  # only peers can list it
        visible = [re.sub(r"(?<=[:/])\*(?=(\.[^/]*)?$)", "[!_.]*", one) for one in patterns]
        return patterns if hidden else visible
    # On a web server, a missing alternative is an error: fsspec cannot tell it from a failed request.
    if is_web(path) or (len(patterns) == 1 and not glob.has_magic(patterns[0])):
        return patterns
    inputs: list[str] = []
    has_matches = False
    for pattern in patterns:
        matches, kept = _matches(pattern, hidden)
        has_matches = has_matches or bool(matches)
        inputs += [pattern] if kept and kept == matches else kept
    if has_matches and not inputs:
        raise InputError(f'{shown(path)}: all names that match begin with "." or "_"; they need --hidden')
    return inputs or patterns  # the engine reports that nothing matches


def _alternatives(path: str) -> list[str]:
    for escaped, stand_in in _ESCAPED_BRACES.items():
        path = path.replace(escaped, stand_in)
    paths = expand_braces(path)
    for escaped, stand_in in _ESCAPED_BRACES.items():
        paths = [one.replace(stand_in, escaped) for one in paths]
    return paths


def _translated(pattern: str) -> str:
    def translate(found: re.Match[str]) -> str:
        if found[1] is not None:
            return glob.escape(found[1])
        members = re.sub(r"\\(.)", r"\1", found[2])
        return f"[!{members}]" if found[0].startswith("[^") else f"[{members}]"

    return _SPECIAL.sub(translate, pattern)


def _matches(pattern: str, hidden: Hidden) -> tuple[list[str], list[str]]:
    """Return what the engine would match, and what Hadoop would read."""
    is_recursive = "**" in pattern  # Hadoop has no such wildcard; here it has the engine's meaning
    if is_url(pattern):
        from mapreduce.records.inputs.remote_files import matching_urls, remote_files

        matches = candidates = matching_urls(pattern)
        if is_recursive and matches:
            files = remote_files(pattern, hidden, Remarks())
            matches = candidates = [file.name or file.url for file in files]
        elif hidden is not True and not is_hidden(
            _parts(pattern)[-1]
        ):  # naming each file would cost a request each
            matches = [url for url in matches if not is_bookkeeping(_parts(url)[-1])] or matches
    elif is_recursive:
        found = local_files(pattern, "", hidden, Remarks()) if glob.glob(pattern, recursive=True) else []
        matches = candidates = [file.path for file in found]
    else:
        matches, candidates = (sorted(glob.glob(pattern, include_hidden=dots)) for dots in (False, True))
    if hidden is True or is_hidden(_parts(pattern)[-1]):  # the user asks for such names
        return matches, candidates
    # Below `**`, hidden directories are skipped too.
    first = next((index for index, part in enumerate(_parts(pattern)) if "**" in part), -1)
    return matches, [
        path for path in candidates if not Remarks().leaves_out(_parts(path)[first:], hidden, path)
    ]


def _parts(path: str) -> list[str]:
    return (links_of(path)[0] if is_url(path) else path).rstrip("/").split("/")
