"""The command that gives a worker the driver's ringreduce.

A package index may not have this release, so the command names where the driver got it (PEP 610).

Shell: reads this installation's metadata.
"""

from __future__ import annotations

import json
import shlex
from importlib.metadata import distributions
from pathlib import Path
from urllib.parse import unquote, urlsplit

from mapreduce.system.our_files import OUR_ROOT

_PACKAGE_ROOT = Path(OUR_ROOT)


def install_hint(release: str, root: Path = _PACKAGE_ROOT) -> str:
    """Return what to do on the workers, for the installation whose packages are in `root`."""
    origin = _origin(root)
    if not origin:
        return f"install ringreduce {release} on every worker, from the same source as here"
    copy = ", with a copy of this path" if origin.startswith("/") else ""
    return f"run on every worker{copy}: pip install {shlex.quote(origin)}"


def _origin(root: Path) -> str:
    """Return the path or URL that was installed; "" for a package index."""
    found = next(iter(distributions(name="ringreduce", path=[str(root)])), None)
    if found is None or found.read_text("RECORD") is None:  # a checkout
        return str(root)
    direct = json.loads(found.read_text("direct_url.json") or "{}")
    url: str = direct.get("url", "")
    if vcs := direct.get("vcs_info"):
        return f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    return unquote(urlsplit(url).path) if url.startswith("file:") else url
