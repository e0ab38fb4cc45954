"""A central word names one class, and a class's docstring names its subject: held by reading the sources."""

from __future__ import annotations

import re

import pytest

from tests.test_architecture import SOURCES

# The words that the manual explains by a class, and the module of that class.
CENTRAL_WORDS = {
    "Deliveries": "mapreduce.extensions.calls.direct.dispatcher",
    "Engine": "mapreduce.engines.engine",
    "Executor": "mapreduce.extensions.calls.executor",
    "Gate": "p2p.extensions.shares.peer.gate",
    "LazyShare": "mapreduce.system.sharing.lazy_share",
    "Ledger": "p2p.extensions.shares.client.ledger",
    "Owner": "mapreduce.extensions.calls.direct.owner",
    "Pool": "mapreduce.extensions.calls.pool",
    "Reserve": "mapreduce.system.reserves",
    "Runner": "mapreduce.extensions.calls.call_mapper",
    "Session": "mapreduce.interfaces.sessions.session",
    "Slots": "p2p.messages.calls",
}
CLASSES = [
    (name, module) for module, source in SOURCES.items() for name in re.findall(r"(?m)^class (\w+)", source)
]


def modules_defining(word: str) -> list[str]:
    return [module for name, module in CLASSES if name == word]


@pytest.mark.parametrize("word", CENTRAL_WORDS)
def test_a_central_word_names_one_class(word: str) -> None:
    assert modules_defining(word) == [CENTRAL_WORDS[word]]


def test_a_snapshot_says_of_what_it_is_one() -> None:
    assert modules_defining("Snapshot") == []


def test_no_docstring_of_a_class_begins_with_a_pronoun_for_its_name() -> None:
    without_subject = re.compile(r'(?m)^class (\w+).*:\n +"""(?:Those|That of)\b')
    found = [f"{module}.{name}" for module, text in SOURCES.items() for name in without_subject.findall(text)]
    assert found == []
