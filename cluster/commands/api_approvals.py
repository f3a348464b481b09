"""`kibubu api approval`: an operator as the second person of a business."""

from __future__ import annotations

import uuid

import click
from kibubu.business.v1 import operations_pb2 as operations
from kibubu.business.v1.common_pb2 import Party
from kibubu.business.v1.operations_pb2_grpc import OperationsServiceStub

from cluster.commands.person import AS, caller_as
from cluster.money import money
from cluster.setup.config_files import OPERATOR

_OPERATION_ID = click.argument("operation_id", type=click.UUID)


@click.group()
def approval() -> None:
    """Payments above a business's own limit. Its second person decides under /kibubu/v1, or an operator here."""


@approval.command("list")
@click.argument("business", default="")
def list_approvals(business: str) -> None:
    """What waits, of all businesses or of one, newest first."""
    request = operations.ListOperationsRequest(business=business, only_awaiting_approval=True)
    with caller_as(OPERATOR) as caller:
        while (page := caller.leader(lambda c: OperationsServiceStub(c).ListOperations, request)).operations:
            click.echo("\n".join(map(_line, page.operations)))
            request.offset += len(page.operations)
    if page.HasField("refusal"):
        raise click.ClickException(page.refusal.sentence)
    if not request.offset:
        click.echo("nothing waits")


@approval.command()
@_OPERATION_ID
@AS
def approve(operation_id: uuid.UUID, person: str) -> None:
    """It goes ahead. Not by who holds the key that asked for it, or has made its secret."""
    _decide(operation_id, operations.DECISION_APPROVE, person, "approved")


@approval.command()
@_OPERATION_ID
@AS
def reject(operation_id: uuid.UUID, person: str) -> None:
    """It fails, and the business gets its callback."""
    _decide(operation_id, operations.DECISION_REJECT, person, "rejected")


def _decide(operation_id: uuid.UUID, decision: operations.Decision.ValueType, person: str, verb: str) -> None:
    request = operations.DecideOperationRequest(operation_id=operation_id.bytes, decision=decision)
    with caller_as(person) as caller:
        answer = caller.leader(lambda channel: OperationsServiceStub(channel).DecideOperation, request).answer
    if answer.HasField("refusal"):
        raise click.ClickException(answer.refusal.sentence)
    click.echo(f"{_line(answer.operation)}; {verb} by {answer.operation.checker}")


def _line(operation: operations.Operation) -> str:
    payment = operation.transaction
    if payment.currency:
        amount = money(payment.currency, payment.amount_minor)
        what = f"{amount} from {_party(payment.payer)} to {_party(payment.payee)}"
    else:
        amount = money(operation.spending.currency, operation.spending.amount_minor)
        what = f"{amount} ({operation.order.WhichOneof('kind')})"
    return f"{uuid.UUID(bytes=operation.operation_id)}  {operation.business}: {what}, asked for by {operation.maker}"


def _party(party: Party) -> str:
    return f"{party.name} ({party.kind}:{party.number})"
