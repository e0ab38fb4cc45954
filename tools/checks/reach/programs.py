"""Random programs that hide a changed global behind containers, classes and decorators.

    python -m tools.checks.reach.programs --programs 2000

Each program is a package. One module holds a number, and a function that reads it. Further modules and the
script wrap that function in random ways. The script changes the number twice, and each time runs the function
inline, as a `Job` and as a dataset. Workers must give the inline answer, or a message must name the package.

Many programs share one script and one job. All names end in the program's number, so that what the walk finds
for one cannot help another.
"""

from __future__ import annotations

import argparse
import json
import random
import re
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

_HEAD = """import abc, collections, contextlib, dataclasses, enum, functools, operator
import threading, types, typing
"""

# How a module holds the number, how a function reads it, and how the script sets it to N. `@` is the module.
_HELD = [
    ("V# = 1", "@V#", "@V# = N"),
    ("V# = int('1')", "@V#", "@V# = N"),
    ("V# = 1 << 0", "@V#", "@V# = N"),
    ("V# = {'a': [1]}", "@V#['a'][0]", "@V#['a'][0] = N"),
    ("V# = [n for n in (1,)]", "@V#[0]", "@V#[0] = N"),
    ("V# = set()", "max(@V#, default=1)", "@V#.add(N)"),
    ("V# = collections.Counter(a=1)", "@V#['a']", "@V#['a'] = N"),
    ("V# = types.SimpleNamespace(n#=1)", "@V#.n#", "@V#.n# = N"),
    ("V# = 1\ndef set#(n):\n    global V#\n    V# = n", "@V#", "@set#(N)"),
    ("", "@V#", "@V# = N"),
    ("class C#:\n    n# = 1", "@C#.n#", "@C#.n# = N"),
    ("class B#:\n    n# = 1\nclass C#(B#): pass", "@C#().n#", "@B#.n# = N"),
    ("class B#:\n    n# = 1\nclass C#(B#): pass", "@C#().n#", "@C#.n# = N"),
    ("class C#:\n    class D#:\n        n# = [1]", "@C#.D#.n#[0]", "@C#.D#.n#[0] = N"),
    ("class C#:\n    def m#(self): return 1", "@C#().m#()", "@C#.m# = lambda self, n=N: n"),
    (
        "class C#:\n    @staticmethod\n    def m#(): return 1",
        "@C#.m#()",
        "@C#.m# = staticmethod(lambda n=N: n)",
    ),
    (
        "class C#:\n    @property\n    def m#(self): return 1",
        "@C#().m#",
        "@C#.m# = property(lambda _, n=N: n)",
    ),
    ("@dataclasses.dataclass(slots=True)\nclass C#:\n    n#: int = 1\nV# = C#()", "@V#.n#", "@V#.n# = N"),
    ("class E#(enum.Enum):\n    a = 1\n    b = 10\n    c = 20\nV# = E#.a", "@V#.value", "@V# = @E#(N)"),
    ("def g#(): return 1", "@g#()", "@g# = lambda n=N: n"),
    ("def g#(): return 1", "@g#()", "@g# = functools.wraps(@g#)(lambda n=N: n)"),
    ("def g#(): pass\ng#.n# = 1", "@g#.n#", "@g#.n# = N"),
    ("def g#(held=[1]): return held", "@g#()[0]", "@g#()[0] = N"),
    ("def g#(*, n=1): return n", "@g#()", "@g#.__kwdefaults__ = {'n': N}"),
    ("V# = {}", "@V#.get('a', lambda: 1)()", "@V#['a'] = lambda n=N: n"),
    ("V# = {'lock': threading.Lock(), 'n': 1}", "@V#['n']", "@V#['n'] = N"),
    (
        "@functools.singledispatch\ndef g#(x): return 1",
        "@g#(0)",
        "@g#.register(int, lambda x, n=N: n)",
    ),
    (
        "def boxed#(f):\n    box = [1]\n    @functools.wraps(f)\n    def inner(): return box\n"
        "    return inner\n"
        "@boxed#\ndef g#(): pass",
        "@g#()[0]",
        "@g#()[0] = N",
    ),
]

