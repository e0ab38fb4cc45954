"""Where a job's relative paths are looked up: first beside the file that names them.

Shell: looks at files, and at whose code is running.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping

from mapreduce.loading.user_frames import begins_users

__all__ = ["beside", "beside_caller"]


def beside(directory: str, paths: Mapping[str, str]) -> dict[str, str]:
    """Return the paths, absolute where such a file lies in the directory.

    Args:
        directory: of the file that names them.
        paths: by any name.
    """
    here = {name: os.path.join(os.path.abspath(directory), path) for name, path in paths.items()}
    return {name: here[name] if os.path.isfile(here[name]) else path for name, path in paths.items()}


def beside_caller(paths: Mapping[str, str]) -> dict[str, str]:
    """Return the paths, absolute where such a file lies beside the user's file whose code is running."""
    frame = sys._getframe(1)
    while frame.f_back is not None and not begins_users(frame.f_code.co_filename):
        frame = frame.f_back
    return beside(os.path.dirname(frame.f_code.co_filename), paths)
