"""Implements AuditService, which finds audit records through their index and describes the changes in them.

node/service/rpc/audit.py writes the records and the index.

The anchors of the console's audit log are stored as the versions of one record.
"""

from __future__ import annotations

import hashlib
import re
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, islice
from typing import Any

from kibubu.audit.v1 import audit_pb2 as pb
from kibubu.audit.v1 import audit_pb2_grpc
from kibubu.raft.v1 import raft_pb2
from kibubu.staff.v1 import staff_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.commands import CHANGES, content_of
from node.ledger.history import Document
from node.ledger.records import OutcomeFlag, Records, asked_id
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.service.accounts.customer_records import EXPORT
from node.service.approvals import proposals
from node.service.limits import AUDIT_CHANGES_SHOWN_MAX, AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.audit import INDEX_KEY, INDEX_KIND
from node.service.rpc.auth import is_same_person
from node.service.rpc.codec import page_size, reply_status, status_name
from node.service.rpc.errors import InvalidRequestError
from node.service.rpc.guard import Guard, Servicer
from node.service.rpc.raft_waits import ReadBarrier
from node.service.rpc.report_threads import IsOver, ReportThreads
from node.service.settings import documents
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_reader import DOCUMENTS_PAGE_MAX, LedgerReader
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.replies import stored_payment, stored_transfer

_SLACK_MS = 10  # the ledger's time may be a little ahead of the leader's stamps
_VERSIONS_AT_ONCE = 100
_TOKEN = re.compile(r"([1-9][0-9]{0,17})?", re.ASCII)
ANCHOR = RecordType("console_audit_anchor", TEXT_KEY, BYTES)  # the entry's number, big-endian, and then its hash
_ANCHOR_KEY, _NUMBER_BYTES, _HASH_BYTES = "head", 8, 32
_ANCHOR_TOKEN = re.compile(r"([1-9][0-9]{0,8})?", re.ASCII)


def _audit_page(
    store: LedgerStore, request: pb.ListAuditRecordsRequest, before: int, size: int, is_over: IsOver
) -> pb.ListAuditRecordsResponse:
    """Return a page of matching audit records, newest first, from below position `before` (0 starts at the newest).

    The page ends when it is full or its time is up.
    """
    end = store.position_at(request.to_time_ns) if request.to_time_ns else store.applied_position + 1
    first = store.position_at(request.from_time_ns) if request.from_time_ns else 1
    page = pb.ListAuditRecordsResponse()
    for position in _positions(store, first, min(end, before or end)):
        (batch,) = store.export(position, position, 1)
        if batch.entry:
            opened = open_batch(batch)
            section = raft_pb2.Commands.FromString(opened.entry.commands)
            page.records.extend(_described(store, opened, section, one) for one in section.audit if _fits(one, request))
        if len(page.records) >= size or is_over():
            page.next_page_token = str(position)
            break
    return page


def _fits(record: raft_pb2.AuditRecord, request: pb.ListAuditRecordsRequest) -> bool:
    is_person = not request.person or is_same_person(record.person, request.person)
    return is_person and request.method.lower() in ("", record.method.lower())


def _positions(store: LedgerStore, first: int, end: int) -> Iterator[int]:
    """Yield the log positions in [first, end) that may contain audit records, newest first."""
    for version in _versions_before(store, end):
        position = version.position
        if window_ms := int(version.body):
            position = min(end, store.position_at(version.timestamp_ns + (window_ms + _SLACK_MS) * 1_000_000)) - 1
        while (position := store.stored_up_to(position)) >= max(version.position, first):
            yield position
            position -= 1
        if (end := version.position) <= first:
            return


def _versions_before(store: LedgerStore, end: int) -> Iterator[Document]:
    def position_of(version: int) -> int:
        return store.document_versions(INDEX_KIND, INDEX_KEY, version + 1, 1)[0].position

    newest = store.document(INDEX_KIND, INDEX_KEY)
    before = 1 + bisect_left(range(1, newest.version + 1), end, key=position_of) if newest is not None else 1
    while before > 1:
        versions = store.document_versions(INDEX_KIND, INDEX_KEY, before, _VERSIONS_AT_ONCE)
        yield from versions
        before = versions[-1].version


def _described(
    store: LedgerStore, opened: OpenBatch, section: raft_pb2.Commands, record: raft_pb2.AuditRecord
) -> pb.AuditRecord:
    commands, payments, transfers = (_ranges(one) for one in (record.commands, record.payments, record.transfers))
    written = raft_pb2.WrittenCommands.FromString(opened.entry.commands).commands
    changes = chain(
        (_command(store, opened, section.commands[at], written[at]) for at in chain(*commands)),
        (_payment(opened, at) for at in chain(*payments)),
        (_transfer(store, opened, at) for at in chain(*transfers)),
    )
    return pb.AuditRecord(
        position=opened.batch.position, timestamp_ns=opened.batch.timestamp_ns, role=record.role, person=record.person,
        method=record.method, reason=record.reason, change_count=sum(map(len, [*commands, *payments, *transfers])),
        changes=islice(changes, AUDIT_CHANGES_SHOWN_MAX),
    )  # fmt: skip


def _ranges(bounds: Sequence[int]) -> list[range]:
    return [range(*pair) for pair in zip(bounds[::2], bounds[1::2], strict=True)]


