"""Steps that work on Arrow tables instead of pairs. Begin with `mapreduce.records.columns.shuffle`.

`categories`, `checks`, `layouts`, `none_results`, `plain_rows` and `table` can be imported anywhere. The
other modules need the `[arrow]` extra (pyarrow and numpy): call `require_arrow` before importing them.
"""

from __future__ import annotations

from mapreduce.errors import UsageError

INSTALL = "pip install pyarrow numpy"


def has_arrow() -> bool:
    """Whether the extra is installed. This does not import it, which is slow and starts a thread."""
    from importlib.machinery import PathFinder
    from importlib.util import find_spec

    try:
        package = find_spec("pyarrow")
        # An uninstalled package can leave its directory behind, so look for the compiled module.
        folders = package and package.submodule_search_locations
        return bool(folders and PathFinder.find_spec("pyarrow.lib", folders) and find_spec("numpy"))
    except (ImportError, ValueError):
        return False


def require_arrow(feature: str) -> None:
    """Raise `UsageError`, naming the feature, unless the extra is installed."""
    if not has_arrow():
        raise UsageError(f"{feature} needs pyarrow and numpy: {INSTALL}")
