"""Which of a job's packages and files this machine lacks, given what it has installed.

Theory
------
The machine keeps its own package if that has the same content. It also keeps its own *build* of a compiled
package of the same release, such as PyTorch for CUDA, unless the submitter's was edited or came from a local
path. Such a build has its own requirements: what only the submitter's build requires is not needed, and what
this build pins to one version is left alone.

If the submitter cannot get a package for this platform, the machine cannot run the job, unless the package is
optional and not installed here. Another version could give other results.

Shell: reads the metadata of installed packages.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import NamedTuple

from mapreduce.packing.specs.environments import is_installed_here, name_of, set_key
from mapreduce.packing.specs.spec import JobEnvironment
from mapreduce.packing.user_code.versions import PYTHON, own_platform, own_processor

ANY = "any"


class Archive(NamedTuple):
    """A zip file on the ring: a script block's packages, one package, or a code archive."""

    digest: str
    platform: str
    is_block: bool = False
    is_code_archive: bool = False

    @property
    def request(self) -> str:
        """How a peer asks for it, and how the submitter says that it is not to be had."""
        return self.platform if self.is_block else f"{self.platform}/{self.digest}"

    @property
    def key(self) -> str:
        """Its name in a store of this machine."""
        return set_key(JobEnvironment(packages=self.digest))


class Choice(NamedTuple):
    """What a job needs on this machine.

    Attributes:
        name: It is the same on all machines, and "" if the job brings nothing beside its spec.
        packages: These archives make up the job's directory of packages. Of two equal paths, the first
            counts.
        code_archives: These hold the job's own files.
        failure: It says why the job cannot run here, and is "" if it can.
        differences: They name the optional packages that it will lack.
    """

    name: str = ""
    packages: tuple[Archive, ...] = ()
    code_archives: tuple[Archive, ...] = ()
    failure: str = ""
    differences: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """The name of its directory of packages in a store of this machine; "" if it needs none."""
        if not self.packages:
            return ""
        if len(self.packages) == 1 and self.packages[0].is_block:
            return self.packages[0].key
        return blake2b(ascii([PYTHON, own_platform(), *self.packages]).encode(), digest_size=16).hexdigest()


def choose(environment: JobEnvironment) -> Choice:
    """Compare what a job lists with what is installed here."""
    choice = _of_installed(environment) if environment.installed else Choice()
    if environment.packages and not is_installed_here(environment):
        block = Archive(environment.packages, own_platform(), is_block=True)
        choice = choice._replace(packages=(block, *choice.packages))
        if block.request in environment.unserved:
            choice = choice._replace(failure=f"the job's packages are not to be had for {own_platform()}")
    if environment.compiled_for and environment.compiled_for != own_processor():
        choice = choice._replace(failure=f"the job's own modules are compiled for {environment.compiled_for}")
    code_archives = tuple(Archive(digest, ANY, is_code_archive=True) for digest in environment.parcels)
    return choice._replace(name=name_of(environment), code_archives=code_archives)


def _of_installed(environment: JobEnvironment) -> Choice:
    from mapreduce.packing.user_code.installed import Installation

    installation = Installation()
    listed = {one.name: one for one in environment.installed}
    lacking = []
    absent = []
    others = []
    differences = []
    unsent = f"cannot be sent to {own_platform()}"
    # The last is taken first, so whatever an imported package requires is met as required.
    waiting = [(one.name, False) for one in listed.values() if one.is_optional]
    waiting += [(one.name, True) for one in listed.values() if one.is_imported]
    while waiting:
        name, is_required = waiting.pop()
        if (package := listed.pop(name, None)) is None:
            continue
        own = installation.get(name)
        needs = {need for need, *needless in map(str.split, package.needs) if own_processor() not in needless}
        archive = Archive(package.digest, ANY if package.is_pure else own_platform())
        is_same_release = own is not None and own.release == package.release
        can_compare = own is not None and (own.record or package.is_exact)  # else it means reading all files
        if own is not None and is_same_release and can_compare and own.recorded_digest == package.digest:
            pass
        elif own is not None and is_same_release and not package.is_exact:
            needs &= {need.name for need in own.needs if not need.is_pinned}
        elif archive.request not in environment.unserved:
            lacking.append(archive)
        elif own is not None:
            wanted = "yours" if is_same_release else package.release
            others.append(f"it has its own {name} {own.version}, and {wanted} {unsent}")
        elif is_required:
            absent.append(name)
        else:
            differences.append(f"no {name}")
        waiting += [(need, is_required) for need in sorted(needs)]
    failure = "; ".join([f"it lacks {', '.join(absent)}, which {unsent}", *others] if absent else others)
    return Choice(packages=tuple(sorted(lacking)), failure=failure, differences=tuple(differences))
