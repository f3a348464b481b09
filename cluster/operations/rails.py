"""Reads and resolves payments through partners for `kibubu rails`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, date, datetime

from kibubu.rails.v1 import rails_pb2 as pb
from rich.console import Group
from rich.table import Table
from rich.text import Text

from cluster.operations.accounts import find_account
from cluster.operations.reconciliation import approval_hint
from cluster.output import Report
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.partner_days import (
    all_pages,
    entries_on,
    entry_kind,
    incoming_on,
    incoming_state,
    outgoing_on,
    outgoing_state,
)

_ID = re.compile(r"[0-9a-fA-F]{32}")


def pending(caller: Caller, partner: str, *, only_review: bool) -> Report:
    payments = [*all_pages(caller, pb.ListOutgoingPaymentsRequest(partner=partner, only_review=only_review))]
    table = _table(payments)
    table.caption = f"Pending payments: {len(payments)}"
    return Report(table, payments=payments, total=len(payments))


def shown(caller: Caller, name: str) -> Report:
    found = _get(caller, name)
    one = found.payment
    what = f"airtime of {_amount(one)} for {one.recipient}"
    if one.institution_name:
        what = f"{_amount(one)} to {one.recipient} at {one.institution_name}"
    lines = [
        f"{one.receipt}: {what}, through {one.partner}: {outgoing_state(one.state)}",
        f"  payment ID: {one.payment_id.hex()}",
        f"  payer: account #{one.payer_account}",
        f"  partner's reference: {one.provider_reference or 'none'}",
    ]
    if one.not_before_time_ns:
        lines.append(f"  not sent before: {_time(one.not_before_time_ns)} UTC")
    for change in found.changes:
        author, detail = change.author and f" by {change.author}", change.detail and f": {change.detail}"
        lines.append(f"  {_time(change.time_ns)} UTC  {outgoing_state(change.state)}{author}{detail}")
    if one.review_reason:
        lines.append(one.review_reason)
    return Report("\n".join(lines), payment=one, changes=found.changes)


def cancel(caller: Caller, name: str, evidence: str) -> Report:
    one = _get(caller, name).payment
    ask_leader(caller, pb.CancelOutgoingPaymentRequest(payment_id=one.payment_id, reason=evidence))
    return Report(f"Cancelled {one.receipt}. The payer has {_amount(one)} and any fee back.", receipt=one.receipt)


def propose(caller: Caller, names: Iterable[str], resolution: str, evidence: str, tokens: Iterable[str]) -> Report:
    first, *more = (_get(caller, name).payment.payment_id for name in names)
    request = pb.ProposeResolutionRequest(
        payment_id=first,
        more_payment_ids=more,
        tokens=tokens,
        resolution=pb.Resolution.Value(f"RESOLUTION_{resolution.upper()}"),
        reason=evidence,
    )
    return _proposed(caller, request)


def _proposed(caller: Caller, request: object) -> Report:
    proposal_id = ask_leader(caller, request).proposal_id
    return Report(approval_hint(proposal_id), proposal_id=proposal_id)


def booked(caller: Caller, partner: str, currency: str, day: date) -> Report:
    entries, money = entries_on(caller, partner, currency, day), currency_of(currency).text
    table = Table("booked (UTC)", "kind", "receipt", "partner's reference", "recipient", "amount", "discount")
    amounts = defaultdict[str, list[int]](list)
    for one in entries:
        amounts[kind := f"{'in' if one.is_incoming else 'out'}, {entry_kind(one)}"].append(one.amount_minor)
        cells = _time(one.time_ns), kind, one.receipt, one.reference or one.payment_id, one.party
        table.add_row(*map(Text, (*cells, money(one.amount_minor), money(one.discount_minor))))
    totals = (Text(f"{kind}: {len(each)} for {money(sum(each))}") for kind, each in amounts.items())
    return Report(Group(table, *totals), entries=entries)


def report(caller: Caller, partner: str, currency: str, day: date) -> Report:
    payments, incoming = [*outgoing_on(caller, partner, currency, day)], [*incoming_on(caller, partner, currency, day)]
    balances = ask_leader(caller, pb.ListPartnersRequest(currency=currency)).partners
    prepaid_minor = next((one.prepaid_minor for one in balances if one.partner == partner), None)
    amounts = defaultdict[str, list[int]](list)
    for one in payments:
        amounts[outgoing_state(one.state)].append(one.amount_minor)
    for received in incoming:
        direction = "trust" if received.incoming.is_trust_deposit else "incoming"
        amounts[f"{direction}_{incoming_state(received)}"].append(received.incoming.amount_minor)
    money = currency_of(currency).text
    lines = [f"{state}: {len(each)} for {money(sum(each))}" for state, each in amounts.items()]
    if discount_minor := sum(one.discount_minor for one in payments if one.state == pb.STATE_SETTLED):
        lines.append(f"Discounts: {money(discount_minor)}")
    if prepaid_minor is not None:
        lines.append(
            f"{'Owed to the partner' if prepaid_minor < 0 else 'Prepaid balance'} now: {money(abs(prepaid_minor))}"
        )
    return Report(
        Group(_table(payments), *[_incoming_table(incoming)] * bool(incoming), Text("\n".join(lines))),
        partner=partner,
        currency=currency,
        day=day.isoformat(),
        payments=payments,
        incoming=incoming,
        totals=[{"state": state, "count": len(each), "amount_minor": sum(each)} for state, each in amounts.items()],
        discount_minor=discount_minor,
        prepaid_minor=prepaid_minor,
    )


def in_suspense(caller: Caller, currency: str) -> Report:
    payments = [*all_pages(caller, pb.ListIncomingPaymentsRequest(currency=currency))]
    return Report(_incoming_table(payments) if payments else "The suspense account is empty.", payments=payments)


def allocate(caller: Caller, incoming_id: str, name: str, evidence: str) -> Report:
    account = 0 if name == "sender" else find_account(caller, name).account_number
    return _proposed(
        caller, pb.ProposeAllocationRequest(incoming_id=incoming_id, account_number=account, reason=evidence)
    )


def incoming_in_review(caller: Caller, currency: str) -> Report:
    payments = [*all_pages(caller, pb.ListIncomingPaymentsRequest(currency=currency, only_review=True))]
    table = Table("ID", "partner", "reference", "for", "amount", "recovered", "shortfall", "reason", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        sent = one.incoming
        amounts = map(currency_of(currency).text, (sent.amount_minor, one.recovered_minor, one.shortfall_minor))
        cells = one.incoming_id, sent.partner, sent.reference, sent.payee, *amounts, one.review_reason
        table.add_row(*map(Text, (*cells, one.received.detail)))
    return Report(table if payments else "No incoming payment needs review.", payments=payments)


def resolve_incoming(caller: Caller, incoming_id: str, name: str, evidence: str, deposit: str) -> Report:
    resolution = pb.IncomingResolution.Value(f"INCOMING_RESOLUTION_{name.upper().replace('-', '_')}")
    request = pb.ProposeIncomingResolutionRequest(
        incoming_id=incoming_id, resolution=resolution, reason=evidence, deposit_reference=deposit
    )
    return _proposed(caller, request)


def bank_account(caller: Caller, name: str) -> Report:
    own = ask_leader(
        caller, pb.GetBankAccountRequest(account_number=find_account(caller, name).account_number)
    ).bank_account
    if not own.account:
        return Report(f"{name} has no registered bank account.", bank_account=None)
    bank = own.institution_name or f"{own.institution}, which is no longer in the document `rails`"
    return Report(f"{name} settles to account {own.account} of {own.name} at {bank}.", bank_account=own)


def change_bank_account(caller: Caller, name: str, bank: str, number: str, holder: str) -> Report:
    """Propose a bank account, or its removal if `number` is empty."""
    own = pb.BankAccount(institution=bank, account=number, name=holder) if number else None
    account = find_account(caller, name).account_number
    return _proposed(caller, pb.ProposeBankAccountRequest(account_number=account, bank_account=own))


def _incoming_table(payments: Iterable[pb.IncomingPayment]) -> Table:
    table = Table("ID", "received (UTC)", "partner", "from", "for", "amount", "state", "sender's reference", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        sent, received = one.incoming, one.received
        cells = (
            one.incoming_id, _time(received.receive_time_ns), sent.partner, f"{sent.payer_name} {sent.payer_account}",
            sent.payee, currency_of(sent.currency).text(sent.amount_minor), incoming_state(one), sent.reference,
            received.detail or received.status_name,
        )  # fmt: skip
        table.add_row(*map(Text, cells))
    return table


def _get(caller: Caller, name: str) -> pb.GetOutgoingPaymentResponse:
    request = pb.GetOutgoingPaymentRequest(receipt=name)
    if _ID.fullmatch(name):
        request = pb.GetOutgoingPaymentRequest(payment_id=bytes.fromhex(name))
    found: pb.GetOutgoingPaymentResponse = ask_leader(caller, request)
    return found


def _table(payments: Iterable[pb.OutgoingPayment]) -> Table:
    table = Table("receipt", "made (UTC)", "partner", "recipient", "amount", "state", "partner's reference", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        cells = (
            one.receipt,
            _time(one.create_time_ns),
            one.partner,
            one.recipient,
            _amount(one),
            outgoing_state(one.state),
        )
        table.add_row(*map(Text, (*cells, one.provider_reference, one.review_reason or one.detail)))
    return table


def _amount(payment: pb.OutgoingPayment) -> str:
    return currency_of(payment.currency).text(payment.amount_minor)


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%d %H:%M:%S}"
