"""The committed log read again: each payment's features as the node saw them, by the very code that nodes run.

Balances are taken from the outcomes that the ledger gave, the feature columns are moved by node/ledger/features, so the
memory is a row for each account and what is reserved, however long the log is. Pure: entries in, payments out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt
from kibubu.raft.v1 import raft_pb2

from fraud.compiled import njit
from node.ledger import features as f
from node.ledger.columns import COLUMN_COUNT, AccountKind
from node.ledger.entry import decode_entry
from node.ledger.generation import may_follow
from node.ledger.records import OUTCOME, OutcomeFlag, Records, TransferFlag, reference_of
from node.ledger.statuses import FraudDecision, PaymentKind

_K = PaymentKind
# What the model takes a kind for, as node/payments/kinds says (the tests compare); what is not here is not scored.
SCORED_AS: dict[int, int] = {
    _K.SEND_MONEY: _K.SEND_MONEY, _K.PAY_TILL: _K.PAY_TILL, _K.PAY_BILL: _K.PAY_BILL, _K.BUY_AIRTIME: _K.BUY_AIRTIME,
    _K.CASH_IN: _K.SEND_MONEY, _K.CASH_OUT: _K.SEND_MONEY, _K.MERCHANT_PAYOUT: _K.SEND_MONEY,
    _K.SEND_TO_UNREGISTERED: _K.SEND_MONEY, _K.REMITTANCE: _K.SEND_MONEY, _K.PAY_REQUEST: _K.PAY_TILL,
}  # fmt: skip
_NOT_HELD = (
    FraudDecision.NOT_SCORED, FraudDecision.ALLOW, FraudDecision.ALLOW_UNSCORED, FraudDecision.ALLOW_ANSWERED,
)  # fmt: skip
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_DUPLICATE = int(OutcomeFlag.DUPLICATE)
ROWS_MIN = 1_024
REQUESTS_REMEMBERED_MAX = 65_536  # ids of commands: a retry sets no PIN a second time

Ints = npt.NDArray[np.int64]
PAID = np.dtype(
    [
        ("id_lo", "<u8"), ("id_hi", "<u8"), ("time_ns", "<i8"), ("payer", "<i8"), ("payee", "<i8"),
        ("kind", "<i8"), ("amount_minor", "<i8"), ("held", "<i8"), ("score_ppm", "<i8"), ("model", "<i8"),
    ]
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class AccountFacts:
    """What the log's transfers do not tell of an account."""

    number: int
    kind: int
    flags: int
    overdraft_limit_minor: int
    created_ns: int
    ledger: int


@dataclass(frozen=True, slots=True)
class LogEntry:
    position: int
    timestamp_ns: int
    entry: bytes
    outcomes: bytes
    expired: Sequence[int] = ()


FactsOf = Callable[[list[int]], Iterable[AccountFacts]]


