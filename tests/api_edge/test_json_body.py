"""Bodies within their limits, and never a float."""

from __future__ import annotations

from decimal import Decimal

import pytest

from api_edge.fields import read_json
from api_edge.limits import JSON_DEPTH_MAX, JSON_VALUES_MAX
from api_edge.refusals import RefusedError


def nested(depth: int) -> bytes:
    return b'{"a":' * depth + b'"[{"' + b"}" * depth


def values(count: int) -> bytes:
    return b"[" + b",".join([b"0"] * (count - 1)) + b"]"


def test_a_number_keeps_every_digit() -> None:
    assert read_json(b"[90071992547409.93, 1.0E7, 5]") == [Decimal("90071992547409.93"), Decimal("1.0E7"), 5]


def test_what_is_at_the_limits_is_read() -> None:
    assert read_json(nested(JSON_DEPTH_MAX))
    assert len(read_json(values(JSON_VALUES_MAX))) == JSON_VALUES_MAX - 1
    assert read_json(b'\xef\xbb\xbf"\\ud83d\\ude00"') == "\N{GRINNING FACE}"


@pytest.mark.parametrize(
    ("body", "sentence"),
    [
        (b"", "body: is required"),
        (b'{"a": }', "body: must be JSON .line 1, column 7"),
        (b'{"a": NaN}', "body: must be JSON, which has no NaN"),
        (b'"\xff"', "body: must be text in UTF-8"),
        (b'{"\\ud83d": 1}', "body: must be text in UTF-8"),
        (b'{"amount": 1, "b": 2, "amount": 900}', "amount: must be given only once"),
        (b"9" * 5_000, "body: must not contain a number"),
        (b"1e" + b"9" * 30, "body: must not contain a number"),
        (nested(JSON_DEPTH_MAX + 1), f"body: must be nested at most {JSON_DEPTH_MAX}"),
        (b"[" * 60_000, f"body: must be nested at most {JSON_DEPTH_MAX}"),
        (values(JSON_VALUES_MAX + 1), f"body: must have at most {JSON_VALUES_MAX} values"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_bad_body_is_refused_with_its_rule(body: bytes, sentence: str) -> None:
    with pytest.raises(RefusedError, match=f"^{sentence}"):
        read_json(body)
