"""This module serves the reconciliation of the trust account with the e-money issued, and the unmatched items."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kibubu.rails.v1 import rails_pb2 as pb
from kibubu.rails.v1 import reconciliation_pb2
from starlette.responses import Response

from console.database.tables.bank import bank_files
from console.finance.balances import BalanceRow, balance_rows, obligation_of
from console.finance.bank import matching
from console.finance.bank.accounts import BankAccounts
from console.finance.bank.adjustments import Adjustments
from console.finance.bank.coverage import BankPosition, latest_position
from console.finance.bank.matches import EVERYTHING, Matches
from console.finance.bank.matching import Item
from console.finance.bank.scope import Scope
from console.finance.reconciliation_pages import APPROVERS, filter_in_query, number_in_path
from console.languages import N_
from console.limits import PAGE_ROWS, SHEET_ROWS_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.downloads import Amount, Cell, Sheet, attachment, download
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import FINANCE

QUEUE_PAGES_MAX = 50  # of each queue; beyond that, the answer is marked as incomplete
# The effect of an ended payment that the partner has since contradicted
_SIGNS = {pb.STATE_SETTLED: 1, pb.STATE_REVERSED: 1, pb.STATE_FAILED: -1}
pages = Pages()
_ROLES = (FINANCE,)


class CoverPart(NamedTuple):
    title: str
    path: str  # of the page that lists its items, if there is one
    amount_minor: int
    items: int = 0  # their number, if it is known


@dataclass(frozen=True, slots=True)
class Cover:
    held_minor: int
    owed_minor: int
    parts: list[CoverPart]  # they add up to the surplus
    neutral: list[CoverPart]  # open items that do not change it
    is_complete: bool


class Queues:
    """The open items of one currency's partners."""

    def __init__(self, ask: Callable[[Any], Any], letters: str) -> None:
        self._ask, self.is_complete = ask, True
        self.partners = ask(pb.ListPartnersRequest(currency=letters)).partners
        self.differences = [*self._all(reconciliation_pb2.ListDifferencesRequest(currency=letters), "differences")]
        self.incoming = [*self._all(pb.ListIncomingPaymentsRequest(currency=letters, only_review=True), "payments")]
        outgoing = self._all(pb.ListOutgoingPaymentsRequest(only_review=True), "payments")
        self.outgoing = [one for one in outgoing if one.currency == letters]

    def _all(self, request: Any, field: str) -> Iterator[Any]:
        for _ in range(QUEUE_PAGES_MAX):
            yield from getattr(page := self._ask(request), field)
            if not page.next_page_token:
                return
            request.page_token = page.next_page_token
        self.is_complete = False

    def parts(self) -> list[CoverPart]:
        """Return why the partners hold more or less than the ledger says."""
        differences = [one for one in self.differences if one.mismatch.is_incoming or not one.is_pending]
        ids = {one.mismatch.payment_id for one in differences}
        lacking = {  # A shortfall counts only as far as it exceeds this.
            (one.partner, one.mismatch.reference): min(one.open_minor, 0)
            for one in differences if one.mismatch.is_incoming
        }  # fmt: skip
        effects = {
            (N_("Differences from partners' statements"), "/reconciliation"): [
                (one.partner, one.open_minor if one.mismatch.is_incoming else -one.open_minor) for one in differences
            ],
            (N_("Taken back by partners, and not recovered"), "/incoming"): [
                (one.incoming.partner, -rest) for one in self.incoming
                if one.shortfall_minor and not one.incoming.is_trust_deposit
                if (rest := one.shortfall_minor + lacking.pop((one.incoming.partner, one.incoming.reference), 0)) > 0
            ],
            (N_("Ended payments that a partner contradicts"), "/outgoing"): [
                (one.partner, _SIGNS[one.state] * (one.amount_minor - one.discount_minor)) for one in self.outgoing
                if one.state in _SIGNS and one.payment_id.hex() not in ids
            ],
        }  # fmt: skip
        explained = Counter[str]()
        for partner, minor in (one for own in effects.values() for one in own):
            explained[partner] += minor
        # A higher reported balance may only precede the latest payments, so it never counts as cover.
        missing = [
            minor for one in self.partners
            if one.report_time_ns and (minor := one.reported_minor - one.prepaid_minor - explained[one.partner]) < 0
        ]  # fmt: skip
        return [
            *(_part(*names, [minor for _, minor in own]) for names, own in effects.items()),
            _part(N_("Unexplained, in partners' reported balances"), "/partners", missing),
        ]


