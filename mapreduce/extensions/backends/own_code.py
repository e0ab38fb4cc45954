"""Takes the user's own code to the workers of another engine, through the run's store.

Workers get the files that peers would get (`mapreduce.packing.specs.shipments`), but keep their installed
packages. If all workers see these very files, the modules that are not beside the job, such as a package in
`src/`, stay behind. Workers import them in place, where a module still finds `../../data`.

Shell: asks workers, writes and unpacks archives.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from tempfile import TemporaryDirectory
from zipfile import ZipFile

from mapreduce.errors import JobDefinitionError
from mapreduce.extensions.backends.driver_messages import OwnCode, WorkerFacts
from mapreduce.extensions.backends.store import Store
from mapreduce.packing.specs.bundling import bundle, root_of, unbundle
from mapreduce.packing.specs.package_choice import ANY
from mapreduce.packing.specs.shipments import Shipment
from mapreduce.packing.specs.unpacking import unpack_code_archive
from mapreduce.packing.specs.user_code_files import Imports
from mapreduce.packing.user_code.code import Code
from mapreduce.packing.user_code.versions import own_platform

AskWorkers = Callable[[Collection[str]], Mapping[str, WorkerFacts]]


def store_own_code(store: Store, code: Code, more: Sequence[str], ask: AskWorkers, work_dir: str) -> OwnCode:
    """Put a job's own files into the store.

    Args:
        code, more: They are passed to `Shipment`.
        ask: It finds out which of the given local files each worker lacks.
        work_dir: Temporary files go here.

    Raises:
        JobDefinitionError: a file cannot be read or is compiled for another platform, or there are too many.
    """
    root = root_of(code)
    imports = Imports(code, root, more)
    elsewhere = [path for name, path in imports.files.items() if path != os.path.join(root, name)]
    workers = list(ask(elsewhere).values()) if elsewhere else []
    compiled = [path for path in elsewhere if path.endswith(".so")]
    is_edited = any(source.is_edited() for source in code.sources)
    if workers and not is_edited and not any(worker.missing_inputs for worker in workers):
        folders = {os.path.dirname(place) for places in imports.own.values() for place in places}
        with suppress(JobDefinitionError):  # the files beside the job need code archives
            return OwnCode(bundle=bundle(code, more), in_place=tuple(sorted(folders)))
    if compiled and any(worker.platform != own_platform() for worker in workers):
        raise JobDefinitionError(
            f"a worker has another platform than {compiled[0]}: install your current code on the workers, "
            "and pass --no-send-imports, or in Python send_imports=False"
        )
    shipment = Shipment(code, more, with_packages=False)
    archives = (shipment.archive(digest, ANY, work_dir) for digest in shipment.code.environment.parcels)
    return OwnCode(bundle=shipment.code, parcels=tuple(store.add_file(str(path)) for path in archives))


def unpack_own_code(store: Store, own: OwnCode, directory: str, packages: str) -> Code:
    """Write a job's own files into an empty directory of a worker; `packages` is as for `unbundle`."""
    for stored in own.parcels:
        with TemporaryDirectory(dir=os.path.dirname(directory)) as scratch:
            archive = os.path.join(scratch, "parcel.zip")
            store.fetch(stored, archive)
            with ZipFile(archive) as code_archive:
                unpack_code_archive(code_archive, directory)
    return unbundle(own.bundle, directory, packages)
