"""Services on loopback that label rows, and report their troubles in the forms of the real ones."""

from __future__ import annotations

import json
import re
import threading
import time
from collections import Counter
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from math import inf
from typing import Any, NamedTuple

from tools.checks.services.clients import HOST

CALL_S = 0.05


class Refusal(NamedTuple):
    """An error of a service. gRPC has only its code."""

    status: int
    code: str
    message: str
    detail: str = ""


# "row" concerns one request, "ban" one machine, and all others the whole service or the account.
REFUSALS = {
    "openai": {
        "row": Refusal(400, "invalid_request_error", "The input is too long", "context_length_exceeded"),
        "outage": Refusal(500, "server_error", "The server had an error"),
        "limit": Refusal(429, "requests", "Rate limit reached", "rate_limit_exceeded"),
        "credit": Refusal(429, "insufficient_quota", "You exceeded your current quota", "insufficient_quota"),
        "key": Refusal(401, "invalid_request_error", "Incorrect API key provided", "invalid_api_key"),
        "model": Refusal(404, "invalid_request_error", "The model does not exist", "model_not_found"),
        "ban": Refusal(403, "request_forbidden", "Not supported", "unsupported_country_region_territory"),
    },
    "anthropic": {
        "row": Refusal(400, "invalid_request_error", "prompt is too long"),
        "outage": Refusal(500, "api_error", "Internal server error"),
        "limit": Refusal(529, "overloaded_error", "Overloaded"),
        "credit": Refusal(400, "invalid_request_error", "Your credit balance is too low"),
        "key": Refusal(401, "authentication_error", "invalid x-api-key"),
        "model": Refusal(404, "not_found_error", "model: a-model"),
        "ban": Refusal(403, "forbidden", "Request not allowed"),
    },
    "gemini": {
        "row": Refusal(400, "INVALID_ARGUMENT", "The input token count exceeds the maximum"),
        "outage": Refusal(503, "UNAVAILABLE", "The service is currently unavailable"),
        "limit": Refusal(429, "RESOURCE_EXHAUSTED", "You exceeded your current quota"),
        "credit": Refusal(429, "RESOURCE_EXHAUSTED", "Your prepayment credits are depleted"),
        "key": Refusal(400, "INVALID_ARGUMENT", "API key expired", "API_KEY_INVALID"),
        "model": Refusal(404, "NOT_FOUND", "models/a-model is not found for API version v1beta"),
        "ban": Refusal(400, "FAILED_PRECONDITION", "User location is not supported"),
    },
    "aws": {
        "row": Refusal(400, "ValidationException", "Input is too long for requested model"),
        "outage": Refusal(503, "ServiceUnavailableException", "Unable to process your request"),
        "limit": Refusal(400, "ThrottlingException", "Rate exceeded"),
        "credit": Refusal(403, "ExpiredTokenException", "The security token is expired"),  # AWS has no credit
        "key": Refusal(403, "UnrecognizedClientException", "The security token is invalid"),
        "model": Refusal(404, "ResourceNotFoundException", "This model has reached the end of its life"),
        "ban": Refusal(403, "AccessDeniedException", "Not authorized from this address"),
    },
    "grpc": {
        "row": Refusal(0, "INVALID_ARGUMENT", "The text is too long"),
        "outage": Refusal(0, "UNAVAILABLE", "No healthy upstream"),
        "limit": Refusal(0, "RESOURCE_EXHAUSTED", "Too many requests"),
        "credit": Refusal(0, "UNAUTHENTICATED", "The token has expired"),  # nor has gRPC
        "key": Refusal(0, "UNAUTHENTICATED", "The key is unknown"),
        "model": Refusal(0, "UNIMPLEMENTED", "No such method"),
        "ban": Refusal(0, "PERMISSION_DENIED", "Not from this address"),
    },
}


def label_of(row: int) -> str:
    """Return what a service that works answers."""
    return f"label {row}"


