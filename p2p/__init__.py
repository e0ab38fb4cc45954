"""How a job runs on real peers: wire, keys, transport, disk, the peer process and the command line.

Users import these names from `ringreduce`.  They are loaded when first used: a command that asks one question
should not import what only a submission needs.
"""

from __future__ import annotations

import os
import sys

# ruff: noqa: F405 - `__all__` also names the errors

TYPE_CHECKING = False  # of `typing`, which takes longer to import than all that is here
if TYPE_CHECKING:
    from p2p.client.drain import DrainFailed
    from p2p.client.file_lookups import FileUnknown
    from p2p.client.file_reading import FileLost
    from p2p.client.files import FileExists
    from p2p.client.job_client import JobUnknown
    from p2p.client.jobs import JobEvent, JobHandle, JobTimeout, QuorumMissing
    from p2p.client.local_peers import PeerStartFailed
    from p2p.client.local_swarm import LocalSwarm
    from p2p.client.restart import NotRestarted
    from p2p.client.results import ResultGone, SwarmResult, TemporaryFileFailed
    from p2p.client.sending.environments import PackagesNotThere
    from p2p.client.sending.submit_client import InputsNotThere, PerhapsSubmitted, SubmissionRefused
    from p2p.client.swarm import Swarm
    from p2p.errors import *  # noqa: F403

__all__ = [
    "AddressInUse",
    "BadAddress",
    "BadConfig",
    "BlocksVanished",
    "DataDirectoryBusy",
    "DataDirectoryUnusable",
    "DrainFailed",
    "FileExists",
    "FileLost",
    "FileRefused",
    "FileUnknown",
    "IdentityTaken",
    "InputsNotThere",
    "JobEvent",
    "JobHandle",
    "JobTimeout",
    "JobUnknown",
    "KeysMissing",
    "KeysUnsafe",
    "KeysUnusable",
    "LibraryTooOld",
    "LocalSwarm",
    "MalformedFrame",
    "NameNotResolved",
    "NewerFormat",
    "NoPeerReached",
    "NotAllowed",
    "NotOurFrame",
    "NotRestarted",
    "OversizedFrame",
    "PackagesNotThere",
    "PeerError",
    "PeerStartFailed",
    "PerhapsSubmitted",
    "QuorumMissing",
    "RequestRefused",
    "ResultGone",
    "RingFull",
    "SelfTestFailed",
    "SubmissionRefused",
    "Swarm",
    "SwarmResult",
    "TemporaryFileFailed",
    "UnknownMessage",
    "WireError",
    "WrongCluster",
    "WrongVersion",
]

# The module of each name; all other names are in `errors`.
_HOMES = {
    "client.drain": "DrainFailed",
    "client.sending.environments": "PackagesNotThere",
    "client.file_lookups": "FileUnknown",
    "client.file_reading": "FileLost",
    "client.files": "FileExists",
    "client.job_client": "JobUnknown",
    "client.jobs": "JobEvent JobHandle JobTimeout QuorumMissing",
    "client.local_peers": "PeerStartFailed",
    "client.local_swarm": "LocalSwarm",
    "client.restart": "NotRestarted",
    "client.results": "ResultGone SwarmResult TemporaryFileFailed",
    "client.sending.submit_client": "InputsNotThere PerhapsSubmitted SubmissionRefused",
    "client.swarm": "Swarm",
}


def reason_not_to_start() -> str:
    """Return why neither the command nor the package `ringreduce` works here; "" if they do."""
    if sys.platform == "win32":
        return "ringreduce does not run on Windows itself: install and run it in WSL (wsl --install)"
    if os.environ.get("RINGREDUCE_COMPAT"):  # ignoring it would delete files that it was set to keep
        return "RINGREDUCE_COMPAT is no longer supported: take the steps in docs/changelog.md, and unset it"
    return ""


if not TYPE_CHECKING:  # so that type checkers find a misspelt name

    def __getattr__(name: str) -> object:
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        import importlib

        home = next((module for module, names in _HOMES.items() if name in names.split()), "errors")
        value = globals()[name] = getattr(importlib.import_module(f"p2p.{home}"), name)
        return value
