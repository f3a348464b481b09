"""Reads and resolves payments through partners for `kibubu rails`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from datetime import date

from kibubu.rails.v1 import rails_pb2 as pb
from rich.console import Group
from rich.table import Table
from rich.text import Text

from cluster.output import Report, utc
from kibubu_client.currencies import currency_of
from kibubu_shared.admin import partner_days
from kibubu_shared.admin.calls import Caller, all_items, ask_leader
from kibubu_shared.admin.partner_days import entries_on, entry_kind, incoming_state, outgoing_state

_ID = re.compile(r"[0-9a-fA-F]{32}")


def pending(caller: Caller, partner: str, *, only_review: bool) -> Report:
    payments = [
        *all_items(caller, pb.ListOutgoingPaymentsRequest(partner=partner, only_review=only_review), "payments")
    ]
    table = _table(payments)
    table.caption = f"Pending payments: {len(payments)}"
    return Report(table, payments=payments, total=len(payments))


def shown(caller: Caller, name: str) -> Report:
    found = get_payment(caller, name)
    one = found.payment
    what = f"airtime of {amount_of(one)} for {one.recipient}"
    if one.institution_name:
        what = f"{amount_of(one)} to {one.recipient} at {one.institution_name}"
    lines = [
        f"{one.receipt}: {what}, through {one.partner}: {outgoing_state(one.state)}",
        f"  payment ID: {one.payment_id.hex()}",
        f"  payer: account #{one.payer_account}",
        f"  partner's reference: {one.provider_reference or 'none'}",
    ]
    if one.not_before_time_ns:
        lines.append(f"  not sent before: {utc(one.not_before_time_ns)} UTC")
    for change in found.changes:
        author, detail = change.author and f" by {change.author}", change.detail and f": {change.detail}"
        lines.append(f"  {utc(change.time_ns)} UTC  {outgoing_state(change.state)}{author}{detail}")
    if one.review_reason:
        lines.append(one.review_reason)
    return Report("\n".join(lines), payment=one, changes=found.changes)


def booked(caller: Caller, partner: str, currency: str, day: date) -> Report:
    entries, money = entries_on(caller, partner, currency, day), currency_of(currency).text
    table = Table("booked (UTC)", "kind", "receipt", "partner's reference", "recipient", "amount", "discount")
    amounts = defaultdict[str, list[int]](list)
    for one in entries:
        amounts[kind := f"{'in' if one.is_incoming else 'out'}, {entry_kind(one)}"].append(one.amount_minor)
        cells = utc(one.time_ns), kind, one.receipt, one.reference or one.payment_id, one.party
        table.add_row(*map(Text, (*cells, money(one.amount_minor), money(one.discount_minor))))
    totals = (Text(f"{kind}: {len(each)} for {money(sum(each))}") for kind, each in amounts.items())
    return Report(Group(table, *totals), entries=entries)


def report(caller: Caller, partner: str, currency: str, day: date) -> Report:
    payments = [*partner_days.outgoing_on(caller, partner, currency, day)]
    incoming = [*partner_days.incoming_on(caller, partner, currency, day)]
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
        title = "Owed to the partner" if prepaid_minor < 0 else "Prepaid balance"
        lines.append(f"{title} now: {money(abs(prepaid_minor))}")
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
    payments = [*all_items(caller, pb.ListIncomingPaymentsRequest(currency=currency), "payments")]
    return Report(_incoming_table(payments) if payments else "The suspense account is empty.", payments=payments)


def incoming_in_review(caller: Caller, currency: str) -> Report:
    payments = [*all_items(caller, pb.ListIncomingPaymentsRequest(currency=currency, only_review=True), "payments")]
    table = Table("ID", "partner", "reference", "for", "amount", "recovered", "shortfall", "reason", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        sent = one.incoming
        amounts = map(currency_of(currency).text, (sent.amount_minor, one.recovered_minor, one.shortfall_minor))
        cells = one.incoming_id, sent.partner, sent.reference, sent.payee, *amounts, one.review_reason
        table.add_row(*map(Text, (*cells, one.received.detail)))
    return Report(table if payments else "No incoming payment needs review.", payments=payments)


def _incoming_table(payments: Iterable[pb.IncomingPayment]) -> Table:
    table = Table("ID", "received (UTC)", "partner", "from", "for", "amount", "state", "sender's reference", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        sent, received = one.incoming, one.received
        cells = (
            one.incoming_id, utc(received.receive_time_ns), sent.partner, f"{sent.payer_name} {sent.payer_account}",
            sent.payee, currency_of(sent.currency).text(sent.amount_minor), incoming_state(one), sent.reference,
            received.detail or received.status_name,
        )  # fmt: skip
        table.add_row(*map(Text, cells))
    return table


def get_payment(caller: Caller, name: str) -> pb.GetOutgoingPaymentResponse:
    request = pb.GetOutgoingPaymentRequest(receipt=name)
    if _ID.fullmatch(name):
        request = pb.GetOutgoingPaymentRequest(payment_id=bytes.fromhex(name))
    found: pb.GetOutgoingPaymentResponse = ask_leader(caller, request)
    return found


def _table(payments: Iterable[pb.OutgoingPayment]) -> Table:
    table = Table("receipt", "made (UTC)", "partner", "recipient", "amount", "state", "partner's reference", "note")
    table.columns[0].no_wrap = True
    for one in payments:
        cells = one.receipt, utc(one.create_time_ns), one.partner, one.recipient, amount_of(one)
        note = one.review_reason or one.detail
        table.add_row(*map(Text, (*cells, outgoing_state(one.state), one.provider_reference, note)))
    return table


def amount_of(payment: pb.OutgoingPayment) -> str:
    return currency_of(payment.currency).text(payment.amount_minor)
