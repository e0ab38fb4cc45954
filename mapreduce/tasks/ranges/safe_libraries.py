"""The libraries that a reducer may call in a speculative copy although their state is not examined.

A library belongs here if its results do not depend on earlier calls, its objects show all their state in a
pickle (or refuse to be pickled), and each of its side effects raises an audit event.  Other libraries are
examined like the job's own code, which succeeds only if they are written in Python.
"""

from __future__ import annotations

# Without the leading underscore of their C parts.
_PACKAGES = frozenset(
    [
        *("builtins", "abc", "contextlib", "copy", "copyreg", "dataclasses", "enum", "types", "typing"),
        *("array", "bisect", "collections", "collections_abc", "functools", "graphlib", "heapq"),
        *("itertools", "operator", "reprlib", "pprint"),
        *("cmath", "decimal", "fractions", "math", "numbers", "random", "statistics", "numpy"),
        *("difflib", "fnmatch", "html", "ipaddress", "re", "sre", "string", "textwrap", "unicodedata"),
        *("base64", "binascii", "csv", "json", "struct", "bz2", "gzip", "lzma", "zlib"),
        *("blake2", "hashlib", "hmac", "md5", "sha1", "sha2", "sha3", "sha256", "sha512", "xxhash"),
        *("calendar", "datetime", "time", "zoneinfo", "uuid", "genericpath", "pathlib", "posixpath"),
    ]
)
_MODULES = frozenset({"urllib.parse"})
_FUNCTIONS = frozenset(
    [
        *("io.open", "io.BytesIO", "io.StringIO", "posix.fspath", "posix.getpid"),
        *("sys.exit", "sys.intern", "thread.get_ident", "warnings.warn"),
    ]
)
_WITH_GLOBAL_STATE = frozenset({"builtins", "random", "numpy.random"})

REFUSED_NAMES = frozenset(
    [
        *("breakpoint", "eval", "exec", "globals", "input", "__import__", "__globals__", "__subclasses__"),
        *("f_back", "f_globals", "cache_info", "cache_clear", "getcontext", "setcontext", "seterr"),
        *("set_printoptions", "setfirstweekday", "register_dialect", "field_size_limit", "ctypeslib"),
    ]
)
"""Functions and attributes of these libraries that reach state which has no digest."""

DYNAMIC_NAMES = frozenset(
    {"getattr", "setattr", "delattr", "vars", "attrgetter", "methodcaller", "__dict__", "__getattribute__"}
)
"""With these, code can reach attributes of a module that it does not name."""

FILE_NAMES = frozenset(
    [
        *("open", "pathlib", "gzip", "bz2", "lzma", "lock", "print", "warn", "write"),
        *("save", "savez", "savez_compressed", "savetxt", "tofile", "dump", "memmap"),
    ]
)
"""Code without these names and libraries can run a second time unnoticed."""

IMPURE_NAMES = frozenset(
    [
        *("counters", "print", "pprint", "stdout", "stderr", "write"),
        *("random", "default_rng", "uuid", "time", "now", "utcnow", "today", "getpid"),
    ]
)
"""With these, a second call with the same arguments may show, or have another result."""


def is_known(module: object, name: str = "") -> bool:
    """Whether a module, or at least its function or class of this name, is accepted unexamined."""
    if not isinstance(module, str):
        return False
    package = module.partition(".")[0].removeprefix("_")
    return package in _PACKAGES or module in _MODULES or f"{package}.{name}" in _FUNCTIONS


def has_global_state(module: str) -> bool:
    """Whether the attributes of a known module have to be examined, such as the generator of `random`."""
    return module in _WITH_GLOBAL_STATE
