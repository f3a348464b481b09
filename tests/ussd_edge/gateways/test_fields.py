"""What a gateway may send: each limit, and one more."""

from __future__ import annotations

import json
from collections.abc import Callable, Sized

import pytest

from ussd_edge.gateways.fields import form_fields, input_of, json_fields, query_fields, session_of, split_path
from ussd_edge.gateways.interface import BadRequestError
from ussd_edge.limits import FIELDS_MAX, QUERY_BYTES_MAX, SESSION_ID_CHARACTERS_MAX, TEXT_CHARACTERS_MAX


@pytest.mark.parametrize(
    ("most", "read"),
    [
        (FIELDS_MAX, lambda size: form_fields(b"&".join(b"a%d=1" % n for n in range(size)))),
        (FIELDS_MAX, lambda size: json_fields(json.dumps(dict.fromkeys(range(size), "1")).encode())),
        (QUERY_BYTES_MAX, lambda size: "a=" + query_fields(b"a=".ljust(size, b"1"))["a"]),
        (SESSION_ID_CHARACTERS_MAX, lambda size: session_of({"id": "s" * size}, "id")),
    ],
    ids=["form", "json", "query", "session id"],
)
def test_the_most_is_read_whole_and_one_more_is_refused(most: int, read: Callable[[int], Sized]) -> None:
    assert len(read(most)) == most
    with pytest.raises(BadRequestError):
        read(most + 1)


def test_too_long_a_text_becomes_one_input_that_is_too_long() -> None:
    longest = "1*".ljust(TEXT_CHARACTERS_MAX, "2")
    assert split_path(longest) == ("1", longest[2:])
    assert input_of({"text": longest}, "text") == (longest,)
    for more in ("3", "34"):
        assert split_path(longest + more) == input_of({"text": longest + more}, "text") == (longest + "3",)
