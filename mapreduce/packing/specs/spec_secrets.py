"""Tells a job's peers which of the values that they get anyway are the submitter's secrets.

A script reads a key from a variable, and the key travels with the functions that use it. Only the submitter
knows the variable's name. A secret that the spec does not hold stays at home.

Shell: reads the variables of this process.
"""

from __future__ import annotations

from msgspec.structs import replace

from mapreduce.packing.specs.spec import JobSpec
from mapreduce.system.masks import LEAST_CHARS, Mask
from mapreduce.system.own_secrets import own_secrets

__all__ = ["secrets_of", "with_secrets"]


def with_secrets(spec: JobSpec) -> JobSpec:
    """Return a spec that lists the secrets in it, and whose name has none: it may quote a command."""
    secrets = own_secrets()
    cargo = [
        spec.code.job,
        spec.params.data,
        spec.items,
        *spec.code.files.values(),
        *spec.side_files.values(),
    ]
    values = {secret.encode(errors="replace") for secret in secrets if len(secret) >= LEAST_CHARS}
    held = sorted(value for value in values if any(value in content for content in cargo))
    name = spec.plan.name
    if " " in name:
        name = Mask(secrets=secrets).text(name)[: len(name)]
    return replace(spec, plan=replace(spec.plan, name=name), secrets=b"\0".join(held))


def secrets_of(spec: JobSpec) -> list[str]:
    """Return what `with_secrets` has listed."""
    return spec.secrets.decode(errors="replace").split("\0")
