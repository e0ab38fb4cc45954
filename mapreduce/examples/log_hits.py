r"""Hits and bytes by URL, from access logs in the common or the combined format.

ringreduce run log_hits /var/log/apache2/ -o hits

A line may begin with a virtual host.  Lines in other formats are skipped and counted.  A request may contain
`\"`, which is how servers log a quote.  Bytes that are not UTF-8 are written out unchanged.
"""

import re
from collections.abc import Iterable, Iterator

from ringreduce import Job, Text, task

LINE = re.compile(
    r'(?P<first>\S+) (?P<second>\S+) .*?\] "(?P<request>(?:[^"\\]|\\.)*)" \d{3} (?P<bytes>\d+|-)'
)
REQUEST = re.compile(r"[A-Z]+ +(?P<url>\S.*?)(?: +HTTP/[\d.]+)? *")


def url_of(request: str) -> str:
    """Return the URL in `GET /index.html HTTP/1.1`; return a malformed request unchanged."""
    parts = request.split(" ")
    if len(parts) == 3 and parts[2].startswith("HTTP/"):
        return parts[1]
    # HTTP/0.9 has no protocol field, and some clients put spaces in URLs or after the request.
    match = REQUEST.fullmatch(request)
    return match["url"] if match else request


def mapper(line: str) -> Iterator[tuple[str, tuple[int, int]]]:
    match = LINE.match(line)
    if match is None:
        task.counters["lines left out"] += 1
        task.report_skipped("not in the common or combined log format")
        return
    size = match["bytes"]
    yield url_of(match["request"]), (1, 0 if size == "-" else int(size))


def reducer(url: str, sums: Iterable[tuple[int, int]]) -> Iterator[tuple[str, tuple[int, int]]]:
    hits = size_bytes = 0
    for more_hits, more_bytes in sums:
        hits += more_hits
        size_bytes += more_bytes
    yield url, (hits, size_bytes)


job = Job(
    mapper=mapper, combiner=reducer, reducer=reducer, reader=Text(errors="surrogateescape"), name="log_hits"
)

if __name__ == "__main__":
    job.main()
