"""A random chain of ready-made steps, and the SQL that means the same."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from mapreduce import Job, Step, batch, steps
from tools.checks.chains.tables import DIGITS, FLOAT, INT, KEY, KINDS, MONEY, UNIQUE, WORDS, Kind, write_table

# DuckDB may round a mean differently, so it is never a key or a term of a sum.
MEAN = Kind(None, "double", (), ())
# CSV has the most rules.
_FORMS = (*KINDS, "csv", "csv")
_ADDABLE = (INT, FLOAT, MONEY, DIGITS)


def same_row(row: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Pass a row on."""
    yield row


@batch("arrow")
def same_table(table: Any) -> Any:
    """Pass a table on."""
    return table


@dataclass(frozen=True)
class Rows:
    """The output of a step, or an input table.

    Attributes:
        step: its name; "" for a table.
        columns: those whose values the chain defines.
        sql: gives these columns.
        has_more: there are other columns, whose values depend on how `top` has broken ties.
        has_unique: no two rows have the same value in the column UNIQUE.
    """

    step: str
    columns: dict[str, Kind]
    sql: str
    has_more: bool = False
    has_unique: bool = False


@dataclass
class Chain:
    """The steps of one seed, whose tables are written into a directory.

    Attributes:
        calls: for each step, its name, the steps that it reads, and what makes its job.
        options: of the run.
        result: the output of the last step.
    """

    random: Random
    directory: Path
    calls: list[tuple[str, tuple[str, ...], partial[Job]]] = field(default_factory=list)

    def __post_init__(self) -> None:
        random = self.random
        self.options: dict[str, Any] = {
            "partitions": random.choice((1, 2, 3, 5)),
            "split_bytes": random.choice((600, 1 << 20, 1 << 20)),
        }
        rows = self._joined_tables() if random.random() < 0.45 else self._first_step()
        for _ in range(random.choice((0, 1, 1, 2, 3))):
            rows = random.choices((self._any_step, self._diamond, self._joined_file), (8, 1, 1))[0](rows)
        self.result = rows

    def job(self, *, plain: bool) -> Job:
        """Return the chain as a job."""
        graph: dict[str, Step] = {}
        for name, after, call in self.calls:
            job = call(plain=plain, name=name)
            if after and "right_reader" in call.keywords:
                graph = dict(Job(steps=graph).then(job).steps)
            else:
                graph[name] = steps.as_step(job, after)
        return Job(steps=graph)

    def __str__(self) -> str:
        lines = [
            f"{name} after {after}: {call.func.__name__} {call.args} {call.keywords}"
            for name, after, call in self.calls
        ]
        return "\n".join([*lines, str(self.options), self.result.sql])

    def _add(self, inputs: Iterable[Rows], function: Callable[..., Job], *given: Any, **options: Any) -> str:
        name = f"s{len(self.calls)}"
        after = tuple(rows.step for rows in inputs if rows.step)
        self.calls.append((name, after, partial(function, *given, **options)))
        return name

    def _first_step(self) -> Rows:
        form = self.random.choice(_FORMS)
        options: dict[str, Any] = {}
        if self.random.random() < 0.25:
            options["mapper"] = same_row if form == "json" else self.random.choice((same_row, same_table))
        key = self.random.choice(KINDS[form])
        table = write_table(self.random, self.directory / "a", form, key, is_mapped=bool(options))
        return self._any_step(
            Rows("", table.columns, table.sql, has_unique=True), reader=table.reader, **options
        )

    def _joined_tables(self) -> Rows:
        forms = self.random.choices(_FORMS, k=2)
        key = self.random.choice([kind for kind in KINDS[forms[0]] if kind in KINDS[forms[1]]])
        tables = [
            write_table(self.random, self.directory / name, form, key, is_mapped=False)
            for name, form in zip("ab", forms, strict=True)
        ]
        left, right = (Rows("", table.columns, table.sql) for table in tables)
        return self._join(left, right, [KEY], reader=tables[0].reader, right_reader=tables[1].reader)

    def _joined_file(self, rows: Rows) -> Rows:
        """Join a step with one more table."""
        forms = [form for form, kinds in KINDS.items() if rows.columns.get(KEY) in kinds]
        if not forms or rows.has_more or (self.directory / "c").exists():
            return self._any_step(rows)
        key = rows.columns[KEY]
        table = write_table(
            self.random, self.directory / "c", self.random.choice(forms), key, is_mapped=False
        )
        return self._join(rows, Rows("", table.columns, table.sql), [KEY], right_reader=table.reader)

    def _diamond(self, rows: Rows) -> Rows:
        """Join two summaries of the same rows."""
        by = self._some(rows, 1, 2)
        if not by:
            return self._any_step(rows)
        return self._join(self._aggregate(rows, by, spare=by), self._aggregate(rows, by, spare=by), by)

    def _any_step(self, rows: Rows, **options: Any) -> Rows:
        by = self._some(rows, 0, 2)
        step = self.random.choice((self._aggregate, self._aggregate, self._top, self._distinct, self._count))
        return step(rows, by, **options)

    def _some(self, rows: Rows, least: int, most: int) -> list[str]:
        names = [name for name, kind in rows.columns.items() if kind is not MEAN]
        some = self.random.sample(names, min(len(names), self.random.randint(least, most)))
        prefers_key = some and KEY in names and KEY not in some and self.random.random() < 0.3
        return [KEY, *some[1:]] if prefers_key else some

    def _comparable(self, rows: Rows, options: dict[str, Any]) -> list[str]:
        """Return the columns for `min`, `max` and `top`. A first step needs a declaration to take text."""
        is_direct = not rows.step and "mapper" not in options
        names = [name for name, kind in rows.columns.items() if not (is_direct and kind is WORDS)]
        return names + [name for name in names if rows.columns[name] is DIGITS] * 5

    def _aggregate(self, rows: Rows, by: list[str], spare: Iterable[str] = (), **options: Any) -> Rows:
        choices = [("count", name) for name in rows.columns]
        choices += [(how, name) for name in self._comparable(rows, options) for how in ("min", "max")]
        choices += [
            (how, n) for n, kind in rows.columns.items() if kind in _ADDABLE for how in ("sum", "mean")
        ]
        spare = {*spare, *_undeclared_keys(rows, by)}
        choices = [(how, name) for how, name in choices if how == "count" or name not in spare]
        prefix = f"r{len(self.calls)}_"
        results = {f"{prefix}{n}": self.random.choice(choices) for n in range(self.random.randint(1, 3))}
        name = self._add([rows], steps.aggregate, {**results, f"{prefix}rows": "count"}, by, **options)
        rows = _with_numbers(rows, [column for how, column in results.values() if how != "count"])
        columns = {one: rows.columns[one] for one in by} | {f"{prefix}rows": INT}
        fields = [*by, f"count(*) as {prefix}rows"]
        for result, (how, column) in results.items():
            columns[result] = {"count": INT, "mean": MEAN}.get(how, rows.columns[column])
            fields.append(f"{how}({column}) as {result}")
        return Rows(name, columns, f"select {', '.join(fields)} from ({rows.sql}) {_group_by(by)}")

    def _count(self, rows: Rows, by: list[str], **options: Any) -> Rows:
        column = next((name for name in self._some(rows, 1, 3) if name not in by), None)
        if column is None or "count" in by:
            return self._aggregate(rows, by, **options)
        name = self._add([rows], steps.count, by, distinct=column, **options)
        fields = ", ".join([*by, f"count(distinct {column}) as count"])
        columns = {one: rows.columns[one] for one in by} | {"count": INT}
        return Rows(name, columns, f"select {fields} from ({rows.sql}) {_group_by(by)}")

    def _distinct(self, rows: Rows, by: list[str], **options: Any) -> Rows:
        if not by and (rows.has_more or MEAN in rows.columns.values()):
            return self._aggregate(rows, by, **options)
        name = self._add([rows], steps.distinct, by, **options)
        columns = {one: rows.columns[one] for one in by or rows.columns}
        return Rows(name, columns, f"select distinct {', '.join(columns)} from ({rows.sql})")

    def _top(self, rows: Rows, by: list[str], **options: Any) -> Rows:
        has_no_ties = rows.has_unique and self.random.random() < 0.5
        column = UNIQUE if has_no_ties else self.random.choice(self._comparable(rows, options))
        if column in _undeclared_keys(rows, by):
            return self._aggregate(rows, by, **options)
        n, smallest = self.random.choice((1, 2, 9)), self.random.random() < 0.5
        name = self._add([rows], steps.top, n, column, by, smallest=smallest, **options)
        rows = _with_numbers(rows, [column])
        columns = rows.columns if has_no_ties else {one: rows.columns[one] for one in [*by, column]}
        groups = f"partition by {', '.join(by)}" if by else ""
        place = f"row_number() over ({groups} order by {column} {'asc' if smallest else 'desc'})"
        sql = (
            f"select {', '.join(columns)} from ({rows.sql}) where {column} is not null qualify {place} <= {n}"
        )
        return Rows(name, columns, sql, has_more=rows.has_more or not has_no_ties, has_unique=has_no_ties)

    def _join(self, left: Rows, right: Rows, on: list[str], **options: Any) -> Rows:
        how = self.random.choice(("inner", "left", "right", "outer"))
        tables = left.step or "a", right.step or ("c" if left.step else "b")
        name = self._add([left, right], steps.join, *tables, on, how=how, **options)
        columns = dict(left.columns)
        fields = [f"coalesce(l.{one}, r.{one}) as {one}" if one in on else f"l.{one}" for one in columns]
        for one in (one for one in right.columns if one not in on):
            free = one
            while free in columns:
                free += "_right"
            columns[free] = right.columns[one]
            fields.append(f"r.{one} as {free}")
        blank = " and l.{0} <> ''"
        equal = [("l.{0} = r.{0}" + blank * (columns[one] in (DIGITS, WORDS))).format(one) for one in on]
        joined = f"({left.sql}) l {'full' if how == 'outer' else how} join ({right.sql}) r"
        return Rows(name, columns, f"select {', '.join(fields)} from {joined} on {' and '.join(equal)}")


def _undeclared_keys(rows: Rows, by: list[str]) -> list[str]:
    """Return the keys that a step refuses to take as numbers."""
    return [name for name in by if rows.columns[name] is DIGITS]


def _with_numbers(rows: Rows, numeric: list[str]) -> Rows:
    """Apply the rule for undeclared CSV fields in the columns that a step takes as numbers."""
    columns, fields = dict(rows.columns), []
    for name, kind in rows.columns.items():
        if name in numeric and kind is DIGITS:
            columns[name] = FLOAT
            fields.append(f"nullif({name}, '')::double as {name}")
        else:
            fields.append(f"nullif({name}, '') as {name}" if name in numeric and kind is WORDS else name)
    return replace(rows, columns=columns, sql=f"select {', '.join(fields)} from ({rows.sql})")


def _group_by(names: list[str]) -> str:
    return f"group by {', '.join(names)}" if names else ""
