"""A job's side files that travel by way of the ring, and not in its spec.

These are directories, `ring:NAME`, and the largest files if all together exceed a megabyte. They travel
like inputs (`p2p.client.sending.inputs`); `p2p.files.blobs.side_copies` is the other end.

The files of a directory travel apart, so that one edit does not resend the others. A tar file holds
what a spec cannot list: folders, executables, and the smallest files beyond `MAX_SIDE_FILES`.

Reads side files, and makes temporary files.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING

from msgspec.structs import replace

from mapreduce.errors import InputError
from mapreduce.packing.specs.spec import MAX_SIDE_BYTES, MAX_SIDE_FILES, SideInput
from mapreduce.packing.user_code.relative_paths import side_file_paths
from mapreduce.records.inputs.local_files import has_magic
from mapreduce.records.inputs.names import is_ring
from mapreduce.records.inputs.split_planning import InputSource

if TYPE_CHECKING:
    from p2p.client.sending.inputs import RingSources


MAX_UNCACHED_BYTES = 1 << 20  # a spec is sent for every job, a blob only once


def side_inputs_of(
    side_files: Mapping[str, str],
    ring: Callable[[], RingSources],
    directory: Callable[[], str],
) -> tuple[SideInput, ...]:
    """Find or put the side files on the ring that do not fit into the spec.

    Args:
        ring, directory: They give the submission's ring files, and a directory for temporary files.

    Raises:
        InputError: one is missing or cannot be read.
    """
    on_ring = {name: path for name, path in side_files.items() if is_ring(path) and not os.path.lexists(path)}
    local = side_file_paths({name: path for name, path in side_files.items() if name not in on_ring})
    for path in local.values():
        from mapreduce.system.databases import refuse_without_log  # few jobs have side files

        refuse_without_log(path)
    found = [one for name, given in on_ring.items() for one in _of_ring(name, given, ring())]
    if len(found) + len(local) > MAX_SIDE_FILES:
        raise InputError(f"the side files are more than {MAX_SIDE_FILES:,} files: combine them")
    spec_bytes = min(MAX_SIDE_BYTES, MAX_UNCACHED_BYTES)
    uploads = [SideInput(name=name, path=local[name]) for name in _too_large(local, spec_bytes)]
    free_rows = MAX_SIDE_FILES - len(found) - len(local)
    for name, path in local.items():
        if os.path.isdir(path):
            from mapreduce.packing.user_code.side_directories import pack_directory

            archive = os.path.join(directory(), "directory.tar")
            members = pack_directory(name, path, archive, most_apart=free_rows)
            free_rows -= len(members)
            found += _brought([SideInput(name=name, path=archive, is_archive=True)], ring())
            uploads += [
                SideInput(name=name, path=os.path.join(path, member), member=member) for member in members
            ]
    if uploads:
        found += _brought(uploads, ring())
    return tuple(found)


def _brought(local: Sequence[SideInput], ring: RingSources) -> list[SideInput]:
    """Replace local paths by those on the ring."""
    sources = [
        InputSource(
            path=side.path,
            name=f"side file {side.name}",
            size_bytes=os.path.getsize(side.path),
            splittable=False,
        )
        for side in local
    ]
    ring.bring(sources)
    return [replace(side, path=ring.path_of(source)) for side, source in zip(local, sources, strict=True)]


def _too_large(paths: Mapping[str, str], limit_bytes: int) -> list[str]:
    """Return the names of the largest files, without which the others fit into the spec."""
    sizes = sorted((os.path.getsize(path), name) for name, path in paths.items() if os.path.isfile(path))
    totals = accumulate(size_bytes for size_bytes, _ in sizes)
    return [name for (_, name), total_bytes in zip(sizes, totals, strict=True) if total_bytes > limit_bytes]


def _of_ring(name: str, given: str, ring: RingSources) -> list[SideInput]:
    if has_magic(given):
        raise InputError(f"side file {name}: {given} is a pattern; name a file or a directory")
    prefix = given.rstrip("/") + "/"
    return [
        SideInput(name=name, path=one.path, member="" if one.name == given else one.name.removeprefix(prefix))
        for one in ring.expand(given, hidden=True)
    ]
