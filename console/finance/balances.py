"""This module reads the ledger's balances and collected taxes, and calculates how much the trust account must hold.

Each tax that a tariff collects has its own account.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from datetime import date

import sqlalchemy as sa

from console import labels
from console.finance.bank.coverage import Obligation
from console.index import queries
from console.languages import N_
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Total
from kibubu_client.country_clock import day_of_date
from kibubu_client.currencies import Currency
from kibubu_shared.admin.reports import books
from kibubu_shared.admin.vocabulary import OVERDRAFTS, SANDBOX_FUNDS, SAVINGS_BANK, WITHHOLDING_TAX, AccountKind

_OF_PARTNERS = (AccountKind.AIRTIME, AccountKind.LIQUIDITY, AccountKind.SUSPENSE)
_OF_OPERATOR = (AccountKind.FEE_REVENUE, AccountKind.OTHER)
_OF_SAVINGS = (AccountKind.SAVINGS, AccountKind.LOCKED_SAVINGS)
# These kinds have system accounts with different purposes.
SHOWN_BY_NAME = (*_OF_PARTNERS, AccountKind.OTHER, *books.COUNTERPARTS)
TAX_PREFIX = "tax-"  # Each tax of a tariff has a system account such as GHS/tax-vat.
_NAMES = {
    "commissions": N_("Commission"), "vouchers": N_("Vouchers"), "suspense": N_("Suspense"), "airtime": N_("Airtime"),
    "liquidity": N_("Liquidity"), SANDBOX_FUNDS: N_("Sandbox test money"),
    SAVINGS_BANK: N_("Savings bank"), WITHHOLDING_TAX: N_("Withholding tax"),
    OVERDRAFTS: N_("Overdrafts control account"), "fraud-holds": N_("Fraud hold"),
    "fraud-reimbursements": N_("Fraud reimbursements"),
}  # fmt: skip
TAX_TITLES = (N_("Account"), N_("Collected"), N_("Refunded"), N_("Net tax"))
_TAX_ACCOUNTS_MAX = 1_000
_OF_ANY_TAX = {
    N_("Excise duty"): N_("Taxes"),
    N_("Refunded excise duty"): N_("Refunded taxes"),
    N_("Fees excluding excise duty"): N_("Fees excluding taxes"),
    N_("Fees, excise duty and partner discounts"): N_("Fees, taxes and partner discounts"),
    N_("Fees and excise duty refunded"): N_("Fees and taxes refunded"),
}


@dataclass(frozen=True, slots=True)
class BalanceRow:
    """One system account, or for `account` 0 all other accounts of a kind. Credit balances are positive."""

    kind: int
    account: int
    name: str
    handle: str  # without the currency, such as "commissions"
    opening_minor: int
    debits_minor: int
    credits_minor: int

    @property
    def closing_minor(self) -> int:
        return self.opening_minor - self.debits_minor + self.credits_minor


def obligation_of(rows: Sequence[BalanceRow]) -> Obligation:
    """Return the obligation. One partner's credit is owed to that partner, and does not offset another's debt."""
    sandbox_minor = -sum(one.closing_minor for one in rows if one.handle == SANDBOX_FUNDS)
    not_own = SANDBOX_FUNDS, WITHHOLDING_TAX
    own_minor = sum(one.closing_minor for one in rows if one.kind in _OF_OPERATOR and one.handle not in not_own)
    of_savings = [one for one in rows if one.kind in _OF_SAVINGS]
    return Obligation(
        issued_minor=-sum(one.closing_minor for one in rows if one.kind == AccountKind.ISSUANCE),
        partners_minor=sum(max(-one.closing_minor, 0) for one in rows if one.kind in _OF_PARTNERS),
        overdrawn_minor=max(-own_minor, 0),
        sandbox_minor=sandbox_minor,
        savings_minor=sum(one.closing_minor for one in of_savings if one.handle != SAVINGS_BANK),
        to_savings_bank_minor=sum(one.closing_minor for one in of_savings),
    )


def is_tax_account(account: queries.Row) -> bool:
    return account["kind"] == AccountKind.EXCISE_DUTY and _handle(account).startswith(TAX_PREFIX)


def has_own_row(kind: int, account: queries.Row | None) -> bool:
    return kind in SHOWN_BY_NAME or (account is not None and is_tax_account(account))


def account_name(ctx: RequestContext, kind: int, account: queries.Row | None) -> str:
    if account is None or not has_own_row(kind, account):
        return ctx.say(labels.account_kind(kind))
    handle = _handle(account)
    return ctx.say(_NAMES[handle]) if handle in _NAMES else f"{account['name']} ({handle})"


def _handle(account: queries.Row) -> str:
    return str(account["handle"]).partition("/")[2]


def balance_rows(ctx: RequestContext, first: date, last: date) -> list[BalanceRow]:
    """Return the trial balance of a period.

    The ledger gives the totals of each kind of account, and the search index splits them by system account. Whatever
    the index does not explain stays under the kind's name, so the totals are right even while the index lags.
    """
    totals = books.trial_balance(ctx.caller, last if last < ctx.today else None, {ctx.currency.number}, first_day=first)
    return split_rows(ctx, totals, first, last)


def split_rows(ctx: RequestContext, totals: Sequence[books.TrialRow], first: date, last: date) -> list[BalanceRow]:
    rows = []
    for total in totals:
        kind, opening_minor = total.kind, total.balance_minor + total.span_debits_minor - total.span_credits_minor
        rest = [opening_minor, total.span_debits_minor, total.span_credits_minor]
        is_split = kind in (*SHOWN_BY_NAME, AccountKind.EXCISE_DUTY) and ctx.parts.index.exists
        for account, sums in _system_accounts(ctx, kind, first, last, rest) if is_split else []:
            if not has_own_row(kind, account):
                continue
            rows.append(BalanceRow(kind, account["number"], account_name(ctx, kind, account), _handle(account), *sums))
            rest = [whole - part for whole, part in zip(rest, sums, strict=True)]
        if any(rest) or kind not in SHOWN_BY_NAME:
            rows.append(BalanceRow(kind, 0, account_name(ctx, kind, None), "", *rest))
    return rows


def _system_accounts(
    ctx: RequestContext, kind: int, first: date, last: date, whole: list[int]
) -> list[tuple[queries.Row, list[int]]]:
    """Return the system accounts of a kind, each with its opening balance, debits and credits."""
    ledger, by = ctx.currency.number, ("kind", "account")
    sums: dict[int, list[int]] = defaultdict(lambda: [0, 0, 0])
    with ctx.parts.index.reading() as db:
        listed = queries.accounts_of_kind(db, ledger, kind, count=2)
        if len(listed) == 1 and _handle(listed[0]):
            return [(listed[0], whole)]
        for row in queries.postings(db, ledger, 0, day_of_date(first) - 1, by=by):
            if row["kind"] == kind and row["account"]:
                sums[row["account"]][0] = row["credits_minor"] - row["debits_minor"]
        for row in queries.postings(db, ledger, day_of_date(first), day_of_date(last), by=by):
            if row["kind"] == kind and row["account"]:
                sums[row["account"]][1:] = row["debits_minor"], row["credits_minor"]
        accounts = queries.accounts_numbered(db, list(sums))
    return [(accounts[number], sums[number]) for number in sorted(sums)]


def tax_accounts(db: sa.Connection, ledger: int) -> list[queries.Row]:
    """Return the tax accounts other than the account for excise duty."""
    found = queries.accounts_of_kind(db, ledger, AccountKind.EXCISE_DUTY, count=_TAX_ACCOUNTS_MAX)
    return [*filter(is_tax_account, found)]


def tax_wording(ctx: RequestContext, currency: Currency) -> Callable[[str], str]:
    """Return a function that replaces excise duty with taxes in a label, if the ledger has other taxes."""
    with ctx.parts.index.reading() as db:
        labels = _OF_ANY_TAX if tax_accounts(db, currency.number) else {}
    return lambda label: labels.get(label, label)


def tax_rows(ctx: RequestContext, db: sa.Connection, currency: Currency, *days: int) -> list[Sequence[Cell]]:
    """Return what payments put into each tax account and took out of it, from the first of `days` to the last.

    Paying the tax authority is not a refund. There are no rows if excise duty is the only tax.
    """
    accounts = {one["number"]: one for one in tax_accounts(db, currency.number)}
    if not accounts:
        return []
    sums = {number: [0, 0] for number in accounts}
    for row in queries.postings(db, currency.number, *days, by=("kind", "account", "payment_kind")):
        if row["kind"] == AccountKind.EXCISE_DUTY and row["payment_kind"]:
            of_account = sums.setdefault(row["account"], [0, 0])
            of_account[0] += row["credits_minor"]
            of_account[1] += row["debits_minor"]

    def cells(name: str, in_minor: int, back_minor: int) -> list[Cell]:
        return [name, *(Amount(minor, currency) for minor in (in_minor, back_minor, in_minor - back_minor))]

    rows = [cells(account_name(ctx, AccountKind.EXCISE_DUTY, accounts.get(one)), *sums[one]) for one in sums]
    return [*rows, Total(cells(ctx.say(N_("Total")), *map(sum, zip(*sums.values(), strict=True))))]
