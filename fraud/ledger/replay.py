"""Replays the committed log to recompute each payment's features as the node saw them, with the nodes' own code.

Balances come from the ledger's recorded outcomes, and node/ledger/features updates the feature columns. Memory is
therefore one row per account plus the open reservations, however long the log is. The module does no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_WITHDRAW_SAVINGS
from kibubu.raft.v1 import raft_pb2

from fraud.compiled import njit
from fraud.ledger.rounds import RecentPast
from kibubu_client.country_clock import home_clock
from node.ledger import features as f
from node.ledger import fraud_stops, overlay, ruleset
from node.ledger.columns import COLUMN_COUNT, AccountKind
from node.ledger.entry import Entry, decode_entry
from node.ledger.generation import may_follow
from node.ledger.records import OUTCOME, OutcomeFlag, Records, TransferFlag, answered_id, reference_of, split_id
from node.ledger.statuses import IMPOSED_CODES, FraudDecision, PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.ledger.usage import SIM_SHIFT, TIER
from node.protection import REPORTERS_REASON, add_reporters

_K = PaymentKind
# The kind as which the model scores each payment kind. Kinds that are not listed are not scored. A test compares this
# table with node/payments/kinds.
SCORED_AS: dict[int, int] = {
    _K.SEND_MONEY: _K.SEND_MONEY, _K.PAY_TILL: _K.PAY_TILL, _K.PAY_BILL: _K.PAY_BILL, _K.BUY_AIRTIME: _K.BUY_AIRTIME,
    _K.CASH_IN: _K.SEND_MONEY, _K.CASH_OUT: _K.SEND_MONEY, _K.MERCHANT_PAYOUT: _K.SEND_MONEY,
    _K.SEND_TO_UNREGISTERED: _K.SEND_MONEY, _K.REMITTANCE: _K.SEND_MONEY, _K.PAY_REQUEST: _K.PAY_TILL,
    PAYMENT_KIND_WITHDRAW_SAVINGS: _K.SEND_MONEY, **{kind: kind for kind in f.OUTSIDE_KINDS},
}  # fmt: skip
_NOT_HELD = (
    FraudDecision.NOT_SCORED, FraudDecision.ALLOW, FraudDecision.ALLOW_UNSCORED, FraudDecision.ALLOW_ANSWERED,
)  # fmt: skip
CODES: dict[int, int] = {
    _K.BUY_AIRTIME: TransferCode.AIRTIME, _K.SEND_TO_UNREGISTERED: TransferCode.VOUCHER,
    PAYMENT_KIND_WITHDRAW_SAVINGS: TransferCode.SAVINGS_RELEASED,
}  # fmt: skip
_STOPPED = (PaymentStatus.PAYMENT_CHALLENGED, PaymentStatus.REFUSED_BY_FRAUD_CHECK)
_ENDS = int(TransferFlag.POST | TransferFlag.VOID)
_DUPLICATE = int(OutcomeFlag.DUPLICATE)
_BALANCES = ("debit_balance_minor", "debit_available_minor", "credit_balance_minor", "credit_available_minor")
ROWS_MIN = 1_024
REQUESTS_REMEMBERED_MAX = 65_536  # command IDs, so that a retried command does not set a PIN twice

Ints = npt.NDArray[np.int64]
PAID = np.dtype(
    [
        ("id_lo", "<u8"), ("id_hi", "<u8"), ("time_ns", "<i8"), ("payer", "<i8"), ("payee", "<i8"),
        ("kind", "<i8"), ("amount_minor", "<i8"), ("held", "<i8"), ("score_ppm", "<i8"), ("model", "<i8"),
        ("decision", "u1"), ("answer", "u1"), ("watched", "u1"), ("differs", "u1"), ("ledger", "<u4"),
    ]
)  # fmt: skip
"""One replayed payment.

