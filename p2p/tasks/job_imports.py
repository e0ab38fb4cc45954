"""Finds out which modules a job's code imports by name, without running or parsing it.

Source files are searched for import statements, and a pickle for words. The answer includes the modules
of statements that never run.

Libraries read variables when they are imported, so a job's variables are part of its template's name. That is
for limits on threads only: any other value may be a secret, which must not outlive its job.

This module reads the source files of jobs, and lists the peer's packages.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from typing import NamedTuple

from xxhash import xxh3_128_digest

from mapreduce.packing.user_code.installed import Installation
from mapreduce.system.whole_files import read_bytes
from p2p.storage.job_files import OpenedJob

# Larger code is not searched, as that would hold up the peer's loop.
MAX_CODE_BYTES = 4 << 20
MAX_THREAD_LIMITS = 32
MAX_SEARCHED_SOURCES = 10_000

_COMMENT = re.compile(rb"#.*")
_IMPORT = re.compile(rb"(?:^|:)[ \t]*(?:from +([\w.]+) +)?import\b *(\([^()]*\)|.*)", re.MULTILINE)
_IMPORTS_COMPUTED = re.compile(rb"import_module|__import__")
# A job's pickle sets globals and settings with these. The modules that they import are among its words.
_OUR_IMPORTS = re.compile(rb"__import__\(\"importlib\"\)\.import_module\(_name\)|__import__\('csv'\)")
_WORD = re.compile(rb"\w+")
_CONFIGURES = re.compile(
    rb"environb?(\[.*\]\s*\+?=[^=]|\s*\|=|\.(update|setdefault|pop|clear))|del os\.environ|putenv|load_dotenv"
    rb"|environb?\[\r?\n|\bpath\.insert|sys\.(path|modules)(\[.*\])?\s*\+?=[^=]"
    rb"|environb? as |[=(,] *(os\.)?environb?\b(?![.\[])"  # it may be changed under another name
)
_CONFIGURES_IN_BYTECODE = re.compile(rb"environb?\b|putenv|load_dotenv")
# Those that joblib sets, and that `ringreduce python` passes on.
_THREAD_LIMIT = re.compile(rb"(\w{1,40}_(NUM|MAX|MAXIMUM)_THREADS|ENABLE_IPC)=\d{1,4}")
_NEEDS_ARROW = re.compile(rb"mapreduce\.steps|\barrow\b|[Pp]arquet")
_OF_ARROW = frozenset({b"numpy", b"pyarrow"})


class _Found(NamedTuple):
    """What a search has found in one source. `words` are those of its import statements."""

    words: frozenset[bytes]
    configures: bool
    computes_imports: bool


_found_by_digest: dict[bytes, _Found] = {}  # each child asks, and a project's next run has the same sources


class JobImports:
    """What a job's code says about its libraries; nothing if it must import them itself.

    Attributes:
        own: These are the job's own top-level modules.
        packages: This directory holds the packages that it brings. It is "" if there are none.
        limits: These variables limit its threads. Each has the form NAME=VALUE.
        installed: It identifies the peer's own packages as they are now.
        is_complete: The code does not compute the names of modules that it imports.
    """

    def __init__(self, opened: OpenedJob) -> None:
        self.own: set[str] = set()
        self.is_complete = False
        self._words: set[bytes] = set()
        self.packages = opened.packages if os.path.isdir(opened.packages) else ""
        self.limits: frozenset[str] = frozenset()
        self.installed: frozenset[object] = frozenset(Installation().signatures())
        variables = list(filter(None, opened.environment.variables.split(b"\0")))
        if len(variables) > MAX_THREAD_LIMITS or not all(map(_THREAD_LIMIT.fullmatch, variables)):
            return
        self.limits = frozenset(map(bytes.decode, variables))
        with suppress(OSError):
            root = opened.private[0]
            self.own = {name.removesuffix(".py") for name in os.listdir(root)}
            paths = [os.path.join(folder, name) for folder, _, names in os.walk(root) for name in names]
            paths = [path for path in paths if path.endswith(".py")]
            if len(opened.code) + sum(map(os.path.getsize, paths)) <= MAX_CODE_BYTES:
                self._search(list(map(_found_in, paths)), opened.code, opened.plan.out_format.encode())

    def names(self, module: str) -> bool:
        """Whether the code's imports contain each part of a module's dotted name."""
        return self._words.issuperset(module.encode(errors="replace").split(b"."))

    def _search(self, sources: list[_Found], pickled: bytes, out_format: bytes) -> None:
        if any(source.configures for source in sources) or _CONFIGURES_IN_BYTECODE.search(pickled):
            return
        self._words = set(_WORD.findall(pickled)).union(*(source.words for source in sources))
        if _NEEDS_ARROW.search(pickled) or _NEEDS_ARROW.search(out_format):
            self._words |= _OF_ARROW
        computes_imports = any(source.computes_imports for source in sources)
        self.is_complete = not computes_imports and not _IMPORTS_COMPUTED.search(
            _OUR_IMPORTS.sub(b"", pickled)
        )


def _found_in(path: str) -> _Found:
    source = read_bytes(path)
    digest = xxh3_128_digest(source)
    if digest not in _found_by_digest:
        if len(_found_by_digest) >= MAX_SEARCHED_SOURCES:
            _found_by_digest.clear()
        statements = _IMPORT.findall(_COMMENT.sub(b"", source).replace(b"\\\n", b" ").replace(b";", b"\n"))
        words = frozenset(_WORD.findall(b" ".join(map(b" ".join, statements))))
        _found_by_digest[digest] = _Found(
            words=words | _OF_ARROW if _NEEDS_ARROW.search(source) else words,
            configures=bool(_CONFIGURES.search(source)),
            computes_imports=bool(_IMPORTS_COMPUTED.search(source)),
        )
    return _found_by_digest[digest]
