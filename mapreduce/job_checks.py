"""Checks a step when its job is built: the types of its fields, and the arity of its functions."""

from __future__ import annotations

import re
from collections.abc import Callable
from math import inf
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.instances import async_kind, is_mapper_class
from mapreduce.job import ARROW, BATCH_KINDS, PARTITION, STEP_NAME, TotalOrder, batch_kind, identity
from mapreduce.needs import amounts_of
from mapreduce.planned import PlannedStep


def _is_number(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool)


def check_limits(max_attempts: int, **times_s: float | None) -> None:
    if not _is_number(max_attempts) or max_attempts < 1:
        raise JobDefinitionError(f"max_attempts={max_attempts!r}: expected a whole number, at least 1")
    for what, limit in times_s.items():
        if limit is not None and not (isinstance(limit, int | float) and limit > 0):
            raise JobDefinitionError(f"{what}={limit!r}: expected seconds, above 0, or None")


def check_step(name: str, step: PlannedStep) -> None:
    """Raise JobDefinitionError for the first mistake in a step's definition."""
    if not isinstance(name, str) or not STEP_NAME.fullmatch(name):
        raise JobDefinitionError(
            f"step name {name!r}: letters, digits, '_', '-' and '.', at most 64, a letter or digit first"
        )
    where = f"step {name!r}"
    if step.mapper is None and step.reducer is None:
        raise JobDefinitionError(f"{where} has neither a mapper nor a reducer")
    _check_field_types(where, step)
    _check_shuffle_options(where, step)
    _check_task_options(where, step)
    if step.after and step.reader is not None:
        raise JobDefinitionError(f"{where} reads step {step.after[0]!r}, so it takes no reader")
    _check_inputs(where, step)
    if step.uses_tables:
        from mapreduce.records.columns.checks import check_table_step

        check_table_step(where, step)
    _check_signatures(where, step)


def _check_field_types(where: str, step: PlannedStep) -> None:
    for role in ("mapper", "reducer", "combiner", "partitioner", "sort_values", "setup", "teardown"):
        function = getattr(step, role)
        if not (function is None or isinstance(function, (bool, TotalOrder)) or callable(function)):
            raise JobDefinitionError(f"{where}: the {role} is {function!r}, not a function")
    if not isinstance(step.after, tuple | list) or not all(isinstance(before, str) for before in step.after):
        raise JobDefinitionError(f"{where}: after={step.after!r}; write the names of steps as a tuple")
    if step.reader is not None and (isinstance(step.reader, type) or not hasattr(step.reader, "batches")):
        of_spark = "; split_bytes= sets the size of each task" if isinstance(step.reader, int) else ""
        raise JobDefinitionError(
            f"{where}: the reader is {step.reader!r}; it must be a reader such as Text(), or a function "
            f"marked with @reader{of_spark}"
        )


def _check_shuffle_options(where: str, step: PlannedStep) -> None:
    combines = callable(step.combiner) and not step.half
    # A callable object can be false, for example if it has a length.
    has_partitioner = step.partitioner or callable(step.partitioner)
    sorts_values = step.sort_values or callable(step.sort_values)
    if step.map_only and (combines or has_partitioner or sorts_values or step.partitions):
        raise JobDefinitionError(
            f"{where} has no reducer, so nothing is shuffled: combiner, partitioner, partitions and "
            "sort_values have no effect; add reducer=identity to shuffle without reducing"
        )
    if step.partitions is not None and not (_is_number(step.partitions) and 1 <= step.partitions <= 100_000):
        raise JobDefinitionError(
            f"{where}: partitions={step.partitions!r} is not a whole number between 1 and 100,000"
        )


