"""Defines `kibubu api`, with its commands for a business's approvals and consents (mandates, links and codes)."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

import click

from cluster import output
from cluster.commands.api_callbacks import accepted, callback, listen
from cluster.commands.api_keys import business_account, keys, validation
from cluster.commands.lazy import calls, credentials, operations_pb2
from cluster.commands.shared_options import AS, caller_as
from cluster.confirmation import YES, confirm_at_terminal
from cluster.output import fields_of
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.money import money

if TYPE_CHECKING:
    from kibubu.business.v1.accounts_pb2 import Consent
    from kibubu.business.v1.common_pb2 import Party


_OPERATION_ID = click.argument("operation_id", type=click.UUID)


@click.group()
def approval() -> None:
    """Decide payments above a business's own limit.

    The business's second approver decides under /kibubu/v1, or an operator decides here."""


@approval.command("list")
@click.argument("business", default="")
def list_approvals(business: str) -> None:
    """List pending approvals.

    The list covers all businesses or one, newest first."""
    with caller_as(OPERATOR) as caller:
        found = list(_waiting(caller, business))
    text = "\n".join(map(_approval_line, found)) or "No approvals are pending."
    output.result(text, operations=[_approval_fields(one) for one in found])


def _waiting(caller: calls.Caller, business: str = "") -> Iterator[operations_pb2.Operation]:
    request = operations_pb2.ListOperationsRequest(business=business, only_awaiting_approval=True)
    while (page := accepted(calls.ask_leader(caller, request))).operations:
        yield from page.operations
        request.offset += len(page.operations)


@approval.command()
@_OPERATION_ID
@AS
@YES
def approve(operation_id: uuid.UUID, person: str, *, yes: bool) -> None:
    """Approve a pending payment.

    The payment then goes ahead. The approver must not be the holder of the API key that requested the payment, or the
    person who created that key's secret.
    """
    _decide(operation_id, operations_pb2.DECISION_APPROVE, person, "approved", yes=yes)


@approval.command()
@_OPERATION_ID
@AS
@YES
def reject(operation_id: uuid.UUID, person: str, *, yes: bool) -> None:
    """Reject a pending payment.

    The payment fails, and the business receives a callback.
    """
    _decide(operation_id, operations_pb2.DECISION_REJECT, person, "rejected", yes=yes)


def _decide(
    operation_id: uuid.UUID, decision: operations_pb2.Decision.ValueType, person: str, verb: str, *, yes: bool
) -> None:
    request = operations_pb2.DecideOperationRequest(operation_id=operation_id.bytes, decision=decision)
    with caller_as(person) as caller:
        confirm_at_terminal(lambda: f"This will be {verb}: {_described(caller, operation_id)}.", yes=yes)
        decided = accepted(calls.ask_leader(caller, request).answer).operation
    output.result(f"{_approval_line(decided)}; {verb} by {decided.checker}", **_approval_fields(decided))


def _described(caller: calls.Caller, operation_id: uuid.UUID) -> str:
    lines = (_approval_line(one) for one in _waiting(caller) if one.operation_id == operation_id.bytes)
    return next(lines, f"{operation_id}, if it is still pending")


def _approval_fields(operation: operations_pb2.Operation) -> dict[str, Any]:
    return fields_of(operation) | {"operation_id": uuid.UUID(bytes=operation.operation_id)}


def _approval_line(operation: operations_pb2.Operation) -> str:
    payment = operation.transaction
    if payment.currency:
        amount = money(payment.currency, payment.amount_minor)
        what = f"{amount} from {_party(payment.payer)} to {_party(payment.payee)}"
    elif (batch := operation.batch).currency:
        start = output.local_time(batch.start_time_ns, batch.currency, output.TO_MINUTE)
        what = (
            f"{money(batch.currency, batch.total_minor)} from {_party(batch.payer)} in a batch of "
            f"{batch.accepted_rows} rows, paid {f'from {start}' if batch.start_time_ns else 'at once'}"
        )
        if batch.repeated_rows:
            what += f" ({batch.repeated_rows} of the rows repeat an earlier row)"
    else:
        amount = money(operation.spending.currency, operation.spending.amount_minor)
        what = f"{amount} ({operation.order.WhichOneof('kind')})"
    return f"{uuid.UUID(bytes=operation.operation_id)}  {operation.business}: {what}, requested by {operation.maker}"


def _party(party: Party) -> str:
    return f"{party.name} ({party.kind}:{party.number})"


@click.group()
def consent() -> None:
    """List and cancel customers' consents to a business.

    A consent is a mandate, an account link or an authorisation code.
    """


@consent.command("list")
@click.argument("business")
@click.option("--ended", is_flag=True, help="Also list those that were declined, cancelled, used up or have expired.")
@AS
def list_consents(business: str, person: str, *, ended: bool) -> None:
    """List a business's active, paused and requested consents."""
    from kibubu.business.v1.accounts_pb2 import ListBusinessConsentsRequest
    from kibubu.consents.v1 import consents_pb2 as pb

    states = () if ended else (pb.CONSENT_STATE_WAITING, pb.CONSENT_STATE_ACTIVE, pb.CONSENT_STATE_PAUSED)
    request, count = ListBusinessConsentsRequest(business=business, states=states), 0
    output.result(consents=[])
    with caller_as(person) as caller:
        credentials.require_business(caller, business)
        for page in map(accepted, calls.pages(caller.leader, request)):
            for one in page.consents:
                output.item("consents", _consent_line(one), _consent_fields(one))
            count += len(page.consents)
    if not count:
        output.result("no consents")


@consent.command()
@click.argument("business")
@click.argument("consent_id", type=click.UUID)
@AS
@YES
def cancel(business: str, consent_id: uuid.UUID, person: str, *, yes: bool) -> None:
    """Cancel a mandate, link or code of BUSINESS permanently."""
    from kibubu.business.v1.accounts_pb2 import CancelConsentRequest

    request = CancelConsentRequest(business=business, consent_id=consent_id.hex)
    with caller_as(person) as caller:
        confirm_at_terminal(f"This cancels {consent_id}. A new consent needs the customer's PIN.", yes=yes)
        answer = accepted(calls.ask_leader(caller, request))
    output.result(_consent_line(answer.consent), **_consent_fields(answer.consent))


def _consent_fields(found: Consent) -> dict[str, Any]:
    return fields_of(found) | {"consent_id": uuid.UUID(found.consent_id)}


def _consent_line(found: Consent) -> str:
    from kibubu.consents.v1 import consents_pb2

    kind = consents_pb2.ConsentKind.Name(found.kind).removeprefix("CONSENT_KIND_").lower()
    state = consents_pb2.ConsentState.Name(found.state).removeprefix("CONSENT_STATE_").lower()
    limit = f", up to {money(found.currency, found.terms.amount_max_minor)}" if found.terms.amount_max_minor else ""
    parties = f"{found.account.name} ({found.account.number}) to {found.payee.kind}:{found.payee.number}"
    return f"{uuid.UUID(found.consent_id)}  {kind:<7}  {state:<9}  {parties}{limit}"


@click.group(commands=[approval, callback, consent, keys, listen, business_account, validation])
def api() -> None:
    """Manage businesses' API keys, approvals and callbacks."""
