"""Tells a job's peers which of the values that they get anyway are the submitter's secrets.

A script reads a key from a variable, and the key travels with the functions that use it. Only the submitter
knows the variable's name. A shared `.env` travels too, but only the tasks read it. A secret that neither the
spec nor such a file holds stays at home.

Shell: reads the variables of this process, and key files.
"""

from __future__ import annotations

import os

from msgspec.structs import replace

from mapreduce.packing.specs.spec import JobSpec
from mapreduce.system.key_file_secrets import secrets_in, shared_secrets
from mapreduce.system.key_files import is_key_name
from mapreduce.system.masks import LEAST_CHARS, Mask
from mapreduce.system.own_secrets import own_secrets
from mapreduce.system.sharing.lazy_share import current_share


def with_secrets(spec: JobSpec) -> JobSpec:
    """Return a spec that lists its secrets and those that it shares. Its name, maybe a command, has none."""
    secrets = own_secrets()
    cargo = [
        spec.code.job,
        spec.params.data,
        spec.items,
        *spec.code.files.values(),
        *spec.side_files.values(),
    ]
    values = {secret.encode(errors="replace") for secret in secrets if len(secret) >= LEAST_CHARS}
    held = {value for value in values if any(value in content for content in cargo)}
    ticket = current_share()
    in_files = [] if ticket is None else shared_secrets(ticket.shared)
    for file, content in spec.side_files.items():
        in_files += secrets_in(content) if is_key_name(os.path.basename(file)) else []
    held.update(map(str.encode, in_files))
    name = spec.plan.name
    if " " in name:
        name = Mask(secrets=secrets).text(name)[: len(name)]
    return replace(spec, plan=replace(spec.plan, name=name), secrets=b"\0".join(sorted(held)))


def secrets_of(spec: JobSpec) -> list[str]:
    """Return what `with_secrets` has listed."""
    return spec.secrets.decode(errors="replace").split("\0")