def _check_task_options(where: str, step: PlannedStep) -> None:
    if step.on_bad_record != "fail" and not re.fullmatch(r"skip:\d{1,12}", str(step.on_bad_record)):
        raise JobDefinitionError(
            f"{where}: on_bad_record={step.on_bad_record!r} is neither 'fail' nor 'skip:N'"
        )
    check_limits(1 if step.max_attempts is None else step.max_attempts, task_timeout_s=step.task_timeout_s)
    try:
        amounts_of(step.needs)
    except ValueError as error:
        raise JobDefinitionError(f"{where}: needs={step.needs!r}: {error}") from None
    if not isinstance(step.divisible, bool | None):
        raise JobDefinitionError(f"{where}: divisible={step.divisible!r}: expected True or False")
    if step.concurrency is not None and not (_is_number(step.concurrency) and 0 < step.concurrency <= 10**6):
        raise JobDefinitionError(
            f"{where}: concurrency={step.concurrency!r} is not a whole number between 1 and 1,000,000"
        )
    if not isinstance(step.backups, bool | None):
        raise JobDefinitionError(f"{where}: backups={step.backups!r}: expected True or False")
    if step.task_timeout_s == inf:
        raise JobDefinitionError(f"{where}: task_timeout_s=inf: leave it out, and the job's limit too")


def _check_signatures(where: str, step: PlannedStep) -> None:
    for role in ("mapper", "reducer", "combiner"):
        if async_kind(getattr(step, role)):
            raise JobDefinitionError(
                f"{where}: the {role} is async, and only a dataset's map, flat_map, filter and map_batches "
                "await their functions; use one of these, or call it with asyncio.run in a plain function"
            )
    takes_partition = _check_batch_kinds(where, step)
    check_mapper(where, step, pairs=reads_pairs(step))
    for role, count, shape in (
        ("reducer", 1, "(groups)") if takes_partition else ("reducer", 2, "(key, values)"),
        ("combiner", 2, "(key, values)"),
        ("partitioner", 2, "(key, partitions)"),
        ("sort_values", 1, "(value)"),
        ("setup", 0, "()"),
        ("teardown", 0, "()"),
    ):
        function = getattr(step, role)
        if not (function is None or isinstance(function, (bool, TotalOrder))):
            if batch_kind(function) == ARROW:
                count = 1
                shape = "(table)"
            _check_arity(where, role, function, count, shape)


def _check_inputs(where: str, step: PlannedStep) -> None:
    if step.after and step.inputs:
        raise JobDefinitionError(
            f"{where} reads step {step.after[0]!r}, so it takes no inputs; read them in a step of their own"
        )
    paths = step.inputs if isinstance(step.inputs, tuple | list) else [step.inputs]
    are_paths = all(path and (isinstance(path, str) or hasattr(path, "__fspath__")) for path in paths)
    if not (are_paths or hasattr(step.inputs, "paths")):
        raise JobDefinitionError(f"{where}: inputs={step.inputs!r}; expected a path or a list of paths")


def _check_batch_kinds(where: str, step: PlannedStep) -> bool:
    """Check marks of `batch` besides the mapper's own, and hooks that yield; True: it reduces partitions."""
    if step.mapper is not None and batch_kind(step.mapper) == PARTITION:
        raise JobDefinitionError(
            f'{where}: @batch("partition") marks a reducer; a mapper that gets a whole split is marked '
            '@batch("split")'
        )
    if step.combiner is not None and batch_kind(step.combiner) == PARTITION:
        raise JobDefinitionError(
            f'{where}: a combiner gets one key at a time, so it cannot be marked @batch("partition")'
        )
    for role, hook in (("setup", step.setup), ("teardown", step.teardown)):
        code = getattr(getattr(hook, "func", hook), "__code__", None)  # func: of a functools.partial
        if code is not None and code.co_flags & 0x20:  # CO_GENERATOR
            raise JobDefinitionError(
                f"{where}: the {role} yields pairs, which nothing would take: to yield pairs once a split "
                'mark a mapper @batch("split"), once a partition mark a reducer @batch("partition")'
            )
    return step.reducer is not None and batch_kind(step.reducer) == PARTITION


def reads_pairs(step: PlannedStep) -> bool | None:
    """True if the step reads (key, value) pairs, False if not, None if that depends on where it stands."""
    if step.after or getattr(step.reader, "gives_pairs", False):
        return True
    return None if step.reader is None else False


