"""Shows a folder at another path, to this process and its descendants only. It needs Linux, but not root.

Theory
------
The process enters a mount namespace of its own, within a user namespace unless it is root. It keeps its user
and group, and gives up the namespace's capabilities afterwards, so permissions hold as before.

A mount needs a folder as its mount point, and an ordinary user cannot make /Users/ann. So the deepest parent
of a missing path is replaced by a read-only replica, which has that path, and into which all else is bound.

A folder that is to become `/` is put together aside, and then moved there.

Read-only paths are mounted in the namespace of their server. A worker joins that first, and takes them along.

*All or nothing.* No process can leave a user namespace, and Ubuntu 24.04 grants one but refuses all mounts in
it. So a fork goes through every step first, and this process follows only if the fork has succeeded.

Run as a script, it prints why this host forbids mounts, if it does. So it imports only the standard library.

Shell: forks, and changes this process's namespaces and current directory.
"""

from __future__ import annotations

import ctypes
import errno
import os
import stat
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

_CLONE_NEWNS = 0x20000
_CLONE_NEWUSER = 0x10000000
_MS_RDONLY = 0x1
_MS_HARMLESS = 0x6  # nosuid and nodev
_MS_LOCKED = 0xE  # nosuid, nodev and noexec, which a user namespace may not clear
_MS_REMOUNT = 0x20
_MS_BIND = 0x1000
_MS_MOVE = 0x2000
_MS_REC = 0x4000
_MS_UNBINDABLE = 0x20000
_MS_PRIVATE = 0x40000
_MS_SLAVE = 0x80000
_CAPABILITY_VERSION_3 = 0x20080522
# A path has just been removed or replaced, or this user could not use it anyway.
_UNREACHABLE = (errno.EACCES, errno.ENOENT, errno.ENOTCONN, errno.ENOTDIR, errno.ESTALE)
_SUCCESS = b"\0"


class MountRefused(Exception):
    """Why a folder cannot be shown at a path. The process is unchanged."""


def show_at(folder: str, target: str, exempt: Mapping[str, bool], scratch: str) -> None:
    """Mount `folder` at `target`. All paths are free of links.

    Args:
        exempt: These paths, relative to `target`, stay visible. The values say whether they stay writable.
            Each must exist in `folder` too.
        scratch: It must be an empty folder.

    Raises:
        MountRefused: this host or process does not allow it.
        OSError: it has failed although its trial has not.
    """
    user = os.geteuid()
    arrange = partial(_arrange, folder, target, exempt, scratch, user=user, group=os.getegid())
    _try_in_fork(arrange, user)
    try:
        _unshare(user)
    except OSError as error:  # a fork has only one thread
        raise MountRefused(f"its Python starts threads before any job ({error})") from None
    arrange()


def enter_own_namespace(trial: Callable[[], object]) -> None:
    """Enter a namespace in which this process may mount, if a fork has got through `trial` in one.

    Raises:
        MountRefused: this host does not allow it.
    """
    user = os.geteuid()
    isolate = partial(_isolate, user, os.getegid())

    def isolate_and_try() -> None:
        isolate()
        trial()

    _try_in_fork(isolate_and_try, user)
    _unshare(user)
    isolate()


def join_namespace(pid: int) -> None:
    """Enter the namespace that a process of this user has from `enter_own_namespace`, at its root.

    Raises:
        OSError: that process has ended, or this one has threads.
    """
    is_root = os.geteuid() == 0
    for kind in ("mnt",) if is_root else ("user", "mnt"):
        with open(f"/proc/{pid}/ns/{kind}", "rb", buffering=0) as namespace:
            _call("setns", namespace.fileno(), 0)
    if not is_root:
        _drop_capabilities()


def mount_fuse(device: int, target: str, subtype: str) -> None:
    """Mount on a file or folder what is served through an open `/dev/fuse`."""
    file_type = stat.S_IFMT(os.stat(target).st_mode)
    options = f"fd={device},rootmode={file_type:o},user_id={os.geteuid()},group_id={os.getegid()}"
    _mount(subtype, target, _MS_HARMLESS, kind=f"fuse.{subtype}", options=options)


def bind(source: str, target: str) -> None:
    """Show a folder at a second path, without the mounts in it."""
    _mount(source, target, _MS_BIND)


def _try_in_fork(arrange: Callable[[], None], user: int) -> None:
    if sys.platform != "linux":
        raise MountRefused("it does not run Linux")
    reading, writing = os.pipe()
    with open(reading, "rb") as answer:
        with open(writing, "wb", buffering=0) as outlet:
            trial = os.fork()
            if trial == 0:
                try:
                    _unshare(user)
                    arrange()
                    outlet.write(_SUCCESS)
                except OSError as error:
                    outlet.write(os.fsencode(str(error)))
                finally:
                    os._exit(0)
        outcome = answer.read()
    os.waitpid(trial, 0)
    if outcome != _SUCCESS:
        raise MountRefused(f"it forbids the mount ({os.fsdecode(outcome) or 'by a signal'})")


