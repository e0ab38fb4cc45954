"""The secrets in key files that travel, such as a shared `.env`. Only tasks read them, and may print them.

Shell: lists folders, and reads key files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import islice

from mapreduce.system.key_files import MAX_KEY_BYTES, is_key_name
from mapreduce.system.masks import MOST_ITEMS, secrets_among
from mapreduce.system.sharing.paths import SharedPaths, split_pattern

_SETTING = r"""\b([\w-]{1,64})["']?[ \t]*[:=][ \t]*(?:"([^"]*)"|'([^']*)'|([^\s{\[]\S*))"""


def secrets_in(content: bytes) -> list[str]:
    """Return the secrets among the settings of a file such as `.env`, or of one in JSON, YAML or TOML."""
    settings = re.findall(_SETTING, content[:MAX_KEY_BYTES].decode(errors="replace"))
    return [secret for name, *forms in settings for secret in secrets_among({name: "".join(forms)})]


def secrets_in_file(path: str) -> list[str]:
    """Return `secrets_in` a file, or none if it cannot be read."""
    if os.path.isfile(path):  # a pipe would block
        with suppress(OSError), open(path, "rb") as file:
            return secrets_in(file.read(MAX_KEY_BYTES))
    return []


def shared_secrets(shared: SharedPaths) -> list[str]:
    """Return the secrets in the key files among these paths."""
    return [secret for path in _key_files(shared) for secret in secrets_in_file(path)]


def _key_files(shared: SharedPaths) -> Iterator[str]:
    """Yield the key files that travel because the user has named them or their folder."""
    names = {*shared.paths, *shared.inner, *shared.readonly}
    names.update(os.path.normpath(os.path.join(*split_pattern(one))) for one in shared.patterns)
    for folder in {*names, *shared.bases}:
        with suppress(OSError), os.scandir(shared.location(folder)) as entries:
            inside = filter(is_key_name, [".env", *(one.name for one in islice(entries, MOST_ITEMS))])
            names.update(os.path.normpath(os.path.join(folder, name)) for name in inside)
    for name in names:
        if is_key_name(os.path.basename(name)) and shared.takes_key_file(name):
            yield shared.location(name)
