"""This module reconciles the value of a month's payments with the debits of the ledger's trial balance.

Three sources must agree: the payments in the change feed, the transfers in the change feed, and the totals that the
ledger keeps itself. No line is a balancing figure, so a missing or doubled payment or transfer leaves a difference.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import sqlalchemy as sa
from kibubu.payments.v1 import payments_pb2 as p

from console.compliance.returns.figures import Month
from console.database.columns import total
from console.index import queries
from console.index.tables import deductions
from console.languages import N_
from kibubu_shared.admin.reports.books import TrialRow
from kibubu_shared.admin.vocabulary import AccountKind
from node.ledger.statuses import PaymentKind, TransferCode

# These only move money between a customer's wallet, savings and overdraft, so the return counts no payment for them.
OWN_MOVES = (
    p.PAYMENT_KIND_SAVE, p.PAYMENT_KIND_WITHDRAW_SAVINGS, p.PAYMENT_KIND_LOCK_SAVINGS,
    p.PAYMENT_KIND_OVERDRAFT_REPAYMENT,
)  # fmt: skip
_EARNED = (AccountKind.FEE_REVENUE, AccountKind.EXCISE_DUTY)
_CONVERTED = (PaymentKind.REMITTANCE, PaymentKind.REVERSAL)
_OF_OVERDRAFTS = (TransferCode.OVERDRAFT_DRAW, TransferCode.DEBT, TransferCode.DEBT_FEE)


@dataclass(frozen=True, slots=True)
class TieOut:
    of_payments: list[tuple[str, int]]  # labels, and the amounts that payments have posted
    of_transfers: dict[int, int]  # the transfers that belong to no payment, by code
    trial: Sequence[TrialRow]
    indexed: dict[int, tuple[int, int]]  # the debits and credits in the search index, by kind of account

    @property
    def explained_minor(self) -> int:
        return sum(minor for _, minor in self.of_payments) + sum(self.of_transfers.values())

    @property
    def debits_minor(self) -> int:
        return sum(row.span_debits_minor for row in self.trial)

    @property
    def agrees(self) -> bool:
        in_ledger = {row.kind: (row.span_debits_minor, row.span_credits_minor) for row in self.trial}
        kinds = in_ledger.keys() | self.indexed.keys()
        is_same = all(in_ledger.get(kind, (0, 0)) == self.indexed.get(kind, (0, 0)) for kind in kinds)
        return is_same and self.explained_minor == self.debits_minor


def tie_out(db: sa.Connection, month: Month, values_minor: Mapping[int, int], trial: Sequence[TrialRow]) -> TieOut:
    """Explain the trial balance's debits, starting from the value of the month's payments of each kind."""
    ledger, first, last = month.ledger_and_days
    rows = queries.postings(db, ledger, first, last, by=("kind", "account", "code", "payment_kind"))
    named = queries.accounts_numbered(db, list({row["account"] for row in rows}))
    commissions = {number for number, account in named.items() if account["handle"].endswith("/commissions")}
    own = deductions.c.ledger == ledger, deductions.c.day.between(first, last)
    deducted_minor = db.execute(sa.select(total(deductions.c.payee_fee_minor)).where(*own)).scalar_one()
    charged = refunded = commission = converted = borrowed = 0
    of_transfers, indexed = Counter[int](), dict[int, tuple[int, int]]()
    for row in rows:
        kind, debits_minor, credits_minor = row["kind"], row["debits_minor"], row["credits_minor"]
        before = indexed.get(kind, (0, 0))
        indexed[kind] = before[0] + debits_minor, before[1] + credits_minor
        if not row["payment_kind"]:
            of_transfers[row["code"]] += debits_minor
        elif row["code"] in _OF_OVERDRAFTS:
            borrowed += debits_minor
        elif kind in _EARNED:
            charged, refunded = charged + credits_minor, refunded + debits_minor
        elif row["account"] in commissions:
            commission += debits_minor + credits_minor
        elif kind == AccountKind.LIQUIDITY and row["payment_kind"] in _CONVERTED:
            converted += debits_minor
    own_minor = sum(values_minor.get(kind, 0) for kind in OWN_MOVES)
    of_payments = [
        (N_("Value of payments"), sum(values_minor.values()) - own_minor),
        (N_("Less the payees' fees, which are part of that value"), -deducted_minor),
        (N_("Fees, excise duty and partner discounts"), charged),
        (N_("Fees and excise duty refunded"), refunded),
        (N_("Commission paid and taken back"), commission),
        (N_("Received from other currencies"), converted),
        (N_("Savings moves and overdraft repayments"), own_minor),
        (N_("Overdraft entries within payments"), borrowed),
    ]
    return TieOut(of_payments, dict(sorted(of_transfers.items())), trial, indexed)
