"""Mounts a server's file systems in the working folder, without root.

======================================  ==============================  ====================================
if the host                             the mounts are in               they end
======================================  ==============================  ====================================
allows user namespaces, or we are root  the server's own namespace,     with its last process
                                        which workers join
has `fusermount3`                       the peer's namespace            by `p2p.storage.mounts`
======================================  ==============================  ====================================

Only in a namespace can a shared folder be mounted inside a read-only one.

This module changes the process's namespaces, mounts, and starts processes.
"""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from functools import partial
from typing import NamedTuple

from mapreduce.system.sharing.mounting import MountRefused, bind, enter_own_namespace, mount_fuse
from p2p.extensions.shares.peer.readonly.pipe import Setup
from p2p.messages.readonly import NeedsCopy
from p2p.storage.mounts import SUBTYPE, fusermount

DEVICE = "/dev/fuse"
HELPER_LIMIT_S = 30.0
MAX_REASON_CHARS = 1_000


class CannotMount(Exception):
    """This host cannot serve the paths on demand."""

    def __init__(self, reason: str, remedy: str = "") -> None:
        self.message = NeedsCopy(reason.encode(errors="replace").decode()[:MAX_REASON_CHARS], remedy)


class Attached(NamedTuple):
    """The mounts of a server.

    Attributes:
        devices: It has a descriptor for each read-only path.
        covered: It has a descriptor of each nested shared folder, by its location.
    """

    devices: list[int]
    covered: dict[str, int]
    has_namespace: bool


def attach(setup: Setup) -> Attached:
    """Mount all read-only paths. The process must have one thread. Raises `CannotMount`."""
    _check_device()
    points = [os.fsdecode(os.path.join(setup.folder, root.path)) for root in setup.paths]
    nested = [os.fsdecode(os.path.join(setup.folder, name)) for name in setup.nested]
    try:
        enter_own_namespace(trial=partial(_mount, points[0]))
    except MountRefused as refusal:
        if nested:
            reason = "a shared folder is in a read-only one, which needs user namespaces"
            raise CannotMount(reason, "move the shared folder out of it") from refusal
        return Attached([_mount_by_helper(point) for point in points], {}, has_namespace=False)
    covered = {location: os.open(location, os.O_PATH) for location in nested}
    return Attached([_mount(point) for point in points], covered, has_namespace=True)


def begin_nesting(attached: Attached) -> int:
    """Show the nested shared folders again. A fork does it, since it needs answers from the server.

    Returns:
        A pipe that ends with "." once all is done, or else with the reason.
    """
    reading, writing = os.pipe()
    if os.fork():
        os.close(writing)
        return reading
    try:
        for descriptor in (0, *attached.devices):  # or they would outlive the server
            os.close(descriptor)
        for location, descriptor in attached.covered.items():
            if os.path.islink(location) or not os.path.isdir(location):
                name = os.path.basename(location)
                os.write(writing, os.fsencode(f"{name} is shared inside one of them, and is no folder"))
                break
            bind(f"/proc/self/fd/{descriptor}", location)
        else:
            os.write(writing, b".")
    except OSError as error:
        os.write(writing, os.fsencode(f"a shared folder cannot be mounted inside one of them ({error})"))
    finally:
        os._exit(0)


def _check_device() -> None:
    if sys.platform != "linux":
        raise CannotMount("it does not run Linux")
    try:
        os.close(os.open(DEVICE, os.O_RDWR))
    except FileNotFoundError:
        remedy = f"sudo modprobe fuse; give a container --device {DEVICE} --cap-add SYS_ADMIN"
        raise CannotMount(f"it has no {DEVICE}", remedy) from None
    except OSError as error:
        raise CannotMount(f"{DEVICE}: {error.strerror}", f"sudo chmod 666 {DEVICE}") from None


def _mount(point: str) -> int:
    device = os.open(DEVICE, os.O_RDWR)
    mount_fuse(device, point, SUBTYPE)
    return device


def _mount_by_helper(point: str) -> int:
    """The helper is set-user-id root. It sends the opened device over the socket that its variable names."""
    helper = fusermount()
    if helper is None:
        remedy = "sudo apt install fuse3" if os.geteuid() else "give it --cap-add SYS_ADMIN"
        raise CannotMount("it forbids user namespaces, and has no fusermount3", remedy)
    ours, theirs = socket.socketpair()
    with ours:
        with theirs:
            ended = subprocess.run(
                [helper, "-o", f"fsname={SUBTYPE},subtype={SUBTYPE}", "--", point],
                env={**os.environ, "_FUSE_COMMFD": str(theirs.fileno())},
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=HELPER_LIMIT_S,
                check=False,
            )
        descriptors = socket.recv_fds(ours, 1, 1)[1]
    if not descriptors:
        remedy = "allow user namespaces" if os.geteuid() else "give its container --cap-add SYS_ADMIN"
        raise CannotMount(" ".join(os.fsdecode(ended.stderr).split()) or "fusermount3 has failed", remedy)
    return descriptors[0]
