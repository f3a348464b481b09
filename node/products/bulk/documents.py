"""Stores a batch as records of the type `bulk`: its rows in parts, a header, and one decision.

The records are written in this order:
- `ID/rows/N` holds one part's rows as JSON, in at most BODY_BYTES_MAX bytes.
- `ID` is the header, with the payer, currency, row count, total and digest. Its author is the maker, and the batch
  exists once it is written.
- `ID/decision` holds approve or reject, with the digest. Its author is the checker, and it is written only once.

None of these is ever changed or deleted. A batch that corrects others has version 2. Its rows have a fourth value, on
which release 0.1.0 fails instead of paying them under other IDs. Other batches are written without a version.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Sequence
from json.encoder import encode_basestring_ascii as _quoted
from typing import NamedTuple

from kibubu.bulk.v1 import bulk_pb2
from kibubu.raft.v1 import raft_pb2

from kibubu_client.phones import normalised
from node.ledger.documents import BODY_BYTES_MAX
from node.service.approvals.maker_checker import write_once
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType

BATCH = RecordType("bulk", TEXT_KEY, BYTES)
WITH_CORRECTIONS = 2
_PART_BYTES = BODY_BYTES_MAX - 2_048  # leaves space for one more row


class StoredRow(NamedTuple):
    payee: str
    amount_minor: int
    reference: str
    corrects: str = ""


def part_key(batch_id: str, number: int) -> str:
    return f"{batch_id}/rows/{number}"


def lines_of(rows: Iterable[bulk_pb2.Row], currency: str) -> list[bytes]:
    """Encode each row exactly as `json.dumps` would, in a third of the time."""
    return [
        f"[{_quoted(normalised(row.payee, currency))}, {row.amount_minor}, {_quoted(row.reference)}"
        f"{f', {_quoted(row.corrects)}' if row.corrects else ''}]".encode()
        for row in rows
    ]


def parts_of(lines: Iterable[bytes]) -> list[bytes]:
    parts: list[list[bytes]] = [[]]
    size = 0
    for line in lines:
        if size + len(line) + 1 > _PART_BYTES:
            parts.append([])
            size = 0
        parts[-1].append(line)
        size += len(line) + 1
    return [b"\n".join(part) for part in parts]


def rows_in(parts: Iterable[bytes]) -> list[StoredRow]:
    return [StoredRow(*values) for part in parts for values in json.loads(b"[%b]" % part.replace(b"\n", b","))]


def header_of(request: bulk_pb2.SubmitBatchRequest, parts: Sequence[bytes], rows: Sequence[StoredRow]) -> bytes:
    """Return a batch's header. Its digest covers [payer, currency, rows] as JSON, however the rows were split."""
    payer, currency = (json.dumps(text).encode() for text in (request.payer, request.currency))
    content = b"[%b, %b, [%b]]" % (payer, currency, b", ".join(part.replace(b"\n", b", ") for part in parts))
    header = {
        "payer": request.payer, "currency": request.currency, "rows": len(rows), "parts": len(parts),
        "total_minor": sum(row.amount_minor for row in rows), "digest": hashlib.sha256(content).hexdigest(),
    }  # fmt: skip
    corrected = sorted({row.corrects.partition("/")[0] for row in rows if row.corrects})
    return json.dumps(header | ({"version": WITH_CORRECTIONS, "corrects": corrected} if corrected else {})).encode()


def part_commands(batch_id: str, parts: Sequence[bytes], first: int, maker: str) -> list[raft_pb2.Command]:
    return [put(part_key(batch_id, number), body, maker) for number, body in enumerate(parts, first)]


def decision_command(batch_id: str, digest: str, checker: str, *, approve: bool) -> raft_pb2.Command:
    body = json.dumps({"decision": "approve" if approve else "reject", "digest": digest}).encode()
    return put(f"{batch_id}/decision", body, checker)


def put(key: str, body: bytes, author: str) -> raft_pb2.Command:
    return write_once(BATCH, key, body, author, BATCH.name)
