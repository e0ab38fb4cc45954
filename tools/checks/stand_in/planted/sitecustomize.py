"""Plants a mistake in the process of a program. Python imports this if its folder is on `PYTHONPATH`."""

import os
from collections.abc import Callable
from typing import Any
from unittest.mock import patch

VARIABLE = "PLANTED_MISTAKE"


def _initialize_again() -> None:
    """Workers take each program of a pool for that of another."""
    from mapreduce.extensions.calls.programs import VariableVersions

    revised = VariableVersions.revised

    def of_another_pool(*arguments: Any) -> Any:
        revision = revised(*arguments)
        return revision._replace(pool=os.urandom(8).hex())

    patch.object(VariableVersions, "revised", of_another_pool).start()


def _keep_trash_in_project() -> None:
    patch("p2p.client.trash.stores.state_directory", lambda: os.path.abspath(".state")).start()


PLANTS: dict[str, Callable[[], None]] = {
    "initializer-again": _initialize_again,
    "trash-in-project": _keep_trash_in_project,
}

if __name__ == "sitecustomize" and VARIABLE in os.environ:
    PLANTS[os.environ[VARIABLE]]()
