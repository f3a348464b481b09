"""This module supplies the evidence of a sanctions alert to the case page, and carries out the officer's decision."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from kibubu.compliance.v1 import compliance_pb2 as pb

from console.compliance.cases.alerts import Alert, StoredAlert
from console.compliance.cases.views import AlertDecision, AlertView
from console.compliance.sanctions import freezes, lists, subjects
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from kibubu_client import reason
from kibubu_shared.admin.calls import ask_leader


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
    if identity := freezes.identity_of(found[0]):
        others = _holders(ctx, id_number=found[0].id_number)
        found += (
            one
            for one in others
            if freezes.identity_of(one) == identity and one.account_number != found[0].account_number
        )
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
    with ctx.parts.records.transaction(freezes.LOCK) as db:
        freezes.add_freezes(db, match, accounts, ctx.parts.time_ns())
        requests += (pb.SetLegalFreezeRequest(account_number=one.account_number, is_frozen=True) for one in accounts)
        if marks is not None:
            requests.append(freezes.block_request(freezes.add_block(db, match, marks, ctx.parts.time_ns())))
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