@dataclass(slots=True)
class Replay:
    """`facts_of` is called once for each account, when the log first names it."""

    facts_of: FactsOf
    position: int = 0
    timestamp_ns: int = 0
    columns: Ints = field(default_factory=lambda: np.zeros((ROWS_MIN, COLUMN_COUNT), np.int64))
    pending: dict[int, tuple[int, int, int]] = field(default_factory=dict)  # reference: debit, credit, amount
    born_with_pin: set[int] = field(default_factory=set)  # moments at which accounts were opened with a PIN
    _requests: dict[bytes, None] = field(default_factory=dict)

    def take(self, entries: Sequence[LogEntry]) -> tuple[Records, npt.NDArray[np.float32]]:
        """PAID records of the payments that moved or reserved money, and their features, in the log's order. Raises
        ValueError when positions are left out."""
        paid, rows = [np.zeros(0, PAID)], [np.zeros((0, f.FEATURE_COUNT), np.float32)]
        for one in entries:
            if not may_follow(one.position, one.entry, self.position):
                raise ValueError(
                    f"position {one.position} comes after {self.position}: the log must be whole; if a backup was "
                    "restored since, read it anew into an empty folder"
                )
            if one.entry:
                records, features = self._entry(one)
                paid.append(records)
                rows.append(features)
            self.position, self.timestamp_ns = one.position, one.timestamp_ns
        return np.concatenate(paid), np.concatenate(rows)

    def learn_currencies(self) -> None:
        """Of accounts that release 0.1.0 has met, which did not note them."""
        unknown = np.flatnonzero((self.columns[:, f.CREATED] != 0) & (self.columns[:, f.LEDGER] == 0))
        for facts in self.facts_of(unknown.tolist()) if len(unknown) else ():
            self.columns[facts.number, f.LEDGER] = facts.ledger

    def _entry(self, one: LogEntry) -> tuple[Records, npt.NDArray[np.float32]]:
        opened = decode_entry(one.entry)
        outcomes = np.frombuffer(one.outcomes, OUTCOME)
        for reference in one.expired:
            self._release(reference)
        if opened.commands:
            self._commands(opened.commands, one.timestamp_ns)
        applied = (outcomes["status"] == 0) & (outcomes["flags"] & _DUPLICATE == 0)
        sides = self._sides(opened.transfers, outcomes)
        sides[~applied] = 0  # a refused transfer may name accounts that do not exist
        self._meet(np.unique(sides))
        wanted = self._wanted(opened.payments, applied)
        self._meet(np.union1d(wanted["payer_account"], wanted["payee_account"]))
        rows = np.zeros((len(wanted), f.FEATURE_COUNT), np.float32)
        transfers = opened.transfers
        _replay(
            self.columns, sides, transfers["amount_minor"], transfers["code"].astype(np.int64),
            transfers["flags"] & _ENDS != 0, applied, outcomes["debit_balance_minor"],
            outcomes["debit_available_minor"], outcomes["credit_balance_minor"], outcomes["credit_available_minor"],
            self._to_score(wanted), one.timestamp_ns, rows,
        )  # fmt: skip
        self._note_pending(one.position, transfers, outcomes, sides, applied)
        return _paid(wanted, one.timestamp_ns), rows

    def _wanted(self, payments: Records, applied: npt.NDArray[np.bool_]) -> Records:
        """Those that are scored and whose first leg was applied, in the order of their legs."""
        if not len(payments):
            return payments
        scored = np.isin(payments["kind"], list(SCORED_AS)) & (payments["legs"] > 0)
        first = np.minimum(payments["first_transfer"], max(0, len(applied) - 1))
        wanted = payments[scored & (applied[first] if len(applied) else False)]
        return wanted[np.argsort(wanted["first_transfer"], kind="stable")]

    def _to_score(self, wanted: Records) -> Ints:
        """(n, 5): offset of the first leg, payer, payee, amount, kind as the model was taught it."""
        kinds = np.array([int(SCORED_AS[kind]) for kind in wanted["kind"].tolist()], np.int64)
        names = ("first_transfer", "payer_account", "payee_account", "amount_minor")
        columns = [wanted[name].astype(np.int64) for name in names]
        asks_biller = (wanted["kind"] == _K.PAY_REQUEST) & (self.columns[columns[2], f.KIND] == AccountKind.PAYBILL)
        return np.stack([*columns, np.where(asks_biller, int(_K.PAY_BILL), kinds)], axis=1)

    def _sides(self, transfers: Records, outcomes: Records) -> Ints:
        """(n, 2): the accounts; those of what ends a reservation are the reservation's."""
        sides = np.stack([transfers["debit_account"], transfers["credit_account"]], axis=1).astype(np.int64)
        for at in np.flatnonzero(transfers["flags"] & _ENDS):
            debit, credit, _ = self.pending.get(int(outcomes["original"][at]), (0, 0, 0))
            sides[at] = debit, credit
        return sides

    def _note_pending(
        self, position: int, transfers: Records, outcomes: Records, sides: Ints, applied: npt.NDArray[np.bool_]
    ) -> None:
        for at in np.flatnonzero(applied & (transfers["flags"] & (_ENDS | TransferFlag.PENDING) != 0)).tolist():
            if int(transfers["flags"][at]) & _ENDS:
                self.pending.pop(int(outcomes["original"][at]), None)
            else:
                amount = int(transfers["amount_minor"][at])
                self.pending[reference_of(position, at)] = (int(sides[at, 0]), int(sides[at, 1]), amount)

    def _release(self, reference: int) -> None:
        debit, _, amount = self.pending.pop(reference, (0, 0, 0))
        if debit:
            self.columns[debit, f.D_PENDING] -= amount

    def _commands(self, packed: bytes, timestamp_ns: int) -> None:
        """Of all commands only those that say when a PIN was set are in the features."""
        for command in raft_pb2.Commands.FromString(packed).commands:
            if command.request_id in self._requests:
                continue
            self._requests[command.request_id] = None
            if len(self._requests) > REQUESTS_REMEMBERED_MAX:
                del self._requests[next(iter(self._requests))]
            action = command.WhichOneof("action")
            if action == "create_account" and command.create_account.pin_verifier:
                self.born_with_pin.add(timestamp_ns)
            elif action == "set_pin_verifier":
                number = command.set_pin_verifier.account_number
                self._meet(np.array([number], dtype=np.uint64))
                if number < len(self.columns) and self.columns[number, f.CREATED]:
                    self.columns[number, f.PIN_SET] = timestamp_ns

    def _meet(self, numbers: npt.NDArray[Any]) -> None:
        """Makes room only for accounts that exist, whatever numbers the log names."""
        unknown = [n for n in numbers.tolist() if n and (n >= len(self.columns) or not self.columns[n, f.CREATED])]
        if not unknown:
            return
        for facts in self.facts_of(unknown):
            self._reserve(facts.number)
            row = self.columns[facts.number]
            row[f.KIND], row[f.FLAGS], row[f.OVERDRAFT] = facts.kind, facts.flags, facts.overdraft_limit_minor
            row[f.CREATED], row[f.LEDGER] = facts.created_ns, facts.ledger
            if facts.created_ns in self.born_with_pin and not row[f.PIN_SET]:
                row[f.PIN_SET] = facts.created_ns

    def _reserve(self, number: int) -> None:
        if number < len(self.columns):
            return
        more = np.zeros((max(len(self.columns), number + 1 - len(self.columns)), COLUMN_COUNT), np.int64)
        self.columns = np.concatenate([self.columns, more])


