"""What a worker that has run the initializer keeps when it opens its pool's next program."""

from __future__ import annotations

import logging
import warnings
from types import ModuleType
from typing import Any, TypeVar

import cloudpickle
import pytest

from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.revised import updating
from mapreduce.packing.user_code.revised.revisions import Revision, key_of

NAMES = ("assigned", "used", "plain")


def revision(*changed: str, pool: str = "pool") -> Revision:
    versions = {key_of(MAIN, name): int(name in changed) for name in (*NAMES, *changed)}
    return Revision(0, pool, versions, [key_of(MAIN, name) for name in changed if name in NAMES[:2]])


def taken(program: Revision, *more: str) -> list[object]:
    with updating.loading(program):
        return [name for _, name in updating.taken_values([((MAIN, name), name) for name in (*NAMES, *more)])]


@pytest.fixture(autouse=True)
def script(monkeypatch: pytest.MonkeyPatch) -> Any:
    """The worker's globals, after an initializer has assigned an equal value to one and changed another."""
    script: Any = ModuleType(MAIN)
    vars(script).update({name: [] for name in NAMES})
    monkeypatch.setattr(updating, "_worker", updating._Worker())
    monkeypatch.setattr(updating, "carried_module", lambda: script)
    monkeypatch.setattr(updating, "carried_namespace", lambda *_: vars(script))
    monkeypatch.setattr(updating, "is_users_module", lambda _: False)
    taken(revision())
    assert not updating.can_update(revision())
    before = updating.before_initializer()
    script.assigned = []
    script.used.append(1)
    updating.after_initializer(before)
    return script


def test_what_the_initializer_has_assigned_stays_whatever_the_script_does() -> None:
    assert taken(revision("assigned")) == []
    assert updating.is_initialized()


def test_a_changed_or_new_variable_is_taken_once_and_one_without_a_version_always() -> None:
    assert taken(revision("plain", "new"), "new", "unknown") == ["plain", "new", "unknown"]
    assert taken(revision("plain", "new"), "new", "unknown") == ["unknown"]
    assert taken(revision()) == ["plain"]


@pytest.mark.parametrize("program", [revision("used"), revision(pool="other")])
def test_nothing_is_kept_for_another_pool_or_if_the_initializer_has_used_an_old_value(
    program: Revision,
) -> None:
    assert updating.is_outdated(program) == (program.pool == "pool")
    assert taken(program) == list(NAMES)
    assert not updating.is_initialized()


def test_a_pickled_function_overwrites_only_the_globals_that_are_taken(
    script: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    pickled = cloudpickle.dumps(eval("lambda: (assigned, used, plain)", dict.fromkeys(NAMES, "sent")))
    make = cloudpickle.cloudpickle._make_function
    monkeypatch.setattr(
        cloudpickle.cloudpickle, "_make_function", lambda code, _, *rest: make(code, vars(script), *rest)
    )
    with updating.loading(revision("assigned", "plain")):
        assert cloudpickle.loads(pickled)() == ([], [1], "sent")


def test_a_class_keeps_what_the_initializer_has_assigned() -> None:
    class Model:
        weights = "sent"

    pickled = cloudpickle.dumps(Model)
    before = updating.before_initializer()
    Model.weights = "loaded"
    updating.after_initializer(before)
    with updating.loading(revision()):
        assert cloudpickle.loads(pickled) is Model
    assert Model.weights == "loaded"


def test_a_definition_and_its_global_are_one_object(script: Any) -> None:
    definitions = ["sent", "sent"]
    with updating.loading(revision("plain")._replace(named={"used": 0, "plain": 1})):
        updating.name_definitions(definitions)
    assert definitions == [script.used, script.plain] == [[1], "sent"]


def test_only_a_changed_setting_is_applied_again(monkeypatch: pytest.MonkeyPatch) -> None:
    applied = []
    monkeypatch.setattr(updating, "apply_setting", lambda _, value: applied.append(value))
    for value in (1, 1, 2):
        updating.apply_new_settings({"precision": value})
    assert applied == [1, 2]


def test_the_initializers_filters_and_levels_outrank_the_scripts() -> None:
    logger = logging.getLogger(__name__)
    before = updating.before_initializer()
    logger.setLevel(logging.DEBUG)
    warnings.filterwarnings("ignore", "of the initializer")
    updating.after_initializer(before)
    logger.setLevel(logging.ERROR)
    warnings.simplefilter("error")
    updating.restore_initializers_setup()
    assert (logger.level, warnings.filters[0][0]) == (logging.DEBUG, "ignore")


def test_a_type_variable_that_has_travelled_is_not_taken_for_a_class() -> None:
    before = dict(updating._variables())
    variable = TypeVar("variable")
    cloudpickle.dumps(variable)
    assert dict(updating._variables()).keys() <= before.keys()
