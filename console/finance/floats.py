"""This module serves the page that issues e-money for deposits in the trust account, and redeems it for withdrawals."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from kibubu.staff.v1 import staff_pb2
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError, refused_by_ledger
from console.index import queries
from console.languages import N_
from console.web.allowances import allowances_minor
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import FINANCE
from kibubu_admin.money import money

pages = Pages()
OUTLETS = {"agent": N_("Agent"), "till": N_("Till"), "paybill": N_("Paybill")}
_OWN = {
    "fees": N_("Fees"),
    "excise": N_("Excise duty"),
    "airtime": N_("Airtime"),
    "liquidity": N_("Liquidity"),
    "commissions": N_("Commission"),
}
_REFERENCE_BYTES_MAX = 32


def outlet_in_form(ctx: RequestContext, kind: str) -> ledger_pb2.Account:
    """Return the account that the form names.

    `kind` is a key of OUTLETS, with its number in the field `number`, or the name of one of the operator's own
    accounts.
    """
    letters, is_own = ctx.currency.letters, kind in _OWN
    if not is_own and kind not in OUTLETS:
        raise RefusedError(N_("Choose an option from the list."), field="kind")
    key, value = ("system", f"{letters}/{kind}") if is_own else (kind, ctx.needed("number", 32).replace(" ", ""))
    request = ledger_pb2.LookupAccountsRequest(
        handles=[ledger_pb2.Handle(key=key, value=value, ledger=ctx.currency.number)]
    )
    account: ledger_pb2.Account = ctx.ask(request).accounts[0]
    if not account.account_number:
        raise RefusedError(N_("There is no such account in {currency}."), field="number", currency=letters)
    return account


@pages.get("/float", (FINANCE,))
def _form(ctx: RequestContext) -> Response:
    with ctx.parts.index.reading() as db:
        lately = queries.issues_lately(db, ctx.currency.number)
    return ctx.page(
        "finance/float.html", kinds=OUTLETS | _OWN, currencies=currencies_in_use(ctx), lately=lately,
        alone_minor=allowances_minor(ctx, ctx.currency)["float"], REFERENCE_BYTES_MAX=_REFERENCE_BYTES_MAX,
    )  # fmt: skip


@pages.post("/float", (FINANCE,), back=_form)
def _move(ctx: RequestContext) -> Response:
    currency, kind, is_out = ctx.currency, ctx.text("kind"), ctx.text("direction") == "out"
    account, amount_minor = outlet_in_form(ctx, kind), ctx.amount_minor("amount", currency)
    reference, here = ctx.needed("reference", _REFERENCE_BYTES_MAX), f"/float?currency={currency.letters}"
    who, amount = (
        f"{account.name} {ctx.text('number') if kind in OUTLETS else ''}".strip(),
        money(currency.letters, amount_minor),
    )
    with ctx.parts.index.reading() as db:
        is_repeat = queries.has_issue(db, currency.number, -amount_minor if is_out else amount_minor, reference)
    ctx.confirm(
        N_("Redeem this e-money?") if is_out else N_("Issue this e-money?"),
        [(N_("Amount"), amount), (N_("Debited from") if is_out else N_("Pay to"), who), (N_("Reference"), reference)],
        here,
        remark=N_("Warning: the same amount has already been moved with this reference.") if is_repeat
        else N_("If this exceeds your daily allowance, it needs approval by another user."),
    )  # fmt: skip
    request = staff_pb2.MoveFloatRequest(
        transfer_id=ctx.request_id, account_number=account.account_number,
        amount_minor=-amount_minor if is_out else amount_minor, reference=reference,
    )  # fmt: skip
    answer = ctx.ask(request)
    if answer.status_name == "waits_for_another_person":
        ctx.record("proposed", f"/proposals/{answer.proposal_id}", reference)
        return ctx.done(f"/proposals/{answer.proposal_id}", N_("The request is pending approval."))
    if answer.status_name != "ok":
        raise refused_by_ledger(answer.status_name)
    ctx.record("paid", f"/accounts/{account.account_number}", f"{amount} {reference}")
    return ctx.done(here, N_("The change has been applied."))
