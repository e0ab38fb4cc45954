"""Small wheels in a directory, as the only index of uv and pip."""

from __future__ import annotations

import zipfile
from hashlib import sha256
from pathlib import Path


def write_wheel(
    directory: Path, name: str, version: str, *needs: str, tag: str = "py3-none-any", says: str = ""
) -> None:
    """Write a wheel whose module has `SAYS`, by default its version."""
    info = f"{name}-{version}.dist-info"
    head = [
        f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}",
        *(f"Requires-Dist: {n}" for n in needs),
    ]
    files = {
        f"{name}/__init__.py": f"SAYS = {says or version!r}\n",
        f"{info}/METADATA": "\n".join(head) + "\n",
        f"{info}/WHEEL": f"Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: {tag}\n",
    }
    rows = [
        f"{path},sha256={sha256(text.encode()).hexdigest()},{len(text)}\n" for path, text in files.items()
    ]
    directory.mkdir(exist_ok=True)
    with zipfile.ZipFile(directory / f"{name}-{version}-{tag}.whl", "w") as wheel:
        for path, text in {**files, f"{info}/RECORD": "".join(rows) + f"{info}/RECORD,,\n"}.items():
            wheel.writestr(path, text)


def only_index(directory: Path) -> dict[str, str]:
    """Return the variables that keep both installers to a directory, and the store of packages beside it."""
    return {
        "PIP_NO_INDEX": "1",
        "PIP_FIND_LINKS": str(directory),
        "UV_OFFLINE": "1",
        "UV_FIND_LINKS": str(directory),
        "XDG_CACHE_HOME": str(directory.parent / "cache"),
    }


def block(*dependencies: str) -> str:
    """Return a PEP 723 block."""
    return f"# /// script\n# dependencies = {list(dependencies)!r}\n# ///\n"
