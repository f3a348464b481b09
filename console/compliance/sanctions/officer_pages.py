"""This module serves the page of sanctions lists and frozen accounts, and a sanctions alert's part of a case page.

That part shows the alert's evidence, and carries out the officer's decision.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from kibubu.compliance.v1 import compliance_pb2 as pb
from starlette.responses import Response

from console.compliance.cases import casework
from console.compliance.cases.alerts import Alert, StoredAlert
from console.compliance.cases.evidence import AlertDecision, AlertView
from console.compliance.sanctions import lists, subjects
from console.compliance.sanctions.files import read_list
from console.database.tables.compliance import sanctions_freezes
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.routes import Pages
from kibubu_client import reason
from kibubu_shared.admin.access.console_users import COMPLIANCE
from kibubu_shared.admin.calls import ask_leader

pages = Pages()
PATH = "/compliance/sanctions"


@pages.get(PATH, (COMPLIANCE,))
def _lists_page(ctx: RequestContext) -> Response:
    with ctx.parts.records.reading() as db:
        status, matches = lists.status(db), dict[int, list[Any]]()
        for row in lists.all_freezes(db):
            if not row.lifted_ns:
                matches.setdefault(row.alert, []).append(row)
        frozen = [(rows, lists.is_listed(db, rows[0].list_name, rows[0].reference)) for rows in matches.values()]
    return ctx.page("compliance/sanctions.html", status=status, frozen=frozen)


@pages.post(PATH, (COMPLIANCE,), back=_lists_page, takes_file=True)
def _import(ctx: RequestContext) -> Response:
    with upload_as_file(ctx.file()) as path:
        found, unread = read_list([path], saved_as(ctx))
    done = lists.import_list(
        ctx.parts.records, found, ctx.short("list"), ctx.login.name, ctx.parts.time_ns(),
        allows_removals=bool(ctx.text("allow_removals")),
    )  # fmt: skip
    ctx.record("submitted", PATH, f"{done.list_name}: +{done.added} ~{done.changed} -{done.removed}")
    said = ctx.say(
        N_("Imported {list_name}: {added} entries added, {changed} changed and {removed} removed."), **done._asdict()
    )
    ignored = ctx.say(N_("These columns were not read: {titles}."), titles=", ".join(unread)) if unread else ""
    ctx.login.notice = f"{said} {ignored}".strip(), ""
    return ctx.done(PATH)


@pages.post(f"{PATH}/lift", (COMPLIANCE,), back=_lists_page)
def _lift(ctx: RequestContext) -> Response:
    """Request, approve or withdraw the lifting of a freeze. The worker then unfreezes the accounts."""
    step, alert = ctx.choice("step", ("request", "approve", "withdraw")), ctx.number("alert", low=1)
    own = {"alert": alert, "lifted_ns": 0}
    with ctx.parts.records.transaction(lists.FREEZES_LOCK) as db:
        requested_first = sanctions_freezes.select().filter_by(**own).order_by(sanctions_freezes.c.lift_asked_by.desc())
        row = ctx.parts.records.required(requested_first)
        changes: dict[str, str | int] = {"lift_asked_by": "", "lift_reason": ""}
        if step == "request":
            changes = {"lift_asked_by": ctx.login.name, "lift_reason": ctx.needed("why")}
        elif step == "approve":
            if row.lift_asked_by.casefold() in ("", ctx.login.name.casefold()):
                raise RefusedError(N_("Another compliance officer must request it first."))
            changes = {"lifted_ns": ctx.parts.time_ns(), "lift_reason": ""}
        db.execute(sanctions_freezes.update().filter_by(**own).values(changes))
        # The reason may name the customer, so it goes to the case's history, which an erasure can change.
        casework.add_event(ctx, db, row.case_number, f"{step}_lift", str(changes["lift_reason"]))
        ctx.record("submitted", f"{PATH}/lift", f"{step}, case {row.case_number}")
    return ctx.done(PATH, N_("The freeze will be lifted in a moment.") if step == "approve" else "")


def _holders(ctx: RequestContext, **selection: Any) -> list[pb.AccountHolder]:
    return list(ctx.ask(pb.ListAccountHoldersRequest(**selection)).holders)


def _is_reused(alert: Alert, holder: pb.AccountHolder) -> bool:
    """Return whether a restore has given the alert's account number to an account that was opened later."""
    if alert.rule == subjects.OUTSIDE_RULE:
        return holder.create_time_ns > alert.to_ns
    return holder.create_time_ns != alert.figures["opened_ns"]


