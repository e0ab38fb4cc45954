"""Three ways in which a user's project lies on a laptop. Setting them up needs package indexes.

Each has the same program: a module that uses numpy, pandas and scikit-learn, and a dataset that maps its
function. Nothing in them names a package to ringreduce.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from mapreduce.packing.user_code.versions import PYTHON
from tools.chaos.injectors.faults import FaultUnavailable
from tools.release.environments import ROOT, run

LIBRARIES = ("numpy", "pandas", "scikit-learn")
MODEL = """import numpy as np
import pandas as pd
from sklearn.linear_model import Ridge

ALPHA = {alpha}


def score(seed):
    rng = np.random.default_rng(seed)
    table = pd.DataFrame(rng.normal(size=(200, 3)), columns=list("abc"))
    sales = table.a - 2 * table.b + rng.normal(size=200)
    return round(float(Ridge(ALPHA).fit(table, sales).score(table, sales)), 6)
"""
# Its tasks last long enough for every host to get some.
PROGRAM = """import json, socket, time
import ringreduce as rr
{imports}

def task(seed):
    began_at = time.time()
    time.sleep({sleep_s})
    return dict(score=score(seed), host=socket.gethostname(), began_at=began_at)

called_at = time.time()
rows = rr.items(range(18), per_task=1).map(task).collect()
with open("rows.json", "w") as file:
    json.dump([row | dict(start_s=row["began_at"] - called_at) for row in rows], file)
"""
MAIN = PROGRAM.format(imports="from shop.model import score", sleep_s=1.0)
PLAIN = PROGRAM.format(imports="from math import sqrt as score", sleep_s=0.0)
PYPROJECT = f"""[project]
name = "shop"
version = "1.0"
requires-python = "=={PYTHON}.*"
dependencies = {json.dumps(LIBRARIES)}

[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Laptop:
    """A project and its environment.

    Attributes:
        project: the working directory.
        environment: the prefix in which ringreduce is installed.
        program: the arguments of Python that run the program.
        model: the module to edit; None if the code is in a notebook.
        variables: stand in for an index, which the laptop cannot reach in the network of the check.
    """

    project: Path
    environment: Path
    program: tuple[str, ...] = ("main.py",)
    model: Path | None = None
    variables: dict[str, str] = field(default_factory=dict)


def write_model(path: Path, alpha: float = 1.0) -> Path:
    """Write the module that the program imports; its scores depend on `alpha`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.with_name("__init__.py").touch()
    path.write_text(MODEL.format(alpha=alpha))
    return path


def build_wheel(directory: Path) -> Path:
    """Build this checkout, in a copy."""
    tree = directory / "checkout"
    shutil.rmtree(tree, ignore_errors=True)
    ignored = shutil.ignore_patterns(".*", "__pycache__", "*.egg-info", "*.so", "build", "dist", "tests")
    shutil.copytree(ROOT, tree, ignore=ignored)
    run(_program("uv"), "build", "--quiet", "--wheel", "--python", sys.executable, cwd=tree)
    return next(tree.glob("dist/*.whl"))


def other_python(directory: Path) -> Path:
    """Install a Python of another minor version, and return its program."""
    return _conda(directory, f"python={'3.13' if PYTHON == '3.12' else '3.12'}") / "bin/python3"


def _uv_project(directory: Path, wheel: Path) -> Laptop:
    """A `src/` layout, installed editable."""
    model = write_model(directory / "src/shop/model.py")
    _write_scripts(directory)
    (directory / "pyproject.toml").write_text(PYPROJECT)
    run(_program("uv"), "sync", "--quiet", "--python", os.path.realpath(sys.executable), cwd=directory)
    return Laptop(project=directory, environment=_install(directory / ".venv", wheel), model=model)


def _conda_project(directory: Path, wheel: Path) -> Laptop:
    """A package beside the script; Python and the libraries are conda's."""
    project, wheels = directory / "project", directory / "wheels"
    model = write_model(project / "shop/model.py")
    _write_scripts(project)
    environment = _conda(
        directory / "environment", f"python={PYTHON}", "pip", *LIBRARIES, "libblas=*=*openblas"
    )
    pip = (environment / "bin/python", "-m", "pip", "--quiet")
    pins = subprocess.check_output([*pip[:3], "list", "--format=freeze"], text=True).split()
    for pin in pins if not wheels.exists() else ():
        subprocess.run([*pip, "download", "--no-deps", "--only-binary=:all:", "-d", wheels, pin], check=False)
    variables = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(wheels)}
    return Laptop(project=project, environment=_install(environment, wheel), model=model, variables=variables)


def _notebook(directory: Path, wheel: Path) -> Laptop:
    """Cells that Jupyter's kernel runs; the first defines the function."""
    sources = [MODEL.format(alpha=1.0), PROGRAM.format(imports="", sleep_s=1.0)]
    cell: dict[str, object] = {"cell_type": "code", "metadata": {}, "outputs": [], "execution_count": None}
    cells = [cell | {"source": source} for source in sources]
    environment = directory / ".venv"
    run(_program("uv"), "venv", "-q", "--allow-existing", "-p", os.path.realpath(sys.executable), environment)
    notebook = {"nbformat": 4, "nbformat_minor": 4, "metadata": {}, "cells": cells}
    (directory / "main.ipynb").write_text(json.dumps(notebook))
    _install(environment, wheel, *LIBRARIES, "ipykernel", "nbclient")
    return Laptop(
        project=directory, environment=environment, program=("-m", "jupyter", "execute", "main.ipynb")
    )


LAPTOPS = {"uv": _uv_project, "conda": _conda_project, "notebook": _notebook}


def _write_scripts(project: Path) -> None:
    (project / "main.py").write_text(MAIN)
    (project / "plain.py").write_text(PLAIN)


def _install(environment: Path, wheel: Path, *more: str) -> Path:
    options = ("--quiet", "--compile-bytecode", "--reinstall-package=ringreduce")
    run(_program("uv"), "pip", "install", *options, "-p", environment / "bin/python", wheel, *more)
    return environment


def _conda(prefix: Path, *packages: str) -> Path:
    if not (prefix / "bin/python3").exists():
        channel = ("--override-channels", "--channel=conda-forge")
        variables = os.environ | {"MAMBA_REGISTER_ENVS": "false"}
        run(_program("micromamba"), "create", "-qy", *channel, "-p", prefix, *packages, env=variables)
    return prefix


def _program(name: str) -> str:
    path = shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
    if path is None:
        raise FaultUnavailable(f"the command `{name}` is missing")
    return path
