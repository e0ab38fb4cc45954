"""The simulator, the chaos script, benchmarks and other checks; the product imports none of them.

Released commands such as `python -m tools.measure_jobs` keep working: `MOVED` leads to their modules.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location

MOVED = {
    "tools.bench_inputs": "inputs",
    "tools.bench_measure": "processes",
    "tools.bench_output": "digests",
    "tools.bench_scripts": "scripts",
    "tools.measure_growth": "leftovers",
    "tools.measure_jobs": "swarm_jobs",
    "tools.measure_membership": "detection",
    "tools.measure_pairs": "pairs",
    "tools.measure_stages": "stages",
    "tools.measure_streaming": "streaming",
}


class _MovedFinder:
    def find_spec(self, name: str, *_: object, **__: object) -> ModuleSpec | None:
        if name not in MOVED:
            return None
        return spec_from_file_location(name, os.path.join(__path__[0], "benchmarks", f"{MOVED[name]}.py"))


sys.meta_path.append(_MovedFinder())
