"""This module serves a business's refunds and pay-outs, and their approval. They are submitted as API operations."""

from __future__ import annotations

from dataclasses import replace

from kibubu.business.v1 import accounts_pb2, keys_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.business.accounts import (
    accepted,
    account_in_form,
    balance_of,
    credential_of,
    own_key,
    party_of,
    rule_of,
    shortened,
)
from console.errors import RefusedError
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.admin.money import money

pages = Pages()
_ROLES, _DIALECT, _REFERENCE_BYTES_MAX = (BUSINESS,), "console", 140
STATES = {
    pb.STATE_PENDING: (N_("Pending"), "wait"),
    pb.STATE_COMPLETED: (N_("Paid"), "good"),
    pb.STATE_FAILED: (N_("Failed"), "bad"),
}


def state_of(operation: pb.Operation) -> tuple[str, str]:
    if operation.wait == pb.WAIT_APPROVAL:
        return N_("Pending approval"), "wait"
    if operation.state == pb.STATE_COMPLETED and operation.batch.rejected_rows:
        return (N_("Partly paid"), "wait") if operation.batch.paid_rows else STATES[pb.STATE_FAILED]
    return STATES[operation.state]


def operations_page(ctx: RequestContext, request: pb.ListOperationsRequest, name: str) -> paging.Paged[pb.Operation]:
    request.credential.CopyFrom(credential_of(ctx))
    request.offset, request.count = paging.position(ctx, name), PAGE_ROWS
    found, end = accepted(ctx.ask(request)), request.offset + PAGE_ROWS
    return paging.Paged(found.operations, str(end) if found.total > end else "", name)


def _is_outgoing(operation: pb.Operation) -> bool:
    order = operation.order
    is_payout = order.pay.purpose in (pb.PURPOSE_PAY_OUT, pb.PURPOSE_SETTLEMENT) or order.HasField("submit_batch")
    return bool(operation.spending.amount_minor) or order.HasField("reverse") or is_payout