`held` is also set for challenged and refused payments. The answer to a challenge has its own record, under the
challenged payment's ID. `watched` is a WatchOnlyDecision. `differs` means that the recomputed features do not match the
leader's checksum.
"""


@dataclass(frozen=True, slots=True)
class AccountFacts:
    """The attributes of an account that cannot be derived from the log's transfers."""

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
    """The state of a log replay. `facts_of` is called once for each account, when the log first mentions it."""

    facts_of: FactsOf
    position: int = 0
    timestamp_ns: int = 0
    columns: Ints = field(default_factory=lambda: np.zeros((ROWS_MIN, COLUMN_COUNT), np.int64))
    pending: dict[int, tuple[int, int, int]] = field(default_factory=dict)  # reference: debit, credit, amount
    born_with_pin: set[int] = field(default_factory=set)  # the times at which accounts were opened with a PIN
    rules: int = ruleset.FIRST
    recent: RecentPast = field(default_factory=RecentPast)
    _requests: dict[bytes, None] = field(default_factory=dict)

    def take(self, entries: Sequence[LogEntry]) -> tuple[Records, npt.NDArray[np.float32]]:
        """Replay the entries, and return PAID records and feature rows in log order.

        They cover the payments that moved or reserved money, or that the fraud check stopped. Raises ValueError if the
        log has a gap.
        """
        paid, rows = [np.zeros(0, PAID)], [np.zeros((0, f.FEATURE_COUNT), np.float32)]
        for one in entries:
            if not may_follow(one.position, one.entry, self.position):
                raise ValueError(
                    f"position {one.position} comes after {self.position}: the log must be whole; if a "
                    "backup was restored since, read the log again into an empty folder"
                )
            self.position, self.timestamp_ns = one.position, one.timestamp_ns
            if one.entry:
                records, features = self._entry(one)
                paid.append(records)
                rows.append(features)
        return np.concatenate(paid), np.concatenate(rows)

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
        scored, is_wanted = _scored(opened.payments, applied)
        named = np.unique(np.r_[sides.ravel(), scored["payer_account"], scored["payee_account"]].astype(np.int64))
        self._meet(named)
        self._will_change(named)
        if self.rules >= ruleset.RELATIONS:
            for payer, record in fraud_stops.flagged_payments(scored, len(self.columns)):
                fraud_stops.note_payment(self.columns[payer], record, one.timestamp_ns)
        paid, payments = _paid(scored, one.timestamp_ns), self._as_payments(scored)
        rows, transfers = np.zeros((len(scored), f.FEATURE_COUNT), np.float32), opened.transfers
        _replay(
            self.columns, sides, _fields(transfers, "amount_minor", "code", "flags", "timeout_s"),
            _fields(outcomes, *_BALANCES), scored["first_transfer"].astype(np.int64), payments, one.timestamp_ns,
            self.rules >= ruleset.RELATIONS, self.rules >= ruleset.ATOMIC_GROUPS, home_clock().offset_minutes, rows,
        )  # fmt: skip
        self._note_pending(one.position, transfers, outcomes, sides, applied)
        paid["differs"] = self._as_the_leader_saw(opened, scored, payments, rows)
        for at in np.flatnonzero(scored["reason_3"] > REPORTERS_REASON).tolist():
            add_reporters(rows[at], int(scored["kind"][at]), int(scored["reason_3"][at]) - REPORTERS_REASON)
        return paid[is_wanted], rows[is_wanted]

    def _as_the_leader_saw(self, entry: Entry, scored: Records, payments: Ints, rows: Any) -> npt.NDArray[np.bool_]:
        """Recompute `rows` from the state that the leader saw, for the payments whose records identify that state.

        Returns a mask of the rows that still differ from the leader's checksum.
        """
        noted, differs = np.flatnonzero(scored["sight"]), np.zeros(len(scored), np.bool_)
        for part in np.split(noted, np.flatnonzero(scored["sight"][noted] & overlay.BEGINS_ROUND))[1:]:
            rows[part], is_same = self.recent.features(
                self.columns, scored[part], payments[part], self.position, entry.timestamp_ns
            )
            differs[part] = ~is_same
        return differs

    def _will_change(self, accounts: Ints) -> None:
        self.recent.keep(self.position, accounts, self.columns[accounts])

    def _as_payments(self, scored: Records) -> Ints:
        """Convert payment records to the format of node/ledger/overlay, with the kinds as the model scores them."""
        kinds, facts = scored["kind"].tolist(), _fields(scored, "payer_account", "payee_account", "amount_minor")
        taught = np.array([SCORED_AS[kind] for kind in kinds], np.int64)
        codes = np.array([CODES.get(kind, TransferCode.PRINCIPAL) for kind in kinds], np.int64)
        asks_biller = (scored["kind"] == _K.PAY_REQUEST) & (self.columns[facts[:, 1], f.KIND] == AccountKind.PAYBILL)
        return np.column_stack([facts, np.where(asks_biller, int(_K.PAY_BILL), taught), codes])

    def _sides(self, transfers: Records, outcomes: Records) -> Ints:
        """Return each transfer's debit and credit account. A post or void gets the accounts of its reservation."""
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
            self._will_change(np.array([debit]))
            self.columns[debit, f.D_PENDING] -= amount

    def _commands(self, packed: bytes, timestamp_ns: int) -> None:
        """Apply the commands that affect features: a new PIN, a SIM swap and a new version of the ledger's rules."""
        for command in raft_pb2.Commands.FromString(packed).commands:
            if command.request_id in self._requests:
                continue
            self._requests[command.request_id] = None
            if len(self._requests) > REQUESTS_REMEMBERED_MAX:
                del self._requests[next(iter(self._requests))]
            action = command.WhichOneof("action")
            if action == "create_account" and command.create_account.pin_verifier:
                self.born_with_pin.add(timestamp_ns)
            elif action == "put_document" and command.put_document.kind == ruleset.KIND:
                self.rules = ruleset.parse_version(command.put_document.body)
            elif action == "set_pin_verifier":
                self._set(command.set_pin_verifier.account_number, f.PIN_SET, timestamp_ns)
            elif (
                action == "set_sim_swap_time"
                and 0 <= (swap := command.set_sim_swap_time).swapped_s <= timestamp_ns // NS
            ):
                self._set(swap.account_number, TIER, swap.swapped_s << SIM_SHIFT)

    def _set(self, number: int, column: int, value: int) -> None:
        self._meet(np.array([number], dtype=np.uint64))
        if number < len(self.columns) and self.columns[number, f.CREATED]:
            self._will_change(np.array([number]))
            self.columns[number, column] = value

    def _meet(self, numbers: npt.NDArray[Any]) -> None:
        """Load the facts of accounts that appear for the first time. Only accounts that exist get a row."""
        unknown = [n for n in numbers.tolist() if n and (n >= len(self.columns) or not self.columns[n, f.CREATED])]
        for facts in self.facts_of(unknown) if unknown else ():
            if (missing := facts.number + 1 - len(self.columns)) > 0:
                more = np.zeros((max(len(self.columns), missing), COLUMN_COUNT), np.int64)
                self.columns = np.concatenate([self.columns, more])
            row = self.columns[facts.number]
            row[f.KIND], row[f.FLAGS], row[f.OVERDRAFT] = facts.kind, facts.flags, facts.overdraft_limit_minor
            row[f.CREATED], row[f.LEDGER] = facts.created_ns, facts.ledger
            if facts.created_ns in self.born_with_pin and not row[f.PIN_SET]:
                row[f.PIN_SET] = facts.created_ns