def _unshare(user: int) -> None:
    _call("unshare", _CLONE_NEWNS if user == 0 else _CLONE_NEWNS | _CLONE_NEWUSER)


def _isolate(user: int, group: int) -> None:
    if user != 0:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    _mount("", os.sep, _MS_REC | _MS_SLAVE)  # the host's later mounts arrive, and ours never leave


def _arrange(
    folder: str, target: str, exempt: Mapping[str, bool], scratch: str, *, user: int, group: int
) -> None:
    _isolate(user, group)
    if target == os.sep:
        _replace_root(folder, exempt, scratch)
    else:
        _cover(folder, target, exempt, scratch)
    if user != 0:
        _drop_capabilities()


def _drop_capabilities() -> None:
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION_3, 0)
    no_capabilities = (ctypes.c_uint32 * 6)()
    _call("capset", header, no_capabilities)


def _cover(folder: str, target: str, exempt: Mapping[str, bool], scratch: str) -> None:
    if not os.path.isdir(target):
        _replicate_parent(target, scratch)
    originals = {name: os.open(os.path.join(target, name), os.O_PATH) for name in exempt}
    _mount(folder, target, _MS_BIND | _MS_REC)
    for name, descriptor in originals.items():
        _mount(f"/proc/self/fd/{descriptor}", os.path.join(target, name), _MS_BIND | _MS_REC)
        os.close(descriptor)
        if not exempt[name]:
            _make_read_only(os.path.join(target, name))
    os.chdir(target)


def _replace_root(folder: str, exempt: Mapping[str, bool], scratch: str) -> None:
    _mount(folder, scratch, _MS_BIND | _MS_REC)
    _mount("", scratch, _MS_UNBINDABLE)  # one of the exempt folders holds it
    for name, is_writable in exempt.items():
        try:
            _mount(os.sep + name, os.path.join(scratch, name), _MS_BIND | _MS_REC)
        except OSError as error:
            if error.errno not in _UNREACHABLE:
                raise
        else:
            if not is_writable:
                _make_read_only(os.path.join(scratch, name))
    _mount("", scratch, _MS_PRIVATE)
    os.chdir(scratch)
    _mount(scratch, os.sep, _MS_MOVE)
    os.chroot(os.curdir)  # paths start below a mount that covers the root


def _make_read_only(mount: str) -> None:
    locked = os.statvfs(mount).f_flag & _MS_LOCKED
    _mount("", mount, _MS_REMOUNT | _MS_BIND | _MS_RDONLY | locked)


def _replicate_parent(target: str, scratch: str) -> None:
    parent = next(one for one in Path(target).parents if os.path.isdir(one) and os.access(one, os.X_OK))
    way = Path(target).relative_to(parent)
    _mount("tmpfs", scratch, 0, kind="tmpfs")
    _mount("", scratch, _MS_UNBINDABLE)  # one of the entries may hold the replica itself
    for name in os.listdir(parent):
        if name != way.parts[0]:
            with suppress(FileNotFoundError):  # it has just been removed
                _replicate(parent / name, Path(scratch, name))
    Path(scratch, way).mkdir(parents=True)
    os.chmod(scratch, 0o555)
    _mount("", scratch, _MS_REMOUNT | _MS_RDONLY)
    _mount("", scratch, _MS_PRIVATE)
    os.chdir(scratch)
    _mount(scratch, str(parent), _MS_MOVE)
    if parent == parent.parent:  # paths start below a mount that covers the root
        os.chroot(os.curdir)


def _replicate(original: Path, replica: Path) -> None:
    if os.path.islink(original):
        replica.symlink_to(original.readlink())
        return
    if os.path.isdir(original):
        replica.mkdir()
    else:
        replica.touch()
    _mount(str(original), str(replica), _MS_BIND | _MS_REC)


def _mount(source: str, target: str, flags: int, kind: str = "", options: str = "") -> None:
    paths = os.fsencode(source), os.fsencode(target)
    _call("mount", *paths, kind.encode(), ctypes.c_ulong(flags), options.encode() or None)


def _call(function: str, *arguments: object) -> None:
    if ctypes.CDLL(None, use_errno=True)[function](*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")


if __name__ == "__main__":
    try:
        _try_in_fork(partial(_isolate, os.geteuid(), os.getegid()), os.geteuid())
    except MountRefused as refusal:
        print(refusal, end="")
