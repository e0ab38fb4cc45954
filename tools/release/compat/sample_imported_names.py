"""A user's script of `sample_names.py`: its cached functions use what it has imported from ringreduce.

It prints its rows as JSON.
"""

import json
import os
from typing import Any

import ringreduce as rr
from ringreduce import BadValue, Csv, Job, Step, Table, steps, task

from mapreduce.examples import paid_service, wordcount
from mapreduce.examples.paid_service import classify

PUBLIC = """
    BadKey ClusterUnavailable Dataset Executor FileLost FixedLength InputError JobError JobHandle Json
    JsonLines LocalSwarm Pairs Parquet Pool Progress Result RingreduceError Session Swarm TaskFailed Text
    TotalOrder UsageError Warc WholeFile batch identity items read read_csv read_json read_parquet reader
    session write
"""
NAMES = [getattr(rr, name) for name in PUBLIC.split()]
READY_MADE = [steps, steps.aggregate, steps.count, steps.distinct, steps.join, steps.top]
STEP = Step(reducer=rr.identity, reader=Csv())
STATUS = task.status


def with_classes(row: str) -> Any:
    """Use classes."""
    return isinstance(row, (BadValue, Csv, Job, Step, Table))


def with_names(_: str) -> Any:
    """Use the other public names."""
    return len(NAMES) + len(READY_MADE)


def with_step(_: str) -> Any:
    """Use a step."""
    return STEP.on_bad_record


def with_task(row: str) -> Any:
    """Use the running task."""
    task.counters["rows"] += 1
    STATUS(row)
    return row


def with_examples(_: str) -> Any:
    """Use the examples."""
    return [paid_service.MAX_CHARACTERS, classify.__name__, wordcount.__name__]


def with_import(_: str) -> Any:
    """Import inside the function."""
    from ringreduce import Text

    return Text.__name__


if __name__ == "__main__":
    functions = classify, with_classes, with_names, with_step, with_task, with_examples, with_import
    with rr.session(on="ring" if "RINGREDUCE_PEER" in os.environ else "local"):
        line = rr.items(["a line"])
        print(
            json.dumps({f.__name__: line.map(f, cache=f"imported-{f.__name__}").collect() for f in functions})
        )
