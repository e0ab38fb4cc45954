"""A job travels as a pickle."""

import copy
import pickle
import re
from dataclasses import dataclass

from mapreduce import Csv, Job, Step, TotalOrder, identity


@dataclass(frozen=True, slots=True, kw_only=True)
class NotedStep(Step):
    """A step to which a user has added a field."""

    note: str = ""


def test_a_job_is_the_same_after_it_travelled() -> None:
    job = Job(len, identity, reader=Csv(";"), partitioner=TotalOrder(sample=7), params={"limit": 3})
    assert pickle.loads(pickle.dumps(job, protocol=5)) == copy.deepcopy(job) == job


def test_a_users_own_kind_of_step_keeps_its_fields() -> None:
    step = NotedStep(mapper=len, note="mine")
    assert pickle.loads(pickle.dumps(step)) == step


def test_a_pickle_holds_no_word_that_a_users_module_may_be_called() -> None:
    # `mapreduce.packing.specs.bundling` sends along the modules beside a job whose names stand in its pickle.
    words = set(re.findall(rb"[A-Za-z_][A-Za-z0-9_]*", pickle.dumps(Job(len, name="x"))))
    assert words.isdisjoint({b"mapper", b"reducer", b"reader", b"setup", b"steps", b"params", b"name"})
