"""The exit code of a script is found where its last line shows it, and is never guessed."""

from __future__ import annotations

import pytest

from mapreduce.engines.exit_calls import exit_code_at

START = "import contextlib, sys\nfrom sys import exit as leave\ncode = 3\n"


def found_and_true(source: str) -> tuple[int | None, int]:
    with pytest.raises(SystemExit) as raised:
        exec(START + source, {})
    code = raised.value.code
    return exit_code_at(raised.traceback[1].frame.raw), 1 if isinstance(code, str) else int(code or 0) % 256


@pytest.mark.parametrize(
    "source",
    [
        "sys.exit(3)",
        "sys.exit(0)",
        "sys.exit(-1)",
        "leave(code)",
        "exit(2)",
        "raise SystemExit(4)",
        "sys.exit(\n    'no rows'\n)",
        "sys.exit(f'{abs(code)} rows are bad')",
        "if code < 3:\n    sys.exit(0)\nelse:\n    sys.exit(5)\nsys.exit(6)",
        "for n in range(100):\n    if n == 99: sys.exit(n)",
        "with contextlib.nullcontext():\n    sys.exit(3)",
        "try:\n    {}[1]\nexcept KeyError:\n    sys.exit(3)",
    ],
)
def test_a_plain_call_gives_its_code(source: str) -> None:
    found, true = found_and_true(source)
    assert found == true


@pytest.mark.parametrize(
    "source",
    [
        "sys.exit()",
        "sys.exit(0 if code else 1)",
        "sys.exit(0 if code else f'{code} rows')",
        "sys.exit(not code or f'{code} rows')",
        "sys.exit(code - 3)",
        "sys.exit(int(f'0{code - 3}'))",
        "def main(): return 0\nsys.exit(main())",
        "def exit(text): sys.exit(0)\nexit('done')",
        "class Text:\n    def __format__(self, _): sys.exit(0)\nsys.exit(f'a {Text()}')",
        "def stop(): sys.exit(0)\nsys.exit(f'a {stop()}')",
        "try:\n    sys.exit(code)\nfinally:\n    code = 0",
    ],
)
def test_no_other_exit_gives_a_wrong_code(source: str) -> None:
    found, true = found_and_true(source)
    assert found in (None, true)