@pages.get("/business/pay", _ROLES)
def payouts_page(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account = account_in_form(ctx, key)
    waiting = operations_page(ctx, pb.ListOperationsRequest(only_awaiting_approval=True), "pending_after")
    lately = operations_page(
        ctx, pb.ListOperationsRequest(account=party_of(account), currency=account.currency), "after"
    )
    return ctx.page(
        "business/pay.html", key=key, account=account, found=balance_of(ctx, account), waiting=waiting,
        lately=replace(lately, rows=[*filter(_is_outgoing, lately.rows)]), state_of=state_of,
        may_pay=keys_pb2.RIGHT_PAY_OUT in key.rights, may_approve=keys_pb2.RIGHT_APPROVE in key.rights,
        rule_of=rule_of, shortened=shortened,
    )  # fmt: skip


@pages.post("/business/pay", _ROLES, back=payouts_page)
def _pay_out(ctx: RequestContext) -> Response:
    account = account_in_form(ctx, own_key(ctx))
    letters, here = account.currency, f"/business/pay?account={account.account_number}"
    payee = Party(kind="msisdn", number=ctx.phone(letters))
    amount_minor, reference = (
        ctx.amount_minor("amount", currency_of(letters)),
        ctx.short("reference", _REFERENCE_BYTES_MAX),
    )
    wanted = accounts_pb2.GetAccountRequest(credential=credential_of(ctx), account=payee, currency=letters)
    name = ctx.ask(wanted).account.name
    if not name:
        raise RefusedError(N_("There is no such account in {currency}."), field="phone", currency=letters)
    facts = [
        (N_("Amount"), money(letters, amount_minor)),
        (N_("Pay to"), f"{name} {payee.number}"),
        (N_("Reference"), reference or "–"),
    ]
    ctx.confirm(N_("Confirm this pay-out?"), facts, here, remark=N_("The tariff's fee is charged in addition."))
    pay = pb.Pay(
        purpose=pb.PURPOSE_PAY_OUT, payer=party_of(account), payee=payee,
        amount_minor=amount_minor, currency=letters, reference=reference,
    )  # fmt: skip
    return submitted(ctx, submit(ctx, pb.Order(pay=pay)), here)


def _original(ctx: RequestContext) -> pb.Transaction:
    """Return the payment to refund. The leader returns only the key's own payments."""
    request = pb.GetOperationsRequest(
        lookups=[pb.Lookup(credential=credential_of(ctx), receipt=ctx.needed("receipt", 20).upper())]
    )
    (answer,) = ctx.ask(request).answers
    if answer.HasField("refusal"):
        raise RefusedError(N_("None of your payments has this receipt."), field="receipt")
    transaction: pb.Transaction = answer.operation.transaction
    return transaction


@pages.get("/business/refund", _ROLES, back=payouts_page)
def _refund_form(ctx: RequestContext) -> Response:
    return ctx.page("business/refund.html", original=_original(ctx), shortened=shortened)


@pages.post("/business/refund", _ROLES, back=_refund_form)
def _refund(ctx: RequestContext) -> Response:
    original = _original(ctx)
    amount_minor = ctx.amount_minor("amount", currency_of(original.currency))
    reverse = pb.Reverse(
        receipt=original.receipt, amount_minor=amount_minor, currency=original.currency, is_refund=True
    )
    return submitted(ctx, submit(ctx, pb.Order(reverse=reverse)), "/business/pay")


def operation_of(ctx: RequestContext, order: pb.Order, idempotency_key: str) -> pb.Operation:
    """Submit an order and return its operation. Raises RefusedError."""
    submission = pb.Submission(
        credential=credential_of(ctx), dialect=_DIALECT, idempotency_key=idempotency_key, order=order
    )
    (answer,) = ctx.ask(pb.SubmitOperationsRequest(submissions=[submission])).answers
    operation: pb.Operation = accepted(accepted(answer).operation)
    return operation


def submit(ctx: RequestContext, order: pb.Order) -> pb.Operation:
    """Submit the form's order, and record how far it has come. Raises RefusedError."""
    operation = operation_of(ctx, order, ctx.request_id.hex())
    is_paid = operation.state == pb.STATE_COMPLETED and not operation.batch.rows
    action = "proposed" if operation.wait == pb.WAIT_APPROVAL else "paid" if is_paid else "ordered"
    outcome = Outcome.PENDING if operation.state == pb.STATE_PENDING else Outcome.DONE
    ctx.record(
        action, f"/accounts/{operation.account_number}", _described(operation), outcome, about=_payee_of(operation)
    )
    return operation


def submitted(ctx: RequestContext, operation: pb.Operation, url: str) -> Response:
    if operation.wait == pb.WAIT_APPROVAL:
        return ctx.done(url, N_("The request is pending approval."))
    return ctx.done(url, N_("The request was submitted. Its result appears in the list."))


def _payee_of(operation: pb.Operation) -> list[int]:
    return [account] if (account := operation.transaction.payee.account_number) else []


def _described(operation: pb.Operation) -> str:
    """Describe an operation for the audit log."""
    batch, transaction = operation.batch, operation.transaction
    if batch.rows:
        total = f"{money(batch.currency, batch.total_minor)} in " if batch.currency else ""
        what = f"{total}a batch of {batch.accepted_rows} rows"
    else:
        amount = money(transaction.currency, transaction.amount_minor) if transaction.currency else ""
        payee = transaction.payee
        what = " ".join(filter(None, (amount, "to", payee.name, payee.institution_name, payee.number)))
    return f"{what} (operation {operation.operation_id.hex()})"


@pages.post("/business/pay/{id}", _ROLES, back=payouts_page)
def _decide(ctx: RequestContext) -> Response:
    decision, action, message = {
        "approve": (pb.DECISION_APPROVE, "approved", N_("The request was submitted. Its result appears in the list.")),
        "cancel": (pb.DECISION_CANCEL, "cancelled", N_("The request was cancelled.")),
    }.get(ctx.text("decision"), (pb.DECISION_REJECT, "refused", N_("The request was rejected.")))
    if decision == pb.DECISION_REJECT:
        ctx.require_reason()
    request = pb.DecideOperationRequest(credential=credential_of(ctx), operation_id=ctx.id_in_path(), decision=decision)
    operation = accepted(ctx.ask(request).answer).operation
    detail = f"{_described(operation)} {ctx.reason}".strip()
    ctx.record(action, f"/accounts/{operation.account_number}", detail, about=_payee_of(operation))
    if operation.batch.rows:
        return ctx.done(f"/business/pay/batches/{operation.operation_id.hex()}", message)
    return ctx.done("/business/pay", message)
