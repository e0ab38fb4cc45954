"""The libraries that a template may import, and how a fork gets randomness of its own from each.

Forks share all that an import has made, and many libraries seed a generator then. So a library is preloaded
only if it is listed here. `tests/p2p/tasks/test_preloaded_libraries.py` draws from each in two forks, and
fails for a library that has no case. Jobs import other libraries themselves.

Shell: seeds the generators of imported libraries.
"""

from __future__ import annotations

import sys

from mapreduce.packing.user_code.whose_code import OUR_PACKAGES

# pandas, SciPy and scikit-learn draw from numpy's global generator. Arrow seeds its own at first use.
LIBRARIES = frozenset(
    {"PIL", "dateutil", "joblib", "numpy", "pandas", "pyarrow", "scipy", "sklearn", "torch"}
)
_DEPENDENCIES = ("cloudpickle", "msgpack", "msgspec", "typing_extensions", "xxhash", "zstandard")
_IN_BASE = sys.stdlib_module_names.union(OUR_PACKAGES, _DEPENDENCIES) - {"antigravity", "test", "this"}


def is_in_base(package: str) -> bool:
    """Whether a package belongs to the standard library, to this project or to its dependencies."""
    return package in _IN_BASE or package.startswith("_sysconfigdata")


def is_shareable(module: str) -> bool:
    """Whether a template may import a module."""
    package = module.partition(".")[0]
    return package in LIBRARIES or is_in_base(package)


def seed_libraries() -> None:
    """Seed the global generators of the imported libraries from the system."""
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()
    if "torch" in sys.modules:  # a GPU's generator is seeded when a process first uses the device
        sys.modules["torch"].default_generator.seed()
