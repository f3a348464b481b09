"""Serialises nested protobuf messages from one column of values for each field."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from node.service.rpc.packing import packed_items

Columns = Mapping[str, Any]
"""By field name: an array of integers, a list of strings or of bytes, or the `Columns` of a nested message.

A repeated field has a tuple of lists of bytes, one list for each place in the field.
"""


def serialised(descriptor: Any, count: int, columns: Columns, *, depth: int = 0) -> list[bytes]:
    """Return `count` messages of this type. `depth` is that of `packed_items`."""
    numbers, texts = {}, []
    for name, column in columns.items():
        field = descriptor.fields_by_name[name]
        if isinstance(column, dict):
            texts.append((field.number, serialised(field.message_type, count, column)))
        elif isinstance(column, tuple):
            texts += [(field.number, one) for one in column]
        elif isinstance(column, list):
            if any(column):
                texts.append((field.number, [*map(str.encode, column)] if isinstance(column[0], str) else column))
        else:
            numbers[field.number] = column
    table = np.empty((count, len(numbers)), np.int64)
    for at, column in enumerate(numbers.values()):
        table[:, at] = column
    text_fields = np.array([number for number, _ in texts], np.int64)
    return packed_items(np.array([*numbers], np.int64), table, text_fields, [one for _, one in texts], depth)
