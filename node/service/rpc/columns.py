"""Serialises nested protobuf messages from one column of values for each field."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np

from node.service.rpc.packing import packed_items

Columns = Mapping[str, Any]
"""By field name: an array of integers, a list of strings or of bytes, or the `Columns` of a nested message."""


def serialised(descriptor: Any, count: int, columns: Columns, *, depth: int = 0) -> list[bytes]:
    """Return `count` messages of this type. `depth` is that of `packed_items`."""
    numbers, texts = {}, {}
    for name, column in columns.items():
        field = descriptor.fields_by_name[name]
        if isinstance(column, dict):
            texts[field.number] = serialised(field.message_type, count, column)
        elif isinstance(column, list):
            if any(column):
                texts[field.number] = [*map(str.encode, column)] if isinstance(column[0], str) else column
        else:
            numbers[field.number] = column
    table = np.empty((count, len(numbers)), np.int64)
    for at, column in enumerate(numbers.values()):
        table[:, at] = column
    return packed_items(np.array([*numbers], np.int64), table, np.array([*texts], np.int64), [*texts.values()], depth)
