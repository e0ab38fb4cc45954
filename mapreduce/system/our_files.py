"""Where the files of ringreduce are installed.

Shell: resolves a path against the current directory.
"""

from __future__ import annotations

import os

OUR_ROOT = os.path.abspath(f"{__file__}/../../..")
"""The folder that holds our packages."""
MAPREDUCE_FOLDER = os.path.join(OUR_ROOT, "mapreduce", "")
"""It ends in a separator."""
