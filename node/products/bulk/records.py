"""Stores and reads the batches of the CLI and the console, builds their rows' orders, and finds each row's outcome.

A row's IDs are derived from the batch, the row number and the number of earlier refusals. The payment ID counts all
refusals, and the first leg's ID counts only those of the ledger. A refused row can therefore be retried, and only one
of several concurrent attempts moves money. A row that corrects another row uses that row's first leg ID, so the ledger
pays only one of the two.

A batch is stored as records of the type `bulk`: its rows in parts, a header, and one decision.

The records are written in this order:
- `ID/rows/N` holds one part's rows as JSON, in at most BODY_BYTES_MAX bytes.
- `ID` is the header, with the payer, currency, row count, total and digest. Its author is the maker, and the batch
  exists once it is written.
- `ID/decision` holds approve or reject, with the digest. Its author is the checker, and it is written only once.

None of these is ever changed or deleted. A batch that corrects others has version 2. Its rows have a fourth value, on
which release 0.1.0 fails instead of paying them under other IDs. Other batches are written without a version.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from json.encoder import encode_basestring_ascii as _quoted
from typing import NamedTuple

from kibubu.bulk.v1 import bulk_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec import Struct
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.documents import BODY_BYTES_MAX
from node.ledger.records import REFERENCE_BYTES_MAX, split_id
from node.ledger.statuses import PaymentStatus
from node.payments.plan import content_hash
from node.products.bulk.jobs import TERMS, Payout, TimeSlicer, unused
from node.service.approvals.maker_checker import derived_request_id, write_once
from node.service.limits import BULK_ROWS_REMEMBERED_MAX
from node.service.payments import history, plain_orders
from node.service.payments.order import Order, Posting, Request, Signing
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType, RecordVersion
from node.storage.books.ledger_store import LedgerStore, StoredPayment

BATCH = RecordType("bulk", TEXT_KEY, BYTES)
WITH_CORRECTIONS = 2
_PART_BYTES = BODY_BYTES_MAX - 2_048  # leaves space for one more row
ID_FORM = re.compile(r"[a-z0-9][a-z0-9-]{0,31}", re.ASCII)
_STATES = {"approve": bulk_pb2.BATCH_STATE_APPROVED, "reject": bulk_pb2.BATCH_STATE_REJECTED}
# A till and a paybill may have the same number, so a batch names which of them pays.
_TERMS_BY_KEY = {key: dataclasses.replace(TERMS, payer_keys=(key,)) for key in TERMS.payer_keys}
_LISTED_AT_ONCE = 32


class StoredRow(NamedTuple):
    payee: str
    amount_minor: int
    reference: str
    corrects: str = ""

    def origin(self, batch_id: str, number: int) -> str:
        """Return a name that the row shares with all its corrections."""
        return self.corrects or f"{batch_id}/row-{number}"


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
    return [put_record(part_key(batch_id, number), body, maker) for number, body in enumerate(parts, first)]


def decision_command(batch_id: str, digest: str, checker: str, *, approve: bool) -> raft_pb2.Command:
    body = json.dumps({"decision": "approve" if approve else "reject", "digest": digest}).encode()
    return put_record(f"{batch_id}/decision", body, checker)


def put_record(key: str, body: bytes, author: str) -> raft_pb2.Command:
    return write_once(BATCH, key, body, author, BATCH.name)


@dataclass(frozen=True, slots=True)
class BatchHeader:
    """A stored batch's header and decision, without its rows."""

    batch: bulk_pb2.Batch
    payer: str  # the till or paybill number
    parts: int
    decision: RecordVersion[bytes] | None


def find_batch(store: LedgerStore, batch_id: str) -> BatchHeader | None:
    header = BATCH.newest(store, batch_id) if ID_FORM.fullmatch(batch_id) else None
    return _stored(store, header) if header is not None else None


def list_batches(store: LedgerStore, after: str = "") -> Iterator[BatchHeader]:
    """Yield the batches in the order of their IDs."""
    while page := BATCH.page(store, after, _LISTED_AT_ONCE):
        yield from (_stored(store, one) for one in page if "/" not in one.key)
        batch_id, is_part, _ = page[-1].key.partition("/")
        after = f"{batch_id}/~" if is_part else batch_id  # skips the batch's remaining parts


def _stored(store: LedgerStore, header: RecordVersion[bytes]) -> BatchHeader:
    body, decision = json.loads(header.body), BATCH.newest(store, f"{header.key}/decision")
    batch = bulk_pb2.Batch(
        batch_id=header.key, state=bulk_pb2.BATCH_STATE_SUBMITTED, payer=body["payer"], currency=body["currency"],
        rows=body["rows"], total_minor=body["total_minor"], digest=body["digest"], maker=header.author,
        submit_time_ns=header.timestamp_ns, corrects=body.get("corrects"),
    )  # fmt: skip
    if decision is not None:  # the header is never replaced, so the decision is for this digest
        batch.state = _STATES[json.loads(decision.body)["decision"]]
        batch.checker, batch.decide_time_ns = decision.author, decision.timestamp_ns
    return BatchHeader(batch, body["payer"].partition(":")[2], body["parts"], decision)


