"""Pages, bytes and media types of a web crawl, by host and by status.

ringreduce run crawl_summary crawl.warc.gz -o summary

Reads WARC files (ISO 28500 and its drafts), plain or compressed.  A page is one HTTP response; its size is
that of the body as sent, without headers.  Crawls contain whatever servers send, so headers are parsed
leniently, and unusable responses are counted.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from io import BytesIO
from typing import Any, BinaryIO
from urllib.parse import urlsplit

from ringreduce import Job, reader, task

Fields = dict[str, str]
Record = tuple[Fields, bytes]
Key = tuple[str, str | int]
Summary = dict[str, Any]


def fields_of(file: BinaryIO | BytesIO) -> Fields:
    """Read header lines up to the empty one, as {lower-case name: value}."""
    fields: Fields = {}
    name = ""
    while (line := file.readline()).strip():
        text = line.decode("utf-8", "replace")
        if text[0] in " \t" and name:  # a continuation line
            fields[name] += " " + text.strip()
            continue
        name, colon, value = text.partition(":")
        name = name.strip().lower() if colon and name.strip().lower() not in fields else ""
        if name:
            fields[name] = value.strip()
    return fields


@reader
def warc(file: BinaryIO) -> Iterator[Record]:
    """Yield the header and the content of each record."""
    while version := file.readline():
        if not version.strip():
            continue  # two empty lines separate records
        if not version.startswith(b"WARC/"):
            raise ValueError(f"expected a WARC record, found {version[:40]!r}")
        header = fields_of(file)
        length = header.get("content-length", "")
        if not length.isdecimal():
            raise ValueError(f"a WARC record has the length {length!r}")
        content = file.read(int(length))
        if len(content) < int(length):
            raise ValueError(f"the file ends {int(length) - len(content)} bytes before its last record does")
        yield header, content


def mapper(record: Record) -> Iterator[tuple[Key, Summary]]:
    header, content = record
    # Skip requests, crawler metadata and DNS responses.
    content_type = header.get("content-type", "application/http")
    if header.get("warc-type") != "response" or not content_type.lower().startswith("application/http"):
        return
    response = BytesIO(content)
    status_line = response.readline().split()
    if len(status_line) < 2 or not status_line[1].isdigit():
        task.counters["responses without a status"] += 1
        task.report_skipped("the response has no status line")
        return
    media_type = fields_of(response).get("content-type", "").partition(";")[0].strip().lower() or "none"
    page = {"pages": 1, "bytes": len(response.read()), "media_types": {media_type: 1}}
    try:
        # Some crawlers write the address in angle brackets.
        host = urlsplit(header.get("warc-target-uri", "").strip("<>")).hostname or ""
    except ValueError:
        task.counters["pages with an invalid URL"] += 1
        host = ""
    yield ("host", host), page
    yield ("status", int(status_line[1])), page


def reducer(key: Key, summaries: Iterable[Summary]) -> Iterator[tuple[Key, Summary]]:
    pages = size_bytes = 0
    media_types: Counter[str] = Counter()
    for summary in summaries:
        pages += summary["pages"]
        size_bytes += summary["bytes"]
        media_types.update(summary["media_types"])
    yield key, {"pages": pages, "bytes": size_bytes, "media_types": dict(sorted(media_types.items()))}


job = Job(mapper=mapper, combiner=reducer, reducer=reducer, reader=warc, name="crawl_summary")

if __name__ == "__main__":
    job.main()
