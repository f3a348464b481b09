"""The fast-path payments of one micro-batch: their input to the fraud model, their log records and their outcomes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

import numpy as np
from kibubu.payments.v1 import payments_pb2
from msgspec import Struct
from msgspec.structs import replace

from node.ledger import layout, overlay
from node.ledger.history import Int64s
from node.ledger.records import PAYMENT, PAYMENT_WORDS, REPLY_WORDS, TRANSFER_WORDS
from node.ledger.statuses import PaymentKind, PinVerdict
from node.ledger.tiers import NS
from node.payments import fast_path as c
from node.payments.kinds import Agent
from node.payments.pin import PIN_DIGITS
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.receipts import Receipts
from node.service.payments.fast_path.tables import KindTable
from node.service.payments.named_taxes import packed_taxes
from node.service.payments.order import Order, Posting
from node.service.payments.rules import NO_ROWS, NOT_SCORED, Funding, Risk, StagedPayment
from node.service.payments.stages.intake import with_conditions
from node.service.payments.stages.outcome import STATUS_NAMES, model_name
from node.service.payments.stages.posting import Proposal
from node.service.payments.stages.pricing import Deposit, earned_commissions_minor
from node.service.payments.stages.risk import FastRisks, Mask
from node.service.payments.view import LedgerView
from node.service.rpc.admission import Applied
from node.service.rpc.packing import packed_items
from node.storage.books.memtable import id_key, id_words
from node.storage.books.selections import ranges


def _fields(*names: str) -> Int64s:
    return np.array([payments_pb2.Outcome.DESCRIPTOR.fields_by_name[name].number for name in names], np.int64)


_OF_ROW = np.array([c.AMOUNT, c.FEE, c.EXCISE, c.PAYEE_FEE, c.COMMISSION])
_NUMBERS = _fields(
    "payer_balance_minor", "payer_available_minor",
    "amount_minor", "fee_minor", "excise_minor", "payee_fee_minor", "commission_minor",
    "status", "stop_until_ns", "expire_time_ns", "position", "timestamp_ns", "decision",
    "score_ppm", "pin_tries_left", "borrowed_minor",
)  # fmt: skip
_TEXTS = _fields("status_name", "payee_name", "receipt", "model_version")
_LOW = (1 << 64) - 1


class FastBatch(Struct, frozen=True):
    """Priced payments, one in each row. node/payments/fast_path.py defines the layout of `rows` and `table_words`."""

    rows: Int64s
    table_words: Int64s
    tables: Sequence[KindTable]
    payee_names: Sequence[str]
    requests: Sequence[payments_pb2.Payment]
    fundings: Mapping[int, Funding]  # By row.
    orders: Mapping[int, Order] = {}  # By row, for the payments of `StoredOrders`.
    places: Int64s = NO_ROWS  # Each row's place in the micro-batch. `placed` sets it.
    risks: FastRisks = FastRisks()  # `split` and `unscored` set it.

    def __len__(self) -> int:
        return len(self.rows)

    @property
    def is_bulk(self) -> bool:
        """Bulk rows have no PIN, get no score, return no balance, and lock the payee's account."""
        return self.tables[0].terms.only_in_batch

    @property
    def has_unscored(self) -> bool:
        return not all(table.terms.scored_as for table in self.tables)

    @property
    def is_scored(self) -> Mask:
        mask: Mask = self.table_words[self.rows[:, c.TABLE], c.T_SCORED_AS] > 0
        return mask

    def to_score(self) -> FastBatch | None:
        """Return the rows of the kinds that the fraud model scores, if there are any."""
        if not self.has_unscored:
            return self
        kept = np.flatnonzero(self.is_scored).tolist()
        return replace(self._only(kept), places=self.places[kept]) if kept else None

    def risk(self, row: int) -> Risk:
        return self.risks.of(row) if self.tables[self.rows.item(row, c.TABLE)].terms.scored_as else NOT_SCORED

    def placed(self, kept: Sequence[int], staged_places: Sequence[int]) -> FastBatch:
        """Return these rows, at the places of a micro-batch that its staged payments leave free."""
        places = np.arange(len(kept) + len(staged_places))
        places = np.delete(places, staged_places) if staged_places else places
        return replace(self if len(kept) == len(self) else self._only(kept), places=places)

    def unscored(self) -> FastBatch:
        return replace(self, risks=FastRisks.unscored(len(self)))

    def split(self, risks: FastRisks, is_allowed: Mask) -> tuple[FastBatch | None, list[StagedPayment]]:
        """Return the rows that may go on after the fraud check of `to_score`, and the others as staged payments."""
        if len(is_allowed) < len(self):
            is_scored, of_scored = self.is_scored, is_allowed
            is_allowed = ~is_scored
            is_allowed[is_scored] = of_scored
            widened = np.zeros((2, np.count_nonzero(is_allowed)), np.int64)
            widened[:, is_scored[is_allowed]] = risks.scores_ppm, risks.sights
            risks = replace(risks, scores_ppm=widened[0], sights=widened[1])
        if len(risks.sights) == len(is_allowed):
            return replace(self, risks=risks), []
        kept = np.flatnonzero(is_allowed).tolist()
        allowed = replace(self._only(kept), places=self.places[kept], risks=risks) if kept else None
        return allowed, [self.staged(row) for row in np.flatnonzero(~is_allowed).tolist()]

    def _only(self, kept: Sequence[int]) -> FastBatch:
        names, requests = [self.payee_names[row] for row in kept], [self.requests[row] for row in kept]
        fundings = self.fundings and {at: self.fundings[row] for at, row in enumerate(kept) if row in self.fundings}
        orders = self.orders and {at: self.orders[row] for at, row in enumerate(kept) if row in self.orders}
        return FastBatch(self.rows.take(kept, axis=0), self.table_words, self.tables, names, requests, fundings, orders)

    def _deposits(self) -> list[int]:
        """Return the rows whose commission goes to the payer. The kernels assume that it goes to the payee."""
        numbers = {table.number for table in self.tables if table.terms.agent is Agent.PAYER}
        earning = self.rows[:, c.COMMISSION].nonzero()[0].tolist() if numbers else ()
        return [row for row in earning if self.rows.item(row, c.TABLE) in numbers]

    def with_commissions_limited(self, view: LedgerView, now_ns: int) -> FastBatch:
        """Finish the pricing of deposits, which needs their agents' locks."""
        if not (deposits := self._deposits()):
            return self
        rows, tables = self.rows.copy(), self.tables
        each = [
            Deposit(tables[number].tariff, tables[number].terms.kind, agent, payee, amount_minor)
            for agent, payee, amount_minor, _, number in rows[deposits, c.PAYER : c.TABLE + 1].tolist()
        ]
        left_minor = rows[deposits, c.COMMISSION] - earned_commissions_minor(view, each, now_ns)
        rows[deposits, c.COMMISSION] = np.maximum(left_minor, 0)
        return replace(self, rows=rows)

    def as_payments(self) -> overlay.Payments:
        payments = np.empty((len(self), overlay.FIELDS), np.int64)
        payments[:, : overlay.KIND] = self.rows[:, c.PAYER : c.AMOUNT + 1]
        payments[:, overlay.KIND :] = self.table_words[self.rows[:, c.TABLE], c.T_SCORED_AS : c.T_CODE + 1]
        return payments

    def order(self, row: int) -> Order:
        """Build a row's Order. No account is looked up again, because a number may have changed hands since."""
        words = self.rows[row].tolist()
        table, payment_id = self.tables[words[c.TABLE]], (words[c.ID_HI] & _LOW) << 64 | words[c.ID_LO] & _LOW
        payer, payee = words[c.PAYER], words[c.PAYEE]
        signer, posting = (payee, Posting(first_id=payment_id)) if self.is_bulk else (payer, table.posting)
        order = self.orders.get(row) or Order(
            payment_id, table.terms, table.tariff.ledger, words[c.HASH] & _LOW, signer, payer, payee,
            self.payee_names[row], words[c.AMOUNT], self.rows[row, c.REFERENCE : c.FEE].tobytes().rstrip(b"\0"),
            posting=posting,
        )  # fmt: skip
        return with_conditions(order, self.requests[row])

    def pin(self, row: int) -> str:
        return "" if self.is_bulk else self.rows.item(row, c.PIN).to_bytes(PIN_DIGITS).decode()

    def staged(self, row: int) -> StagedPayment:
        """Return a row as a staged payment that is priced and has passed validation."""
        table = self.tables[self.rows.item(row, c.TABLE)]
        return StagedPayment(
            self.order(row), place=self.places.item(row), fee=table.fee_of(self.rows[row].tolist()),
            tariff_version=self.table_words.item(table.number, c.T_VERSION), stop_s=table.stop_s,
            pin_verdict=PinVerdict.NOT_CHECKED if self.is_bulk else PinVerdict.RIGHT, funding=self.fundings.get(row),
        )  # fmt: skip

    def records_and_legs(self) -> tuple[Int64s, Int64s, Int64s]:
        """Return the payment records, their legs, and the index of each record's first leg followed by the total."""
        funding = _words(
            bytearray().join([self.fundings[row].transfers for row in sorted(self.fundings)]), TRANSFER_WORDS
        )
        records = np.zeros((len(self), PAYMENT_WORDS), np.int64)
        legs = np.zeros((len(self) * c.LEGS_MAX + len(funding), TRANSFER_WORDS), np.int64)
        firsts, risks = np.zeros(len(self) + 1, np.int64), self.risks
        c.write(
            self.rows, self.table_words, int(risks.decision), risks.scores_ppm, risks.sights, risks.model_version,
            risks.thresholds_version, records, legs, firsts,
        )  # fmt: skip
        if self.fundings:
            legs[ranges(firsts[:-1], self.rows[:, c.FUNDING_LEGS])] = funding
        if self.orders:
            first_ids = id_words([id_key(order.posting.first_id) for order in self.orders.values()])
            legs[(firsts[:-1] + self.rows[:, c.FUNDING_LEGS])[[*self.orders]], : layout.ID_HI + 1] = first_ids
        for row in self._deposits():
            legs[firsts.item(row + 1) - 1, layout.CREDIT] = self.rows.item(row, c.PAYER)
        return records, legs, firsts

    def outcomes(
        self, applied: Applied, proposal: Proposal, numbers: Int64s, receipts: Receipts
    ) -> tuple[list[bytes], list[int]]:
        """Return each row's serialized outcome as if the ledger had accepted it, and the rows that it has refused.

        `numbers` holds each row's record number in the proposal.
        """
        values, went_through = np.zeros((len(self), len(_NUMBERS)), np.int64), np.empty(len(self), np.bool_)
        records, legs = _words(proposal.records, PAYMENT_WORDS), _words(proposal.transfers, TRANSFER_WORDS)
        c.settle(records, numbers, legs, _words(bytearray(applied.replies.data), REPLY_WORDS), values, went_through)
        if deposits := self._deposits():  # The agent's balance includes the commission, which is the last leg.
            logged = np.frombuffer(proposal.records, PAYMENT)
            lasts = (logged["first_transfer"] + logged["legs"])[numbers[deposits]] - 1
            for at, name in enumerate(("credit_balance_minor", "credit_available_minor")):
                values[deposits, at] = applied.replies[name][lasts]
        if self.is_bulk:
            values[:, :2] = 0
        of_tables, now_ns = self.rows[:, c.TABLE], applied.timestamp_ns
        shared = [
            (status, stop_s and now_ns + stop_s * NS, waits_s and now_ns + waits_s * NS)
            for stop_s, waits_s, status in self.table_words[:, c.T_STOP_S : c.T_STATUS + 1].tolist()
        ]
        values[:, 2:7] = self.rows[:, _OF_ROW]
        values[:, 7:10] = np.array(shared)[of_tables]
        values[:, 10:12] = applied.position, now_ns
        values[:, 12] = (is_scored := self.is_scored) * int(self.risks.decision)
        values[:, 13] = self.risks.scores_ppm
        values[:, 14] = np.maximum(PIN_TRIES_MAX - np.array(applied.pin_tries)[numbers], 0)
        values[:, 15] = self.rows[:, c.BORROWED]
        model = model_name(self.risks.model_version).encode()
        ledgers, offsets = self.table_words[of_tables, c.T_LEDGER].tolist(), numbers + applied.first_payment
        status_names = [STATUS_NAMES[table.status].encode() for table in self.tables]
        texts = (
            [status_names[table] for table in of_tables.tolist()],
            [name.encode() for name in self.payee_names],
            receipts.of_all(applied.position, offsets, now_ns, ledgers),
            [model if one else b"" for one in is_scored.tolist()],
        )
        more = [*self._taxes()]
        if orders := self.orders:
            references = [orders[row].whole_reference.encode() if row in orders else b"" for row in range(len(self))]
            more.append(("request_reference", references))
        fields = np.append(_TEXTS, _fields(*[name for name, _ in more])) if more else _TEXTS
        packed = packed_items(_NUMBERS, values, fields, [*texts, *[column for _, column in more]])
        return packed, np.flatnonzero(~went_through).tolist()

    def _taxes(self) -> Iterator[tuple[str, list[bytes]]]:
        """Yield a field of the outcomes, and one more tax of that field for each row."""
        for at in range(max([len(table.taxes) for table in self.tables])):
            names = np.array([table.taxes[at].name.encode() if at < len(table.taxes) else b"" for table in self.tables])
            for field, first in (("taxes", c.TAXES), ("payee_taxes", c.PAYEE_TAXES)):
                if (amounts_minor := self.rows[:, first + at]).any():
                    yield field, packed_taxes(names[self.rows[:, c.TABLE]], amounts_minor)

    def counts(self, but: Sequence[int]) -> Counter[tuple[PaymentKind, str]]:
        """Count the payments by kind and status, leaving out the rows in `but`."""
        by_table = Counter(self.rows[:, c.TABLE].tolist())
        by_table.subtract([self.rows.item(row, c.TABLE) for row in but])
        counts: Counter[tuple[PaymentKind, str]] = Counter()
        for number, count in by_table.items():
            counts[self.tables[number].terms.kind, STATUS_NAMES[self.tables[number].status]] += count
        return +counts


def _words(packed: bytearray, width: int) -> Int64s:
    return np.frombuffer(packed, np.int64).reshape(-1, width)
