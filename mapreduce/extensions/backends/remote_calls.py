"""Calls the functions of `backends.cluster_worker` on a cluster whose workers may lack this release.

The engine only ever sees bytes and one small function that travels by value.  So its scheduler needs no
ringreduce, and a worker with a wrong version can say so instead of failing to unpickle.

Shell: talks to a cluster.
"""

from __future__ import annotations

import json
import pickle
import shlex
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from importlib.metadata import distributions
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import unquote, urlsplit

from mapreduce.errors import ClusterUnavailable, UsageError
from mapreduce.extensions.backends.backend import Backend
from mapreduce.packing.user_code.pickles import opened
from mapreduce.records.inputs.names import one_line
from mapreduce.records.inputs.retries import within
from mapreduce.system.our_files import OUR_ROOT
from membership.features import RELEASE

ANSWER_TIMEOUT_S = 120.0

_T = TypeVar("_T")


def cores(backend: Backend) -> dict[str, int]:
    """Return how many tasks each worker runs at a time."""
    return answer_to(backend.cores, backend)


def answer_to(question: Callable[[], _T], backend: Backend) -> _T:
    """Ask a cluster about itself; raises `ClusterUnavailable` if it does not answer."""
    with _reaching(backend):
        return within(question, ANSWER_TIMEOUT_S)


def submit(backend: Backend, label: str, function: str, *arguments: Any) -> Future[Any]:
    """Run a function on one core; pass the future's result to `decode`."""
    request = pickle.dumps((function, arguments))
    with _reaching(backend):
        return backend.submit(label, _entry_point(), RELEASE, request)


def broadcast(
    backend: Backend, function: str, *arguments: Any, timeout_s: float = ANSWER_TIMEOUT_S
) -> dict[str, Any]:
    """Run a function on all workers; return the results of those that did not die meanwhile."""
    request = pickle.dumps((function, arguments))
    with _reaching(backend):
        answers = within(lambda: backend.broadcast(_entry_point(), RELEASE, request), timeout_s)
        errors = [answer for answer in answers.values() if isinstance(answer, BaseException)]
        if errors and len(errors) == len(answers):
            raise errors[0]
    found = {worker: answer for worker, answer in answers.items() if not isinstance(answer, BaseException)}
    return {worker: decode(answer, f"{backend.name} worker {worker}") for worker, answer in found.items()}


def decode(answer: bytes | str, worker: str) -> Any:
    """Return a function's result.

    Raises:
        UsageError: the worker does not have this release.
    """
    if isinstance(answer, str):
        raise UsageError(f"{worker} {answer}; {install_hint(RELEASE)}")
    return opened(answer)


def _entry_point() -> Callable[[str, bytes], bytes | str]:
    # Nested, so that it is pickled by value. It must not use this module's globals.
    def enter(release: str, request: bytes) -> bytes | str:
        try:
            from membership import features

            if release != features.RELEASE:
                return f"has ringreduce {features.RELEASE}, not {release}"
            from mapreduce.extensions.backends.cluster_worker import serve
        except ImportError as error:
            return f"does not have ringreduce {release} ({error})"
        return serve(request)

    return enter


@contextmanager
def _reaching(backend: Backend) -> Iterator[None]:
    try:
        yield
    except UsageError:
        raise
    except Exception as error:  # each engine raises its own
        reason = f"{type(error).__name__}: {one_line(error)}"
        raise ClusterUnavailable(f"the {backend.name} cluster failed to answer: {reason}") from error


# -- install hint ---------------------------------------------------------------------------------------
#
# The command that gives a worker the driver's ringreduce.
#
# A package index may not have this release, so the command names where the driver got it (PEP 610).

_PACKAGE_ROOT = Path(OUR_ROOT)


def install_hint(release: str, root: Path = _PACKAGE_ROOT) -> str:
    """Return what to do on the workers, for the installation whose packages are in `root`."""
    origin = _origin(root)
    if not origin:
        return f"install ringreduce {release} on every worker, from the same source as here"
    copy = ", with a copy of this path" if origin.startswith("/") else ""
    return f"run on every worker{copy}: pip install {shlex.quote(origin)}"


def _origin(root: Path) -> str:
    """Return the path or URL that was installed; "" for a package index."""
    found = next(iter(distributions(name="ringreduce", path=[str(root)])), None)
    if found is None or found.read_text("RECORD") is None:  # a checkout
        return str(root)
    direct = json.loads(found.read_text("direct_url.json") or "{}")
    url: str = direct.get("url", "")
    if vcs := direct.get("vcs_info"):
        return f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
    return unquote(urlsplit(url).path) if url.startswith("file:") else url
