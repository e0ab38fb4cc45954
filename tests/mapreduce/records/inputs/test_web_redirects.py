"""What a web server must not get from us, or put on our terminal."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.error import HTTPError

import pytest

from mapreduce.records.inputs import web
from mapreduce.records.inputs.input_errors import _http_failure

PRIVATE = {"Authorization": "Bearer made-up", "cookie": "id=made-up", "X-Api-Key": "made-up"}


class Handler(BaseHTTPRequestHandler):
    """Redirects /to/HOST/PATH to http://HOST/PATH, and otherwise answers with the request's headers."""

    def do_GET(self) -> None:
        if self.path == "/rude":
            self.send_response(400, "\x1b[2J")
        elif self.path.startswith("/to/"):
            self.send_response(302)
            self.send_header("Location", f"http://{self.path.removeprefix('/to/')}")
        else:
            self.send_response(200)
        self.end_headers()
        self.wfile.write(str(self.headers).encode())

    def log_message(self, *_: Any) -> None:
        pass


@pytest.fixture
def hosts(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[str]]:
    monkeypatch.setattr(web, "_settings", lambda: (PRIVATE | {"Accept": "text/csv"}, False))
    servers = [HTTPServer(("127.0.0.1", 0), Handler) for _ in range(2)]
    for server in servers:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    yield [f"127.0.0.1:{server.server_port}" for server in servers]
    for server in servers:
        server.shutdown()
        server.server_close()


def _headers_at_end(*hops: str) -> str:
    with web._request(f"http://{'/to/'.join(hops)}/file", {}) as response:
        return str(response.read().decode())


def test_tokens_and_cookies_follow_redirects_on_their_own_host(hosts: list[str]) -> None:
    assert _headers_at_end(hosts[0], hosts[0], hosts[0]).count("made-up") == len(PRIVATE)


def test_tokens_and_cookies_follow_no_redirect_to_another_host(hosts: list[str]) -> None:
    own, other = hosts
    for hops in ([other], [other, other], [own.replace("127.0.0.1", "localhost")]):
        headers = _headers_at_end(own, *hops)
        assert "made-up" not in headers
        assert "text/csv" in headers


def test_the_control_characters_of_a_status_line_are_escaped(hosts: list[str]) -> None:
    with pytest.raises(HTTPError) as refusal:
        web._request(f"http://{hosts[0]}/rude", {})
    assert str(_http_failure("a.csv", refusal.value)).endswith("HTTP 400 \\x1b[2J")
