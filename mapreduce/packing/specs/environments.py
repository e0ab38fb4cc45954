"""A job's environment as it travels (`JobEnvironment`): made by the submitter, and opened where tasks run.

The digest of a job's code covers its variables and packages. So a release that knows neither refuses the job,
instead of running it without them.

Shell: reads the time zone and installed packages, writes a zone's rules.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from hashlib import blake2b

from mapreduce.packing.specs.spec import MAX_IMPORTS, MAX_PINS, WITH_IMPORTS, JobEnvironment
from mapreduce.packing.user_code.environment import Environment, own_zone, zone_rules
from mapreduce.packing.user_code.versions import PYTHON, own_platform, own_processor
from mapreduce.packing.user_code.whose_code import places_of

_MAX_READ_BYTES = 1 << 20
_OF_ENGINE = frozenset({"cloudpickle", "mapreduce", "membership", "mrjob", "p2p", "ringreduce"})


def described(environment: Environment, modules: Iterable[str]) -> JobEnvironment:
    """Describe the environment of a job that imports these top-level modules, which are not its own."""
    digest = ""
    pins: tuple[str, ...] = ()
    if environment.block:
        from mapreduce.packing.user_code.package_locking import lock

        locked = lock(environment.block)
        digest = locked.digest
        pins = locked.pins
    names = sorted(set(modules) - sys.stdlib_module_names - _OF_ENGINE)
    versions = {name: version for name in names if len(name) <= 256 and (version := version_of(name))}
    zone, rules = own_zone()
    # The lock then says nothing about what another processor needs.
    system = own_processor() if "platform_machine" in environment.block else sys.platform
    return JobEnvironment(
        variables=packed_variables(dict(environment.variables)),
        zone=os.fsencode(zone).decode(errors="replace")[:1_024],
        zone_rules=rules,
        packages=digest,
        block=environment.block if digest else "",
        pins=pins if len(pins) <= MAX_PINS else (),
        system=system if digest else "",
        imports=tuple(versions.items())[:MAX_IMPORTS],
    )


def packed_variables(variables: Mapping[str, str]) -> bytes:
    """Return NAME=VALUE and a zero byte for each; a value need not be valid UTF-8."""
    return b"".join(os.fsencode(f"{name}={value}\0") for name, value in sorted(variables.items()))


def parts_of(environment: JobEnvironment) -> tuple[bytes, ...]:
    """Return what the digest of a job's code covers; nothing if the job brings no environment."""
    parts = environment.variables, environment.packages.encode()
    digests = [*(one.digest for one in environment.installed), *environment.parcels]
    digests += filter(None, [environment.compiled_for])
    more = [" ".join(digests).encode()] if digests else []
    return (b"\0environment", *parts, *more) if any(parts) or more else ()


def name_of(environment: JobEnvironment) -> str:
    """Return the name of all that a job brings beside its spec, for its plan; "" if that is nothing."""
    if not (environment.installed or environment.parcels or environment.compiled_for):
        return environment.packages
    return blake2b(b" ".join(parts_of(environment)[2:]), digest_size=16).hexdigest() + WITH_IMPORTS


def set_key(environment: JobEnvironment) -> str:
    """Return the name of a job's packages in a store of this machine."""
    return blake2b(f"{environment.packages} {PYTHON} {own_platform()}".encode(), digest_size=16).hexdigest()


def is_installed_here(environment: JobEnvironment) -> bool:
    """Whether this installation has exactly a job's packages. Another system may need further ones."""
    from mapreduce.packing.user_code.installed import Installation

    here = Installation()
    pins = [pin.partition("==")[::2] for pin in environment.pins]
    has_all = all((one := here.get(name)) and one.declared_version == version for name, version in pins)
    return environment.system in (sys.platform, own_processor()) and bool(pins) and has_all


def version_of(module: str) -> str:
    """Return the version that importing a top-level module would give; "" if there is no such module.

    A module without a distribution is described by a digest of its first file.
    """
    for place in places_of(module)[:1]:
        with suppress(OSError), open(f"{place}/__init__.py" if os.path.isdir(place) else place, "rb") as file:
            from mapreduce.packing.user_code.installed import Installation

            content = blake2b(file.read(_MAX_READ_BYTES), digest_size=4).hexdigest()
            return Installation().owners(module, place)[0].version or f"with the content {content}"
    return ""


def opened(environment: JobEnvironment, zone_path: str, packages: str) -> Environment:
    """Return a job's environment for the children on this machine.

    Args:
        zone_path: The time zone's rules are written to this file if this machine has other ones.
        packages: The job's packages are in this directory.

    Raises:
        OSError: the file cannot be written.
    """
    zone = environment.zone
    if environment.zone_rules and zone_rules(zone) != environment.zone_rules:
        os.makedirs(os.path.dirname(zone_path), exist_ok=True)
        with open(zone_path, "wb") as file:
            file.write(environment.zone_rules)
        zone = f":{zone_path}"
    pairs = (os.fsdecode(text).partition("=") for text in environment.variables.split(b"\0"))
    variables = tuple([(name, value) for name, _, value in pairs if name])
    return Environment(variables, zone.replace("\0", ""), packages=packages, is_elsewhere=True)


def differences(environment: JobEnvironment, packages: str, known: Iterable[str] = ()) -> str:
    """Say what is not the submitter's here: what is `known`, and modules that the job does not bring."""
    sent = {name.partition(".")[0] for name in os.listdir(packages)} if os.path.isdir(packages) else set()
    found = [
        f"{name} {here}, not {version}" if here else f"no {name}"
        for name, version in environment.imports
        if name not in sent and (here := version_of(name)) != version
    ]
    found += known
    return f"has {'; '.join(found)}: results may differ; install your versions there" if found else ""