# Each makes the function `F` from the function `G`.
_HIDERS = [
    "def F(x): return G(x)",
    "F = lambda x: G(x)",
    "def F(x): return [G(y) for y in [x]][0]",
    "def F(x, g=G): return g(x)",
    "def F(x, *, g=G): return g(x)",
    "H# = [('a', G)]\ndef F(x): return H#[0][1](x)",
    "H# = {'a': [{'b': G}]}\ndef F(x): return H#['a'][0]['b'](x)",
    "H# = {G: 1}\ndef F(x): return next(iter(H#))(x)",
    "H# = frozenset({G})\ndef F(x): return next(iter(H#))(x)",
    "H# = [0] * 2000 + [G]\ndef F(x): return H#[-1](x)",
    "H# = collections.deque([G])\ndef F(x): return H#[0](x)",
    "H# = collections.defaultdict(lambda: G)\ndef F(x): return H#.default_factory()(x)",
    "H# = collections.ChainMap({}, collections.OrderedDict(a=G))\ndef F(x): return H#['a'](x)",
    "H# = types.MappingProxyType({'a': G})\ndef F(x): return H#['a'](x)",
    "H# = types.SimpleNamespace(a=G)\ndef F(x): return H#.a(x)",
    "H# = [G]\nH#.append(H#)\ndef F(x): return H#[1][1][0](x)",
    "H# = {'a': G}.get\ndef F(x): return H#('a')(x)",
    "F = functools.partial(operator.call, G)",
    "F = functools.partial(lambda x, g: g(x), g=G)",
    "def make#(g):\n    def inner(x): return g(x)\n    return inner\nF = make#(G)",
    "def F(x): return F.g#(x)\nF.g# = G",
    "@functools.lru_cache(0)\ndef F(x): return G(x)",
    "@functools.singledispatch\ndef F(x): pass\nF.register(int, lambda x: G(x))",
    "@contextlib.contextmanager\ndef c#(x): yield G(x)\ndef F(x):\n    with c#(x) as y: return y",
    "def d#(f):\n    @functools.wraps(f)\n    def inner(x): return f(x)\n    return inner\n"
    "@d#\ndef F(x): return G(x)",
    "def d#(f): return lambda x: f(x)\n@d#\ndef F(x): return G(x)",
    "class D#:\n    def __init__(s, f): s.f = f\n    def __call__(s, x): return s.f(x)\n@D#\n"
    "def F(x): return G(x)",
    "H# = {}\ndef d#(f): H#['a'] = f\n@d#\ndef g#(x): return G(x)\ndef F(x): return H#['a'](x)",
    "class K#:\n    def m#(s, x): return G(x)\nF = K#().m#",
    "class K#:\n    @classmethod\n    def m#(c, x): return G(x)\nF = K#.m#",
    "class K#:\n    @staticmethod\n    def m#(x): return G(x)\ndef F(x): return K#.m#(x)",
    "class K#:\n    @property\n    def p#(s): return G\ndef F(x): return K#().p#(x)",
    "class K#:\n    def __getitem__(s, x): return G(x)\nH# = K#()\ndef F(x): return H#[x]",
    "class K#:\n    def m#(s, a, x): return G(x)\n    p# = functools.partialmethod(m#, 0)\n"
    "def F(x): return K#().p#(x)",
    "class J#(abc.ABC):\n    def __call__(s, x): return G(x)\nclass K#(J#): pass\nF = K#()",
    "class M#(type):\n    def __call__(c, x): return G(x)\nclass K#(metaclass=M#): pass\n"
    "def F(x): return K#(x)",
    "class P#:\n    def __get__(s, o, c): return G\nclass K#:\n    p# = P#()\ndef F(x): return K#.p#(x)",
    "class K#:\n    @functools.cached_property\n    def p#(s): return G\ndef F(x): return K#().p#(x)",
    "class K#(typing.NamedTuple):\n    g#: object\nH# = K#(G)\ndef F(x): return H#.g#(x)",
    "class K#(enum.Enum):\n    a = 1\n    def m#(s, x): return G(x)\ndef F(x): return K#.a.m#(x)",
    "@dataclasses.dataclass(slots=True, eq=False)\nclass K#:\n    g#: object\n"
    "    def __call__(s, x): return s.g#(x)\nF = K#(G)",
    "@dataclasses.dataclass\nclass K#:\n    g#: object = dataclasses.field(default_factory=lambda: G)\n"
    "def F(x): return K#().g#(x)",
]

_RUN = """
import json, ringreduce as rr
def call(number): return number, FUNCTIONS[number](3)
numbers, job, answers = list(FUNCTIONS), rr.Job(lambda number: [call(number)]), []
with rr.session(workers=1):
    for value in (10, 20):
        change(value)
        of_workers = dict(job.run(records=numbers, workers=1)), dict(rr.items(numbers).map(call).collect())
        answers.append([3 * value, dict(job.run(records=numbers, inline=True)), *of_workers])
print(json.dumps(answers))
"""


class Outcome(NamedTuple):
    """Counts of "equal", "reported", "wrong" and "needlessly warned", and the text of the last two kinds."""

    counts: Counter[str]
    failures: list[str]


class _Program(NamedTuple):
    files: dict[str, str]
    script: str
    change: str
    function: str


def _imported(
    chance: random.Random, package: str, module: str, name: str, *, is_inside: bool
) -> tuple[str, str]:
    """Return statements that give access to a function of a module, and the expression for it."""
    plain = [f"from {package} import {module}", f"from . import {module}"][: 1 + is_inside]
    statement, path = chance.choice(
        [*((one, module) for one in plain), (f"import {package}.{module}", f"{package}.{module}")]
    )
    via = f"via_{module}"
    return chance.choice(
        [
            (statement, f"{path}.{name}"),
            (f"from {package}.{module} import {name}", name),
            (f"def {via}(x):\n    {statement}\n    return {path}.{name}(x)", via),
            (f"def {via}(x):\n    from {package}.{module} import {name}\n    return {name}(x)", via),
            (f"{statement}\ndef {via}(x, held={path}): return held.{name}(x)", via),
        ]
    )


