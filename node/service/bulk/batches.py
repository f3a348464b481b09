"""Stored batches, the orders that pay their rows, and what became of each.

A row is paid under ids that follow from batch and row, and from how often it was refused: the payment's from all
refusals, its first leg's from those of the ledger alone. So what was in the way once is not in the way for ever, and of
all who try at the same time one moves the money. A row that corrects another has that one's first leg, so the ledger
itself pays only one of the two.
"""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from kibubu.bulk.v1 import bulk_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger.history import Document
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import KINDS
from node.payments.plan import content_hash
from node.service.bulk import references
from node.service.bulk.documents import KIND, StoredRow, digest_of, part_key, put, rows_in
from node.service.limits import BULK_ROWS_REMEMBERED_MAX
from node.service.payments.kinds import plain
from node.service.payments.order import Order, Posting, Request
from node.service.payments.past import payment_id_of
from node.service.payments.stored import StoredPayments
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import LedgerStore

TERMS = KINDS[int(PaymentKind.BULK_PAYOUT)]
ID_FORM = re.compile(r"[a-z0-9][a-z0-9-]{0,31}", re.ASCII)
_STATES = {"approve": bulk_pb2.BATCH_STATE_APPROVED, "reject": bulk_pb2.BATCH_STATE_REJECTED}
# A till and a paybill may have the same number: a batch is paid by the one that it names.
_TERMS_BY_KEY = {key: dataclasses.replace(TERMS, payer_keys=(key,)) for key in TERMS.payer_keys}
_LISTED_AT_ONCE = 32


@dataclass(frozen=True, slots=True)
class Stored:
    batch: bulk_pb2.Batch
    payer: str  # the handle's value
    parts: int


def row_id(batch_id: str, row: int | str, refused: int = 0) -> int:
    return int.from_bytes(digest_of("row", batch_id, str(row), *([str(refused)] if refused else [])), "big")


@dataclass(frozen=True, slots=True)
class Tries:
    """Of one row."""

    payment_id: int  # of the payment that has moved its money, or else of the next one
    first_id: int  # of that payment's first leg
    refused: payments_pb2.Outcome | None  # the last one, where nothing has moved
    is_paid: bool
    is_paid_elsewhere: bool = False  # by a correction of it, or by what it corrects


