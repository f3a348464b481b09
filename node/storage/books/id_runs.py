"""Implements the on-disk index of transfer IDs or payment IDs, as a log-structured merge of sorted runs.

Each checkpoint adds a run, and runs of similar size are merged eight at a time. Small runs are merged within one
checkpoint. Large runs are merged over many checkpoints, and only if their ID ranges overlap, because only then does a
look-up have to search all of them.

A new ID must be checked against every run, so each run can rule it out cheaply. Time-ordered IDs lie outside the run's
bounds, and a Bloom filter with sixteen bits for each ID rejects nearly all others. Random IDs therefore cost an
occasional merge instead of one disk page each (`python -m tests.storage.ids_cost 20`).

- `ids` maps run (8 bytes) and chunk (4) to a CRC-32, a count, the IDs as (low, high) words, and their references. Chunk
  0xFFFFFFFF is the filter. Chunk 0xFFFFFFFE holds the fences, which are the first IDs of all chunks.
- `runs` maps run (8) to its count, its first and last ID, and whether it is alive. The key b"version" holds the number
  of the last checkpoint that wrote. These values are checksummed.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt
from zlib_ng.zlib_ng import crc32

from node.ledger.history import BrokenHistoryError, Int64s
from node.ledger.layout import ID_HI, ID_LO
from node.storage.books.id_kernels import (
    FILTER_BLOCK_WORDS,
    candidates,
    count_up_to,
    fill_filter,
    is_sorted,
    merge_two,
    note_chunks,
    search_chunk,
)
from node.storage.disk.checksums import DamagedDataError, add_checksum, verified_value

CHUNK_IDS = 1_020  # fills almost six LMDB pages; a false positive of the filter reads one chunk
MERGE_RUNS = 8
MERGED_IDS_MAX = 4 << 20  # the most IDs in one merge; a checkpoint that has merged this many starts no other
GROWN_IDS_MAX = 64 << 20  # the most merged over many checkpoints; their filter is a value of 100 MB
GROWN_PER_ID = 4  # IDs merged incrementally for each new ID; more than the times that an ID is merged
FILTER_BITS_PER_ID = 16
_ROOM = 256  # spare candidate rows beyond one for each ID, which is almost always enough
_FEW = 32  # Sorting and splitting costs more than searching this many numbers for each of them.
_FILTER_CHUNK, _FENCES_CHUNK = 0xFFFF_FFFF, 0xFFFF_FFFE
_KEY = struct.Struct(">QI")
_RUN_KEY = struct.Struct(">Q")
_CHUNK = struct.Struct("<II")  # CRC-32 of the data after this header, and the count
_RUN = struct.Struct("<QqqqqBxxxxxxx")  # count; first low, high; last low, high; alive
_VERSION = b"version"
_VERSION_FORM = struct.Struct("<Q")

Words = npt.NDArray[np.uint64]
Part = tuple[Int64s, Int64s]  # sorted IDs and their references


@dataclass(frozen=True, slots=True)
class Run:
    number: int
    count: int
    bounds: Int64s  # (2, 2): first and last id as (low, high)
    fences: Int64s  # (chunks, 2): first id of each chunk
    filter: Words

    @property
    def size_class(self) -> int:
        """Return the run's size class. Runs in one class differ in size by less than a factor of eight."""
        return (max(self.count, 1).bit_length() - 1) // 3

    @property
    def first(self) -> int:
        return _as_number(self.bounds[0])

    @property
    def last(self) -> int:
        return _as_number(self.bounds[1])


@dataclass(slots=True)
class GrowingRun:
    """A run that is being written chunk by chunk. Look-ups do not use it until it is complete."""

    number: int
    count: int  # the number of IDs that it will have
    filter: Words
    sources: tuple[Run, ...] = ()
    fences: list[Int64s] = field(default_factory=list)
    last: Int64s = field(default_factory=lambda: np.zeros(2, dtype=np.int64))  # the last ID written
    written: int = 0


