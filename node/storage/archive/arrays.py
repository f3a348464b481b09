"""Builds Arrow arrays directly from buffers, because `pyarrow.array` would import pandas into a running node."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
import numpy.typing as npt
import pyarrow as pa


def numbers(values: npt.NDArray[Any], kind: Any = None) -> Any:
    kind = pa.from_numpy_dtype(values.dtype) if kind is None else kind
    return pa.Array.from_buffers(kind, len(values), [None, pa.py_buffer(values.tobytes())])


def truths(values: npt.NDArray[np.bool_]) -> Any:
    return pa.Array.from_buffers(pa.bool_(), len(values), [None, pa.py_buffer(np.packbits(values, bitorder="little"))])


def binaries(values: Sequence[bytes]) -> Any:
    offsets = np.cumsum([0, *map(len, values)], dtype=np.int32)
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(b"".join(values))]
    return pa.Array.from_buffers(pa.binary(), len(values), buffers)


def texts(values: Sequence[str]) -> Any:
    return binaries([value.encode() for value in values]).view(pa.string())


def table(columns: dict[str, Any]) -> Any:
    return pa.Table.from_arrays(list(columns.values()), list(columns))
