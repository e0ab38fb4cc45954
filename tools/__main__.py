"""Lists the tools, each with the first line of its docstring."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path

HERE = Path(__file__).parent
_GUARD = 'if __name__ == "__main__":'
# Other tools start these as their processes.
_PARTS_OF_OTHERS = (
    "tools.benchmarks.by_hand",
    "tools.benchmarks.cost.",
    "tools.benchmarks.engines.",
    "tools.benchmarks.everyday.",
    "tools.benchmarks.links.",
    "tools.benchmarks.many_cores.",
    "tools.benchmarks.public.data",
    "tools.benchmarks.public.rivals",
    "tools.benchmarks.scripts",
    "tools.benchmarks.standard.",
    "tools.benchmarks.warm_client",
    "tools.chaos.",
    "tools.checks.arm.program",
    "tools.checks.calls.objects_client",
    "tools.checks.engines.overhead",
    "tools.checks.engines.scale",
    "tools.checks.mutation.resident",
    "tools.checks.services.",
    "tools.checks.stand_in.",
    "tools.release.compat.",
)


def commands() -> Iterator[tuple[str, str]]:
    """Yield what may follow `python -m`, and what it does. Nothing is imported: tools need many packages."""
    for path in HERE.glob("*/**/*.py"):
        source = path.read_text("utf-8")
        name = ".".join(path.relative_to(HERE.parent).with_suffix("").parts)
        is_command = path.name == "__main__.py" or _GUARD in source.splitlines()
        name = name.removesuffix(".__main__")
        if is_command and not name.startswith(_PARTS_OF_OTHERS):
            yield name, (ast.get_docstring(ast.parse(source)) or "").partition("\n")[0]


def main() -> None:
    """Print the tools by folder."""
    listed = sorted(commands())
    width = max(len(name) for name, _ in listed)
    print("Run each with `python -m NAME`.")
    for _, group in groupby(listed, key=lambda command: command[0].split(".")[1]):
        print()
        for name, summary in group:
            print(f"{name:{width}}  {summary}")


if __name__ == "__main__":
    main()
