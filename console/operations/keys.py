"""This module serves the API key pages: all keys for operations staff, and their own keys for businesses.

A new key or secret needs the approval of the operator's staff. Revocation needs none.
"""

from __future__ import annotations

import uuid
from typing import Any

from kibubu.business.v1 import keys_pb2
from kibubu.business.v1.keys_pb2 import Key, KeyAccount
from starlette.responses import Response

from console import labels
from console.business.accounts import ask_with_key, own_account, own_key
from console.errors import RefusedError, not_found
from console.finance.floats import OUTLETS, outlet_in_form
from console.languages import N_
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import CURRENCIES
from kibubu_shared.admin.access.console_users import BUSINESS, OPERATIONS, secret_of
from kibubu_shared.admin.calls import all_items
from kibubu_shared.admin.vocabulary import CONSOLE_KEY_PREFIX

pages = Pages()
_OVERLAP_S = 86_400


def active_keys(ctx: RequestContext, business: str = "") -> list[Key]:
    """Return the keys that the user may manage. Staff can restrict them to one business."""
    if ctx.role == BUSINESS:
        request = keys_pb2.ListKeysRequest(credential=ctx.credential)
    else:
        request = keys_pb2.ListKeysRequest(business=business)
    found = (key for key in all_items(ctx.caller, request, "keys") if not key.withdrawn)
    return sorted(found, key=lambda key: (key.business, key.holder))


def _here(ctx: RequestContext) -> str:
    return "/business/keys" if ctx.role == BUSINESS else "/keys"


@pages.get("/keys", (OPERATIONS,))
@pages.get("/business/keys", (BUSINESS,))
def _listed(ctx: RequestContext) -> Response:
    own, keys = own_key(ctx) if ctx.role == BUSINESS else None, active_keys(ctx, ctx.text("of"))
    return ctx.page(
        "operations/keys.html", keys=paging.by_offset(ctx, keys), count=len(keys), own=own, here=_here(ctx),
        kinds=OUTLETS, PREFIX=CONSOLE_KEY_PREFIX,
        may_change=own is None or keys_pb2.RIGHT_APPROVE in own.rights,
    )  # fmt: skip


def key_account_in_form(ctx: RequestContext) -> KeyAccount:
    """Return the agent, till or paybill that staff have named in the form. Raises RefusedError if it is unknown."""
    outlet_in_form(ctx, kind := ctx.choice("kind", OUTLETS))
    return KeyAccount(kind=kind, number=ctx.text("number").replace(" ", ""), currency=ctx.currency.letters)


@pages.post("/keys", (OPERATIONS,), back=_listed)
@pages.post("/business/keys", (BUSINESS,), back=_listed)
def _create(ctx: RequestContext) -> Response:
    if ctx.role == BUSINESS:
        own, account = own_account(ctx)
        business = own.business
    else:
        business = ctx.needed("business").lower()
        account = key_account_in_form(ctx)
    rights = [right for right in keys_pb2.Right.values() if right in labels.RIGHTS and ctx.text(f"right-{right}")]
    if not rights:
        raise RefusedError(N_("Select at least one permission."))
    key_id = str(uuid.UUID(bytes=ctx.request_id, version=4))
    key = Key(key_id=key_id, business=business, holder=ctx.needed("holder", 64), accounts=[account], rights=rights)
    if ctx.text("daily"):
        currency = CURRENCIES[account.currency]
        key.daily_max_minor[account.currency] = ctx.amount_minor("daily", currency, may_be_zero=True)
    return _put_with_secret(ctx, key, 0)


@pages.post("/keys/{key}", (OPERATIONS,), back=_listed)
@pages.post("/business/keys/{key}", (BUSINESS,), back=_listed)
def _change(ctx: RequestContext) -> Response:
    if (key := next((one for one in active_keys(ctx) if one.key_id == ctx.in_path("key")), None)) is None:
        raise not_found()
    facts = [(N_("Key"), key.key_id), (N_("Business"), key.business), (N_("Holder"), key.holder)]
    if ctx.text("change") == "secret" and not key.key_id.startswith(CONSOLE_KEY_PREFIX):
        remark = N_(
            "The old secret works for one day after the new one is approved. If it has leaked, revoke the key instead."
        )
        ctx.confirm(N_("Rotate this key's secret?"), facts, _here(ctx), remark=remark, asks_reason=True)
        return _put_with_secret(ctx, key, _OVERLAP_S)
    remark = N_("The key stops working immediately. This cannot be undone.")
    ctx.confirm(N_("Revoke this key?"), facts, _here(ctx), remark=remark, asks_reason=True)
    revoke(ctx, key)
    ctx.record("withdrew", "/keys", f"{key.holder}, {key.business}, {key.key_id}")
    return ctx.done(_here(ctx), N_("The key was revoked."))


def _put_with_secret(ctx: RequestContext, key: Key, overlap_s: int) -> Response:
    """Submit a key with a new secret. A resent form gives the same secret."""
    secret = secret_of(ctx.login.key, ctx.request_id)
    answer = _ask(ctx, keys_pb2.PutKeyRequest(key=key, secret=secret, former_secret_lifetime_s=overlap_s))
    ctx.record("proposed", f"/proposals/{answer.proposal_id}", ctx.reason)
    notice = N_("The secret of key {key} is shown only once. It works after another user approves the key:")
    return ctx.done(_here(ctx), notice, secret=secret, key=key.key_id)


def revoke(ctx: RequestContext, key: Key) -> None:
    key.withdrawn = True
    _ask(ctx, keys_pb2.PutKeyRequest(key=key))


def _ask(ctx: RequestContext, request: keys_pb2.PutKeyRequest) -> Any:
    return ask_with_key(ctx, request) if ctx.role == BUSINESS else ctx.ask(request)
