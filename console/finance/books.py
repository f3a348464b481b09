"""This module serves the accounting reports: trial balance, journal, revenue, agents' commission and savings.

The page about savings shows the position with the partner bank, and the terms.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import date, timedelta
from typing import NamedTuple

from kibubu.savings.v1 import savings_pb2
from starlette.responses import Response

from console import labels
from console.errors import RefusedError
from console.finance import balances
from console.finance.balances import TAX_TITLES, balance_rows, obligation_of, tax_rows, tax_wording
from console.finance.bank.scope import Scope
from console.index import queries
from console.languages import N_
from console.limits import PAGE_ROWS, REPORT_DAYS_MAX, SHEET_ROWS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, download
from console.web.routes import Pages
from kibubu_client.country_clock import date_of_day, day_of_date
from kibubu_client.currencies import Currency
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.vocabulary import CODE_INTEREST, CODE_OPERATOR, WITHHOLDING_TAX, AccountKind
from node.ledger.statuses import TransferCode

pages = Pages()
_ROLES = (FINANCE,)
_TRIAL_TITLES = (N_("Accounts"), N_("Opening"), N_("Debits"), N_("Credits"), N_("Closing"))
REVENUE_TITLES = (N_("Kind"), N_("Payments"), N_("Amount"), N_("Revenue"), N_("Excise duty"), N_("Commission"))
_SUMS = ("amount_minor", "fee_minor", "duty_minor", "commission_minor")
_ACCOUNT_TITLES = (N_("Day"), N_("Type"), N_("Transfers"), N_("Debits"), N_("Credits"))
_JOURNAL_TITLES = (
    N_("Journal entry"), N_("Day"), N_("Type"), N_("Account code"), N_("Account"), N_("Currency"), N_("Debits"),
    N_("Credits"),
)  # fmt: skip
_COMMISSION_TITLES = (N_("Agent"), N_("Number"), N_("Payments"), N_("Commission"))
_TYPES: dict[int, str] = {
    TransferCode.ISSUE: N_("Float"), TransferCode.PRINCIPAL: N_("Payments"), TransferCode.FEE: N_("Fees"),
    TransferCode.EXCISE_DUTY: N_("Excise duty"), TransferCode.COMMISSION: N_("Commission"),
    TransferCode.AIRTIME: N_("Airtime"), TransferCode.VERDICT: N_("Released after fraud review"),
    TransferCode.PAYEE_FEE: N_("Merchant fees"), TransferCode.REVERSAL: N_("Reversals"),
    TransferCode.FEE_RETURNED: N_("Refunded fees"), TransferCode.EXCISE_RETURNED: N_("Refunded excise duty"),
    TransferCode.VOUCHER: N_("Vouchers"), TransferCode.VOUCHER_END: N_("Voucher redeemed"),
    TransferCode.REVERSAL_END: N_("Approved reversals"), TransferCode.PROVIDER_END: N_("Outgoing payments"),
    TransferCode.CONVERTED: N_("Remittances"), TransferCode.PARTNER_DISCOUNT: N_("Partner discounts"),
    TransferCode.INTEREST: N_("Interest"), TransferCode.WITHHOLDING_TAX: N_("Withholding tax"),
    TransferCode.SAVINGS_RELEASED: N_("Savings"),
    TransferCode.STOP_END: N_("Delayed payments"), CODE_OPERATOR: N_("Transfer by the operator"),
    CODE_INTEREST: N_("Interest"), TransferCode.OVERDRAFT_DRAW: N_("Borrowed"), TransferCode.DEBT: N_("Debts"),
    TransferCode.OVERDRAFT_REPAYMENT: N_("Overdraft repayment"), TransferCode.DEBT_FEE: N_("Overdraft fees"),
    TransferCode.OVERDRAFT_WRITE_OFF: N_("Written off"), TransferCode.COURT_HOLD: N_("Court order"),
    TransferCode.FRAUD_HOLD: N_("Fraud hold"), TransferCode.REIMBURSEMENT: N_("Fraud reimbursements"),
}  # fmt: skip
_READ_S_MAX = 20.0


class _Posting(NamedTuple):
    day: date
    code: int
    kind: int
    account: int
    name: str
    transfers: int
    debits_minor: int
    credits_minor: int

    @property
    def account_code(self) -> str:
        """General ledgers map this code, so both sides of debts keep the one that release 0.3.0 gave them."""
        return f"{self.kind}-{0 if self.kind == AccountKind.DEBT else self.account}"

    def amounts(self, currency: Currency) -> tuple[Amount, Amount]:
        return Amount(self.debits_minor, currency), Amount(self.credits_minor, currency)


def _period(ctx: RequestContext, days: int) -> tuple[date, date]:
    """Return the first and the last day in the query. By default, the period has `days` days and ends today."""
    last = ctx.day("to", ctx.day("day", ctx.today))
    first = ctx.day("from", min(last, ctx.today) - timedelta(days=days - 1))
    if not 0 <= (last - first).days < REPORT_DAYS_MAX:
        raise RefusedError(N_("Choose 1 to {count} days."), field="from", count=REPORT_DAYS_MAX)
    return first, last


def _sheet(
    ctx: RequestContext, name: str, title: str, period: tuple[date, date], titles: Sequence[str],
    rows: Sequence[Sequence[Cell]],
) -> Sheet:  # fmt: skip
    is_one_day = period[0] == period[1] and name == "trial-balance"  # that file's released name has one date
    days, letters = [str(day) for day in period[is_one_day:]], ctx.currency.letters
    heading = f"{title}, {letters}, {' – '.join(days)}"
    return Sheet("-".join([name, letters, *days]), heading, [*map(ctx.say, titles)], rows)


@pages.get("/books", _ROLES)
def _trial_balance(ctx: RequestContext) -> Response:
    first, last = (min(day, ctx.today) for day in _period(ctx, 1))
    found = balance_rows(ctx, first, last)
    figures = [(one.opening_minor, one.debits_minor, one.credits_minor, one.closing_minor) for one in found]
    totals = [sum(row[column] for row in figures) for column in range(4)]
    rows: list[list[Cell]] = [
        [name, *(Amount(minor, ctx.currency) for minor in row)]
        for name, row in zip([*(one.name for one in found), ctx.say(N_("Total"))], [*figures, totals], strict=True)
    ]
    sheet = _sheet(ctx, "trial-balance", ctx.say(N_("Trial balance")), (first, last), _TRIAL_TITLES, rows)
    return _downloaded(ctx, sheet) or ctx.page(
        "finance/books.html", sheet=sheet, accounts=found, first=first, last=last, currencies=ctx.currencies,
        is_balanced=totals[3] == 0 and totals[1] == totals[2],
    )  # fmt: skip


def _postings(ctx: RequestContext, first: date, last: date) -> list[_Posting]:
    """Return the period's totals by day, type of transfer and row of the trial balance."""
    with ctx.parts.index.reading(_READ_S_MAX) as db:
        by = ("day", "code", "kind", "account")
        found = queries.postings(db, ctx.currency.number, day_of_date(first), day_of_date(last), by=by)
        accounts = queries.accounts_numbered(db, list({row["account"] for row in found}))
    postings = []
    for row in found:
        kind, account = row["kind"], accounts.get(row["account"])
        number = row["account"] if balances.has_own_row(kind, account) else 0
        name = balances.account_name(ctx, kind, account)
        sums = row["transfers"], row["debits_minor"], row["credits_minor"]
        postings.append(_Posting(date_of_day(row["day"]), row["code"], kind, number, name, *sums))
    return postings


