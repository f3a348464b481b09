"""Reads and resolves outgoing payments for `kibubu rails`."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from datetime import UTC, date, datetime

from kibubu.rails.v1 import rails_pb2 as pb
from rich.console import Group
from rich.table import Table
from rich.text import Text

from cluster.output import Report
from kibubu_admin.calls import Caller, ask_leader
from kibubu_admin.command_name import command_name
from kibubu_client.currencies import currency_of

_ID = re.compile(r"[0-9a-fA-F]{32}")


def pending(caller: Caller, partner: str, *, only_review: bool) -> Report:
    found = ask_leader(caller, pb.ListOutgoingPaymentsRequest(partner=partner, only_review=only_review))
    table = _table(found.payments)
    table.caption = f"{len(found.payments)} of {found.total} pending payments"
    return Report(table, payments=found.payments, total=found.total)


def shown(caller: Caller, name: str) -> Report:
    found = _get(caller, name)
    one = found.payment
    lines = [
        f"{one.receipt}: airtime of {_amount(one)} for {one.recipient}, through {one.partner}: {_state(one.state)}",
        f"  payment ID: {one.payment_id.hex()}",
        f"  payer: account #{one.payer_account}",
        f"  partner's reference: {one.provider_reference or 'none'}",
    ]
    for change in found.changes:
        author, detail = change.author and f" by {change.author}", change.detail and f": {change.detail}"
        lines.append(f"  {_time(change.time_ns)} UTC  {_state(change.state)}{author}{detail}")
    if one.review_reason:
        lines.append(one.review_reason)
    return Report("\n".join(lines), payment=one, changes=found.changes)


def propose(caller: Caller, name: str, resolution: str, evidence: str) -> Report:
    request = pb.ProposeResolutionRequest(
        payment_id=_get(caller, name).payment.payment_id,
        resolution=pb.Resolution.Value(f"RESOLUTION_{resolution.upper()}"),
        reason=evidence,
    )
    proposal_id = ask_leader(caller, request).proposal_id
    approve = f"{command_name()} proposal approve {proposal_id} --as NAME"
    return Report(f"Proposed. Another person must approve it with: {approve}", proposal_id=proposal_id)


def report(caller: Caller, partner: str, currency: str, day: date) -> Report:
    request = pb.GetPartnerReportRequest(partner=partner, currency=currency, day=day.isoformat())
    payments = list[pb.OutgoingPayment]()
    while True:
        page = ask_leader(caller, request)
        payments += page.payments
        if not page.next_page_token:
            break
        request.page_token = page.next_page_token
    amounts = defaultdict[str, list[int]](list)
    for one in payments:
        amounts[_state(one.state)].append(one.amount_minor)
    money = currency_of(currency).text
    lines = [f"{state}: {len(each)} for {money(sum(each))}" for state, each in amounts.items()]
    lines.append(f"Prepaid balance now: {money(page.prepaid_minor)}")
    return Report(
        Group(_table(payments), Text("\n".join(lines))),
        partner=partner,
        currency=currency,
        day=day.isoformat(),
        payments=payments,
        totals=[{"state": state, "count": len(each), "amount_minor": sum(each)} for state, each in amounts.items()],
        prepaid_minor=page.prepaid_minor,
    )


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
        cells = one.receipt, _time(one.create_time_ns), one.partner, one.recipient, _amount(one), _state(one.state)
        table.add_row(*map(Text, (*cells, one.provider_reference, one.review_reason or one.detail)))
    return table


def _amount(payment: pb.OutgoingPayment) -> str:
    return currency_of(payment.currency).text(payment.amount_minor)


def _state(state: pb.State.ValueType) -> str:
    return pb.State.Name(state).removeprefix("STATE_").lower()


def _time(time_ns: int) -> str:
    return f"{datetime.fromtimestamp(time_ns // 10**9, UTC):%Y-%m-%d %H:%M:%S}"
