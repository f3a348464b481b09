"""This module serves the interest pages.

The maker calculates and proposes the shares, the checker's page calculates them again before approval, and then they
are paid.
"""

from __future__ import annotations

import tomllib
from dataclasses import dataclass
from datetime import date
from functools import partial

from kibubu.config.v1 import config_pb2
from kibubu.staff.v1 import staff_pb2
from starlette.responses import Response

from console.errors import RefusedError, not_found
from console.finance.bank.evidence import DIFFERS, FOUND, MISSING, BankEvidence, Shown
from console.finance.bank.scope import Scope, index_is_behind
from console.finance.interest import Shares, Terms, shares_of
from console.finance.setting_pages import listed_documents, propose_document
from console.index import queries
from console.index.search_index import SearchIndex
from console.jobs import Job
from console.languages import N_
from console.limits import REPORT_DAYS_MAX, ROWS_SHOWN_MAX
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import FINANCE
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.money import money

pages = Pages()
KIND, _ROLES = "interest", (FINANCE,)
HOLDERS_PERCENT = 90  # the default share, as Ghana's law requires
_CALCULATE_S_MAX, _KEPT_S = 3_600.0, 3_600.0
_UNCHECKED = N_("These shares differ from the console's own calculation, or that calculation has not finished.")
_VERDICTS = {
    FOUND: (N_("The bank statements show this amount of interest."), "good"),
    DIFFERS: (N_("Warning: the interest on the bank statements differs from this amount."), "bad"),
    MISSING: (N_("Warning: no imported bank statement shows this interest. Check with the bank first."), "bad"),
}


@dataclass(frozen=True, slots=True)
class InterestCheck:
    """The console's own calculation of the shares, and the proposed document to compare it with."""

    terms: Terms
    job: Job
    claimed: str
    largest: list[tuple[int, str, int]]
    evidence: Shown

    @property
    def fits(self) -> bool:
        return self.job.result is not None and tomllib.loads(self.job.result.document()) == tomllib.loads(self.claimed)


def _calculated(index: SearchIndex, terms: Terms) -> Shares:
    with index.reading(_CALCULATE_S_MAX) as db:
        if index.as_of_ns < terms.currency.clock.end_ns(terms.last_day):
            raise index_is_behind(index.as_of_ns, terms.currency)
        return shares_of(db, terms)


def _check(ctx: RequestContext, terms: Terms, claimed: str = "") -> InterestCheck:
    index = ctx.parts.index
    job = ctx.start_job(f"shares {terms}", lambda caller, job: _calculated(index, terms), fresh_s=_KEPT_S).snapshot()
    largest = job.result.largest(ROWS_SHOWN_MAX) if job.result is not None else []
    with index.reading() as db:
        accounts = queries.accounts_numbered(db, [number for number, _ in largest])
    named = [(number, f"{accounts[number]['name']} {accounts[number]['handle']}", minor) for number, minor in largest]
    return InterestCheck(terms, job, claimed, named, evidence_for(ctx, terms))


def _terms_in(key: str, body: str) -> Terms:
    table, (letters, _, first_day) = tomllib.loads(body), key.partition("/")
    days = date.fromisoformat(first_day), date.fromisoformat(str(table["last_day"]))
    return Terms(currency_of(letters), *days, table["earned_minor"], table["holders_percent"])


def check_of(ctx: RequestContext, key: str, body: str) -> InterestCheck:
    return _check(ctx, _terms_in(key, body), body)


def evidence_for(ctx: RequestContext, terms: Terms) -> Shown:
    """Return what the bank's statements say about the interest that the period shares out."""
    bank = BankEvidence(Scope.of(ctx, terms.currency))
    evidence = bank.of_interest(terms.key, terms.first_day, terms.last_day, terms.earned_minor)
    return Shown(terms.currency.letters, evidence, _VERDICTS[evidence.verdict])


def reserve_evidence(ctx: RequestContext, key: str, body: str) -> None:
    """Mark the bank lines of an approved period as used. A repeat changes nothing."""
    terms = _terms_in(key, body)
    BankEvidence(Scope.of(ctx, terms.currency)).reserve_interest(key, evidence_for(ctx, terms).evidence)


def require_checked(ctx: RequestContext, key: str, body: str) -> None:
    if not check_of(ctx, key, body).fits:
        raise RefusedError(_UNCHECKED)


def _agreed(ctx: RequestContext, key: str) -> config_pb2.Document:
    found = ctx.ask(config_pb2.GetDocumentRequest(kind=KIND, key=key))
    if not found.found:
        raise not_found()
    document: config_pb2.Document = found.document
    return document