def _fields(records: Records, *names: str) -> Ints:
    return np.stack([records[name].astype(np.int64) for name in names], axis=1)


def _scored(payments: Records, applied: npt.NDArray[np.bool_]) -> tuple[Records, npt.NDArray[np.bool_]]:
    """Return the payments that the leader scored, and a mask of those to train on.

    The mask excludes payments that the ledger refused after scoring. It also excludes withdrawals from savings, which
    would teach the model that large sends are ordinary.
    """
    moved = (payments["legs"] > 0) & np.append(applied, False)[np.minimum(payments["first_transfer"], len(applied))]
    is_wanted = moved | np.isin(payments["status"], _STOPPED)
    is_scored = np.isin(payments["kind"], list(SCORED_AS)) & (is_wanted | (payments["decision"] != 0))
    is_wanted &= payments["kind"] != PAYMENT_KIND_WITHDRAW_SAVINGS
    return payments[is_scored], is_wanted[is_scored]


def _paid(wanted: Records, timestamp_ns: int) -> Records:
    paid = np.zeros(len(wanted), PAID)
    for name, source in (
        ("id_lo", "id_lo"), ("id_hi", "id_hi"), ("payer", "payer_account"), ("payee", "payee_account"),
        ("kind", "kind"), ("amount_minor", "amount_minor"), ("score_ppm", "score_ppm"), ("model", "model_version"),
        ("decision", "decision"), ("answer", "answer"), ("ledger", "ledger"),
    ):  # fmt: skip
        paid[name] = wanted[source]
    paid["time_ns"] = timestamp_ns
    paid["held"] = ~np.isin(wanted["decision"], _NOT_HELD)
    paid["watched"] = wanted["sight"] >> overlay.WATCHED_SHIFT
    for name, half in zip(("id_lo", "id_hi"), split_id(answered_id(0)), strict=True):
        paid[name][wanted["answer"] != 0] ^= np.uint64(half)
    return paid


@njit
def _replay(
    columns: Any, sides: Any, transfers: Any, balances: Any, firsts: Any, payments: Any, now_ns: int,
    has_relations: bool, has_court_holds: bool, home_minutes: int, out: Any,
) -> None:  # fmt: skip
    """Apply the transfers to the account rows, extracting each payment's features just before its first leg."""
    at = 0
    for i in range(len(sides) + 1):
        while at < len(payments) and firsts[at] <= i:
            payer, payee, amount, kind, _ = payments[at]
            f.extract_one(columns[payer], columns[payee], payer, payee, amount, kind, now_ns, out[at])
            f.set_local_hour(columns[payer], now_ns, home_minutes, out[at])
            at += 1
        if i == len(sides) or sides[i, 0] == 0 or sides[i, 1] == 0:
            continue
        debit, credit = sides[i]
        amount, code, flags, timeout_s = transfers[i]
        _balance(columns[debit], balances[i, 0], balances[i, 1])
        _balance(columns[credit], balances[i, 2], balances[i, 3])
        if has_court_holds and code in IMPOSED_CODES:
            continue
        if not flags & _ENDS:
            f.note_transfer(
                columns[debit], columns[credit], debit, credit, amount, code, now_ns, has_relations, timeout_s != 0
            )
        elif has_relations:
            fraud_stops.note_end(columns[debit], code, flags)


@njit
def _balance(row: Any, balance: int, available: int) -> None:
    row[f.C_POSTED], row[f.D_POSTED], row[f.D_PENDING] = balance, 0, balance - available
