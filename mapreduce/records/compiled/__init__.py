"""The optional compiled core: C versions of the loops that run once for each pair.

`core` is the extension module, or None; `interface.py` describes its functions.  Python code is the
specification.  The core handles plain data with the same result and declines everything else, so callers try
it first and continue in Python.  They read `compiled.core` at each use, which lets tests run both.

An editable install keeps its extension when the checkout changes.  The extension therefore contains the
sources it was built from, and is used only if they equal the files in this folder.

Shell: reads the environment and the C sources, once.  No result depends on what it finds.
"""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mapreduce.records.compiled.interface import Core


SWITCH = "RINGREDUCE_PURE_PYTHON"


def _sources() -> bytes:
    folder = os.path.dirname(__file__)
    sources = b""
    for name in sorted(os.listdir(folder)):
        if name.endswith((".c", ".h")) and not name.startswith("."):
            with open(os.path.join(folder, name), "rb", buffering=0) as file:
                sources += file.read()
    return sources


def _load() -> tuple[Core | None, str]:
    if os.environ.get(SWITCH, "").lower() not in ("", "0", "false", "no", "off"):
        return None, f"pure Python: {SWITCH} is set"
    if "t" in getattr(sys, "abiflags", ""):  # importing it would switch the GIL on, with a warning
        return None, "pure Python: the C extension needs the GIL, and this Python is free-threaded"
    try:
        module = __import__(f"{__name__}._core", fromlist=["sources"])
        if module.sources() != _sources():
            return None, "pure Python: the C extension is out of date; install again to rebuild it"
    except ModuleNotFoundError:
        return None, "pure Python: the C extension was not built"
    except (ImportError, OSError) as error:
        return None, f"pure Python: the C extension cannot be loaded: {error}"
    return module, "compiled core"


core, status = _load()
