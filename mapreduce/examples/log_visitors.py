"""Distinct visitors by URL, from access logs in the common or the combined format.

ringreduce run log_visitors /var/log/apache2/ -o visitors

A visitor is a client address.  Counts of distinct things cannot be added up, so the combiner may only
drop repetitions; the reducer counts.
"""

import re
from collections.abc import Iterable, Iterator

from ringreduce import Job, Text, task

from mapreduce.examples.log_hits import LINE, url_of

HOST = re.compile(r"[^:]+:\d+")
ADDRESS = re.compile(r"\d+\.\d+\.\d+\.\d+|[\da-fA-F]*:[\da-fA-F:.]+")


def client_of(first: str, second: str) -> str:
    """Return the client, given a line's first two words; the first may be a virtual host."""
    if first.endswith(","):  # X-Forwarded-For: the client, then its proxies
        return first[:-1]
    second = second.removesuffix(",")
    if second != "-" and (HOST.fullmatch(first) or ADDRESS.fullmatch(second)):
        return second
    return first


def mapper(line: str) -> Iterator[tuple[str, str]]:
    match = LINE.match(line)
    if match is None:
        task.counters["lines left out"] += 1
        task.report_skipped("not in the common or combined log format")
        return
    yield url_of(match["request"]), client_of(match["first"], match["second"])


def combiner(url: str, clients: Iterable[str]) -> Iterator[tuple[str, str]]:
    for client in sorted(set(clients)):  # sorted: the order of a set differs from run to run
        yield url, client


def reducer(url: str, clients: Iterable[str]) -> Iterator[tuple[str, int]]:
    yield url, len(set(clients))


job = Job(
    mapper=mapper,
    combiner=combiner,
    reducer=reducer,
    reader=Text(errors="surrogateescape"),
    name="log_visitors",
)

if __name__ == "__main__":
    job.main()
