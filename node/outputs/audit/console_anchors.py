"""Stores the anchors of the console's audit log, as the versions of one record."""

from __future__ import annotations

import hashlib
import re

from kibubu.raft.v1 import raft_pb2
from kibubu.staff.v1 import staff_pb2 as pb

from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_reader import DOCUMENTS_PAGE_MAX, LedgerReader

ANCHOR = RecordType("console_audit_anchor", TEXT_KEY, BYTES)  # the entry's number, big-endian, and then its hash
_KEY, _NUMBER_BYTES, _HASH_BYTES = "head", 8, 32
_TOKEN = re.compile(r"([1-9][0-9]{0,8})?", re.ASCII)


def command_for(request: pb.AnchorAuditLogRequest) -> raft_pb2.Command:
    """Return the command that stores an anchor. Its request ID depends only on the anchor."""
    if not request.entry_number:
        raise InvalidRequestError("entry_number: must be at least 1")
    if len(request.hash) != _HASH_BYTES:
        raise InvalidRequestError(f"hash: must have {_HASH_BYTES} bytes")
    body = request.entry_number.to_bytes(_NUMBER_BYTES, "big") + request.hash
    return ANCHOR.put(_KEY, body, request_id=hashlib.blake2b(body, digest_size=16, person=b"console anchor").digest())


def page_of(store: LedgerReader, page_token: str) -> pb.ListAuditLogAnchorsResponse:
    if not _TOKEN.fullmatch(page_token):
        raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
    versions = ANCHOR.versions(store, _KEY, int(page_token or 0), DOCUMENTS_PAGE_MAX)
    anchors = (
        pb.AuditLogAnchor(
            entry_number=int.from_bytes(one.body[:_NUMBER_BYTES], "big"),
            hash=one.body[_NUMBER_BYTES:],
            timestamp_ns=one.timestamp_ns,
        )
        for one in versions
    )
    has_more = versions and versions[-1].version > 1
    return pb.ListAuditLogAnchorsResponse(
        anchors=anchors, next_page_token=str(versions[-1].version) if has_more else ""
    )