def _accounts(ctx: RequestContext, stored: StoredAlert) -> list[pb.AccountHolder]:
    """Return the alert's account and then the same person's other accounts, or nothing if it is no customer's."""
    found = _holders(ctx, account_numbers=[stored.alert.account])
    if not found or _is_reused(stored.alert, found[0]):
        return []
    if identity := lists.identity_of(found[0]):
        others = _holders(ctx, id_number=found[0].id_number)
        own = found[0].account_number
        found += (one for one in others if lists.identity_of(one) == identity and one.account_number != own)
    return found


def _evidence(ctx: RequestContext, stored: StoredAlert) -> Mapping[str, object]:
    figures, accounts, party = stored.alert.figures, _accounts(ctx, stored), None
    with ctx.parts.records.reading() as db:
        entry = lists.entry_of(db, str(figures["list"]), str(figures["digest"]))
        is_listed = lists.is_listed(db, str(figures["list"]), entry.reference)
    if stored.alert.rule == subjects.OUTSIDE_RULE:
        party = ctx.ask(subjects.party_request(stored.alert))
    details = subjects.fingerprint(ctx.parts.records.secret, accounts[0]) if accounts else ""
    return {
        "entry": entry, "is_listed": is_listed, "accounts": accounts, "payment": party and party.payment,
        "wallets": party.wallets if party else (),
        "has_changed": figures.get("details", details) != details,
    }  # fmt: skip


def _freeze(ctx: RequestContext, stored: StoredAlert) -> None:
    if not (accounts := _accounts(ctx, stored)):
        raise RefusedError(N_("This alert has no customer's account to freeze."))
    _enforce(ctx, stored, accounts, with_name=True)


def _enforce(ctx: RequestContext, stored: StoredAlert, accounts: list[pb.AccountHolder], *, with_name: bool) -> None:
    """Freeze and block at once. All of it is stored first, so the worker completes it if the ledger fails."""
    figures, marks, requests = stored.alert.figures, None, list[Any]()
    if stored.alert.rule == subjects.OUTSIDE_RULE:
        party = ctx.ask(subjects.party_request(stored.alert))
        if party.name_marks and not (with_name or party.number_marks):
            raise RefusedError(N_("This party has no number, so it can only be blocked by name."))
        accounts, marks = [*accounts, *party.wallets], [*party.number_marks, *(party.name_marks if with_name else ())]
    entry = {"list_name": figures["list"], "reference": figures["reference"]}
    match = {"alert": stored.number, "case_number": stored.case_number, **entry}
    with ctx.parts.records.transaction(lists.FREEZES_LOCK) as db:
        lists.add_freezes(db, match, accounts, ctx.parts.time_ns())
        requests += (pb.SetLegalFreezeRequest(account_number=one.account_number, is_frozen=True) for one in accounts)
        if marks is not None:
            requests.append(lists.block_request(lists.add_block(db, match, marks, ctx.parts.time_ns())))
    # With the officer's own certificate, the ledger's audit log would show auditors that there is a case.
    with ctx.parts.roster.own_caller() as console, reason(""):
        for request in requests:
            ask_leader(console, request)


def _confirm(ctx: RequestContext, stored: StoredAlert, *, with_name: bool = True) -> None:
    if stored.alert.rule != subjects.OUTSIDE_RULE:
        raise RefusedError(N_("A customer who is on a list must be frozen."))
    _enforce(ctx, stored, [], with_name=with_name)


VIEW = AlertView(
    "compliance/sanctions_alert.html",
    _evidence,
    [
        AlertDecision(subjects.CLEAR, N_("Clear as a false match"), N_("False match"), lambda ctx, stored: None),
        AlertDecision(
            "confirm", N_("Confirm and freeze"), N_("Confirmed and frozen"), _freeze,
            N_("No money can enter or leave the customer's accounts until two compliance officers lift the freeze."),
        ),
        AlertDecision(
            "confirm_only", N_("Block the outside party"), N_("Outside party confirmed"), _confirm,
            N_("Every outside party with this name or number is blocked until two compliance officers lift the block."),
        ),
        AlertDecision(
            "confirm_number", N_("Block only its number"), N_("Outside party confirmed"),
            partial(_confirm, with_name=False),
        ),
    ],
)  # fmt: skip
