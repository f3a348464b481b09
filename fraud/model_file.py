"""Reads the trees from CatBoost's model file, so that scoring does not need the CatBoost library.

The file is "CBM1", a length and a FlatBuffer. Its schema is `model.fbs` in CatBoost's sources. Every offset and index
is checked here, because the kernels that evaluate the trees check none.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.trees import Trees, TreesError, trees_from

FEATURES_MAX = 1_024
_MAGIC = b"CBM1"
_MODEL_TREES = 1  # the field of the root table
_BORDERS, _NAN_TREATMENT = 3, 5  # the fields of a numeric feature
_NAN_IS_ABOVE = 2


class _Field(IntEnum):
    SPLITS, DEPTHS = 1, 2
    CATEGORIES, NUMBERS = 4, 5
    LEAVES, WEIGHTS, ASYMMETRIC_NODES = 8, 9, 10
    TEXTS, SCALE, BIAS, BIASES, EMBEDDINGS = 12, 14, 15, 16, 18


class _Table:
    """The FlatBuffers table that the offset at `pointer` refers to. Reading past the end raises struct.error."""

    def __init__(self, content: bytes, pointer: int) -> None:
        self._content = content
        self._start = self._follow(pointer)
        self._layout = self._start - self._read("i", self._start)

    def _read(self, code: str, position: int) -> Any:
        if position < 0:
            raise struct.error("a position is negative")
        return struct.unpack_from(f"<{code}", self._content, position)[0]

    def _follow(self, pointer: int) -> int:
        return int(pointer + self._read("I", pointer))

    def _position(self, field: int) -> int | None:
        slot = 4 + 2 * field
        offset = self._read("H", self._layout + slot) if slot < self._read("H", self._layout) else 0
        return self._start + offset if offset else None

    def number(self, field: int, code: str, default: float) -> float:
        position = self._position(field)
        return default if position is None else float(self._read(code, position))

    def array(self, field: int, code: str = "I") -> npt.NDArray[Any]:
        position = self._position(field)
        if position is None:
            return np.zeros(0, code)
        start = self._follow(position)
        count = self._read("I", start)
        if start + 4 + count * struct.calcsize(code) > len(self._content):
            raise struct.error("an array is cut short")
        return np.frombuffer(self._content, f"<{code}", count, start + 4)

    def table(self, field: int) -> _Table:
        return _Table(self._content, self._position(field) or -1)

    def tables(self, field: int) -> list[_Table]:
        first = self._follow(self._position(field) or -1) + 4
        return [_Table(self._content, first + 4 * number) for number in range(len(self.array(field)))]


def read_trees(content: bytes) -> Trees:
    """Return the trees of a model file. Raises TreesError if it is damaged or holds another kind of model."""
    if not content.startswith(_MAGIC):
        raise TreesError("is not a model in CatBoost's binary format")
    try:
        return _trees_in(_Table(content, len(_MAGIC) + 4).table(_MODEL_TREES), len(content))
    except struct.error as error:
        raise TreesError("is damaged or cut short") from error


def _trees_in(model: _Table, size_bytes: int) -> Trees:
    depths = model.array(_Field.DEPTHS, "i")
    if not len(depths) or len(model.array(_Field.ASYMMETRIC_NODES)):
        raise TreesError("the model has no symmetric trees")
    if any(len(model.array(field)) for field in (_Field.CATEGORIES, _Field.TEXTS, _Field.EMBEDDINGS)):
        raise TreesError("the model has features that are not numbers")
    if not 0 < (count := len(model.array(_Field.NUMBERS))) <= FEATURES_MAX:
        raise TreesError(f"has {count} features, must have 1 to {FEATURES_MAX}")
    features = model.tables(_Field.NUMBERS)
    borders = [feature.array(_BORDERS, "f") for feature in features]
    # A split is stored as an index into the borders of all features.
    splits, counts = model.array(_Field.SPLITS), [len(of_one) for of_one in borders]
    if sum(counts) > size_bytes or (splits >= sum(counts)).any():
        raise TreesError("is damaged: a split has no border")
    biases = model.array(_Field.BIASES, "d")
    return trees_from(
        depths=depths.astype(np.int64),
        split_features=np.repeat(np.arange(count), counts)[splits],
        borders=np.concatenate(borders)[splits],
        nan_is_above=np.array([feature.number(_NAN_TREATMENT, "b", 0) == _NAN_IS_ABOVE for feature in features]),
        leaves=model.array(_Field.LEAVES, "d").copy(),
        weights=model.array(_Field.WEIGHTS, "d"),
        scale=model.number(_Field.SCALE, "d", 1.0),
        bias=float(biases[0]) if len(biases) else model.number(_Field.BIAS, "d", 0.0),
    )
