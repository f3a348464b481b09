"""Serialises many protobuf messages of one type from arrays, in compiled code.

Building each message in Python would cost more than deciding its payment. This module only writes; the protobuf library
parses the result before it leaves the node.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Any

import numpy as np

from node.ledger.compiled import merged, njit
from node.ledger.history import Int64s

_FIELD_BYTES_MAX = 5 + 10  # a tag and a number, or a tag and a length
_LENGTH_BYTES = 3  # Varints may be padded, so this space is reserved before the length is known.
_TEXT = 2  # wire type


def packed_items(
    number_fields: Int64s, numbers: Int64s, text_fields: Int64s, texts: Sequence[Sequence[bytes]], depth: int = 2
) -> list[bytes]:
    """Serialise each row of `numbers` as one item of `{ repeated Item items = 1; }`, with `Item { Row row = 1; }`.

    The concatenated items form that message. `texts` has one column per string field. Zeros and empty strings are
    omitted. With `depth` 1 the rows themselves are the items, and with 0 each row is a message of its own.
    """
    in_order = list(chain.from_iterable(zip(*texts, strict=True)))
    letters = np.frombuffer(b"".join(in_order), np.uint8)
    lengths = np.fromiter(map(len, in_order), np.int64, len(numbers) * len(text_fields))
    out = np.empty(
        len(letters) + len(numbers) * (len(number_fields) + len(text_fields) + 1) * _FIELD_BYTES_MAX, np.uint8
    )
    ends = np.zeros(len(numbers) + 1, np.int64)
    _pack(number_fields, numbers, text_fields, letters, lengths, out, ends)
    whole = out[: ends[-1]].tobytes()
    starts = ends[:-1] + (2 - depth) * (1 + _LENGTH_BYTES)
    return [whole[start:end] for start, end in zip(starts.tolist(), ends[1:].tolist(), strict=True)]


@merged
def _varint(out: Any, at: int, number: int) -> int:
    rest = np.uint64(number)
    while rest >= np.uint64(0x80):
        out[at] = rest & np.uint64(0x7F) | np.uint64(0x80)
        at, rest = at + 1, rest >> np.uint64(7)
    out[at] = rest
    return at + 1


@merged
def _first_field(out: Any, at: int, end: int) -> None:
    length = end - at - 1 - _LENGTH_BYTES
    out[at], out[at + 1] = 1 << 3 | _TEXT, length & 0x7F | 0x80
    out[at + 2], out[at + 3] = length >> 7 & 0x7F | 0x80, length >> 14


@njit
def _pack(number_fields: Any, numbers: Any, text_fields: Any, letters: Any, lengths: Any, out: Any, ends: Any) -> None:
    letter = 0
    for i in range(len(numbers)):
        at = ends[i] + 2 * (1 + _LENGTH_BYTES)
        for k in range(len(number_fields)):
            if numbers[i, k]:
                at = _varint(out, _varint(out, at, number_fields[k] << 3), numbers[i, k])
        for k in range(len(text_fields)):
            length = lengths[i * len(text_fields) + k]
            if length:
                at = _varint(out, _varint(out, at, text_fields[k] << 3 | _TEXT), length)
            for _ in range(length):
                out[at] = letters[letter]
                at, letter = at + 1, letter + 1
        _first_field(out, ends[i], at)
        _first_field(out, ends[i] + 1 + _LENGTH_BYTES, at)
        ends[i + 1] = at
