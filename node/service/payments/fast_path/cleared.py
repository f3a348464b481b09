"""The payments of a round that go by column: their rows for the fraud check, their part of the log, their outcomes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from kibubu.payments.v1 import payments_pb2

from node.ledger import overlay
from node.ledger.history import Int64s
from node.ledger.records import PAYMENT_WORDS, REPLY_WORDS, TRANSFER_WORDS
from node.ledger.statuses import PaymentKind, PinVerdict
from node.ledger.tiers import NS
from node.payments import by_column as c
from node.payments.keyed_receipts import Receipts
from node.payments.pin_tries import PIN_TRIES_MAX
from node.payments.tariffs import Fee
from node.service.payments.fast_path.tables import Table
from node.service.payments.order import OK, Order, Posting
from node.service.payments.stages.clearance import Clearance
from node.service.payments.stages.outcome import STATUS_NAMES, model_name
from node.service.payments.stages.price import Price
from node.service.payments.stages.risk import Passed
from node.service.rpc.admission import Applied
from node.service.rpc.packing import packed_items

Packed = bytes  # an outcome as one item of a MakePaymentsResponse


def _fields(*names: str) -> Int64s:
    return np.array([payments_pb2.Outcome.DESCRIPTOR.fields_by_name[name].number for name in names], np.int64)


_OF_ROW = np.array([c.AMOUNT, c.FEE, c.EXCISE, c.PAYEE_FEE, c.COMMISSION])
_NUMBERS = _fields(
    "payer_balance_minor", "payer_available_minor",
    "amount_minor", "fee_minor", "excise_minor", "payee_fee_minor", "commission_minor",
    "status", "stop_until_ns", "expire_time_ns", "position", "timestamp_ns", "decision",
    "score_ppm", "pin_tries_left",
)  # fmt: skip
_TEXTS = _fields("status_name", "payee_name", "receipt", "model_version")
_LOW = (1 << 64) - 1


def unpacked(outcome: Packed) -> payments_pb2.Outcome:
    return payments_pb2.MakePaymentsResponse.FromString(outcome).items[0].outcome


@dataclass(frozen=True, slots=True)
class Cleared:
    rows: Int64s  # see node/payments/by_column.py
    words: Int64s  # of the tables
    tables: Sequence[Table]
    payee_names: Sequence[str]
    asked: Sequence[payments_pb2.Payment]

    def __len__(self) -> int:
        return len(self.rows)

    @property
    def is_of_batch(self) -> bool:
        """Then nobody has typed a PIN, is scored or hears a balance, and the payees' accounts take the turns."""
        return self.tables[0].terms.only_in_batch

    def only(self, kept: Sequence[int]) -> Cleared:
        names, asked = [self.payee_names[at] for at in kept], [self.asked[at] for at in kept]
        return Cleared(self.rows.take(kept, axis=0), self.words, self.tables, names, asked)

    def as_payments(self) -> overlay.Payments:
        payments = np.empty((len(self), overlay.FIELDS), np.int64)
        payments[:, : overlay.KIND] = self.rows[:, c.PAYER : c.AMOUNT + 1]
        payments[:, overlay.KIND :] = self.words[self.rows[:, c.TABLE], c.T_SCORED_AS : c.T_CODE + 1]
        return payments

    def clearance(self, at: int) -> Clearance:
        """One of them as the stages have it. Nothing is looked up again: a number may name somebody else by now."""
        row = self.rows[at].tolist()
        table = self.tables[row[c.TABLE]]
        payment_id = (row[c.ID_HI] & _LOW) << 64 | row[c.ID_LO] & _LOW
        signer, posting, verdict = row[c.PAYER], table.posting, PinVerdict.RIGHT
        if self.is_of_batch:
            signer, posting, verdict = row[c.PAYEE], Posting(first_id=payment_id), PinVerdict.NOT_CHECKED
        order = Order(
            payment_id, table.terms, table.tariff.ledger, row[c.HASH] & _LOW, signer, row[c.PAYER], row[c.PAYEE],
            self.payee_names[at], row[c.AMOUNT], self.rows[at, c.REFERENCE : c.FEE].tobytes().rstrip(b"\0"),
            posting=posting, question_max=max(self.asked[at].question_max, 0),
        )  # fmt: skip
        return Clearance(order, Price(Fee(*row[c.FEE :]), table.tariff.version, table.stop_s), OK, verdict)

    def for_the_log(self, passed: Passed) -> tuple[Int64s, Int64s, Int64s]:
        """Records and legs as words, and where the legs of each begin and the last one's end."""
        records, legs = np.zeros((len(self), PAYMENT_WORDS), np.int64), np.zeros((len(self) * c.LEGS_MAX, 16), np.int64)
        firsts = np.zeros(len(self) + 1, np.int64)
        c.write(
            self.rows, self.words, int(passed.decision), passed.scores_ppm, passed.sights, passed.model_version,
            passed.thresholds_version, records, legs, firsts,
        )  # fmt: skip
        return records, legs, firsts

    def outcomes(
        self, passed: Passed, applied: Applied, records: bytearray, transfers: bytearray, numbers: Int64s,
        receipts: Receipts,
    ) -> tuple[list[Packed], list[int]]:  # fmt: skip
        """`numbers`: which of the round's records are these. Returns outcomes as if the ledger had taken all, and the
        rows of which it has not."""
        values, went_through = np.zeros((len(self), len(_NUMBERS)), np.int64), np.empty(len(self), np.bool_)
        replies = _words(bytearray(applied.replies.data), REPLY_WORDS)
        c.settle(
            _words(records, PAYMENT_WORDS), numbers, _words(transfers, TRANSFER_WORDS), replies, values, went_through
        )
        if self.is_of_batch:
            values[:, :2] = 0
        of_tables, now_ns = self.rows[:, c.TABLE], applied.timestamp_ns
        shared = [
            (status, stop_s and now_ns + stop_s * NS, waits_s and now_ns + waits_s * NS)
            for stop_s, waits_s, status in self.words[:, c.T_STOP_S : c.T_STATUS + 1].tolist()
        ]
        values[:, 2:7] = self.rows[:, _OF_ROW]
        values[:, 7:10] = np.array(shared)[of_tables]
        values[:, 10:13] = applied.position, now_ns, int(passed.decision)
        values[:, 13] = passed.scores_ppm
        values[:, 14] = np.maximum(PIN_TRIES_MAX - np.array(applied.pin_tries)[numbers], 0)
        ledgers, offsets = self.words[of_tables, c.T_LEDGER].tolist(), numbers + applied.first_payment
        status_names = [STATUS_NAMES[table.status].encode() for table in self.tables]
        texts = (
            [status_names[table] for table in of_tables.tolist()],
            [name.encode() for name in self.payee_names],
            receipts.of_all(applied.position, offsets, now_ns, ledgers),
            [model_name(passed.model_version).encode()] * len(self),
        )
        return packed_items(_NUMBERS, values, _TEXTS, texts), np.flatnonzero(~went_through).tolist()

    def counts(self, but: Sequence[int]) -> Counter[tuple[PaymentKind, str]]:
        """By kind and status, without these rows."""
        by_table = Counter(self.rows[:, c.TABLE].tolist())
        by_table.subtract([self.rows.item(at, c.TABLE) for at in but])
        counts: Counter[tuple[PaymentKind, str]] = Counter()
        for number, count in by_table.items():
            counts[self.tables[number].terms.kind, STATUS_NAMES[self.tables[number].status]] += count
        return +counts


def _words(packed: bytearray, width: int) -> Int64s:
    return np.frombuffer(packed, np.int64).reshape(-1, width)
