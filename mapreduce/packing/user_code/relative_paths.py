"""Where a job's relative paths are looked up: first beside the file that names them.

Shell: looks at files, and at whose code is running.
"""

from __future__ import annotations

import os
from collections.abc import Mapping

from mapreduce.errors import InputError
from mapreduce.packing.user_code.user_frames import users_frames
from mapreduce.records.inputs.local_files import absolute


def beside(directory: str, paths: Mapping[str, str]) -> dict[str, str]:
    """Return the paths, absolute where such a file exists in the directory.

    Args:
        directory: It contains the file that names the paths.
        paths: The result has the same keys.
    """
    here = {name: os.path.join(absolute(directory), path) for name, path in paths.items()}
    # A directory counts only where no file has the name.
    return {
        name: here[name]
        if os.path.isfile(here[name]) or (os.path.isdir(here[name]) and not os.path.isfile(path))
        else path
        for name, path in paths.items()
    }


def beside_caller(paths: Mapping[str, str]) -> dict[str, str]:
    """Return the paths, absolute where such a file exists beside the user's file whose code is running."""
    frame = next(users_frames())
    if frame.f_globals.get("__name__", "").partition(".")[0] in ("click", "p2p"):  # a command names them
        return dict(paths)
    return beside(os.path.dirname(frame.f_code.co_filename), paths)


def side_file_paths(side_files: Mapping[str, str]) -> dict[str, str]:
    """Return the absolute path of each side file, or raise `InputError` if one is missing."""
    for name, path in side_files.items():
        if path.startswith("ring:") and not os.path.lexists(path):
            raise InputError(f"side file {name}: {path} can be read only on a ring; submit the job to a peer")
        if not (os.path.isfile(path) or os.path.isdir(path)):
            where = (
                "" if os.path.isabs(path) else ", neither beside the job file nor in the current directory"
            )
            raise InputError(f"side file {name}: no such file: {path}{where}")
    return {name: absolute(path) for name, path in side_files.items()}
