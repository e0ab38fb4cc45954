"""Keeps the client within the paths that its user has named, and decides how each link travels.

===============================================  ==========================================================
a link that                                      travels
===============================================  ==========================================================
leads into the named paths, or nowhere           as a link
is itself named, or is on the way to a name      as a copy of its target: the user has chosen it
leads from a model's snapshot to its blobs       as a copy, which is never written through
leads anywhere else                              not at all, and the action fails: it could send a secret
===============================================  ==========================================================

With `.` or a pattern, its whole folder counts as named here. The manifest refuses a link to what they leave
out.

Nothing that is copied back is written through a link below a named path. Folders are opened one by one with
`O_NOFOLLOW`, so that also holds for a link that appears later.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import cache

from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to
from p2p.messages.shares import Link

_FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


@dataclass(frozen=True, slots=True)
class AnchoredPath:
    """A `name` in the `folders` below the absolute path `anchor`."""

    anchor: str
    folders: tuple[str, ...]
    name: str

    @classmethod
    def below(cls, anchor: str, path: str) -> AnchoredPath:
        """Return the location of a relative path."""
        *folders, name = path.split("/")
        return cls(anchor, tuple(folders), name)

    def __fspath__(self) -> str:
        return os.path.join(self.anchor, *self.folders, self.name)

    def sibling(self, name: str) -> AnchoredPath:
        """Return another location in the same folder."""
        return AnchoredPath(self.anchor, self.folders, name)

    def in_existing_folder(self) -> AnchoredPath:
        """Return the location of this name in the deepest of its folders that exists and is no link."""
        location = self.anchor
        for depth, folder in enumerate(self.folders):
            location = os.path.join(location, folder)
            if os.path.islink(location) or not os.path.isdir(location):
                return AnchoredPath(self.anchor, self.folders[:depth], self.name)
        return self

    @contextmanager
    def folder(self, *, creates: bool = False) -> Iterator[int]:
        """Yield a descriptor of its folder, or raise `OSError`."""
        if creates:
            os.makedirs(self.anchor, exist_ok=True)
        descriptor = os.open(self.anchor, _FOLDER_FLAGS)
        try:
            for name in self.folders:
                if creates:
                    with suppress(FileExistsError):
                        os.mkdir(name, dir_fd=descriptor)
                parent = descriptor
                descriptor = os.open(name, _FOLDER_FLAGS, dir_fd=parent)
                os.close(parent)
            yield descriptor
        finally:
            os.close(descriptor)

    @contextmanager
    def writable_folder(self, *, creates: bool = False) -> Iterator[int]:
        """Like `folder`. A read-only one is writable meanwhile: the task may have made it so for a moment."""
        with self.folder(creates=creates) as descriptor:
            status = os.fstat(descriptor)
            is_locked = status.st_uid == os.geteuid() and not status.st_mode & 0o200
            if is_locked:
                os.fchmod(descriptor, status.st_mode | 0o200)
            try:
                yield descriptor
            finally:
                if is_locked:
                    os.fchmod(descriptor, status.st_mode)


class NamedPaths:
    """Shared paths, with the targets that they have at the time of its creation."""

    def __init__(self, shared: SharedPaths) -> None:
        self.shared = shared
        self._targets: dict[str, str] = {}
        named = {*shared.paths, *shared.readonly}  # a link may lead to either kind
        links = {path for path in named if os.path.islink(self.location(path))}
        real_folder = cache(os.path.realpath)  # thousands of files may be named one by one
        real = {path: os.path.realpath(self.location(path)) for path in links}
        for path in sorted(named - links):
            folder, name = os.path.split(self.location(path))
            real[path] = os.path.join(real_folder(folder), name)
        for path, target in real.items():
            leads_to_another = path in links and any(
                other != path and is_below(target, location) and (other not in links or target != location)
                for other, location in real.items()
            )
            if not leads_to_another:
                self._targets[path] = target
        self._names = {target: path for path, target in self._targets.items()}
        self._paths = frozenset(shared.paths)
        self._bases = {base: real_folder(shared.location(base)) for base in reversed(shared.bases)}

    @property
    def real_places(self) -> set[str]:
        """The absolute paths, free of links, at and below which changes are copied back."""
        targets = (target for path, target in self._targets.items() if path in self._paths)
        return {*targets, *self._bases.values()}

    def refreshed(self) -> NamedPaths:
        """Return the same paths, with the targets that they have now."""
        return NamedPaths(self.shared)

    def location(self, path: str) -> str:
        """Return the absolute form of a path."""
        return os.path.join(self.shared.root, path)

    def covers(self, path: str) -> bool:
        """Return whether a path is normalised, and is a named one or is below one."""
        if "\0" in path or {"", ".", ".."}.intersection(path.split("/")):
            return False
        return any(is_below(path, base) for base in self._bases) or self._named_above(path) is not None

    def leads_out(self, path: str) -> bool:
        """Return whether links take a path away from the named ones."""
        return self.shared_name(os.path.realpath(self.location(path))) is None

    def is_named_link(self, path: str) -> bool:
        """Return whether a path is a named link, of whose target peers have a copy."""
        return path in self._targets and os.path.islink(self.location(path))

    def is_behind_link(self, path: str) -> bool:
        """Return whether a path only leads through a link that has taken the place of one of its folders."""
        location = self.anchored(path)
        return location.in_existing_folder() != location or os.path.islink(location.anchor)

    def is_in_snapshot(self, path: str) -> bool:
        """Return whether a link leads from `MODEL/snapshots` to `MODEL/blobs`, as in Hugging Face."""
        location = self.location(path)
        model, store = os.path.split(os.path.dirname(os.path.realpath(location)))
        folder = os.path.realpath(os.path.dirname(location))
        return store == "blobs" and is_below(folder, os.path.join(model, "snapshots"))

    def link_of(self, text: str) -> Link:
        """Return the form of a link's text that does not depend on where the project is."""
        rest = self.shared.name_of(text)
        return Link(os.fsencode(text)) if rest is None else Link(os.fsencode(rest), is_rooted=True)

    def text_of(self, link: Link) -> str:
        """Return the text that a link has on this machine."""
        target = os.fsdecode(link.target)
        return os.path.join(self.shared.root, target) if link.is_rooted else target

    def link_for_peers(self, path: str, link: Link) -> Link:
        """Return a link that leads to the same file in a working folder. Mostly it is the link itself."""
        real = os.path.realpath(self.location(path))
        start = "" if link.is_rooted else os.path.dirname(path)
        spelled = os.path.normpath(os.path.join(start, os.fsdecode(link.target)))
        if self.covers(spelled) and os.path.realpath(self.location(spelled)) == real:
            return link
        name = self.shared_name(real)
        return link if name is None else Link(os.fsencode(name), is_rooted=True)

    def anchored(self, path: str) -> AnchoredPath:
        """Return where a covered path is. For a named link, that is its target."""
        named = self._named_above(path)
        if named is None:
            return self._location_in_base(path)
        target = self._targets.get(named) or os.fspath(self.anchored_name(named))
        if path != named and os.path.isdir(target) and not os.path.islink(target):
            return AnchoredPath.below(target, path[len(named) + 1 :])  # its parent may be unreadable
        parent, name = os.path.split(target)
        return AnchoredPath.below(parent, name + path[len(named) :])

    def _location_in_base(self, path: str) -> AnchoredPath:
        for base, real in self._bases.items():
            if rest := relative_to(path, base):
                return AnchoredPath.below(real, rest)
        if path not in self._bases:
            raise ValueError(f"{path} is not shared")
        return AnchoredPath.below(*os.path.split(self._bases[path]))

    def anchored_name(self, path: str) -> AnchoredPath:
        """Like `anchored`, but for a named link it is the link itself."""
        if path not in self._paths:
            return self.anchored(path)
        parent, name = os.path.split(self.location(path))
        return AnchoredPath(os.path.realpath(parent), (), name)

    def shown(self, location: str | os.PathLike[str]) -> str:
        """Return a location's path for a message."""
        return os.fspath(location).removeprefix(self.shared.project + "/")

    def _named_above(self, path: str) -> str | None:
        while path.strip("/") and path not in self._paths:
            path = os.path.dirname(path)
        return path if path in self._paths else None

    def shared_name(self, real: str) -> str | None:
        """Return the shared path of a real location."""
        target = real
        while target not in self._names:
            if target == os.sep:
                return self._name_in_base(real)
            target = os.path.dirname(target)
        return self._names[target] + real[len(target) :]

    def _name_in_base(self, real: str) -> str | None:
        for base, location in self._bases.items():
            if (rest := relative_to(real, location)) is not None:
                return os.path.join(base, rest).removesuffix(os.sep)
        return None
