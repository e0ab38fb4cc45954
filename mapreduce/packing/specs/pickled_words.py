"""Tells which words of a pickled job are imports of the modules beside it.

A pickle holds the names of modules among those of variables and all other strings. A local variable `data`
must not send the folder `data/`. So a word is an import only in these cases:

- This process has imported the module, as it has every module that the pickle refers to.
- A pickled function has an import statement for it.
- It begins a reference to code that exists: "plugins.csv", "tasks:main" or "script.py". Libraries import
  such names, and the functions of a script name their file in this way.

Shell: looks at the imported modules, and at the user's files.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable
from itertools import repeat

from mapreduce.packing.user_code.imported_names import in_pickle
from mapreduce.system.optional_files import bytes_in

_ONLY_WORDS = re.sub(rb"\W", b" ", bytes(range(256)))


def words_in(pickled: bytes, names: Iterable[str]) -> set[str]:
    """Return those names that stand in a pickle like an identifier. Its numbers look like many others."""
    words = map(bytes.lstrip, pickled.translate(_ONLY_WORDS).split(), repeat(b"0123456789"))
    wanted = {name.encode() for name in names if name.isascii() and name.isidentifier()}
    return set(map(bytes.decode, wanted.intersection(words)))


def imports_among(words: Iterable[str], pickled: bytes, root: str) -> set[str]:
    """Return those words of a pickle that are imports from the directory `root`."""
    imported = {name.partition(".")[0] for name in in_pickle(pickled)}.union(sys.modules)
    return {word for word in words if word in imported or _begins_reference(word, pickled, root)}


def _begins_reference(word: str, pickled: bytes, root: str) -> bool:
    stem = os.path.join(root, word)
    members = set(re.findall(word.encode() + rb"[.:]([A-Za-z_]\w*)", pickled))
    return any(_has_member(stem, member.decode()) for member in members)


def _has_member(stem: str, member: str) -> bool:
    """Whether the module or package at `stem` has a submodule or a global of this name."""
    if member == "py":
        return os.path.isfile(f"{stem}.py")
    if os.path.isfile(f"{stem}/{member}.py") or os.path.isdir(f"{stem}/{member}"):
        return True
    source = bytes_in(f"{stem}/__init__.py") or bytes_in(f"{stem}.py")
    definition = rf"(?m)^(?:(?:async )?def |class |from \S+ import (?:\([^)]*|.*))?\b{member}\b"
    return re.search(definition.encode(), source) is not None