class Service:
    """The state of one mock. Threads share it.

    Attributes:
        paid: It counts the successful calls of each row.
        refused: It counts the refusals of each kind.
        began_at: The trouble has refused its first call at this time.
    """

    def __init__(self, client: str, bad_rows: Collection[int]) -> None:
        self.client = client
        self.paid: Counter[int] = Counter()
        self.refused: Counter[str] = Counter()
        self._bad_rows = bad_rows
        self._lock = threading.Lock()
        self._first_machine: str | None = None
        self.plan("")

    def plan(self, trouble: str, *, after_calls: int = 0, for_s: float = inf) -> None:
        """Have a trouble begin after so many more successes; "" ends it. A ban hits the first machine."""
        self._trouble, self._from_call, self._for_s = trouble, self.paid.total() + after_calls, for_s
        self.began_at = inf

    def answer(self, request: bytes) -> str | Refusal:
        """Return the label of the row that a request names, or refuse."""
        found = re.search(r"row (\d+) from <(.*?)>", request.decode())
        assert found is not None
        row = int(found[1])
        with self._lock:
            if kind := self._trouble_of(found[2]) or ("row" if row in self._bad_rows else ""):
                self.refused[kind] += 1
                return REFUSALS[self.client][kind]
            self.paid[row] += 1
        time.sleep(CALL_S)
        return label_of(row)

    def _trouble_of(self, machine: str) -> str:
        if self._trouble == "ban":
            self._first_machine = self._first_machine or machine
            return "ban" if machine == self._first_machine else ""
        if self.paid.total() < self._from_call:
            return ""
        self.began_at = min(self.began_at, time.monotonic())
        return self._trouble if time.monotonic() < self.began_at + self._for_s else ""


def _success(client: str, label: str) -> object:
    return {
        "openai": {"choices": [{"index": 0, "message": {"role": "assistant", "content": label}}]},
        "anthropic": {"type": "message", "role": "assistant", "content": [{"type": "text", "text": label}]},
        "gemini": {"candidates": [{"content": {"role": "model", "parts": [{"text": label}]}}]},
        "aws": label,
    }[client]


def _failure(client: str, refusal: Refusal) -> object:
    status, code, message, detail = refusal
    details = [{"@type": "type.googleapis.com/google.rpc.ErrorInfo", "reason": detail}] if detail else []
    return {
        "openai": {"error": {"type": code, "code": detail or None, "message": message, "param": None}},
        "anthropic": {"type": "error", "error": {"type": code, "message": message}},
        "gemini": {"error": {"code": status, "status": code, "message": message, "details": details}},
        "aws": {"message": message},
    }[client]


@contextmanager
def _over_http(service: Service) -> Iterator[int]:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            answer = service.answer(self.rfile.read(int(self.headers["Content-Length"])))
            if isinstance(answer, Refusal):
                body = _failure(service.client, answer)
                self.send_response(answer.status)
                if service.client == "aws":
                    self.send_header("x-amzn-ErrorType", answer.code)
            else:
                body = _success(service.client, answer)
                self.send_response(200)
            content = json.dumps(body).encode()
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(content)))
            with suppress(ConnectionError):  # the job has ended
                self.end_headers()
                self.wfile.write(content)

        def log_message(self, *_arguments: Any) -> None:
            pass

    class Server(ThreadingHTTPServer):
        request_queue_size = 128

    with Server((HOST, 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def _over_grpc(service: Service) -> Iterator[int]:
    import grpc

    def label(request: bytes, context: Any) -> bytes:
        answer = service.answer(request)
        if isinstance(answer, Refusal):
            context.abort(grpc.StatusCode[answer.code], answer.message)
        return str(answer).encode()

    methods = {"Label": grpc.unary_unary_rpc_method_handler(label)}
    with ThreadPoolExecutor(16) as threads:
        server = grpc.server(threads, [grpc.method_handlers_generic_handler("Labels", methods)])
        port = server.add_insecure_port(f"{HOST}:0")
        server.start()
        try:
            yield port
        finally:
            server.stop(None).wait()


@contextmanager
def serving(service: Service) -> Iterator[int]:
    """Serve within the block, and yield the port."""
    with (_over_grpc if service.client == "grpc" else _over_http)(service) as port:
        yield port