def _paid(wanted: Records, timestamp_ns: int) -> Records:
    paid = np.zeros(len(wanted), PAID)
    for name, source in (
        ("id_lo", "id_lo"), ("id_hi", "id_hi"), ("payer", "payer_account"), ("payee", "payee_account"),
        ("kind", "kind"), ("amount_minor", "amount_minor"), ("score_ppm", "score_ppm"), ("model", "model_version"),
    ):  # fmt: skip
        paid[name] = wanted[source]
    paid["time_ns"] = timestamp_ns
    paid["held"] = ~np.isin(wanted["decision"], _NOT_HELD)
    return paid


@njit
def _replay(
    columns: Any, sides: Any, amounts: Any, codes: Any, ends: Any, applied: Any, debit_balance: Any,
    debit_available: Any, credit_balance: Any, credit_available: Any, to_score: Any, now_ns: int, out: Any,
) -> None:  # fmt: skip
    at = 0
    for i in range(len(sides)):
        while at < len(to_score) and to_score[at, 0] == i:
            _, payer, payee, amount, kind = to_score[at]
            f.extract_one(columns[payer], columns[payee], payer, payee, amount, kind, now_ns, out[at])
            at += 1
        debit, credit = sides[i]
        if not applied[i] or debit == 0 or credit == 0:
            continue
        _balance(columns[debit], debit_balance[i], debit_available[i])
        _balance(columns[credit], credit_balance[i], credit_available[i])
        if not ends[i]:
            f.update(columns, debit, credit, amounts[i], codes[i], now_ns)


@njit
def _balance(row: Any, balance: int, available: int) -> None:
    row[f.C_POSTED], row[f.D_POSTED], row[f.D_PENDING] = balance, 0, balance - available
