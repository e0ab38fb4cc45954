"""Run jobs that were written for mrjob, without mrjob.

After `provide()`, importing `mrjob` in this process gives this package.  `ringreduce mrjob` and the task
processes call it; tests can too:

    from ringreduce import provide_mrjob

    provide_mrjob()

Jobs import `job`, `step`, `protocol`, `util`, `compat`, `conf`, `parse` and `py2`.  `runner` turns all steps
into one `Job`, whose functions are in `tasks`.  `stages` calls the job's methods, and `wire` encodes pairs
between stages.

Shell: registers modules under another package's name.
"""

from __future__ import annotations

import importlib
import sys
from importlib.machinery import PathFinder

__all__ = ["provide", "provide_mrjob"]

__version__ = "0.7.4"  # the release of mrjob that this package follows

_MODULES = ("py2", "util", "compat", "conf", "parse", "protocol", "step", "options", "job")


def provide() -> None:
    """Let `import mrjob` find this package in this process, whether or not mrjob is installed."""
    if sys.modules.get("mrjob") is not sys.modules[__name__]:
        for name in [name for name in sys.modules if name.startswith("mrjob.")]:
            del sys.modules[name]
        # If mrjob is installed, its other modules, such as the examples, stay importable.
        installed = PathFinder.find_spec("mrjob")
        if installed is not None:
            __path__.extend(installed.submodule_search_locations or ())
    sys.modules["mrjob"] = sys.modules[__name__]
    for name in _MODULES:
        sys.modules[f"mrjob.{name}"] = importlib.import_module(f"{__name__}.{name}")


provide_mrjob = provide  # its name in `ringreduce`
