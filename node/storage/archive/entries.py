"""Writes and reads the archive's Parquet file of entries, which has one row for each stored batch, byte for byte.

It has few columns and small row groups, because an account's history refers to single entries all over the archive.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
from blake3 import blake3

from node.storage.archive import arrays, encryption
from node.storage.archive.catalog import Segment
from node.storage.archive.files import unusable
from node.storage.batch_codec import chain_hash_of, with_chain_hash, without_chain_hash

_CONTENT = ["chain_hash", "batch"]
_SCHEMA = pa.schema([("position", pa.int64()), *((name, pa.binary()) for name in _CONTENT)])
_DIGEST_BYTES = 16


class EntriesWriter:
    def __init__(self, first: int, previous_chain_hash: bytes, key: bytes) -> None:
        self._position, self._key = first, key
        self._sink = pa.BufferOutputStream()
        about = {"kibubu_archive": "1", "previous_chain_hash": previous_chain_hash.hex()}
        self._writer = pq.ParquetWriter(
            self._sink, _SCHEMA.with_metadata(about), compression="zstd", use_dictionary=False, write_statistics=False
        )
        self.group_firsts: list[int] = []
        self.group_digests: list[bytes] = []

    def add_group(self, values: Sequence[bytes]) -> None:
        first = self._position
        hidden = [encryption.crypt(value, position, self._key) for position, value in enumerate(values, first)]
        columns = {
            "position": arrays.numbers(np.arange(first, first + len(values))),
            "chain_hash": arrays.binaries([chain_hash_of(value) for value in values]),
            "batch": arrays.binaries([without_chain_hash(value) for value in hidden]),
        }
        self._writer.write_table(arrays.table(columns))
        self.group_firsts.append(first)
        self.group_digests.append(_digest([columns[name] for name in _CONTENT]))
        self._position += len(values)

    def content(self) -> bytes:
        self._writer.close()
        return bytes(self._sink.getvalue())


class RowGroup:
    """One row group of archived entries, verified against its digest. Loading a bad one raises ArchiveError."""

    def __init__(self, folder: Path, segment: Segment, number: int) -> None:
        path = folder / segment.files[0].name
        try:
            with pa.OSFile(str(path)) as file:
                rows = pq.ParquetFile(file, pre_buffer=False).read_row_group(number, _CONTENT, use_threads=False)
            self._hashes, self._batches = (rows[name].chunk(0) for name in _CONTENT)
            digest = _digest([self._hashes, self._batches])
        except (OSError, ValueError, LookupError, TypeError, pa.ArrowException) as error:
            raise unusable(path, error) from error
        if digest != segment.group_digests[number]:
            raise unusable(path)
        self._first, self._key = segment.group_firsts[number], segment.commands_key
        self.positions = range(self._first, self._first + len(self._batches))

    def batch(self, position: int) -> bytes:
        row = position - self._first
        value = with_chain_hash(self._batches[row].as_py(), self._hashes[row].as_py())
        return encryption.crypt(value, position, self._key)


def _digest(columns: Sequence[Any]) -> bytes:
    digest = blake3()
    for column in columns:
        _, offsets, data = column.buffers()
        ends = np.frombuffer(offsets, "<i4", len(column) + 1)
        digest.update(ends.tobytes())
        digest.update(memoryview(data).cast("B")[: ends[-1]])
    return digest.digest(_DIGEST_BYTES)