def _part(title: str, path: str, amounts_minor: Sequence[int]) -> CoverPart:
    return CoverPart(title, path, sum(amounts_minor), len(amounts_minor))


def cover_of(
    position: BankPosition, rows: Sequence[BalanceRow], matches: Matches, entries: Sequence[Item], queues: Queues
) -> Cover:
    """Compare today's e-money with the money at the banks and partners, and explain the difference.

    `rows` are today's balances, and `entries` the unmatched ledger entries. An item's amount is its effect on the
    surplus. A payment that is in several queues counts once, and money that is only reserved or in suspense explains
    nothing, because it is on both sides.
    """
    owed, of_partners, (count, lines_minor) = obligation_of(rows), queues.parts(), matches.open_lines_total()
    # Without this, a prepayment would count both at the bank and at the partner, and could hide a shortage.
    leaving = _part(N_("Redeemed or prepaid, and not yet debited by the bank"), "", matches.not_debited(entries))
    held_minor = position.total_minor + owed.partners_minor + sum(one.amount_minor for one in (leaving, *of_partners))
    parts = [
        CoverPart(N_("Unmatched bank lines"), "", lines_minor, count),
        _part(N_("Unmatched ledger entries"), "", [-one.amount_minor for one in entries]),
        leaving,
        CoverPart(N_("Written off so far"), "/trust/adjustments", matches.totals()[0]),
        CoverPart(N_("Expenses not covered by fees"), "/books", -owed.overdrawn_minor),
        CoverPart(N_("Owed by the savings bank"), "", min(owed.to_savings_bank_minor, 0)),
        *of_partners,
    ]
    rest_minor = held_minor - owed.total_minor - sum(one.amount_minor for one in parts)
    rest = CoverPart(N_("Unexplained, at the banks"), "", rest_minor)
    suspense_minor = sum(one.closing_minor for one in rows if one.handle == "suspense")
    reserved = [one.amount_minor for one in queues.outgoing if one.state not in _SIGNS]
    debits = [one.shortfall_minor for one in queues.incoming if one.incoming.is_trust_deposit and one.shortfall_minor]
    neutral = [
        CoverPart(N_("Suspense account"), "/suspense", suspense_minor),
        _part(N_("Reserved for payments in review"), "/outgoing", reserved),
        _part(N_("Notified bank debits, which count once a statement has them"), "/incoming", debits),
    ]
    parts, neutral = ([one for one in own if one.amount_minor or one.items] for own in (parts, neutral))
    return Cover(held_minor, owed.total_minor, [*parts, rest], neutral, queues.is_complete and not position.gaps)


def _here(ctx: RequestContext) -> str:
    return f"/trust?currency={ctx.currency.letters}"


@pages.get("/trust", _ROLES)
def trust_page(ctx: RequestContext) -> Response:
    scope = Scope.of(ctx)
    # After a refused form, the fields are that form's and not the filter's.
    matches, wanted = Matches(scope), filter_in_query(ctx) if ctx.request.method == "GET" else EVERYTHING
    matches.match_requested_float()
    all_entries = matches.open_entries()
    entries = [one for one in all_entries if wanted.admits(one)]
    if ctx.text("as"):
        return _download(ctx, matches.open_lines(wanted, count=SHEET_ROWS_MAX + 1), entries)
    skipped = paging.position(ctx, "bank_after")
    found = matches.open_lines(wanted, skip=skipped, count=PAGE_ROWS + 1)
    lines = paging.by_key(found, lambda _: skipped + PAGE_ROWS, "bank_after")
    position = latest_position(scope)
    rows, cover = balance_rows(ctx, position.day, position.day), None
    if position.balances:
        of_today = rows if position.day == ctx.today else balance_rows(ctx, ctx.today, ctx.today)
        cover = cover_of(position, of_today, matches, all_entries, Queues(ctx.ask, scope.letters))
    written_off_minor, to_review = matches.totals()
    return ctx.page(
        "finance/trust.html", currencies=ctx.currencies, accounts=BankAccounts(scope).listed(),
        position=position, owed=obligation_of(rows), cover=cover, lines=lines,
        lines_count=matches.open_lines_total(wanted)[0], entries=paging.by_offset(ctx, entries, "ledger_after"),
        entries_count=len(entries), suggestions=matching.suggestions(lines.rows, all_entries),
        is_filtered=wanted != EVERYTHING, written_off_minor=written_off_minor, to_review=to_review,
    )  # fmt: skip


