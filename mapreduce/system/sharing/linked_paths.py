"""Hides from Python that the client's paths are links on this host.

Where a host forbids mounts, its peer makes links that lead into the working folder
(`p2p.extensions.shares.peer.host_links`). Most functions follow them. The others would rename the link
instead of the folder, refuse to remove it, or return the working folder's path, which the client does not
know. Those are replaced here. Other programs still see the link.

Shell: replaces functions of this process.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any

from mapreduce.system.like_built_in import LikeBuiltIn
from mapreduce.system.sharing.paths import relative_to

# The functions that do not follow a link at the end of a path, and how many paths each takes.
_PATH_COUNTS = {"lstat": 1, "mkdir": 1, "remove": 1, "rename": 2, "replace": 2, "rmdir": 1, "unlink": 1}


def hiding_links(targets: Mapping[str, str]) -> ExitStack:
    """Let each of these absolute paths stand for its target, until the result is closed."""
    undo = ExitStack()
    handlers: dict[str, Callable[..., Any]] = {
        name: partial(_with_targets, targets, count) for name, count in _PATH_COUNTS.items()
    }
    handlers |= {"stat": partial(_stat, targets), "getcwd": partial(_getcwd, targets)}
    handlers["getcwdb"] = lambda _: os.fsencode(os.getcwd())
    for name, handler in handlers.items():
        undo.callback(setattr, os, name, getattr(os, name))
        setattr(os, name, _Replaced(getattr(os, name), handler))
    return undo


def _with_targets(
    targets: Mapping[str, str], count: int, function: Callable[..., Any], /, *given: Any, **named: Any
) -> Any:
    return function(*(_target_of(path, targets) for path in given[:count]), *given[count:], **named)


def _stat(targets: Mapping[str, str], stat: Callable[..., Any], /, *given: Any, **named: Any) -> Any:
    if named.get("follow_symlinks", True):
        return stat(*given, **named)
    return _with_targets(targets, 1, stat, *given, **named)


def _getcwd(targets: Mapping[str, str], getcwd: Callable[[], str]) -> str:
    directory = getcwd()
    for link, target in targets.items():
        if relative_to(directory, target) is not None:
            return link + directory[len(target) :]
    return directory


def _target_of(path: object, targets: Mapping[str, str]) -> object:
    if not isinstance(path, str | bytes | os.PathLike):
        return path
    return targets.get(os.fsdecode(path).rstrip(os.sep), path)


class _Replaced(LikeBuiltIn):
    """Stands for a function of `os`, and lets a handler call it."""

    def __init__(self, function: Callable[..., Any], handler: Callable[..., Any]) -> None:
        super().__init__(function)
        self.__module__ = "os"
        self._handler = handler

    def __call__(self, /, *given: Any, **named: Any) -> Any:
        return self._handler(self._function, *given, **named)
