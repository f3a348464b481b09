"""Serves the printable poster of a till, paybill or agent, for the business itself and for operations staff."""

from __future__ import annotations

import segno
from kibubu.business.v1.common_pb2 import REASON_CURRENCY_NOT_SUPPORTED, REASON_NOT_FOUND, Party
from kibubu.qr.v1.qr_pb2 import GetQrCodeRequest
from starlette.responses import Response

from console.business.accounts import accepted, account_in_form, credential_of, own_key, party_of
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import BUSINESS, OPERATIONS

pages = Pages()


@pages.get("/business/poster", (BUSINESS,))
def _own(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account = account_in_form(ctx, key)
    request = GetQrCodeRequest(credential=credential_of(ctx), account=party_of(account), currency=account.currency)
    return _poster(ctx, request, key=key, account=account)


@pages.get("/outlets/poster", (OPERATIONS,))
def _of_outlet(ctx: RequestContext) -> Response:
    outlet = Party(kind=ctx.text("kind"), number=ctx.needed("number", 32))
    return _poster(ctx, GetQrCodeRequest(account=outlet, currency=ctx.currency.letters), key=None)


def _poster(ctx: RequestContext, request: GetQrCodeRequest, **fields: object) -> Response:
    made = ctx.ask(request)
    if made.refusal.reason == REASON_NOT_FOUND:
        raise RefusedError(N_("There is no such account in {currency}."), status=404, currency=request.currency)
    if made.refusal.reason == REASON_CURRENCY_NOT_SUPPORTED:
        return ctx.page("business/poster.html", made=None, **fields)
    symbol = segno.make_qr(accepted(made).code, error="q")  # A poster gets scratched, so it has more redundancy.
    ctx.record("looked", f"/accounts/{made.payee.account_number}", "QR poster")
    return ctx.page("business/poster.html", made=made, picture=symbol.png_data_uri(scale=20), **fields)
