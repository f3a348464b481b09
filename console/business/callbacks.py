"""This module serves a business's callback URL and the status of its callback deliveries."""

from __future__ import annotations

from urllib.parse import urlsplit

from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.business.v1 import keys_pb2
from starlette.responses import Response

from console.business.accounts import accepted, ask_with_key, own_account
from console.errors import RefusedError
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.process.addresses import is_loopback

pages = Pages()
_ROLES, _URL_BYTES_MAX = (BUSINESS,), 2_048
_DIALECT = "daraja"  # this dialect also reports payments that were not made through the API


def _registration(ctx: RequestContext, account_number: int) -> pb.Registration:
    request = pb.GetAddressesRequest(account_number=account_number)
    registration: pb.Registration = ask_with_key(ctx, request).registration
    return registration


@pages.get("/business/callbacks", _ROLES)
def _callbacks(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    request = pb.ListDeliveriesRequest(newest_first=True, page_size=PAGE_ROWS, before_number=paging.position(ctx))
    found = accepted(ask_with_key(ctx, request))
    page = paging.Paged(found.deliveries, str(found.next_before_number or ""))
    return ctx.page(
        "business/callbacks.html", key=key, account=account, registration=_registration(ctx, account.account_number),
        page=page, may_change=keys_pb2.RIGHT_COLLECT in key.rights and account.kind != "agent",
    )  # fmt: skip


@pages.post("/business/callbacks", _ROLES, back=_callbacks)
def _register(ctx: RequestContext) -> Response:
    """Store the callback URL. Each API edge decides which hosts it may call, and a refusal appears in the
    deliveries.
    """
    _, account = own_account(ctx)
    number, url = account.account_number, ctx.short("url", _URL_BYTES_MAX)
    if url and not _is_address(url):
        raise RefusedError(N_("Enter a URL that begins with https://."), field="url")
    registration = _registration(ctx, number)
    registration.confirmation_url, registration.dialect = url, registration.dialect or _DIALECT
    request = pb.RegisterAddressesRequest(request_id=ctx.request_id, account_number=number, registration=registration)
    accepted(ask_with_key(ctx, request))
    ctx.record("changed", f"/accounts/{number}", "callbacks")
    return ctx.done(f"/business/callbacks?account={number}", N_("The change has been applied."))


def _is_address(url: str) -> bool:
    try:
        parts = urlsplit(url)
    except ValueError:
        return False
    is_safe = parts.scheme == "https" or (parts.scheme == "http" and is_loopback(parts.hostname or ""))
    return is_safe and bool(parts.hostname) and url.isascii() and " " not in url


@pages.post("/business/callbacks/again", _ROLES, back=_callbacks)
def _resend(ctx: RequestContext) -> Response:
    request = pb.ResendDeliveriesRequest(number=ctx.number("delivery"))
    accepted(ask_with_key(ctx, request))
    ctx.record("submitted", "/business/callbacks", f"Resend callback {request.number}")
    return ctx.done("/business/callbacks", N_("The request was submitted. Its result appears in the list."))