@pages.get("/interest", _ROLES)
def _periods(ctx: RequestContext) -> Response:
    keys = [one.key for one in listed_documents(ctx, KIND, 1_000) if one.key.startswith(ctx.currency.letters)]
    periods = [(_terms_in(one.key, one.body.decode()), one) for one in (_agreed(ctx, key) for key in keys)]
    paying: list[Terms] = []  # As in the ledger, the first approved of two overlapping periods is the one that pays.
    for terms, _ in sorted(periods, key=lambda one: (one[1].position, one[1].key)):
        if not any(one.first_day <= terms.last_day and terms.first_day <= one.last_day for one in paying):
            paying.append(terms)
    return ctx.page(
        "finance/interest.html", periods=paging.by_offset(ctx, reversed(periods)), paying=paying,
        currencies=ctx.currencies, PERCENT=HOLDERS_PERCENT,
    )  # fmt: skip


def _typed_terms(ctx: RequestContext) -> Terms:
    first, last = ctx.day("from"), ctx.day("to")
    if not 0 <= (last - first).days < REPORT_DAYS_MAX:
        raise RefusedError(N_("Choose 1 to {count} days."), field="from", count=REPORT_DAYS_MAX)
    if last >= ctx.today:
        raise RefusedError(N_("The last day must be in the past."), field="to")
    earned_minor = ctx.amount_minor("earned", ctx.currency)
    return Terms(ctx.currency, first, last, earned_minor, ctx.number("percent", low=1, high=100))


@pages.get("/interest/shares", _ROLES, back=_periods)
def _shares(ctx: RequestContext) -> Response:
    return ctx.page("finance/shares.html", check=_check(ctx, _typed_terms(ctx)), agreed=None, paying=None, names={})


@pages.post("/interest/shares", _ROLES, back=_shares)
def _propose(ctx: RequestContext) -> Response:
    check = _check(ctx, _typed_terms(ctx))
    if check.job.result is None:
        raise RefusedError(_UNCHECKED)
    return propose_document(ctx, KIND, check.terms.key, check.job.result.document().encode(), 0)


def _key_in_path(ctx: RequestContext) -> str:
    return f"{ctx.in_path('currency')}/{ctx.in_path('day')}"


@pages.get("/interest/{currency}/{day}", _ROLES)
def _period(ctx: RequestContext) -> Response:
    agreed = _agreed(ctx, _key_in_path(ctx))
    paying = ctx.parts.jobs.snapshot(f"interest {agreed.key}")
    refused = paging.by_offset(ctx, sorted(paying.result.refused) if paying is not None and paying.result else [])
    with ctx.parts.index.reading() as db:
        names = queries.accounts_numbered(db, refused.rows)
        paid_minor = queries.issued_minor(db, currency_of(ctx.in_path("currency")).number, _narrative(agreed))
    check = check_of(ctx, agreed.key, agreed.body.decode())
    return ctx.page(
        "finance/shares.html", check=check, agreed=agreed, paying=paying, names=names, paid_minor=paid_minor,
        refused=refused,
    )  # fmt: skip


def _narrative(agreed: config_pb2.Document) -> str:
    return f"Interest to {_terms_in(agreed.key, agreed.body.decode()).last_day}"


@pages.post("/interest/{currency}/{day}", _ROLES, back=_period)
def _pay(ctx: RequestContext) -> Response:
    agreed = _agreed(ctx, _key_in_path(ctx))
    require_checked(ctx, agreed.key, agreed.body.decode())
    shares = check_of(ctx, agreed.key, agreed.body.decode()).job.result
    reserve_evidence(ctx, agreed.key, agreed.body.decode())
    ctx.start_recorded_job(
        f"interest {agreed.key}", partial(_pay_pages, shares), "paid", f"/interest/{agreed.key}", _narrative(agreed),
        lambda paid: f"{money(shares.terms.currency.letters, paid.paid_minor)}, {len(paid.refused):,} refused",
    )  # fmt: skip
    return ctx.done(f"/interest/{agreed.key}")


def _pay_pages(shares: Shares, caller: Caller, job: Job) -> staff_pb2.PayInterestResponse:
    job.total, total = len(shares.rows), staff_pb2.PayInterestResponse()
    for page in shares.pages():
        answer = ask_leader(caller, staff_pb2.PayInterestRequest(key=shares.terms.key, shares=page.tobytes()))
        total.paid_minor += answer.paid_minor
        total.refused.update(answer.refused)
        job.done += len(page)
    return total