def _command(store: LedgerStore, opened: OpenBatch, command: raft_pb2.Command, written: bytes) -> pb.Change:
    """Describe a command without its values, because commands contain PIN verifiers, ID numbers and secrets."""
    action, first = command.WhichOneof("action") or "", store.remembered(command.request_id)
    change = pb.Change(action=action, id=command.request_id)
    if first is None:
        status = CommandStatus.REQUEST_ID_MUST_NOT_BE_ZERO
    elif first.content_hash != content_of(written):
        status = CommandStatus.REQUEST_ID_USED_FOR_ANOTHER_REQUEST
    else:
        is_retry = first.outcome.position != opened.batch.position and first.outcome.status == CommandStatus.OK
        status = CommandStatus.EXISTS if is_retry else CommandStatus(first.outcome.status)
        change.account_number = first.outcome.account_number if action == "create_account" else 0
    change.status_name = status.name.lower()
    if action in CHANGES:
        change.account_number = getattr(command, action).account_number
    elif action == "put_document":
        put = command.put_document
        shows_key = put.kind in (*documents.KINDS, proposals.PROPOSAL.name)
        change.document = f"{put.kind}/{put.key}" if shows_key else put.kind
        change.account_number = int(put.key) if put.kind == EXPORT.name else 0
    elif action == "put_documents":
        change.document = command.put_documents.kind
    return change


def _payment(opened: OpenBatch, offset: int) -> pb.Change:
    stored = stored_payment(opened, offset)
    status = PaymentStatus.REFUSED_BY_LEDGER if stored.legs["status"].any() else int(stored.record["status"])
    change = _money(stored.record, "payer_account", "payee_account")
    change.action, change.status_name = "payment", PaymentStatus(status).name.lower()
    change.id = asked_id(stored.record).to_bytes(16, "big")
    return change


def _transfer(store: LedgerStore, opened: OpenBatch, offset: int) -> pb.Change:
    stored = stored_transfer(opened, offset)
    is_retry = int(stored.outcome["flags"]) & OutcomeFlag.DUPLICATE
    record = stored.record if is_retry else store.filled(stored).record
    change = _money(record, "debit_account", "credit_account")
    status = reply_status(stored.outcome)
    change.action, change.status_name = "transfer", "exists" if is_retry and not status else status_name(status)
    change.id = (int(record["id_hi"]) << 64 | int(record["id_lo"])).to_bytes(16, "big")
    return change


def _money(record: Records, debit: str, credit: str) -> pb.Change:
    currency = BY_NUMBER.get(int(record["ledger"]))
    return pb.Change(
        account_number=int(record[debit]), credit_account_number=int(record[credit]),
        amount_minor=int(record["amount_minor"]), currency=currency.letters if currency is not None else "",
    )  # fmt: skip


class AuditServicer(Servicer, audit_pb2_grpc.AuditServiceServicer):
    def __init__(self, store: LedgerStore, barrier: ReadBarrier, guard: Guard, reports: ReportThreads) -> None:
        self._store, self._barrier, self._guard, self._reports = store, barrier, guard, reports

    async def ListAuditRecords(self, request: pb.ListAuditRecordsRequest, context: Any) -> pb.ListAuditRecordsResponse:
        size = page_size(request.page_size, AUDIT_PAGE_DEFAULT, AUDIT_PAGE_MAX)
        if not _TOKEN.fullmatch(request.page_token):
            raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
        if request.from_time_ns < 0:
            raise InvalidRequestError("from_time_ns: must not be negative")
        if request.to_time_ns and request.to_time_ns < request.from_time_ns:
            raise InvalidRequestError("to_time_ns: must not be before from_time_ns")
        await self._barrier()
        before = int(request.page_token or 0)
        return await self._reports.run(partial(_audit_page, self._store, request, before, size), continues=bool(before))


def anchor_command(request: staff_pb2.AnchorAuditLogRequest) -> raft_pb2.Command:
    """Return the command that stores an anchor. Its request ID depends only on the anchor."""
    if not request.entry_number:
        raise InvalidRequestError("entry_number: must be at least 1")
    if len(request.hash) != _HASH_BYTES:
        raise InvalidRequestError(f"hash: must have {_HASH_BYTES} bytes")
    body = request.entry_number.to_bytes(_NUMBER_BYTES, "big") + request.hash
    request_id = hashlib.blake2b(body, digest_size=16, person=b"console anchor").digest()
    return ANCHOR.put(_ANCHOR_KEY, body, request_id=request_id)


def anchors_page(store: LedgerReader, page_token: str) -> staff_pb2.ListAuditLogAnchorsResponse:
    if not _ANCHOR_TOKEN.fullmatch(page_token):
        raise InvalidRequestError("page_token: must be the next_page_token of an earlier response")
    versions = ANCHOR.versions(store, _ANCHOR_KEY, int(page_token or 0), DOCUMENTS_PAGE_MAX)
    has_more = versions and versions[-1].version > 1
    page = staff_pb2.ListAuditLogAnchorsResponse(next_page_token=str(versions[-1].version) if has_more else "")
    for one in versions:
        number = int.from_bytes(one.body[:_NUMBER_BYTES], "big")
        page.anchors.add(entry_number=number, hash=one.body[_NUMBER_BYTES:], timestamp_ns=one.timestamp_ns)
    return page
