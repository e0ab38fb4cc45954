"""Where datasets run if the program does not say: `RINGREDUCE_ON`, else `on` in `ringreduce.toml`.

This package knows nothing of rings. Importing `ringreduce` sets `swarms` to a function that does.

Shell: reads the environment and the settings file.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False  # every `import ringreduce` imports this module
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any, Protocol

    class Swarms(Protocol):
        """The ring that a client reaches if it is given no address."""

        def connect(self) -> object:
            """Return it as a value for `on=`."""

        def host_count(self) -> int:
            """Return on how many hosts `ringreduce up` has started it."""


RING = "ring"
RING_NAMES = (RING, "swarm")
HERE = "local"

swarms: Callable[[], Swarms] | None = None
# `install` sets it. It returns the default session of this process, or None.
installed_session: Callable[[], Any] | None = None


def configured_engine() -> str | None:
    """Return what the user's settings name; None if they name nothing."""
    from mapreduce.errors import UsageError
    from mapreduce.system.settings_file import SETTINGS_FILE, read_settings

    named = os.environ.get("RINGREDUCE_ON") or read_settings().get("on")
    if not isinstance(named, str | None):
        raise UsageError(f'{SETTINGS_FILE}: on = {named!r}: expected text, as in on = "{RING}"')
    return named or None


def engine_named(on: object) -> object:
    """Return the value for `engine_for`, which does not know the words "ring" and "local"."""
    from mapreduce.errors import UsageError

    if not isinstance(on, str):
        return on
    if on == HERE:
        return None
    if on in RING_NAMES:
        if swarms is None:
            raise UsageError(f"on={on!r} needs the package ringreduce: import that, not mapreduce")
        return swarms().connect()
    if on not in ("ray", "spark") and "://" not in on:
        raise UsageError(
            f"cannot run on {on!r}: expected {RING}, {HERE}, ray, spark, or an address such as "
            "dask://HOST:PORT; RINGREDUCE_PEER names the peers of a ring"
        )
    return on


def idle_ring_note() -> str | None:
    """Return a line for a program that runs here although the user has a ring."""
    if not (count := swarms().host_count() if swarms else 0):
        return None
    hosts = f"{count} host{'' if count == 1 else 's'}"
    return (
        f"running on this machine; RINGREDUCE_ON={RING} uses your ring of {hosts}, and "
        f"RINGREDUCE_ON={HERE} hides this line"
    )
