"""Builds the manual's site in `build/site`, with a temporary environment. A warning fails it."""

from __future__ import annotations

import os
import sys

from tools.release.environments import ROOT, environment, requirements, run


def main() -> None:
    """Build the site."""
    variables = os.environ | {"PYTHONPATH": f"{ROOT}{os.pathsep}{ROOT / 'p2p/public'}"}
    with environment(sys.executable, *requirements("docs")) as python:
        run(python, "-m", "sphinx", "-q", "-W", "docs", "build/site", env=variables)


if __name__ == "__main__":
    main()
