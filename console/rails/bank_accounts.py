"""Serves the page that shows and changes the bank account to which a business or an agent settles."""

from __future__ import annotations

from kibubu.ledger.v1 import ledger_pb2
from kibubu.rails.v1 import rails_pb2 as pb
from starlette.responses import Response

from console.care.search import currencies_in_use
from console.errors import RefusedError
from console.languages import N_
from console.rails.suspense import ALLOCATING, OUTLETS, account_in_form
from console.web.context import RequestContext
from console.web.routes import Pages

pages = Pages()


def _owner(ctx: RequestContext) -> ledger_pb2.Account:
    if (kind := ctx.text("kind")) not in OUTLETS:
        raise RefusedError(N_("Choose an option from the list."), field="kind")
    return account_in_form(ctx, kind)


def _page(ctx: RequestContext, **fields: object) -> Response:
    return ctx.page("rails/bank_account.html", kinds=OUTLETS, currencies=currencies_in_use(ctx), **fields)


def _search(ctx: RequestContext) -> Response:
    return _page(ctx, owner=None)


@pages.get("/settlement-accounts", ALLOCATING, back=_search)
def _show(ctx: RequestContext) -> Response:
    if not ctx.text("number"):
        return _search(ctx)
    owner = _owner(ctx)
    banks = ctx.ask(pb.ListInstitutionsRequest(currency=ctx.currency.letters)).banks
    own = ctx.ask(pb.GetBankAccountRequest(account_number=owner.account_number)).bank_account
    ctx.record("looked", f"/accounts/{owner.account_number}", "bank account for settlement")
    return _page(ctx, owner=owner, own=own, banks={one.institution: one.name for one in banks})


@pages.post("/settlement-accounts", ALLOCATING, back=_show)
def _propose(ctx: RequestContext) -> Response:
    request = pb.ProposeBankAccountRequest(account_number=_owner(ctx).account_number)
    if not ctx.text("remove"):
        request.bank_account.CopyFrom(
            pb.BankAccount(
                institution=ctx.needed("institution"), account=ctx.needed("account"), name=ctx.needed("name")
            )
        )
    there = f"/proposals/{ctx.ask(request).proposal_id}"
    ctx.record("proposed", there, f"bank account for settlement: {request.bank_account.account or 'none'}")
    return ctx.done(there, N_("The request is pending approval."))
