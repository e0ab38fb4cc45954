"""Finds out which modules a job's code imports by name, without running or parsing it.

Source files are searched for import statements, and a pickle for words. The answer includes the modules
of statements that never run.

This module reads the source files of jobs.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress

from mapreduce.system.whole_files import read_bytes
from p2p.storage.job_files import OpenedJob

__all__ = ["JobImports"]

# Larger code is not searched, as that would hold up the peer's loop.
MAX_CODE_BYTES = 4 << 20

_COMMENT = re.compile(rb"#.*")
_IMPORT = re.compile(rb"(?:^|:)[ \t]*(?:from +([\w.]+) +)?import\b *(\([^()]*\)|.*)", re.MULTILINE)
_IMPORTS_COMPUTED = re.compile(rb"import_module|__import__")
_WORD = re.compile(rb"\w+")
_CONFIGURES = re.compile(
    rb"environb?(\[.*\]\s*\+?=[^=]|\s*\|=|\.(update|setdefault|pop|clear))|del os\.environ|putenv|load_dotenv"
    rb"|environb?\[\r?\n|\bpath\.insert|sys\.(path|modules)(\[.*\])?\s*\+?=[^=]"
    rb"|environb? as |[=(,] *(os\.)?environb?\b(?![.\[])"  # it may be changed under another name
)
_CONFIGURES_IN_BYTECODE = re.compile(rb"environb?\b|putenv|load_dotenv")
_NEEDS_ARROW = re.compile(rb"mapreduce\.steps|\barrow\b|[Pp]arquet")


class JobImports:
    """What a job's code says about its libraries; nothing if it must import them itself.

    Attributes:
        own: the names of the job's own top-level modules.
        packages: the directory of the packages that it brings, if any.
        is_complete: the code does not compute the names of modules that it imports.
    """

    def __init__(self, opened: OpenedJob) -> None:
        self.own: set[str] = set()
        self.is_complete = False
        self._words: set[bytes] = set()
        self.packages = frozenset([opened.packages] if os.path.isdir(opened.packages) else [])
        if opened.environment.variables:
            return
        with suppress(OSError):
            root = opened.private[0]
            self.own = {name.removesuffix(".py") for name in os.listdir(root)}
            paths = [os.path.join(folder, name) for folder, _, names in os.walk(root) for name in names]
            paths = [path for path in paths if path.endswith(".py")]
            if len(opened.code) + sum(map(os.path.getsize, paths)) <= MAX_CODE_BYTES:
                self._search(b"\n".join(map(read_bytes, paths)), opened.code, opened.plan.out_format.encode())

    def names(self, module: str) -> bool:
        """Whether the code's imports contain each part of a module's dotted name."""
        return self._words.issuperset(module.encode(errors="replace").split(b"."))

    def fits(self, libraries: frozenset[str]) -> bool:
        """Whether the code names all these modules, and they come from the same directory of packages."""
        directories = {one for one in libraries if os.path.isabs(one)}
        return directories == self.packages and all(map(self.names, libraries - directories))

    def _search(self, sources: bytes, pickled: bytes, out_format: bytes) -> None:
        if _CONFIGURES.search(sources) or _CONFIGURES_IN_BYTECODE.search(pickled):
            return
        statements = _IMPORT.findall(_COMMENT.sub(b"", sources).replace(b"\\\n", b" ").replace(b";", b"\n"))
        self._words = set(_WORD.findall(b" ".join([pickled, *map(b" ".join, statements)])))
        if any(map(_NEEDS_ARROW.search, (sources, pickled, out_format))):
            self._words |= {b"numpy", b"pyarrow"}
        self.is_complete = not any(map(_IMPORTS_COMPUTED.search, (sources, pickled)))