def type_name(ctx: RequestContext, code: int, worded: Callable[[str], str]) -> str:
    return ctx.say(worded(_TYPES[code])) if code in _TYPES else ctx.say(N_("Transfer with code {code}"), code=code)


@pages.get("/books/account", _ROLES)
def _account(ctx: RequestContext) -> Response:
    """Serve one row of the trial balance by day and type of transfer."""
    (first, last), row, currency = _period(ctx, 1), (ctx.number("kind"), ctx.number("account")), ctx.currency
    _require_index(ctx, last)
    own = [one for one in _postings(ctx, first, last) if (one.kind, one.account) == row]
    worded = tax_wording(ctx, currency)
    name = own[0].name if own else balances.account_name(ctx, row[0], None)
    rows: list[list[Cell]] = [
        [str(one.day), type_name(ctx, one.code, worded), one.transfers, *one.amounts(currency)] for one in own
    ]
    totals = [Amount(sum(one.amounts(currency)[side].minor for one in own), currency) for side in (0, 1)]
    rows.append([ctx.say(N_("Total")), "", "", *totals])
    sheet = _sheet(ctx, "account", name, (first, last), _ACCOUNT_TITLES, rows)
    query = {"from": first, "to": last, "currency": currency.letters, "kind": row[0], "account": row[1]}
    return _downloaded(ctx, sheet) or ctx.page(
        "finance/account.html", name=name, query=query, titles=sheet.titles, rows=paging.by_offset(ctx, rows[:-1]),
        totals=totals,
    )  # fmt: skip


