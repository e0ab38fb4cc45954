"""What ringreduce needs from another engine, and which engine `--on` names.

Shell: connects to clusters.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from importlib.util import find_spec
from typing import Any, Protocol
from urllib.parse import urlsplit

from mapreduce.errors import JobError, UsageError

CONNECT_TIMEOUT_S = 10.0
_DASK_PORT, _RAY_PORT = 8786, 10001


class ClusterUnavailable(JobError):
    """The cluster does not answer, or has no workers."""

    exit_code = 3


class Backend(Protocol):
    """A connection to a cluster that runs Python functions."""

    name: str

    def cores(self) -> dict[str, int]:
        """Return how many tasks each live worker runs at a time."""

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        """Run a function on one core. The engine may run it again if it loses the worker."""

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        """Run a function on every worker, busy or not; return each one's result or exception."""

    def close(self) -> None:
        """Disconnect, unless the connection belongs to the caller."""


def resolve(on: object) -> tuple[str, Any]:
    """Return the engine that `on` names, "dask" or "ray", and what to connect to.

    Args:
        on: "dask://HOST:PORT", "ray://HOST:PORT", "ray", a Dask client or cluster, the module `ray`, or
            the result of `ray.init()`.

    Raises:
        UsageError: the address is malformed, or the engine is not installed.
        TypeError: `on` is none of these.
    """
    engine, target = _parse(on) if isinstance(on, str) else _classify(on)
    if find_spec("distributed" if engine == "dask" else "ray") is None:
        raise UsageError(f"{engine.title()} is not installed: pip install 'ringreduce[{engine}]'")
    return engine, target


def connect(engine: str, target: Any) -> Backend:
    """Connect to what `resolve` returned, or raise `ClusterUnavailable`."""
    if engine == "dask":
        from mapreduce.backends.dask_backend import DaskBackend

        return DaskBackend(target)
    from mapreduce.backends.ray_backend import RayBackend

    return RayBackend(target)


def _parse(text: str) -> tuple[str, Any]:
    if text == "ray":
        return "ray", None
    malformed = UsageError(
        f"--on {text!r}: expected dask://HOST:PORT, ray://HOST:PORT or ray; for peers, use 'ringreduce "
        "submit', or in Python on=Swarm(ADDRESS)"
    )
    try:
        url = urlsplit(text)
        port = url.port
    except ValueError:
        raise malformed from None
    if not url.hostname or url.path.strip("/") or url.query or url.username:
        raise malformed
    host = f"[{url.hostname}]" if ":" in url.hostname else url.hostname
    if url.scheme == "ray":
        return "ray", f"ray://{host}:{_RAY_PORT if port is None else port}"
    if url.scheme in ("dask", "tcp", "tls"):  # a Dask scheduler prints its address with the last two
        scheme = "tls" if url.scheme == "tls" else "tcp"
        return "dask", f"{scheme}://{host}:{_DASK_PORT if port is None else port}"
    raise malformed


def _classify(on: object) -> tuple[str, Any]:
    packages = {base.__module__.partition(".")[0] for base in type(on).__mro__}
    if "distributed" in packages:
        return "dask", on
    if "ray" in packages or getattr(on, "__name__", None) == "ray":
        return "ray", None
    raise TypeError(
        f"on={on!r}: expected a Swarm, a Dask client, 'ray', or an address such as 'dask://HOST:PORT'"
    )
