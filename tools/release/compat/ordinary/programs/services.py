"""Programs that call a service for each row, and programs that meet errors and time limits."""

from __future__ import annotations

import os
from collections.abc import Iterator

import ringreduce as rr

from tools.release.compat.ordinary.programs.harness import (
    Answers,
    call_service,
    calls_so_far,
    csv_of_ids,
    main,
    observed,
    program,
    squares,
    think,
    write_lines,
)


@program()
def calm_service(slots: int) -> Answers:
    """Each row of one CSV file costs a request."""
    count = 80 * slots
    return csv_of_ids(count).map(lambda row: call_service(row["id"])).collect(), squares(count)


@program()
def flaky_csv(slots: int) -> Answers:
    """One request in 20 fails once, which uses up the attempts of a long task."""
    count = 80 * slots if slots > 2 else 40  # two slots get one task, which survives only two errors
    answers = csv_of_ids(count).map(lambda row: call_service(row["id"], fails_once=row["id"] % 20 == 13))
    return answers.collect(), squares(count)


@program()
def flaky_text(slots: int) -> Answers:
    """Errors are rare, but each repeats the earlier requests of its task."""
    count = 80 * slots
    numbers = rr.read(write_lines("ids.txt", (f"{number:060}" for number in range(count)))).map(int)
    answers = numbers.map(lambda number: call_service(number, fails_once=number % 60 == 55))
    return answers.collect(), squares(count)


@program()
def flaky_items(slots: int) -> Answers:
    """The rows come from a list."""
    count = 40 * slots
    answers = rr.items(range(count)).map(lambda number: call_service(number, fails_once=number % 25 == 7))
    return answers.collect(), squares(count)


@program()
def time_limit(slots: int) -> Answers:
    """The limit is shorter than one slot's share of the work."""
    count = 180 * slots if slots > 2 else 40  # two slots get one task, which must fit
    answers = csv_of_ids(count).map(lambda row: call_service(row["id"]), task_timeout_s=3)
    return answers.collect(), squares(count)


@program()
def kept_rerun(slots: int) -> Answers:
    """A second run reuses the kept rows of the first."""
    count = 10 * slots
    answers = []
    for _ in range(2):
        with rr.session(on="local", **observed(slots)):
            answers.append(rr.items(range(count)).map(think).keep("squares").collect())
    return answers, [squares(count)] * 2


def _parse(line: str) -> Iterator[tuple[int, int]]:
    yield think(len(line)), int(line)


@program()
def skipped_rows(slots: int) -> Answers:
    """A few rows are malformed, and skipped."""
    path = write_lines("ids.txt", (number if number % 50 else "n/a" for number in range(150)))
    pairs = rr.Job(_parse, on_bad_record="skip:3").run(path, **observed(slots))
    return [number for _, number in pairs], [number for number in range(150) if number % 50]


def _fails(job: rr.Job, path: str, slots: int) -> bool:
    try:
        job.run(path, **observed(slots))
    except rr.JobError:
        return True
    return False


@program(spare_calls=50)  # those of one second
def too_many_skipped(slots: int) -> Answers:
    """The limit of skipped rows ends a job long before its last row."""
    path = write_lines("ids.txt", (number if number % 30 else "n/a" for number in range(200 * slots)))
    return _fails(rr.Job(_parse, on_bad_record="skip:3", max_attempts=1), path, slots), True


@program(spare_calls=50)
def early_bad_key(slots: int) -> Answers:
    """A list is no key. That ends the job long before its last row."""

    def mapper(line: str) -> Iterator[tuple[object, int]]:
        yield [line] if line == "40" else line, think(int(line))

    path = write_lines("ids.txt", range(200 * slots))
    return _fails(rr.Job(mapper, rr.identity, max_attempts=1), path, slots), True


@program()
def rotated_log(slots: int) -> Answers:
    """The input is moved away while its only task runs."""
    options = observed(slots)
    record = options.pop("on_message")

    def rotate(message: str) -> None:
        record(message)
        if calls_so_far() >= 80 and os.path.exists("today.log"):
            os.rename("today.log", "yesterday.log")

    pairs = rr.Job(_parse).run(write_lines("today.log", range(200)), on_message=rotate, **options)
    return [number for _, number in pairs], list(range(200))


if __name__ == "__main__":
    main()