@pages.get("/books/journal", _ROLES)
def _journal(ctx: RequestContext) -> Response:
    """Export a summary journal for the general ledger, with one balanced entry for each day and type of transfer."""
    (first, last), currency = _period(ctx, 1), ctx.currency
    Scope.of(ctx).require_index(last)
    worded = tax_wording(ctx, currency)
    rows: list[list[Cell]] = [
        [
            f"{currency.letters}-{one.day:%Y%m%d}-{one.code}", str(one.day), type_name(ctx, one.code, worded),
            one.account_code, one.name, currency.letters, *one.amounts(currency),
        ]
        for one in _postings(ctx, first, last)
    ]  # fmt: skip
    return _download(ctx, _sheet(ctx, "journal", ctx.say(N_("Journal")), (first, last), _JOURNAL_TITLES, rows))


@pages.get("/commission", _ROLES)
def _commission(ctx: RequestContext) -> Response:
    """Serve each agent's commission, less what reversals took back."""
    (first, last), currency = _period(ctx, ctx.today.day), ctx.currency
    _require_index(ctx, last)
    period = currency.number, day_of_date(first), day_of_date(last)
    after, count = (0, SHEET_ROWS_MAX + 1) if ctx.text("as") else (paging.position(ctx), PAGE_ROWS + 1)
    with ctx.parts.index.reading(_READ_S_MAX) as db:
        agents = queries.commissions(db, *period, after=after, count=count)
        total_minor = sum(row["commission_minor"] for row in queries.revenue(db, *period))
    rows: list[list[Cell]] = [
        [one["name"], one["handle"], one["payments"], Amount(one["commission_minor"], currency)] for one in agents
    ]
    sheet = _sheet(ctx, "commission", ctx.say(N_("Commission by agent")), (first, last), _COMMISSION_TITLES, rows)
    return _downloaded(ctx, sheet) or ctx.page(
        "finance/commission.html", agents=paging.by_key(agents, lambda one: one["account"]), first=first, last=last,
        total_minor=total_minor, currencies=ctx.currencies,
    )  # fmt: skip


@pages.get("/revenue", _ROLES)
def _revenue(ctx: RequestContext) -> Response:
    """Serve revenue, tax and commission by day and kind, and the total of each tax.

    A fee counts on the day on which it is posted, and a refunded fee counts against its reversal.
    """
    (first, last), currency = _period(ctx, 7), ctx.currency
    _require_index(ctx, last)
    with ctx.parts.index.reading() as db:
        found = queries.revenue(db, currency.number, day_of_date(first), day_of_date(last))
        by_tax = tax_rows(ctx, db, currency, day_of_date(first), day_of_date(last))
    rows: list[list[Cell]] = [
        [
            str(date_of_day(row["day"])), ctx.say(labels.kind(row["kind"])), row["payments"],
            *(Amount(row[name], currency) for name in _SUMS),
        ]
        for row in found
    ]  # fmt: skip
    totals = {name: sum(row[name] for row in found) for name in ("payments", *_SUMS)}
    rows.append([ctx.say(N_("Total")), "", totals["payments"], *(Amount(totals[name], currency) for name in _SUMS)])
    worded = tax_wording(ctx, currency)
    titles = [N_("Day"), *map(worded, REVENUE_TITLES)]
    sheet = _sheet(ctx, "revenue", ctx.say(N_("Revenue")), (first, last), titles, rows)
    taxes = _sheet(ctx, "taxes", ctx.say(N_("Taxes")), (first, last), TAX_TITLES, by_tax)
    return _downloaded(ctx, taxes if ctx.text("report") == "taxes" else sheet) or ctx.page(
        "finance/revenue.html", sheet=sheet, taxes=taxes, worded=worded, first=first, last=last, totals=totals,
        currencies=ctx.currencies,
    )  # fmt: skip


def _require_index(ctx: RequestContext, last: date) -> None:
    """Refuse a download while the search index lags, because a file cannot show that it is incomplete."""
    if ctx.text("as"):
        Scope.of(ctx).require_index(last)


def _downloaded(ctx: RequestContext, sheet: Sheet) -> Response | None:
    return _download(ctx, sheet) if ctx.text("as") else None


def _download(ctx: RequestContext, sheet: Sheet) -> Response:
    ctx.record("downloaded", ctx.request.url.path, sheet.heading)
    return download(sheet, ctx.text("as"))


@pages.get("/savings", _ROLES)
def _savings(ctx: RequestContext) -> Response:
    rows = balance_rows(ctx, ctx.today, ctx.today)
    return ctx.page(
        "finance/savings.html", currencies=ctx.currencies, owed=obligation_of(rows),
        terms=ctx.ask(savings_pb2.GetSavingsTermsRequest(currency=ctx.currency.letters)),
        tax_minor=sum(one.closing_minor for one in rows if one.handle == WITHHOLDING_TAX),
    )  # fmt: skip