def takes_pairs(step: PlannedStep) -> bool:
    """Whether a step's mapper takes (key, value), where the step is given its records themselves."""
    if (pairs := reads_pairs(step)) is not None:
        return pairs
    return _mapper_error("", step, pairs=False) is not None


def _mapper_error(where: str, step: PlannedStep, *, pairs: bool) -> JobDefinitionError | None:
    try:
        check_mapper(where, step, pairs=pairs)
    except JobDefinitionError as error:
        return error
    return None


def check_mapper(where: str, step: PlannedStep, *, pairs: bool | None) -> None:
    if pairs is None:
        # By itself the job reads lines; behind another (`then`) it reads that one's pairs.
        if (error := _mapper_error(where, step, pairs=False)) and _mapper_error(where, step, pairs=True):
            raise error
        return
    if step.mapper is None or step.mapper is identity:
        if not (pairs or step.uses_tables):
            mapper = "without a mapper it" if step.mapper is None else "identity"
            raise JobDefinitionError(
                f"{where}: {mapper} passes pairs on, but its reader gives single records; write a mapper "
                "that makes (key, value) of a record, or read pairs with reader=Pairs()"
            )
        return
    if batch_kind(step.mapper) == ARROW:  # the records of every reader can be had as tables
        _check_arity(where, "batch mapper", step.mapper, 1, "(table)")
    elif kind := batch_kind(step.mapper):
        fed = ("records",) if pairs else getattr(step.reader, "batch_kinds", BATCH_KINDS)
        if kind not in fed and kind != "split":  # whatever has records has an iterator over them
            raise JobDefinitionError(
                f"{where}: what it reads cannot be had as {kind}; use @batch for a list of records"
            )
        if step.skip_limit and not step.after:
            raise JobDefinitionError(
                f"{where}: a @batch mapper gets many records at a time, so bad ones cannot be left out one "
                "by one; write a mapper of single records, or a reader with errors="
            )
        _check_arity(where, "batch mapper", step.mapper, 1, "(records)")
    elif pairs:
        _check_arity(where, "mapper", step.mapper, 2, "(key, value)")
    else:
        _check_arity(where, "mapper", step.mapper, 1, "(record)")


def _check_mapper_class(where: str, mapper: Any, count: int, shape: str) -> None:
    import inspect
    from types import FunctionType, MethodType

    _check_arity(where, "mapper's class", mapper, 0, "()")
    call = inspect.getattr_static(mapper, "__call__")
    if isinstance(call, FunctionType):
        _check_arity(where, f"method of {mapper.__name__}", MethodType(call, mapper), count, shape)


def _check_arity(where: str, role: str, function: Callable[..., Any], count: int, shape: str) -> None:
    if role.endswith("mapper") and is_mapper_class(function):
        _check_mapper_class(where, function, count, shape)
        return
    code = getattr(function, "__code__", None)
    name = getattr(function, "__name__", repr(function))
    # Plain functions answer without inspect, whose import would cost a small job a tenth of its time.
    if code is not None and not hasattr(function, "__wrapped__") and not hasattr(function, "__self__"):
        accepts = code.co_argcount
        required = accepts - len(function.__defaults__ or ())
        keyword_only = code.co_kwonlyargcount - len(function.__kwdefaults__ or ())
        fits = required <= count and (accepts >= count or bool(code.co_flags & 0x04)) and keyword_only == 0
    else:
        from mapreduce.system.annotations import signature_of

        try:
            signature_of(function).bind(*[None] * count)
            fits = True
        except TypeError:
            fits = False
        except ValueError:  # a builtin without a signature: its call will tell
            fits = True
    if not fits:
        place = f" ({code.co_filename}, line {code.co_firstlineno})" if code is not None else ""
        raise JobDefinitionError(
            f"{where}: the {role} {name}{place} cannot be called as {name}{shape}: "
            f"it must take {count} argument{'s' if count != 1 else ''}"
        )
