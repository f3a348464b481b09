"""This module reports the taxes that tariffs collect, each in its own account."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import sqlalchemy as sa

from console.finance.balances import account_name, is_tax_account
from console.index import queries
from console.languages import N_
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Total
from kibubu_client.currencies import Currency
from kibubu_shared.admin.vocabulary import AccountKind

TAX_TITLES = (N_("Account"), N_("Collected"), N_("Refunded"), N_("Net tax"))
_ACCOUNTS_MAX = 1_000
_OF_ANY_TAX = {
    N_("Excise duty"): N_("Taxes"),
    N_("Refunded excise duty"): N_("Refunded taxes"),
    N_("Fees excluding excise duty"): N_("Fees excluding taxes"),
    N_("Fees, excise duty and partner discounts"): N_("Fees, taxes and partner discounts"),
    N_("Fees and excise duty refunded"): N_("Fees and taxes refunded"),
}


def tax_accounts(db: sa.Connection, ledger: int) -> list[queries.Row]:
    """Return the tax accounts other than the account for excise duty."""
    found = queries.accounts_of_kind(db, ledger, AccountKind.EXCISE_DUTY, count=_ACCOUNTS_MAX)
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
