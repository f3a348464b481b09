"""This module serves the page of a customer, business or agent, and customer care's actions on it."""

from __future__ import annotations

import tomllib
from itertools import permutations
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.customers.v1 import customers_pb2
from kibubu.ledger.v1 import ledger_pb2
from starlette.responses import Response

from console.errors import RefusedError, not_found, refused_by_ledger
from console.index import queries
from console.index.writer import HOLDERS, handle_of
from console.languages import N_
from console.navigation import STAFF
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import ANALYST, CARE, secret_of
from kibubu_admin.vocabulary import COMMAND_DONE, COMMAND_WAITS, TIER_MAX
from kibubu_client.currencies import currency_of_ledger
from node.ledger.columns import AccountFlag

pages = Pages()
# PINs of four different digits, without those that the ledger refuses as too easy.
TEMPORARY_PINS = sorted(set(map("".join, permutations("0123456789", 4))) - {"0123", "1234", "4321", "2580"})
_STATEMENT_LINES, _VISITS_SHOWN = 15, 10


def account_numbered(ctx: RequestContext, number: int) -> ledger_pb2.Account:
    request = ledger_pb2.LookupAccountsRequest(account_numbers=[number])
    account: ledger_pb2.Account = ctx.ask(request).accounts[0]
    if not account.account_number:
        raise not_found()
    return account


def _in_path(ctx: RequestContext) -> ledger_pb2.Account:
    text = ctx.in_path("number")
    if not (text.isascii() and text.isdecimal() and len(text) <= 10):
        raise not_found()
    return account_numbered(ctx, int(text))


@pages.get("/accounts/{number}", STAFF)
def _account(ctx: RequestContext) -> Response:
    account = _in_path(ctx)
    number, letters, is_holder = (
        account.account_number,
        currency_of_ledger(account.ledger).letters,
        account.kind in HOLDERS,
    )
    request = ledger_pb2.GetCustomerStatementRequest(
        account_number=number, page_size=_STATEMENT_LINES, page_token=ctx.text("older")
    )
    statement = ledger_pb2.GetCustomerStatementResponse()
    if is_holder:
        statement = ctx.ask(request)
    with ctx.parts.index.reading() as db:
        not_made = queries.not_made_lately(db, number)
    is_care = ctx.role == CARE and is_holder
    registration = customers_pb2.GetRegistrationResponse()
    if is_care:
        wanted = customers_pb2.GetRegistrationRequest(account_number=number)
        registration = ctx.ask(wanted)
    visits = ctx.parts.audit_log.newest(subject=f"/accounts/{number}", count=_VISITS_SHOWN)
    ctx.record("looked", f"/accounts/{number}", f"{account.name} {handle_of(account)}")
    return ctx.page(
        "care/account.html", account=account, letters=letters, handle=handle_of(account), statement=statement,
        not_made=not_made, registration=registration, visits=visits, flags=AccountFlag(account.flags), FLAG=AccountFlag,
        is_blocked=registration.standing.pin_state == customers_pb2.PIN_STATE_BLOCKED, is_care=is_care,
        may_freeze=is_holder and ctx.role in (CARE, ANALYST), tiers=_tiers(ctx, letters) if is_care else {},
    )  # fmt: skip


def _tiers(ctx: RequestContext, letters: str) -> dict[int, str]:
    found = ctx.ask(config_pb2.GetDocumentRequest(kind="tiers", key="tiers"))
    tiers = tomllib.loads(found.document.body.decode()).get("tier", [])
    return {one["number"]: one.get("name", "") for one in tiers if one.get("currency") == letters}


def _change(ctx: RequestContext, action: str, done: str, *, secret: str = "", **change: Any) -> Response:
    number, reason = _in_path(ctx).account_number, ctx.needed(f"{action}_reason")
    update = ledger_pb2.AccountUpdate(request_id=ctx.request_id, account_number=number, **change)
    (result,) = ctx.ask(ledger_pb2.UpdateAccountsRequest(updates=[update])).results
    if result.status == COMMAND_WAITS:
        ctx.record("proposed", f"/proposals/{result.proposal_id}", reason)
        waits = (
            N_("The request is pending approval. After approval, the temporary PIN is:")
            if secret
            else N_("The request is pending approval.")
        )
        return ctx.done(f"/proposals/{result.proposal_id}", waits, secret=secret)
    if result.status not in COMMAND_DONE:
        raise refused_by_ledger(result.status_name)
    ctx.record(action, f"/accounts/{number}", reason)
    return ctx.done(f"/accounts/{number}", done, secret=secret)


@pages.post("/accounts/{number}/freeze", (CARE, ANALYST), back=_account)
def _freeze(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(add=AccountFlag.FROZEN)
    return _change(ctx, "froze", N_("The account is frozen. It cannot send or receive money."), change_flags=flags)


@pages.post("/accounts/{number}/thaw", (CARE, ANALYST), back=_account)
def _thaw(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.FROZEN)
    return _change(ctx, "thawed", N_("The account is unfrozen."), change_flags=flags)


@pages.post("/accounts/{number}/unblock", (CARE,), back=_account)
def _unblock(ctx: RequestContext) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.PIN_LOCKED)
    return _change(ctx, "unblocked", N_("The PIN is unblocked."), change_flags=flags)


@pages.post("/accounts/{number}/pin", (CARE,), back=_account)
def _reset_pin(ctx: RequestContext) -> Response:
    """Issue a temporary PIN. It is derived from the request ID, so nobody chooses it and a resent form gives the same
    PIN.
    """
    pin = TEMPORARY_PINS[int(secret_of(ctx.login.key, ctx.request_id), 16) % len(TEMPORARY_PINS)]
    done = N_("Give the customer this temporary PIN. It can only be used to set a new PIN:")
    return _change(ctx, "reset_pin", done, secret=pin, reset_pin=pin)


@pages.post("/accounts/{number}/tier", (CARE,), back=_account)
def _propose_tier(ctx: RequestContext) -> Response:
    tier = ctx.number("tier", high=TIER_MAX)
    if tier not in _tiers(ctx, currency_of_ledger(_in_path(ctx).ledger).letters):
        raise RefusedError(N_("Choose an option from the list."), field="tier")
    return _change(ctx, "changed", N_("The change has been applied."), set_tier=tier)