@dataclass(frozen=True, slots=True)
class Directory:
    version: int = 0
    runs: tuple[Run, ...] = ()
    dead: tuple[int, ...] = ()  # merged runs, kept until the next checkpoint for readers that still use them
    next_number: int = 1
    growing: GrowingRun | None = None  # an incremental merge; after a restart, its partial output is deleted
    edges: Int64s = field(init=False)  # (runs, 2, 2): the bounds of every run
    filters: Int64s = field(init=False)  # (runs, 2): each filter's memory address and number of blocks

    def __post_init__(self) -> None:
        edges = np.array([run.bounds for run in self.runs], dtype=np.int64).reshape(-1, 2, 2)
        object.__setattr__(self, "edges", edges)
        filters = [(run.filter.ctypes.data, len(run.filter) // FILTER_BLOCK_WORDS) for run in self.runs]
        object.__setattr__(self, "filters", np.array(filters, dtype=np.int64).reshape(-1, 2))

    @property
    def ids_total(self) -> int:
        return sum(run.count for run in self.runs)


Databases = dict[str, Any]  # must include "ids" and "runs"
Candidates = tuple[Run, Int64s]  # a run, and the offsets of the transfers whose IDs it may contain


def load(txn: Any, databases: Databases) -> Directory:
    """Load the directory of runs. Raise BrokenHistoryError if a run's record is inconsistent."""
    version, runs, dead, highest = 0, [], [], 0
    with txn.cursor(databases["runs"]) as cursor:
        for key, value in cursor.iternext():
            if bytes(key) == _VERSION:
                version = _VERSION_FORM.unpack(verified_value("runs", key, value))[0]
                continue
            number = _RUN_KEY.unpack(key)[0]
            highest = max(highest, number)
            body = verified_value("runs", key, value)
            count, *bounds, alive = _RUN.unpack(body)
            if _RUN.pack(count, *bounds, bool(alive)) != bytes(body):
                raise BrokenHistoryError(f"run {number} of the ID index has a malformed record")
            if not alive:
                dead.append(number)
                continue
            none, packed_fences = _checked(txn, databases, number, _FENCES_CHUNK)
            nor_here, packed_filter = _checked(txn, databases, number, _FILTER_CHUNK)
            if none or nor_here:  # the checksum does not cover the count
                raise DamagedDataError(f"run {number} of the ID index has an ID count in its filter or fences")
            fences = np.frombuffer(packed_fences, np.int64).reshape(-1, 2)
            filter_ = np.frombuffer(packed_filter, np.uint64)
            edges = np.array(bounds, dtype=np.int64).reshape(2, 2)
            runs.append(Run(number, count, edges, fences.copy(), filter_.copy()))
    return Directory(version, tuple(runs), tuple(dead), highest + 1)


def candidates_of(directory: Directory, words: Int64s, out: Int64s) -> list[Candidates]:
    """Return the runs that may contain the IDs that are not yet found, without reading the disk.

    Time-ordered new IDs match no run. Of other new IDs, a filter lets about one in 800 pass.
    """
    wanted, pairs = np.empty((len(words), 5), dtype=np.int64), np.empty((len(words) + _ROOM, 2), dtype=np.int64)
    found: list[Candidates] = []
    run = 0
    while run < len(directory.runs):
        many, run = candidates(directory.edges, directory.filters, words, out, wanted, pairs, run)
        for at, part in _grouped(pairs[:many, 0]):
            found.append((directory.runs[at], pairs[part, 1]))
    return found


def find(found: list[Candidates], txn: Any, databases: Databases, words: Int64s, out: Int64s) -> None:
    """Search the candidate runs on disk, and fill `out` with the reference of each ID that is found."""
    for run, where in found:
        chunks = np.empty(len(where), dtype=np.int64)
        note_chunks(run.fences, words, where, chunks)
        for chunk, wanted in _grouped(chunks):
            ids, refs = _read_chunk(txn, databases, run.number, chunk)
            search_chunk(ids, refs, words, where[wanted], out)


def _grouped(numbers: Int64s) -> Iterator[tuple[int, Int64s]]:
    """Yield each distinct number with the indexes at which it occurs. Usually there are few."""
    if len(numbers) <= _FEW:
        for number in sorted(set(numbers.tolist())):
            yield number, (numbers == number).nonzero()[0]
    else:
        order = np.argsort(numbers, kind="stable")
        for where in np.split(order, np.flatnonzero(np.diff(numbers[order])) + 1):
            yield int(numbers[where[0]]), where


def write(
    directory: Directory, txn: Any, databases: Databases, ids: Int64s, refs: Int64s, *, defers_merges: bool = False
) -> Directory:
    """Add a run, do the merges that are due, delete previously merged runs, and return the new directory.

    With `defers_merges`, a merge starts only when its size class has twice the usual number of runs. Set it
    during a long read, which would keep the merged runs' pages from being reused.
    """
    runs_min = 2 * MERGE_RUNS if defers_merges else MERGE_RUNS
    for number in directory.dead:
        _delete(txn, databases, number)
    runs, number, growing = list(directory.runs), directory.next_number, directory.growing
    dead: list[Run] = []
    if len(refs):
        runs.append(_write_run(txn, databases, number, len(refs), [_in_order(ids, refs)]))
        number += 1
        while sum(run.count for run in dead) < MERGED_IDS_MAX and (group := _ripe(runs, growing, runs_min)):
            merged = _merged([_chunks(txn, databases, run) for run in group])
            runs = [run for run in runs if run not in group]
            runs.append(_write_run(txn, databases, number, sum(run.count for run in group), merged))
            dead += group
            number += 1
        if growing is None and (group := _ripe_and_large(runs, runs_min)):
            growing = _begin_run(txn, databases, number, sum(run.count for run in group), tuple(group))
            number += 1
        if growing is not None and _grow(txn, databases, growing, GROWN_PER_ID * len(refs)):
            runs = [run for run in runs if run not in growing.sources]
            runs.append(_end_run(txn, databases, growing))
            dead += growing.sources
            growing = None
    for run in dead:
        _put_run(txn, databases, run.number, run.count, run.bounds, alive=False)
    version = directory.version + 1
    txn.put(_VERSION, add_checksum(_VERSION, _VERSION_FORM.pack(version)), db=databases["runs"])
    return Directory(version, tuple(runs), tuple(run.number for run in dead), number, growing)


def version_of(txn: Any, databases: Databases) -> int:
    value = txn.get(_VERSION, db=databases["runs"])
    return int(_VERSION_FORM.unpack(verified_value("runs", _VERSION, value))[0]) if value is not None else 0


def check_runs(txn: Any, databases: Databases) -> int:
    """Verify every run's checksums, order, bounds, fences and filter, and return the total number of IDs."""
    directory = load(txn, databases)
    for run in directory.runs:
        total, last = 0, np.zeros((0, 2), dtype=np.int64)
        filter_, fences = np.zeros_like(run.filter), []
        for ids, _ in _chunks(txn, databases, run):
            if not is_sorted(np.concatenate([last, ids])):
                raise BrokenHistoryError(f"run {run.number} of the ID index is not in order")
            fill_filter(filter_, ids)
            fences.append(ids[0])
            last = ids[-1:].copy()
            total += len(ids)
        if total != run.count:
            raise BrokenHistoryError(f"run {run.number} of the ID index has {total} IDs instead of {run.count}")
        again = Run(run.number, run.count, np.stack([fences[0], last[0]]), np.stack(fences), filter_)
        for name in ("bounds", "fences", "filter"):
            if not np.array_equal(getattr(run, name), getattr(again, name)):
                raise BrokenHistoryError(f"run {run.number} of the ID index does not match its own {name}")
    return directory.ids_total


def check_chunk(key: Any, value: Any) -> None:
    """Raise DamagedDataError if a stored chunk, filter or list of fences does not match its checksum or length."""
    number, chunk = _KEY.unpack(key)
    if len(value) < _CHUNK.size:
        raise DamagedDataError(f"chunk {chunk} of run {number} of the ID index is truncated")
    crc, count = _CHUNK.unpack_from(value)
    body = value[_CHUNK.size :]
    fits = count == 0 if chunk in (_FILTER_CHUNK, _FENCES_CHUNK) else len(body) == 24 * count
    if crc32(body) != crc or not fits:
        raise DamagedDataError(f"chunk {chunk} of run {number} of the ID index does not match its checksum")


def _ripe(runs: Sequence[Run], growing: GrowingRun | None, runs_min: int) -> list[Run]:
    """Return the eight oldest runs of a class with at least `runs_min`, if they fit in one merge, or an empty list."""
    taken = growing.sources if growing is not None else ()
    for of_class in _classes(run for run in runs if run not in taken):
        group = of_class[:MERGE_RUNS]
        if len(of_class) >= runs_min and sum(run.count for run in group) <= MERGED_IDS_MAX:
            return group
    return []


def _ripe_and_large(runs: Sequence[Run], runs_min: int) -> list[Run]:
    """Return eight runs of one size class whose ID ranges overlap, or an empty list.

    Time-ordered runs never overlap.
    """
    for of_class in _classes(runs):
        group = sorted(of_class, key=lambda run: run.first - run.last)[:MERGE_RUNS]
        if (
            len(of_class) >= runs_min
            and sum(run.count for run in group) <= GROWN_IDS_MAX
            and max(run.first for run in group) < min(run.last for run in group)
        ):
            return group
    return []


def _classes(runs: Iterable[Run]) -> Iterable[list[Run]]:
    classes: dict[int, list[Run]] = {}
    for run in runs:
        classes.setdefault(run.size_class, []).append(run)
    return classes.values()


def _in_order(ids: Int64s, refs: Int64s) -> tuple[Int64s, Int64s]:
    if is_sorted(ids):
        return ids, refs
    unsigned = ids.view(np.uint64)
    order = np.lexsort((unsigned[:, ID_LO], unsigned[:, ID_HI]))
    return ids[order], refs[order]


def _merged(runs: list[Iterator[Part]]) -> Iterator[Part]:
    """Merge sorted runs and yield the result in parts, keeping only one chunk of each run in memory."""
    heads = [(run, _next_of(run)) for run in runs]
    while at_hand := [(run, part) for run, part in heads if part is not None]:
        low, high = min((part[0][-1] for _, part in at_hand), key=_as_number).tolist()
        below: list[Part] = []
        heads = []
        for run, (ids, refs) in at_hand:
            # Every ID up to the smallest of the current chunks' last IDs has been read from every run.
            cut = count_up_to(ids, low, high)
            if cut:
                below.append((ids[:cut], refs[:cut]))
            heads.append((run, (ids[cut:], refs[cut:]) if cut < len(refs) else _next_of(run)))
        yield _merged_pairs(below)


def _next_of(run: Iterator[Part]) -> Part | None:
    """Return a copy of a run's next part, or None. The kernels are compiled for writable arrays."""
    part = next(run, None)
    return (part[0].copy(), part[1].copy()) if part is not None else None


def _as_number(words: Int64s) -> int:
    return int.from_bytes(words.tobytes(), "little")


def _merged_pairs(parts: list[Part]) -> Part:
    while len(parts) > 1:
        pairs = [merge_two(*left, *right) for left, right in zip(parts[::2], parts[1::2], strict=False)]
        parts = pairs + ([parts[-1]] if len(parts) % 2 else [])
    return parts[0]


def _write_run(txn: Any, databases: Databases, number: int, count: int, parts: Iterable[Part]) -> Run:
    """Write a complete run of `count` sorted IDs, which must be at least one, and return it."""
    growing = GrowingRun(number, count, _empty_filter(count))
    for part in _in_chunks(parts):
        _add_chunk(txn, databases, growing, part)
    return _end_run(txn, databases, growing)


def _begin_run(txn: Any, databases: Databases, number: int, count: int, sources: tuple[Run, ...]) -> GrowingRun:
    """Start an incremental merge. The run is stored as dead until complete, so that a restart deletes its chunks."""
    _put_run(txn, databases, number, 0, np.zeros((2, 2), dtype=np.int64), alive=False)
    return GrowingRun(number, count, _empty_filter(count), sources)


def _grow(txn: Any, databases: Databases, growing: GrowingRun, ids_max: int) -> bool:
    """Merge about `ids_max` more IDs into a growing run, and return whether it is complete."""
    parts = _merged([_rest(txn, databases, run, growing) for run in growing.sources])
    enough = growing.written + ids_max
    for part in _in_chunks(parts):
        _add_chunk(txn, databases, growing, part)
        if growing.written >= enough:
            return growing.written == growing.count
    return True


def _add_chunk(txn: Any, databases: Databases, growing: GrowingRun, part: Part) -> None:
    ids, refs = part
    _put_chunk(txn, databases, growing.number, len(growing.fences), len(refs), (ids.data, refs.data))
    fill_filter(growing.filter, ids)
    growing.fences.append(ids[0].copy())
    growing.last = ids[-1].copy()
    growing.written += len(refs)


def _end_run(txn: Any, databases: Databases, growing: GrowingRun) -> Run:
    if growing.written != growing.count:
        raise BrokenHistoryError(
            f"run {growing.number} of the ID index has {growing.written} IDs instead of {growing.count}"
        )
    fences = np.stack(growing.fences)
    run = Run(growing.number, growing.count, np.stack([fences[0], growing.last]), fences, growing.filter)
    _put_chunk(txn, databases, run.number, _FENCES_CHUNK, 0, (run.fences.data,))
    _put_chunk(txn, databases, run.number, _FILTER_CHUNK, 0, (run.filter.data,))
    _put_run(txn, databases, run.number, run.count, run.bounds, alive=True)
    return run


def _in_chunks(parts: Iterable[Part]) -> Iterator[Part]:
    """Regroup the parts into chunks of `CHUNK_IDS`, of which the last may be smaller."""
    rest: Part = np.zeros((0, 2), dtype=np.int64), np.zeros(0, dtype=np.int64)
    for part in parts:
        ids, refs = (np.concatenate(both) if len(rest[1]) else both[1] for both in zip(rest, part, strict=True))
        whole = len(refs) - len(refs) % CHUNK_IDS
        for at in range(0, whole, CHUNK_IDS):
            yield ids[at : at + CHUNK_IDS], refs[at : at + CHUNK_IDS]
        rest = ids[whole:], refs[whole:]
    if len(rest[1]):
        yield rest


def _empty_filter(count: int) -> Words:
    blocks = count * FILTER_BITS_PER_ID // (FILTER_BLOCK_WORDS * 64) + 1
    return np.zeros(blocks * FILTER_BLOCK_WORDS, dtype=np.uint64)


def _put_run(txn: Any, databases: Databases, number: int, count: int, bounds: Int64s, *, alive: bool) -> None:
    key = _RUN_KEY.pack(number)
    txn.put(key, add_checksum(key, _RUN.pack(count, *bounds.reshape(-1).tolist(), alive)), db=databases["runs"])


def _put_chunk(txn: Any, databases: Databases, number: int, chunk: int, count: int, parts: tuple[Any, ...]) -> None:
    crc = 0
    for part in parts:
        crc = crc32(part, crc)
    txn.put(_KEY.pack(number, chunk), b"".join((_CHUNK.pack(crc, count), *parts)), db=databases["ids"])


def _delete(txn: Any, databases: Databases, number: int) -> None:
    with txn.cursor(databases["ids"]) as cursor:
        found = cursor.set_range(_KEY.pack(number, 0))
        while found and cursor.key() and _KEY.unpack(cursor.key())[0] == number:
            found = cursor.delete()
    txn.delete(_RUN_KEY.pack(number), db=databases["runs"])


def _chunks(txn: Any, databases: Databases, run: Run, first: int = 0) -> Iterator[Part]:
    """Yield a run's chunks, starting at chunk `first`."""
    for chunk in range(first, len(run.fences)):
        yield _read_chunk(txn, databases, run.number, chunk)


def _rest(txn: Any, databases: Databases, run: Run, growing: GrowingRun) -> Iterator[Part]:
    """Yield the IDs of a source run that the growing run does not contain yet."""
    low, high = growing.last.tolist()
    had = count_up_to(run.fences, low, high) if growing.written else 0
    if had:
        ids, refs = _read_chunk(txn, databases, run.number, had - 1)
        cut = count_up_to(ids.copy(), low, high)
        if cut < len(refs):
            yield ids[cut:], refs[cut:]
    yield from _chunks(txn, databases, run, had)


def _read_chunk(txn: Any, databases: Databases, number: int, chunk: int) -> tuple[Int64s, Int64s]:
    count, body = _checked(txn, databases, number, chunk)
    if len(body) != 24 * count:  # the checksum does not cover the count
        raise DamagedDataError(f"chunk {chunk} of run {number} of the ID index has the wrong length")
    return np.frombuffer(body, np.int64, 2 * count).reshape(count, 2), np.frombuffer(body, np.int64, count, 16 * count)


def _checked(txn: Any, databases: Databases, number: int, chunk: int) -> tuple[int, Any]:
    value = txn.get(_KEY.pack(number, chunk), db=databases["ids"])
    if value is None or len(value) < _CHUNK.size:
        raise DamagedDataError(f"chunk {chunk} of run {number} of the ID index is missing")
    crc, count = _CHUNK.unpack_from(value)
    body = memoryview(value)[_CHUNK.size :]
    if crc32(body) != crc:
        raise DamagedDataError(f"chunk {chunk} of run {number} of the ID index does not match its checksum")
    return count, body
