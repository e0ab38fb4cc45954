"""Lines are sorted and laid into partitions as Hadoop does."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mapreduce.errors import UsageError
from mapreduce.extensions.streaming.key_fields import KeyPart, SortKey, hash_of, parse_key_parts, partition_of
from mapreduce.extensions.streaming.sort_keys import KeyValue, decoded, encoded, key_of

LINE = st.lists(st.sampled_from([b"\0", b"\1", b"\2", b"\t", b"a", b"b", b"\xff"]), max_size=6).map(b"".join)


@pytest.mark.slow
@given(LINE, LINE)
def test_encoded_lines_sort_by_key_then_by_value(one: bytes, other: bytes) -> None:
    in_hadoop = sorted([one, other], key=lambda line: line.partition(b"\t")[0])
    if one.partition(b"\t")[0] != other.partition(b"\t")[0]:
        assert [decoded(line) for line in sorted(map(encoded, (one, other)))] == in_hadoop


@given(LINE)
def test_an_encoded_line_is_decoded_to_itself_and_keeps_its_key(line: bytes) -> None:
    assert decoded(encoded(line)) == line
    assert key_of(encoded(line)) == line.partition(b"\t")[0]


def test_a_key_of_several_fields_ends_at_its_last_separator() -> None:
    cut = KeyValue(b".", 2)
    assert cut.cut(b"a.b.c.d") == (b"a.b", b"c.d")
    assert cut.cut(b"a.b") == (b"a.b", None)
    assert decoded(cut.encoded(b"a.b.c.d"), b"|") == b"a.b|c.d"


def sorted_by(options: str, *keys: str) -> list[str]:
    sort_key = SortKey(parse_key_parts(options), b".")
    return sorted(keys, key=lambda key: sort_key.of(key.encode()))


def test_keys_sort_by_a_numeric_field_backwards_and_stay_in_order_where_it_is_equal() -> None:
    keys = ("11.12.1.2", "11.14.2.3", "11.11.4.1", "11.12.1.1", "11.14.2.2")
    assert sorted_by("-k2,2nr", *keys) == ["11.14.2.3", "11.14.2.2", "11.12.1.2", "11.12.1.1", "11.11.4.1"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("-k1,1 -k2,2n", ["a.9", "a.10", "b.1", "b.2"]),
        ("-k1,1r -k2,2nr", ["b.2", "b.1", "a.10", "a.9"]),
        ("-k2n -k1r", ["b.1", "b.2", "a.9", "a.10"]),
        ("-r", ["b.2", "b.1", "a.9", "a.10"]),
        ("", ["a.10", "a.9", "b.1", "b.2"]),
    ],
)
def test_several_fields_sort_as_unix_sort_has_it(options: str, expected: list[str]) -> None:
    keys = ("a.10", "b.2", "a.9", "b.1")
    assert (sorted_by(options, *keys) if options else sorted(keys)) == expected


def test_numbers_sort_by_size_whatever_stands_behind_them() -> None:
    keys = ["-12", "-3x", "-0.5", "x", "0.25", "0.3", "7", "007.5", "10", "123456789012345678901"]
    key = parse_key_parts("-n")[0]
    sort_key = SortKey((key,), b"\t")
    shuffled = keys[::-2] + keys[::-1][1::2]
    assert sorted(shuffled, key=lambda text: sort_key.of(text.encode())) == keys


def test_characters_within_fields_can_be_chosen() -> None:
    assert KeyPart(begin=2, begin_at=2, end=2, end_at=3).of(b"ab.cdef.g", b".") == b"de"
    assert KeyPart(begin=4).of(b"a.b", b".") is None


def test_what_is_no_part_of_a_key_is_an_error_that_shows_how_to_write_one() -> None:
    with pytest.raises(UsageError, match="-k1,2 -k3,3nr"):
        parse_key_parts("-kx")


def test_partitions_are_those_of_hadoop() -> None:
    # By the formulas of Java: "ab".hashCode() is 3105, and bytes have a sign.
    assert hash_of(b"ab", 0) == 3105
    assert hash_of(b"\xe9", 0) == (-23) & 0x7FFFFFFF
    keys = [b"11.12.1.2", b"11.12.9.9", b"11.14.2.3"]
    first, second, _ = (partition_of(key, 12, parse_key_parts("-k1,2"), b".") for key in keys)
    assert first == second
