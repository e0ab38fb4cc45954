"""The shipped examples on files of the forms that people really have; what they leave out is counted.

Mappers and parsers are called by hand: how a job runs them, `test_examples` shows.
"""

from __future__ import annotations

import itertools
from io import BytesIO
from pathlib import Path
from unittest.mock import MagicMock

import pytest

from mapreduce import task
from mapreduce.examples import crawl_summary, degrees, join, log_hits, log_visitors

STAMP = "[10/Oct/2020:13:55:35 +0000]"


@pytest.fixture(autouse=True)
def _no_counters() -> None:
    task.counters.clear()


@pytest.mark.parametrize(
    ("before", "client"),
    [
        ("203.0.113.5 - -", "203.0.113.5"),
        ("2001:db8::1 - -", "2001:db8::1"),
        ("host.example.com - J. [Doe]", "host.example.com"),
        ("www.example.com:80 203.0.113.5 - -", "203.0.113.5"),
        ("www.example.com:443 2001:db8::1 - -", "2001:db8::1"),
        ("www.example.com:80 host.example.net - -", "host.example.net"),
        ("www.example.com 203.0.113.5 - -", "203.0.113.5"),
        ("203.0.113.5, 10.0.0.1 - -", "203.0.113.5"),
        ("www.example.com 203.0.113.5, 10.0.0.1 - -", "203.0.113.5"),
        ("203.0.113.5:4711 - -", "203.0.113.5:4711"),
    ],
)
def test_the_client_is_found_behind_the_name_of_a_virtual_host(before: str, client: str) -> None:
    assert list(log_visitors.mapper(f'{before} {STAMP} "GET /a HTTP/1.1" 200 5')) == [("/a", client)]


@pytest.mark.parametrize(
    ("request_line", "url"),
    [
        ("GET /a HTTP/1.1", "/a"),
        ("GET /a HTTP/1.0 ", "/a"),
        ("GET /a", "/a"),
        ("GET /a b.html HTTP/1.0", "/a b.html"),
        ("GET  /a  HTTP/1.0", "/a"),
        ("GET /a b", "/a b"),
        ("-", "-"),
        ("", ""),
        ("\\x16\\x03\\x01", "\\x16\\x03\\x01"),
        ("hello there", "hello there"),
    ],
)
def test_the_url_of_a_request_does_not_depend_on_its_protocol_and_blanks(request_line: str, url: str) -> None:
    assert log_hits.url_of(request_line) == url


@pytest.mark.slow
def test_a_byte_that_is_no_utf_8_ends_no_job_over_logs(tmp_path: Path) -> None:
    (tmp_path / "a.log").write_bytes(b'h - - [t] "GET /caf\xe9 HTTP/1.0" 200 5\n')
    with log_hits.job.run([str(tmp_path / "a.log")], output=tmp_path / "out"):
        assert (tmp_path / "out" / "part-00000").read_bytes() == b"/caf\xe9\t[1, 5]\n"


@pytest.mark.parametrize(
    ("line", "edge"),
    [
        ("1 2", ("1", "2")),
        ("1\t2\t0.5", ("1", "2")),
        ("1 2 1 1082040961", ("1", "2")),
        ('"New York","Boston",3', ("New York", "Boston")),
        ("New York\tBoston", ("New York", "Boston")),
        ("1 2\t5", ("1", "2")),
        ("a b {'weight': 1, 'kind': 2}", ("a", "b")),
        ("a;b;0,5", ("a", "b")),
        ('"Doe, J.","Roe, R."', ("Doe, J.", "Roe, R.")),
        ("Doe, J.\tRoe, R.", ("Doe, J.", "Roe, R.")),
        ("1; 2", ("1", "2")),
        ("  1 \t 2\r", ("1", "2")),
        ("# a comment", None),
        ("% sym unweighted", None),
        ("", None),
    ],
)
def test_an_edge_is_the_first_two_columns_of_a_line(line: str, edge: tuple[str, str] | None) -> None:
    assert degrees.edge_of(line) == edge
    assert not task.counters


@pytest.mark.parametrize(
    "line",
    [
        "source,target",
        "Source Target Weight",
        "SOURCE_PAGE\tTARGET_PAGE",
        "numeric_id_1,numeric_id_2",
        "alone",
        "1,",
        "A title\t",
    ],
)
def test_headers_and_lines_that_are_no_edge_are_counted(line: str) -> None:
    assert degrees.edge_of(line) is None
    assert task.counters == {"lines left out": 1}


@pytest.mark.slow
def test_orders_are_known_by_their_columns_and_no_column_is_lost(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("Customer_ID, name,date\n1,Ann,2001\n1,Ann,2002\n")
    (tmp_path / "2020.csv").write_text("order_id,customer_id,date\n10,1,2020\n11,7,2020\n")
    with join.job.run([str(tmp_path / "2020.csv"), str(tmp_path / "a.csv")]) as result:
        [(order, row)] = list(result)
    assert (order, row["date"], row["customer_date"]) == ("10", "2020", "2002")
    assert result.counters == {"customers given twice": 1, "orders of unknown customers": 1}


def page(head: bytes, uri: str = "http://a.org/") -> tuple[dict[str, str], bytes]:
    return {"warc-type": "response", "warc-target-uri": uri}, b"HTTP/1.1 200 OK\r\n" + head + b"\r\nbody"


@pytest.mark.parametrize(
    "head",
    [
        b"Set-Cookie: a=b\r\n" * 300 + b"Content-Type: text/html\r\n",
        b"X: " + b"x" * 100_000 + b"\r\ncontent-type: Text/HTML; charset=x\r\n",
        b"a line without a colon\r\nContent-Type: text/html\r\n",
        b"Content-Type:\r\n text/html\r\n",
    ],
)
def test_headers_of_any_server_tell_the_media_type(head: bytes) -> None:
    (host, summary), _ = crawl_summary.mapper(page(head))
    assert host == ("host", "a.org")
    assert summary == {"pages": 1, "bytes": 4, "media_types": {"text/html": 1}}


def test_an_address_that_is_none_is_counted() -> None:
    (host, _), _ = crawl_summary.mapper(page(b"", "http://[oops/"))
    assert host == ("host", "")
    assert task.counters == {"pages with an invalid URL": 1}


def test_fields_of_a_record_may_be_many_and_utf_8() -> None:
    fields = b"WARC-Concurrent-To: <urn:x>\r\n" * 200 + "WARC-Target-URI: http://müller.de/\r\n\r\n".encode()
    assert crawl_summary.fields_of(BytesIO(fields))["warc-target-uri"] == "http://müller.de/"


@pytest.mark.slow
def test_the_fast_path_for_plain_edges_changes_no_result(monkeypatch: pytest.MonkeyPatch) -> None:
    names = ("1", "n7", "", "#", "é", '"a"', "a b", "Source", "src", "to", "Target", "dst", "DST")
    lines = list(map("".join, itertools.product(names, " \t,;", names, ("", "\t", "\n", " 3"))))
    monkeypatch.setattr(degrees, "task", MagicMock())
    assert list(map(degrees.edge_of, lines)) == list(map(degrees.edge_in_any_format, lines))
