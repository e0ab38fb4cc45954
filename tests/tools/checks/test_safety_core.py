"""Mutants are planted in every module with a safety argument."""

import re
from pathlib import Path

import pytest

from tools.checks.mutation import core
from tools.release.environments import ROOT


def marked_as_argued() -> set[str]:
    pages = [(ROOT / f"docs/internals/{name}.md").read_text() for name in ("architecture", "extensions")]
    return set(re.findall(r"`([\w/]+\.py)`(?: \(|, )\*argument", "".join(pages)))


def test_every_module_with_a_safety_argument_is_under_the_mutation_check(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(core, "slips", lambda *_: ["a slip"])  # finding them all takes seconds
    argued = core.argued_modules(ROOT)
    assert marked_as_argued() - argued == set(), 'head their arguments "Why it is safe"'
    assert argued <= set(core.safety_core(ROOT))


def test_a_new_safety_argument_joins_the_mutation_check_by_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(core, "SUPPORTING", ())
    (tmp_path / "p2p/folder").mkdir(parents=True)
    (tmp_path / "p2p/folder/__init__.py").write_text('"""No code.\n\nSafety\n------"""')
    texts = {"a": "Why it is safe", "b": "*Safety.*", "c": "Why these values", "d": "Theory", "folder/e": ""}
    for name, text in texts.items():
        (tmp_path / f"p2p/{name}.py").write_text(f'"""A title.\n\n{text}"""\ndef f(x):\n    return x + 1\n')
    (tmp_path / "p2p/section.py").write_text("# -- a section\n#\n# *Safety.*\ndef f(x):\n    return x + 1\n")
    assert core.safety_core(tmp_path) == ["p2p/a.py", "p2p/b.py", "p2p/folder/e.py", "p2p/section.py"]