def _program(seed: int) -> _Program:
    chance, package = random.Random(seed), f"p{seed}x"
    held, read, change = (text.replace("#", f"_{seed}") for text in chance.choice(_HELD))
    module, function = f"m0_{seed}", f"f0_{seed}"
    files = {"__init__": "", module: f"{_HEAD}{held}\n"}
    change = change.replace("@", f"{package}.{module}.")
    if chance.random() < 0.5:
        files[module] += f"def {function}(x): return x * {read.replace('@', '')}\n"
    else:
        reader = f"from . import {module}\ndef {function}(x): return x * {read.replace('@', f'{module}.')}\n"
        files[module := f"reader_{seed}"] = reader
    script, layers = f"import {package}.m0_{seed}\n", chance.randint(1, 3)
    for layer in range(1, layers + 1):
        text, function = _imported(chance, package, module, function, is_inside=layer < layers)
        for number in range(chance.randint(0, 2) + (layer == layers)):
            hider = chance.choice(_HIDERS)
            suffix = f"_{layer}_{number}_{seed}"
            hider = re.sub(r"\bF\b", "f#", hider).replace("#", suffix)
            text, function = f"{text}\n{hider.replace('G', function)}", f"f{suffix}"
        if layer == layers:
            script += f"{text}\n"
        else:
            if not function.startswith("f") or "." in function:
                text, function = f"{text}\nf{layer}_{seed} = {function}", f"f{layer}_{seed}"
            files[module := f"m{layer}_{seed}"] = f"{_HEAD}{text}\n"
    return _Program({f"{package}/{name}.py": text for name, text in files.items()}, script, change, function)


def check(seeds: Sequence[int], directory: Path) -> Outcome:
    """Run the programs of some seeds in one script, in an empty directory."""
    programs = {seed: _program(seed) for seed in seeds}
    for program in programs.values():
        for name, text in program.files.items():
            (directory / name).parent.mkdir(exist_ok=True)
            (directory / name).write_text(text)
    functions = ", ".join(f"{seed}: {program.function}" for seed, program in programs.items())
    changes = "".join(f"    {program.change}\n" for program in programs.values())
    scripts = "".join(program.script for program in programs.values())
    (directory / "main.py").write_text(
        f"{_HEAD}{scripts}FUNCTIONS = {{{functions}}}\ndef change(N):\n{changes}{_RUN}"
    )
    done = subprocess.run(
        [sys.executable, "main.py"], cwd=directory, capture_output=True, text=True, check=False
    )
    refusal = done.stderr.partition("JobDefinitionError: ")[2]
    if refused := [
        seed for seed in seeds if f"p{seed}x." in refusal
    ]:  # they have kept the others from running
        outcome = check([seed for seed in seeds if seed not in refused], directory)
        outcome.counts["refused"] += len(refused)
        return outcome
    if done.returncode:
        return Outcome(Counter(wrong=len(seeds)), [done.stderr[-3000:]])
    rounds, outcome = json.loads(done.stdout), Outcome(Counter(), [])
    for seed, program in programs.items():
        answers = [(right, *(one[str(seed)] for one in given)) for right, *given in rounds]
        assert all(right == inline for right, inline, *_ in answers), f"program {seed} changes nothing"
        warnings = [line for line in done.stderr.splitlines() if f"p{seed}x." in line]
        if all(len(set(one)) == 1 for one in answers):
            verdict = "needlessly warned" if warnings else "equal"
        else:
            verdict = "reported" if warnings else "wrong"
        outcome.counts[verdict] += 1
        if verdict in ("wrong", "needlessly warned"):
            text = "".join(program.files.values()).replace(_HEAD, "# another module\n")
            outcome.failures.append(
                f"{seed}, {verdict}: {answers} {warnings}\n{text}# script\n{program.script}{program.change}\n"
            )
    return outcome


def main() -> int:
    """Run the programs, and print the counts so far after each script."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--programs", type=int, default=2_000)
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--per-script", type=int, default=100)
    given = parser.parse_args()
    counts: Counter[str] = Counter()
    end = given.first + given.programs
    for first in range(given.first, end, given.per_script):
        with tempfile.TemporaryDirectory() as directory:
            outcome = check(range(first, min(first + given.per_script, end)), Path(directory))
        counts += outcome.counts
        print(*outcome.failures, sep="\n", end="", flush=True)
        print(", ".join(f"{count:,} {verdict}" for verdict, count in counts.most_common()), flush=True)
    return 1 if counts["wrong"] else 0


if __name__ == "__main__":
    sys.exit(main())
