"""This module serves a business's refunds and pay-outs, and their approval. They are submitted as API operations."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2, keys_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from starlette.responses import Response

from console.business.accounts import accepted, account_in_form, credential_of, own_key, rule_of, shortened
from console.business.today import balance_of
from console.errors import RefusedError
from console.languages import N_
from console.limits import ROWS_SHOWN_MAX
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_admin.access.console_users import BUSINESS
from kibubu_admin.money import money
from kibubu_client.currencies import currency_of

pages = Pages()
_ROLES, _DIALECT, _REFERENCE_BYTES_MAX = (BUSINESS,), "console", 140
STATES = {
    pb.STATE_PENDING: (N_("Pending"), "wait"),
    pb.STATE_COMPLETED: (N_("Paid"), "good"),
    pb.STATE_FAILED: (N_("Failed"), "bad"),
}


@pages.get("/business/pay", _ROLES)
def _payouts(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account, credential = account_in_form(ctx, key), credential_of(ctx)
    requests = (
        pb.ListOperationsRequest(credential=credential, only_awaiting_approval=True),
        pb.ListOperationsRequest(
            credential=credential,
            account=Party(kind=account.kind, number=account.number),
            currency=account.currency,
            count=ROWS_SHOWN_MAX,
        ),
    )
    waiting, lately = (accepted(ctx.ask(one)).operations for one in requests)
    return ctx.page(
        "business/pay.html",
        key=key,
        account=account,
        found=balance_of(ctx, account),
        waiting=waiting,
        STATES=STATES,
        lately=[
            one
            for one in lately
            if one.spending.amount_minor or one.order.HasField("reverse") or one.order.pay.purpose == pb.PURPOSE_PAY_OUT
        ],
        may_pay=keys_pb2.RIGHT_PAY_OUT in key.rights,
        may_approve=keys_pb2.RIGHT_APPROVE in key.rights,
        rule_of=rule_of,
        shortened=shortened,
    )


@pages.post("/business/pay", _ROLES, back=_payouts)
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
        purpose=pb.PURPOSE_PAY_OUT, payer=Party(kind=account.kind, number=account.number), payee=payee,
        amount_minor=amount_minor, currency=letters, reference=reference,
    )  # fmt: skip
    return _submit(ctx, pb.Order(pay=pay), here)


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


@pages.get("/business/refund", _ROLES, back=_payouts)
def _refund_form(ctx: RequestContext) -> Response:
    return ctx.page("business/refund.html", original=_original(ctx), shortened=shortened)


@pages.post("/business/refund", _ROLES, back=_refund_form)
def _refund(ctx: RequestContext) -> Response:
    original = _original(ctx)
    amount_minor = ctx.amount_minor("amount", currency_of(original.currency))
    reverse = pb.Reverse(
        receipt=original.receipt, amount_minor=amount_minor, currency=original.currency, is_refund=True
    )
    return _submit(ctx, pb.Order(reverse=reverse), "/business/pay")


def _submit(ctx: RequestContext, order: pb.Order, here: str) -> Response:
    submission = pb.Submission(
        credential=credential_of(ctx), dialect=_DIALECT, idempotency_key=ctx.request_id.hex(), order=order
    )
    (answer,) = ctx.ask(pb.SubmitOperationsRequest(submissions=[submission])).answers
    operation = accepted(accepted(answer).operation)
    ctx.record(
        "paid",
        f"/accounts/{operation.account_number}",
        money(operation.transaction.currency, operation.transaction.amount_minor),
    )
    waits = operation.wait == pb.WAIT_APPROVAL
    return ctx.done(
        here,
        N_("The request is pending approval.")
        if waits
        else N_("The request was submitted. Its result appears in the list."),
    )


@pages.post("/business/pay/{id}", _ROLES, back=_payouts)
def _decide(ctx: RequestContext) -> Response:
    decisions = {"approve": pb.DECISION_APPROVE, "cancel": pb.DECISION_CANCEL}
    decision = decisions.get(ctx.text("decision"), pb.DECISION_REJECT)
    request = pb.DecideOperationRequest(credential=credential_of(ctx), operation_id=ctx.id_in_path(), decision=decision)
    operation = accepted(ctx.ask(request).answer).operation
    is_approved = decision == pb.DECISION_APPROVE
    ctx.record(
        "approved" if is_approved else "refused", f"/accounts/{operation.account_number}", operation.operation_id.hex()
    )
    return ctx.done(
        "/business/pay",
        N_("The request was submitted. Its result appears in the list.")
        if is_approved
        else N_("The request was rejected."),
    )
