"""The benchmark's questions on columns: `ringreduce run tools/benchmarks/columns/jobs.py:NAME`.

The functions import pyarrow themselves, so the command that submits the job starts without it.
"""

from __future__ import annotations

from typing import Any

from mapreduce import Csv, FixedLength, Job, Table, TotalOrder, batch, identity, steps, task

RECORD_BYTES = 100
LOG_FIELDS = ("client", "ident", "user", "time", "zone", "request", "status", "size", "referrer", "agent")


@batch("arrow")
def words(lines: Table) -> Any:
    import pyarrow as pa
    import pyarrow.compute as pc

    trimmed = pc.utf8_trim_whitespace(pa.table(lines)["line"])
    filled = trimmed.filter(pc.binary_length(trimmed).cast(pa.bool_()))
    return pa.table({"word": pc.list_flatten(pc.utf8_split_whitespace(filled))})


wordcount = steps.count("word", mapper=words)


@batch("bytes")
def words_and_document(data: bytes) -> Any:
    import pyarrow as pa
    import pyarrow.compute as pc

    found = pc.utf8_split_whitespace(pa.array([data], pa.string())).flatten().unique()
    found = found.filter(pc.not_equal(found, ""))
    return pa.table({"word": found, "document": pa.repeat(task.input_path, len(found))})


@batch("arrow")
def documents_of_words(table: Table) -> Any:
    import numpy as np
    import pyarrow as pa
    import pyarrow.compute as pc

    # Rows arrive sorted by word, and a word's documents in the order of the inputs.
    word, document = (column.combine_chunks() for column in pa.table(table).columns)
    is_first = np.append(True, pc.not_equal(word[1:], word[:-1]))
    is_new = is_first | np.append(True, pc.not_equal(document[1:], document[:-1]))
    offsets = np.flatnonzero(np.append(is_first[is_new], True))
    documents = pa.ListArray.from_arrays(offsets, document.filter(is_new))
    return pa.table({"word": word.filter(is_first), "documents": documents})


inverted_index = Job(words_and_document, documents_of_words, key="word")

sort = Job(reducer=identity, key="record", partitioner=TotalOrder(), reader=FixedLength(RECORD_BYTES))


def log_reader(*columns: str) -> Csv:
    return Csv(delimiter=" ", header=LOG_FIELDS, multiline=False, columns=columns)


@batch("arrow")
def with_url(requests: Table) -> Any:
    import pyarrow as pa
    import pyarrow.compute as pc

    table = pa.table(requests)
    return table.append_column("url", pc.list_element(pc.split_pattern(table["request"], " "), 1))


@batch("arrow")
def url_and_size(requests: Table) -> Any:
    import pyarrow as pa
    import pyarrow.compute as pc

    table = with_url(requests)
    size = pc.replace_substring(table["size"], "-", "0")
    return pa.table({"url": table["url"], "size": size.cast(pa.int64())})


log_hits = steps.aggregate(
    {"hits": "count", "bytes": ("sum", "size")},
    "url",
    mapper=url_and_size,
    reader=log_reader("request", "size"),
)
log_visitors = steps.count("url", distinct="client", mapper=with_url, reader=log_reader("client", "request"))

join = steps.join(
    "orders.csv",
    "customers.csv",
    on="customer",
    select=["order", "name", "city", "amount", "item"],
    reader=Csv(header=("order", "customer", "amount", "item"), multiline=False),
    right_reader=Csv(header=("customer", "name", "city"), multiline=False),
)
