"""Finds audit records through their index, and describes the changes that they cover.

node/service/rpc/audit_records.py writes the records and the index.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import chain, islice

from kibubu.audit.v1 import audit_pb2 as pb
from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import BY_NUMBER
from node.ledger.commands import CHANGES, content_of
from node.ledger.history import Document
from node.ledger.records import OutcomeFlag, Records, asked_id
from node.ledger.statuses import CommandStatus, PaymentStatus
from node.service.accounts.customer_records import EXPORT
from node.service.approvals import proposals
from node.service.limits import AUDIT_CHANGES_SHOWN_MAX
from node.service.rpc.audit_records import INDEX_KEY, INDEX_KIND
from node.service.rpc.auth import is_same_person
from node.service.rpc.codec import reply_status, status_name
from node.service.rpc.report_threads import IsOver
from node.service.settings import kinds
from node.storage.batch_codec import OpenBatch, open_batch
from node.storage.books.ledger_store import LedgerStore
from node.storage.books.replies import stored_payment, stored_transfer

_SLACK_MS = 10  # the ledger's time may be a little ahead of the leader's stamps
_VERSIONS_AT_ONCE = 100


def page_of(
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
        change.document = f"{put.kind}/{put.key}" if put.kind in (*kinds.KINDS, proposals.PROPOSAL.name) else put.kind
        change.account_number = int(put.key) if put.kind == EXPORT.name else 0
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