class Batches:
    def __init__(self, store: LedgerStore, view: LedgerView) -> None:
        self._store = store
        self._view = view
        self._payments = StoredPayments(view)
        self._rows: dict[str, list[StoredRow]] = {}  # of batches that were asked for lately

    def find(self, batch_id: str) -> Stored | None:
        header = self._store.document(KIND, batch_id) if ID_FORM.fullmatch(batch_id) else None
        return self._stored(header) if header is not None else None

    def listed(self, after: str) -> Iterator[Stored]:
        """In the order of their ids."""
        while page := self._store.documents(KIND, after, _LISTED_AT_ONCE):
            yield from (self._stored(one) for one in page if "/" not in one.key)
            batch_id, is_part, _ = page[-1].key.partition("/")
            after = f"{batch_id}/~" if is_part else batch_id  # leaps over the rest of its rows

    def payer_account(self, batch: bulk_pb2.Batch | bulk_pb2.SubmitBatchRequest) -> int:
        key, _, value = batch.payer.partition(":")
        return self._view.parties.account(self._view.tariffs.ledger_of(batch.currency), key, value)

    def _stored(self, header: Document) -> Stored:
        body, decision = json.loads(header.body), self._store.document(KIND, f"{header.key}/decision")
        batch = bulk_pb2.Batch(
            batch_id=header.key, state=bulk_pb2.BATCH_STATE_SUBMITTED, payer=body["payer"], currency=body["currency"],
            rows=body["rows"], total_minor=body["total_minor"], digest=body["digest"], maker=header.author,
            submit_time_ns=header.timestamp_ns, corrects=body.get("corrects"),
        )  # fmt: skip
        if decision is not None:
            decided = json.loads(decision.body)
            # Of another digest there is none: the header is never replaced.
            batch.state = _STATES[decided["decision"]]
            batch.checker, batch.decide_time_ns = decision.author, decision.timestamp_ns
        return Stored(batch, body["payer"].partition(":")[2], body["parts"])

    def parts(self, batch_id: str, count: int) -> Iterator[Document]:
        """Up to the first that is missing."""
        for number in range(count):
            part = self._store.document(KIND, part_key(batch_id, number))
            if part is None:
                return
            yield part

    def rows(self, stored: Stored) -> Sequence[StoredRow]:
        """From any thread: what is remembered is replaced, never changed."""
        batch_id = stored.batch.batch_id
        rows = self._rows.get(batch_id)
        if rows is None:
            rows = rows_in(part.body for part in self.parts(batch_id, stored.parts))
            kept = self._rows | {batch_id: rows}
            while sum(map(len, kept.values())) > BULK_ROWS_REMEMBERED_MAX:
                del kept[next(iter(kept))]
            self._rows = kept
        return rows

    def message(self, stored: Stored, number: int) -> bulk_pb2.Row:
        return bulk_pb2.Row(row=number, **self.rows(stored)[number - 1]._asdict())

    def origin(self, stored: Stored, number: int) -> str:
        """The same for a row and all that correct it."""
        return self.rows(stored)[number - 1].corrects or f"{stored.batch.batch_id}/row-{number}"

    def order(self, stored: Stored, number: int, tries: Tries) -> Order | PaymentStatus:
        """Without a PIN: two persons stand for it. The payee's account takes its turn, so that rows do not wait for
        each other."""
        row, currency = self.rows(stored)[number - 1], stored.batch.currency
        request = payments_pb2.Payment(
            kind=payments_pb2.PAYMENT_KIND_BULK_PAYOUT, payer=stored.payer, payee=f"+{row.payee}",
            amount_minor=row.amount_minor, currency=currency, reference=references.beginning(row.reference),
        )  # fmt: skip
        terms = _TERMS_BY_KEY[stored.batch.payer.partition(":")[0]]
        order = plain.pay(self._view, Request(tries.payment_id, terms, request))
        if isinstance(order, PaymentStatus):
            return order
        return replace(
            order, terms=TERMS, signer_account=order.payee_account or order.payer_account,
            posting=Posting(first_id=tries.first_id),
            content_hash=content_hash(TERMS.kind, stored.payer, row.payee, row.amount_minor, currency, row.reference),
        )  # fmt: skip

    def reference_commands(self, stored: Stored, orders: Mapping[int, Order]) -> list[raft_pb2.Command]:
        """For the references that a record cannot hold, unless they are stored already."""
        rows = self.rows(stored)
        by_key = {references.key_of(order.content_hash): rows[number - 1].reference for number, order in orders.items()}
        return [
            put(key, reference.encode(), stored.batch.maker, references.KIND)
            for key, reference in by_key.items()
            if reference != references.beginning(reference) and self._store.document(references.KIND, key) is None
        ]

    def tries(self, stored: Stored, number: int) -> Tries:
        batch_id, past = stored.batch.batch_id, self._view.past
        first_id = self._first_id(self.origin(stored, number))
        moved = self._store.lookup_transfer(first_id)
        refused, last = 0, None
        while (tried := past.payment(own_id := row_id(batch_id, number, refused))) is not None:
            if moved is not None and payment_id_of(moved) == own_id:
                return Tries(own_id, first_id, None, is_paid=True)
            last = tried if int(tried.record["kind"]) == TERMS.kind else last  # else somebody else has taken the id
            refused += 1
        if moved is not None:
            return Tries(payment_id_of(moved), first_id, None, is_paid=True, is_paid_elsewhere=True)
        outcome = self._payments.described(last).outcome if last is not None else None
        return Tries(own_id, first_id, outcome, is_paid=False)

    def _first_id(self, origin: str) -> int:
        batch_id, _, place = origin.partition("/")
        row = place.removeprefix("row-")
        return row_id(batch_id, row, self._view.past.tries(lambda refused: row_id(batch_id, row, refused), TERMS.kind))

    def shown(self, stored: Stored, number: int) -> bulk_pb2.RowOutcome:
        """With the payment, or why there is none yet; not `decided` = it was not tried."""
        tries = self.tries(stored, number)
        outcome = self._payments.lookup(tries.payment_id).outcome if tries.is_paid else tries.refused
        return bulk_pb2.RowOutcome(
            row=self.message(stored, number), decided=outcome is not None, outcome=outcome,
            paid_elsewhere=tries.is_paid_elsewhere,
        )  # fmt: skip
