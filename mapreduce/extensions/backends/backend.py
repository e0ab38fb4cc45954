"""What ringreduce needs from another engine, and which engine `--on` names.

Shell: connects to clusters.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from importlib.util import find_spec
from typing import Any, Protocol
from urllib.parse import urlsplit

from mapreduce.errors import ClusterUnavailable, UsageError  # noqa: F401 - programs import the first from here

CONNECT_TIMEOUT_S = 10.0
NO_SPARK_CONNECT = (
    "a Spark Connect session has no access to executors; use a classic session: spark://HOST:PORT, or "
    "spark-submit"
)
# By the scheme of `--on`: the engine, its own scheme, and its port. A Dask scheduler prints "tcp" or "tls".
_SCHEMES = {
    **{scheme: ("dask", "tls" if scheme == "tls" else "tcp", 8786) for scheme in ("dask", "tcp", "tls")},
    "ray": ("ray", "ray", 10001),
    "spark": ("spark", "spark", 7077),
}
_PACKAGES = {"dask": "distributed", "ray": "ray", "spark": "pyspark"}


class Backend(Protocol):
    """A connection to a cluster that runs Python functions."""

    name: str

    def cores(self) -> dict[str, int]:
        """Return how many tasks each live worker runs at a time."""

    def submit(self, label: str, function: Callable[..., Any], *arguments: Any) -> Future[Any]:
        """Run a function on one core. The engine may run it again if it loses the worker."""

    def broadcast(self, function: Callable[..., Any], *arguments: Any) -> dict[str, Any]:
        """Run a function on every worker, as far as the engine can; return each result or exception."""

    def close(self) -> None:
        """Disconnect, unless the connection belongs to the caller."""


def resolve(on: object) -> tuple[str, Any]:
    """Return the engine that `on` names, "dask", "ray" or "spark", and what to connect to.

    Args:
        on: It is "dask://HOST:PORT", "ray://HOST:PORT", "ray", "spark://HOST:PORT", "spark", a Dask client or
            cluster, the module `ray`, the result of `ray.init()`, or a Spark session or context.

    Raises:
        UsageError: the address is malformed, or the engine is not installed.
        TypeError: `on` is none of these.
    """
    engine, target = _parse(on) if isinstance(on, str) else _classify(on)
    if find_spec(_PACKAGES[engine]) is None:
        raise UsageError(f"{engine.title()} is not installed: pip install {_PACKAGES[engine]}")
    return engine, target


def connect(engine: str, target: Any) -> Backend:
    """Connect to what `resolve` returned, or raise `ClusterUnavailable`."""
    if engine == "dask":
        from mapreduce.extensions.backends.dask_backend import DaskBackend

        return DaskBackend(target)
    if engine == "spark":
        from mapreduce.extensions.backends.spark_backend import SparkBackend

        return SparkBackend(target)
    from mapreduce.extensions.backends.ray_backend import RayBackend

    return RayBackend(target)


def probe(address: str) -> None:
    """Raise `OSError` unless a host of "SCHEME://HOST:PORT,HOST:PORT" accepts a connection."""
    *others, last = (urlsplit(f"//{one}") for one in address.partition("://")[2].split(","))
    for url in others:
        with suppress(OSError):
            return socket.create_connection((url.hostname, url.port or 0), CONNECT_TIMEOUT_S).close()
    return socket.create_connection((last.hostname, last.port or 0), CONNECT_TIMEOUT_S).close()


def _parse(text: str) -> tuple[str, Any]:
    if text in ("ray", "spark"):
        return text, None
    if text.startswith("sc://"):
        raise UsageError(NO_SPARK_CONNECT)
    if text.startswith("spark://") and "," in text:  # with standby masters
        masters = (_parse(f"spark://{one}")[1] for one in text.removeprefix("spark://").split(","))
        return "spark", "spark://" + ",".join(one.removeprefix("spark://") for one in masters)
    with suppress(ValueError, KeyError):
        url = urlsplit(text)
        engine, scheme, port = _SCHEMES[url.scheme]
        if url.hostname and not (url.path.strip("/") or url.query or url.username):
            host = f"[{url.hostname}]" if ":" in url.hostname else url.hostname
            return engine, f"{scheme}://{host}:{port if url.port is None else url.port}"
    raise UsageError(
        f"--on {text!r}: expected dask://HOST:PORT, ray://HOST:PORT, spark://HOST:PORT, ray or spark; for "
        "peers, use 'ringreduce submit', or in Python on=Swarm(ADDRESS)"
    )


def _classify(on: object) -> tuple[str, Any]:
    packages = {base.__module__.partition(".")[0] for base in type(on).__mro__}
    if "distributed" in packages:
        return "dask", on
    if "ray" in packages or getattr(on, "__name__", None) == "ray":
        return "ray", None
    if "pyspark" in packages:
        if any(base.__module__.startswith("pyspark.sql.connect") for base in type(on).__mro__):
            raise UsageError(NO_SPARK_CONNECT)
        if {base.__name__ for base in type(on).__mro__} & {"SparkSession", "SparkContext"}:
            return "spark", on
    raise TypeError(
        f"on={on!r}: expected a Swarm, a Dask client, a Spark session, 'ray', or an address such as "
        "'dask://HOST:PORT'"
    )