def row_id(batch_id: str, row: int | str, refused: int = 0) -> int:
    attempt = [str(refused)] if refused else []
    return int.from_bytes(derived_request_id(BATCH.name, "row", batch_id, str(row), *attempt), "big")


class RowAttempts(Struct, frozen=True, gc=False):
    """The state of the attempts to pay one row."""

    payment_id: int  # the payment that paid the row, or else the ID of the next attempt
    first_id: int  # the ID of that payment's first leg
    refused: payments_pb2.Outcome | None  # the last refusal, if the row is unpaid
    is_paid: bool
    is_paid_elsewhere: bool = False  # paid by its correction, or by the row that it corrects
    payment: StoredPayment | None = None  # the payment that paid it, if that has been read already


class Batches:
    def __init__(self, store: LedgerStore, view: LedgerView) -> None:
        self.store = store
        self.view = view
        self._payments = StoredPayments(view)
        self._rows: dict[str, list[StoredRow]] = {}  # a cache of recently used batches

    def find(self, batch_id: str) -> BatchHeader | None:
        return find_batch(self.store, batch_id)

    def payer_account(self, batch: bulk_pb2.Batch | bulk_pb2.SubmitBatchRequest) -> int:
        key, _, value = batch.payer.partition(":")
        return self.view.parties.account(self.view.tariffs.ledger_of(batch.currency), key, value)

    def parts(self, batch_id: str, count: int) -> Iterator[RecordVersion[bytes]]:
        """Yield the batch's stored parts, stopping at the first missing one."""
        for number in range(count):
            if (part := BATCH.newest(self.store, part_key(batch_id, number))) is None:
                return
            yield part

    def rows(self, stored: BatchHeader) -> Sequence[StoredRow]:
        """Return the batch's rows. Any thread may call this, because the cache is replaced and never modified."""
        rows = self._rows.get(stored.batch.batch_id)
        if rows is None:
            rows = rows_in(part.body for part in self.parts(stored.batch.batch_id, stored.parts))
            self._remember(stored.batch.batch_id, rows)
        return rows

    async def read_rows(self, stored: BatchHeader, turns: TimeSlicer) -> None:
        """Load the batch's rows into the cache in small steps, so that a large batch does not delay other calls."""
        if stored.batch.batch_id not in self._rows:
            bodies = [part.body for part in self.parts(stored.batch.batch_id, stored.parts)]
            rows = [row async for body in turns.slices(bodies, 1) for row in rows_in(body)]
            self._remember(stored.batch.batch_id, rows)

    def _remember(self, batch_id: str, rows: list[StoredRow]) -> None:
        kept = self._rows | {batch_id: rows}
        while sum(map(len, kept.values())) > BULK_ROWS_REMEMBERED_MAX:
            del kept[next(iter(kept))]
        self._rows = kept

    def message(self, stored: BatchHeader, number: int) -> bulk_pb2.Row:
        payee, amount_minor, reference, corrects = self.rows(stored)[number - 1]
        return bulk_pb2.Row(row=number, payee=payee, amount_minor=amount_minor, reference=reference, corrects=corrects)

    def origin(self, stored: BatchHeader, number: int) -> str:
        return self.rows(stored)[number - 1].origin(stored.batch.batch_id, number)

    def order(self, stored: BatchHeader, number: int, tries: RowAttempts) -> Order | PaymentStatus:
        """Return the order that pays a row. The batch's approval replaces the PIN.

        The order locks the payee's account instead of the payer's, so that rows do not wait for each other.
        """
        row, currency = self.rows(stored)[number - 1], stored.batch.currency
        request = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_BULK_PAYOUT, payer=stored.payer, payee=f"+{row.payee}",
            amount_minor=row.amount_minor, currency=currency, reference=history.reference_beginning(row.reference),
        )  # fmt: skip
        terms = _TERMS_BY_KEY[stored.batch.payer.partition(":")[0]]
        order = plain_orders.pay(self.view, Request(tries.payment_id, terms, request))
        if isinstance(order, PaymentStatus):
            return order
        return replace(
            order, terms=TERMS, signer_account=order.payee_account or order.payer_account,
            posting=Posting(first_id=tries.first_id), signing=Signing(is_authorised=True),
            content_hash=content_hash(TERMS.kind, stored.payer, row.payee, row.amount_minor, currency, row.reference),
        )  # fmt: skip

    def payouts(self, stored: BatchHeader, tries: Mapping[int, RowAttempts]) -> Iterator[tuple[int, Payout]]:
        """Yield the row number and `Payout` of each row whose payer, payee and reference are valid.

        `self.order()` would refuse none of these rows, so callers can skip that slower method.
        """
        rows, parties, currency = self.rows(stored), self.view.parties, stored.batch.currency
        ledger, payer = self.view.tariffs.ledger_of(currency), self.payer_account(stored.batch)
        if not payer or parties.kind_of(payer) not in TERMS.payer_kinds:
            return
        for number, tried in tries.items():
            phone, amount_minor, reference, _ = rows[number - 1]
            payee = parties.account(ledger, TERMS.payee_key, phone)
            if payee not in (0, payer) and reference.isprintable():
                content = content_hash(TERMS.kind, stored.payer, phone, amount_minor, currency, reference)
                name = parties.name_of(payee)
                yield number, Payout(tried.payment_id, payer, payee, name, amount_minor, reference, content)

    def first_tries(self, stored: BatchHeader, numbers: Sequence[int]) -> Iterator[tuple[int, Payout]]:
        """Yield the rows that may take the fast path. A long reference must first be stored by `reference_commands`."""
        rows = self.rows(stored)
        short = [number for number in numbers if len(rows[number - 1].reference.encode()) <= REFERENCE_BYTES_MAX]
        return self.payouts(stored, self.untried(stored, short))

    def orders(self, stored: BatchHeader, tries: Mapping[int, RowAttempts]) -> dict[int, Order | PaymentStatus]:
        """Return the same as `order` for each row, but faster."""
        valid, ledger = dict(self.payouts(stored, tries)), self.view.tariffs.ledger_of(stored.batch.currency)
        return {
            number: valid[number].order(ledger, one.first_id) if number in valid else self.order(stored, number, one)
            for number, one in tries.items()
        }

    def reference_commands(self, stored: BatchHeader, orders: Mapping[int, Order]) -> list[raft_pb2.Command]:
        """Return the commands that store any references that are too long for a payment record and not yet stored."""
        rows = self.rows(stored)
        by_hash = {
            order.content_hash: reference for number, order in orders.items()
            if (reference := rows[number - 1].reference).encode() != order.reference
        }  # fmt: skip
        return [
            write_once(history.LONG_REFERENCE, key, reference, stored.batch.maker, BATCH.name)
            for key, reference in by_hash.items()
            if not history.LONG_REFERENCE.version(self.store, key)
        ]

    def untried(self, stored: BatchHeader, numbers: Sequence[int]) -> dict[int, RowAttempts]:
        """Return the rows that correct no other row and have never been attempted."""
        batch_id, rows = stored.batch.batch_id, self.rows(stored)
        ids = {number: row_id(batch_id, number) for number in numbers if not rows[number - 1].corrects}
        return {number: RowAttempts(one, one, None, is_paid=False) for number, one in unused(self.store, ids).items()}

    def tries_of(self, stored: BatchHeader, numbers: Sequence[int]) -> dict[int, RowAttempts]:
        untried = self.untried(stored, numbers)
        return {number: untried.get(number) or self.tries(stored, number) for number in numbers}

    def tries(self, stored: BatchHeader, number: int) -> RowAttempts:
        batch_id = stored.batch.batch_id
        if (paid := self._paid_at_first_try(stored, number)) is not None:
            return paid
        first_id = self._first_id(self.origin(stored, number))
        moved = self.store.lookup_transfer(first_id)
        refused, last = 0, None
        while (tried := self.view.history.payment(own_id := row_id(batch_id, number, refused))) is not None:
            if moved is not None and history.payment_id_of(moved) == own_id:
                return RowAttempts(own_id, first_id, None, is_paid=True)
            # Otherwise an unrelated payment has taken the ID.
            last = tried if int(tried.record["kind"]) == TERMS.kind else last
            refused += 1
        if moved is not None:
            return RowAttempts(history.payment_id_of(moved), first_id, None, is_paid=True, is_paid_elsewhere=True)
        outcome = self._payments.described(last).outcome if last is not None else None
        return RowAttempts(own_id, first_id, outcome, is_paid=False)

    def _paid_at_first_try(self, stored: BatchHeader, number: int) -> RowAttempts | None:
        """Return the row's state if its first attempt paid it, else None. This common case needs only one record."""
        own_id = row_id(stored.batch.batch_id, number)
        found = None if self.rows(stored)[number - 1].corrects else self.view.history.payment(own_id)
        if found is None or int(found.record["kind"]) != TERMS.kind or not self.view.history.moved(found):
            return None
        first_leg = int(found.transfers["id_lo"][0]), int(found.transfers["id_hi"][0])
        return RowAttempts(own_id, own_id, None, is_paid=True, payment=found) if first_leg == split_id(own_id) else None

    def _first_id(self, origin: str) -> int:
        batch_id, _, place = origin.partition("/")
        attempt_id = partial(row_id, batch_id, place.removeprefix("row-"))
        return attempt_id(self.view.history.tries(attempt_id, TERMS.kind))

    def shown(self, stored: BatchHeader, number: int, tries: RowAttempts | None = None) -> bulk_pb2.RowOutcome:
        """Return a row with its payment or its last refusal. `decided` is false if it has not been attempted."""
        tries = tries or self.tries(stored, number)
        paid = (tries.payment or self.view.history.payment(tries.payment_id)) if tries.is_paid else None
        outcome = self._payments.described(paid).outcome if paid is not None else tries.refused
        return bulk_pb2.RowOutcome(
            row=self.message(stored, number), decided=outcome is not None, outcome=outcome,
            paid_elsewhere=tries.is_paid_elsewhere,
        )  # fmt: skip