def _download(ctx: RequestContext, lines: Sequence[Item], entries: Sequence[Item]) -> Response:
    currency = ctx.currency
    Scope.of(ctx).require_index(ctx.today)
    rows: list[list[Cell]] = [
        [ctx.say(side), str(one.day), one.reference, one.text, Amount(one.amount_minor, currency)]
        for side, items in ((N_("Bank"), lines), (N_("Ledger"), entries))
        for one in items
    ]
    titles = [ctx.say(one) for one in (N_("Side"), N_("Day"), N_("Reference"), N_("Details"), N_("Amount"))]
    heading = f"{ctx.say(N_('Reconciliation: unmatched items'))}, {currency.letters}"
    ctx.record("downloaded", "/trust", currency.letters)
    return download(Sheet(f"unmatched-{currency.letters}", heading, titles, rows), ctx.text("as"))


@pages.post("/trust/match", _ROLES, back=trust_page)
def _match(ctx: RequestContext) -> Response:
    return ctx.done(_here(ctx), N_("Auto-matched: {matched}."), matched=Matches(Scope.of(ctx)).auto_match())


def _made_or_requested(ctx: RequestContext, adjustment: int, said: str) -> Response:
    if adjustment:
        return ctx.done(f"/trust/adjustments/{adjustment}", N_("The request is pending approval."))
    return ctx.done(_here(ctx), said)


@pages.post("/trust/settle", _ROLES, back=trust_page)
def _settle(ctx: RequestContext) -> Response:
    lines, entries = (
        {name.removeprefix(side) for name in ctx.form if name.startswith(side)} for side in ("line:", "issue:")
    )
    adjustment = Adjustments(Scope.of(ctx)).match(ctx.request_id, lines, entries, ctx.short("note"))
    return _made_or_requested(ctx, adjustment, N_("The items were matched."))


@pages.post("/trust/remove", _ROLES, back=trust_page)
def _remove(ctx: RequestContext) -> Response:
    scope, name = Scope.of(ctx), ctx.needed("name")
    ctx.confirm(
        N_("Remove all statements of this account?"), [(N_("Account"), name)], _here(ctx), asks_reason=True,
        remark=N_("Another person must approve this. The account's matches are then undone, and its files are kept."),
    )  # fmt: skip
    return _made_or_requested(ctx, Adjustments(scope).remove(ctx.request_id, name, ctx.reason), "")


@pages.get("/trust/close", _ROLES)
def _closing_form(ctx: RequestContext) -> Response:
    return ctx.page("finance/close.html", account=BankAccounts(Scope.of(ctx)).named(ctx.text("name")))


@pages.post("/trust/close", _ROLES, back=_closing_form)
def _close(ctx: RequestContext) -> Response:
    adjustment = Adjustments(Scope.of(ctx)).close(ctx.request_id, ctx.text("name"), ctx.day("day"), ctx.short("note"))
    return _made_or_requested(ctx, adjustment, N_("The change has been applied."))


@pages.post("/trust/open", _ROLES, back=trust_page)
def _open_again(ctx: RequestContext) -> Response:
    BankAccounts(Scope.of(ctx)).set_closed(ctx.text("name"), None)
    return ctx.done(_here(ctx), N_("The change has been applied."))


@pages.get("/trust/files", _ROLES)
def _files(ctx: RequestContext) -> Response:
    accounts = BankAccounts(Scope.of(ctx))
    return ctx.page(
        "finance/files.html", removed=accounts.listed(removed=True), currencies=ctx.currencies,
        page=paging.by_key(accounts.files(paging.position(ctx), PAGE_ROWS + 1), lambda one: one.number),
    )  # fmt: skip


@pages.get("/trust/files/{number}", APPROVERS)
def _file(ctx: RequestContext) -> Response:
    """Serve a statement file exactly as it was uploaded. Approvers of float need it as evidence."""
    file = ctx.parts.records.required(bank_files.select().filter_by(number=number_in_path(ctx)))
    ctx.record("downloaded", "/trust/files", file.name)
    return attachment(file.content, "application/octet-stream", file.name)
