"""Inputs and calls read an HTTP client's error alike."""

import pytest

from mapreduce.records.inputs.retries import answer_to, is_transient
from mapreduce.tasks.calls.statuses import answer_in
from tests.mapreduce.tasks.calls.test_statuses import NOON, aws, caused, error_with

USED_UP = {"RateLimit": '"api";r=0;t=280'}
PASSING = {
    "S3's timeout": (aws(400, "RequestTimeout"), 408, None),
    "AWS throttles": (aws(400, "ThrottlingException"), 429, None),
    "behind s3fs": (caused(OSError(), aws(503, "Busy", {"retry-after": "7"})), 503, 7),
    "overloaded": (error_with(status_code=529, headers={"retry-after-ms": "500"}), 529, 0.5),
    "a used-up limit": (error_with(status=429, headers=USED_UP), 429, 280),
    "gcsfs": (type("HttpError", (Exception,), {"code": 503})(), 503, None),
    "gcsfs's proxy": (type("ProxyError", (Exception,), {})(), 502, None),
}


@pytest.mark.parametrize("shape", PASSING)
def test_what_may_pass_for_an_input_may_pass_for_a_call(shape):
    error, status, asked_s = PASSING[shape]
    assert is_transient(error)
    assert answer_to(error)[1:] == answer_in(error, NOON) == (status, asked_s)


def test_the_last_answer_within_a_limit_can_be_lasting():
    assert answer_in(error_with(status=404, headers=USED_UP), NOON).is_lasting


def test_a_database_s_code_is_no_status():
    assert not answer_in(error_with(code=404), NOON).status
