"""Why a job waits, and why a peer refuses a job or a file.

A message carries such a code beside a text. Programs decide by the code, and `--format json` shows it; the
text is for people, and may change. A code that only a later release knows is read as `OTHER`.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from enum import StrEnum

from mapreduce.errors import Cause

# Why a peer answers BUSY to a submission.
BUSY_TEXTS = {
    Cause.INSTALLING: "the job's packages are being installed",
    Cause.LOADING: "the job's code is being loaded",
    Cause.STILL_LOADING: "the job's code is being loaded, which takes long",
}
# With `SubmitReason.PACKAGES`, a peer lists the archives that it lacks. This mark behind one says that the
# ring has it, but cannot read it, so the client must send it again.
LOST = "!"


def restart_advice(job: str) -> str:
    """Return what may follow the reason of `Condition.QUORUM_LOST`. A client that resubmits replaces it."""
    return f"; if the loss is permanent, run 'ringreduce restart {job[:12]}'"


class _Code(StrEnum):
    @classmethod
    def _missing_(cls, _value: object) -> _Code:
        return cls["OTHER"]


class Condition(_Code):
    """Why a job that runs gets no further."""

    NONE = ""
    QUORUM_LOST = "QUORUM_LOST"  # too few of the peers that keep its record are here
    STALLED = "STALLED"  # its tasks wait for something
    QUEUED = "QUEUED"  # it starts when a peer has capacity
    OTHER = "OTHER"


class SubmitReason(_Code):
    """What became of a submission, or why a peer cannot run a job."""

    NONE = ""  # the job was created, or the peer can run it
    PENDING = "pending"  # the peer is still working on the submission
    GROUP = "group"  # the client must submit again, with the voters that the answer names
    KNOWN = "known"  # this very job was created before
    TAKEN = "taken"  # another job has this id
    GONE = "gone"  # this job was created before, and has expired
    INPUTS = "inputs"  # a peer cannot read the inputs
    PYTHON = "python"  # a peer has another version of Python
    PACKAGES = "packages"  # peers lack the packages in `paths`; if that is empty, a peer cannot get them
    CODE = "code"  # a peer cannot load the job's code
    REPLICAS = "replicas"  # the ring has too few peers for `strict_replicas`
    QUORUM = "quorum"  # no majority of the job's voters has answered
    SPEC = "spec"  # the job's description cannot be read
    UPLOAD = "upload"  # the peer no longer has the description that was uploaded
    DISK = "disk"  # the job cannot be stored
    BUSY = "busy"  # the client should try again soon
    UNABLE = "unable"  # a peer has trouble of its own, through no fault of the job's
    OTHER = "other"


class FileReason(_Code):
    """Why the ring refuses a file, one of its blocks, or a change of its name."""

    NONE = ""  # nothing was refused
    NAME = "name"  # no file may have such a name
    EXISTS = "exists"  # another file has the name
    FULL = "full"  # no peer has room
    UNKNOWN = "unknown"  # there is no such file to remove
    LACKING = "lacking"  # some of the file's blocks are not stored
    QUORUM = "quorum"  # no majority of the name's holders has answered
    DISK = "disk"  # a peer cannot write to its disk
    BUSY = "busy"  # the client should try again soon
    OTHER = "other"
