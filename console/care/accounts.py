"""The page of a person, shop or agent, and what care does for them."""

from __future__ import annotations

import tomllib
from itertools import permutations
from typing import Any

from kibubu.config.v1 import config_pb2
from kibubu.config.v1.config_pb2_grpc import ConfigServiceStub
from kibubu.customers.v1 import customers_pb2
from kibubu.customers.v1.customers_pb2_grpc import CustomersServiceStub
from kibubu.ledger.v1 import ledger_pb2
from kibubu.ledger.v1.ledger_pb2_grpc import LedgerServiceStub
from starlette.responses import Response

from cluster.money import currency_of
from cluster.setup.people import ANALYST, CARE, secret_of
from cluster.vocabulary import COMMAND_DONE, COMMAND_WAITS, TIER_MAX
from console.index import queries
from console.index.writer import HOLDERS, handle_of
from console.web.languages import N_
from console.web.navigation import STAFF
from console.web.refusals import RefusedError, not_found, refused_by_ledger
from console.web.routes import Pages
from console.web.visit import Visit
from node.ledger.columns import AccountFlag

pages = Pages()
# Of four different digits, and none that the ledger refuses as too easy.
TEMPORARY_PINS = sorted(set(map("".join, permutations("0123456789", 4))) - {"0123", "1234", "4321", "2580"})
_STATEMENT_LINES, _VISITS_SHOWN = 15, 10


def account_numbered(visit: Visit, number: int) -> ledger_pb2.Account:
    request = ledger_pb2.LookupAccountsRequest(account_numbers=[number])
    account: ledger_pb2.Account = visit.ask(LedgerServiceStub, "LookupAccounts", request).accounts[0]
    if not account.account_number:
        raise not_found()
    return account


def _in_path(visit: Visit) -> ledger_pb2.Account:
    text = visit.in_path("number")
    if not (text.isascii() and text.isdecimal() and len(text) <= 10):
        raise not_found()
    return account_numbered(visit, int(text))


@pages.get("/accounts/{number}", STAFF)
def _account(visit: Visit) -> Response:
    account = _in_path(visit)
    number, letters, is_holder = account.account_number, currency_of(account.ledger).letters, account.kind in HOLDERS
    request = ledger_pb2.GetCustomerStatementRequest(
        account_number=number, page_size=_STATEMENT_LINES, page_token=visit.text("older")
    )
    statement = ledger_pb2.GetCustomerStatementResponse()
    if is_holder:
        statement = visit.ask(LedgerServiceStub, "GetCustomerStatement", request)
    with visit.parts.index.reading() as db:
        not_made = queries.not_made_lately(db, number)
    is_care = visit.role == CARE and is_holder
    registration = customers_pb2.GetRegistrationResponse()
    if is_care:
        wanted = customers_pb2.GetRegistrationRequest(account_number=number)
        registration = visit.ask(CustomersServiceStub, "GetRegistration", wanted)
    visits = visit.parts.trail.newest(subject=f"/accounts/{number}", count=_VISITS_SHOWN)
    visit.record("looked", f"/accounts/{number}", f"{account.name} {handle_of(account)}")
    return visit.page(
        "care/account.html", account=account, letters=letters, handle=handle_of(account), statement=statement,
        not_made=not_made, registration=registration, visits=visits, flags=AccountFlag(account.flags), FLAG=AccountFlag,
        is_blocked=registration.standing.pin_state == customers_pb2.PIN_STATE_BLOCKED, is_care=is_care,
        may_freeze=is_holder and visit.role in (CARE, ANALYST), tiers=_tiers(visit, letters) if is_care else {},
    )  # fmt: skip


def _tiers(visit: Visit, letters: str) -> dict[int, str]:
    found = visit.ask(ConfigServiceStub, "GetDocument", config_pb2.GetDocumentRequest(kind="tiers", key="tiers"))
    tiers = tomllib.loads(found.document.body.decode()).get("tier", [])
    return {one["number"]: one.get("name", "") for one in tiers if one.get("currency") == letters}


def _change(visit: Visit, action: str, done: str, *, secret: str = "", **change: Any) -> Response:
    number, reason = _in_path(visit).account_number, visit.needed(f"{action}_reason")
    update = ledger_pb2.AccountUpdate(request_id=visit.request_id, account_number=number, **change)
    (result,) = visit.ask(
        LedgerServiceStub, "UpdateAccounts", ledger_pb2.UpdateAccountsRequest(updates=[update])
    ).results
    if result.status == COMMAND_WAITS:
        visit.record("proposed", f"/proposals/{result.proposal_id}", reason)
        waits = (
            N_("It waits for a second person. This PIN counts from then on:")
            if secret
            else N_("It waits for a second person.")
        )
        return visit.done(f"/proposals/{result.proposal_id}", waits, secret=secret)
    if result.status not in COMMAND_DONE:
        raise refused_by_ledger(result.status_name)
    visit.record(action, f"/accounts/{number}", reason)
    return visit.done(f"/accounts/{number}", done, secret=secret)


@pages.post("/accounts/{number}/freeze", (CARE, ANALYST), back=_account)
def _freeze(visit: Visit) -> Response:
    flags = ledger_pb2.FlagChange(add=AccountFlag.FROZEN)
    return _change(visit, "froze", N_("The account is frozen: nothing goes in or out."), change_flags=flags)


@pages.post("/accounts/{number}/thaw", (CARE, ANALYST), back=_account)
def _thaw(visit: Visit) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.FROZEN)
    return _change(visit, "thawed", N_("The account is thawed."), change_flags=flags)


@pages.post("/accounts/{number}/unblock", (CARE,), back=_account)
def _unblock(visit: Visit) -> Response:
    flags = ledger_pb2.FlagChange(remove=AccountFlag.PIN_LOCKED)
    return _change(visit, "unblocked", N_("The PIN works again."), change_flags=flags)


@pages.post("/accounts/{number}/pin", (CARE,), back=_account)
def _reset_pin(visit: Visit) -> Response:
    """Nobody chooses the PIN, and a form that is sent again brings the same one."""
    pin = TEMPORARY_PINS[int(secret_of(visit.login.key, visit.request_id), 16) % len(TEMPORARY_PINS)]
    done = N_("Tell the customer this PIN. It is good only for choosing another:")
    return _change(visit, "reset_pin", done, secret=pin, reset_pin=pin)


@pages.post("/accounts/{number}/tier", (CARE,), back=_account)
def _propose_tier(visit: Visit) -> Response:
    tier = visit.number("tier", high=TIER_MAX)
    if tier not in _tiers(visit, currency_of(_in_path(visit).ledger).letters):
        raise RefusedError(N_("Choose one of the list."), field="tier")
    return _change(visit, "changed", N_("It is done."), set_tier=tier)
