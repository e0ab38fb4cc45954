"""Takes a job's packages to the workers of another engine, through the run's store.

Shell: writes and unpacks archives.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from tempfile import TemporaryDirectory

from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.extensions.backends.driver_messages import Manifest, WorkerFacts
from mapreduce.extensions.backends.store import Store
from mapreduce.packing.specs.environments import is_installed_here, set_key
from mapreduce.packing.specs.spec import JobEnvironment
from mapreduce.packing.user_code.package_store import user_store
from mapreduce.packing.user_code.versions import own_platform


def stored_archives(
    store: Store, environment: JobEnvironment, facts: Mapping[str, WorkerFacts], work_dir: str
) -> tuple[tuple[str, str], ...]:
    """Store a job's packages for each platform of the workers; return (platform, path in the store).

    Raises:
        UsageError: they are not to be had for a platform.
    """
    if not environment.packages:
        return ()
    from mapreduce.packing.user_code.package_locking import lock

    archives = []
    for platform in sorted({found.platform for found in facts.values()}):
        try:
            archive = lock(environment.block).archive(platform, work_dir)
        except EnvironmentFailed as error:
            raise UsageError(f"the job's packages cannot be fetched for {platform}: {error}") from None
        archives.append((platform, store.add_file(str(archive))))
    return tuple(archives)


@contextmanager
def packages_on_worker(store: Store, manifest: Manifest) -> Iterator[str]:
    """Yield the directory of a job's packages on this worker; "" if it needs none.

    Raises:
        EnvironmentFailed, OSError: they cannot be unpacked.
    """
    environment = manifest.code.bundle.environment
    if not environment.packages or is_installed_here(environment):
        yield ""
        return

    def fill(directory: str) -> None:
        from mapreduce.packing.user_code.distributions import unzip

        if (stored := dict(manifest.archives).get(own_platform())) is None:
            raise EnvironmentFailed(f"no worker of {own_platform()} was there when the packages were sent")
        with TemporaryDirectory(dir=os.path.dirname(directory)) as scratch:
            store.fetch(stored, os.path.join(scratch, "packages.zip"))
            with open(os.path.join(scratch, "packages.zip"), "rb") as file:
                unzip(file, directory)

    sets = user_store()
    key = set_key(environment)
    with closing(sets.find(key) or sets.build(key, fill)) as found:
        yield found.packages
