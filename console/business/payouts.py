"""This module serves a business's refunds, pay-outs, bulk payments and settlements to its bank, and their approval.

They are submitted as API operations.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from kibubu.business.v1 import accounts_pb2, keys_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from kibubu.rails.v1 import rails_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.business.accounts import (
    accepted,
    ask_with_key,
    balance_of,
    own_account,
    own_key,
    party_of,
    rule_of,
    shortened,
)
from console.errors import RefusedError, not_found
from console.languages import N_
from console.limits import PAGE_ROWS
from console.web import paging
from console.web.context import RequestContext, saved_as, upload_as_file
from console.web.downloads import Amount, Cell
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.admin.money import money, plain
from kibubu_shared.admin.tables.salaries import CORRECTS, read_salaries

pages = Pages()
_ROLES, _DIALECT, _REFERENCE_BYTES_MAX = (BUSINESS,), "console", 140
STATES = {
    pb.STATE_PENDING: (N_("Pending"), "wait"),
    pb.STATE_COMPLETED: (N_("Paid"), "good"),
    pb.STATE_FAILED: (N_("Failed"), "bad"),
}
BATCH_ROWS_MAX = 10_000  # the leader's limit for one order
_READ_ROWS = 1_000
_BATCH_TITLES = (N_("Row"), N_("Phone"), N_("Name"), N_("Reference"), N_("Amount"), N_("Status"), N_("Receipt"))
_QUOTES_MAX = 8  # Each quote is logged.


def state_of(operation: pb.Operation) -> tuple[str, str]:
    if operation.wait == pb.WAIT_APPROVAL:
        return N_("Pending approval"), "wait"
    if operation.state == pb.STATE_COMPLETED and operation.batch.rejected_rows:
        return (N_("Partly paid"), "wait") if operation.batch.paid_rows else STATES[pb.STATE_FAILED]
    return STATES[operation.state]


def _operations(ctx: RequestContext, request: pb.ListOperationsRequest, name: str) -> paging.Paged[pb.Operation]:
    request.offset, request.count = paging.position(ctx, name), PAGE_ROWS
    found, end = accepted(ask_with_key(ctx, request)), request.offset + PAGE_ROWS
    return paging.Paged(found.operations, str(end) if found.total > end else "", name)


def _is_outgoing(operation: pb.Operation) -> bool:
    order = operation.order
    is_payout = order.pay.purpose in (pb.PURPOSE_PAY_OUT, pb.PURPOSE_SETTLEMENT) or order.HasField("submit_batch")
    return bool(operation.spending.amount_minor) or order.HasField("reverse") or is_payout


@pages.get("/business/pay", _ROLES)
def payouts_page(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    waiting = _operations(ctx, pb.ListOperationsRequest(only_awaiting_approval=True), "pending_after")
    lately = _operations(ctx, pb.ListOperationsRequest(account=party_of(account), currency=account.currency), "after")
    return ctx.page(
        "business/pay.html", key=key, account=account, found=balance_of(ctx, account), waiting=waiting,
        lately=replace(lately, rows=[*filter(_is_outgoing, lately.rows)]), state_of=state_of,
        may_pay=keys_pb2.RIGHT_PAY_OUT in key.rights, may_approve=keys_pb2.RIGHT_APPROVE in key.rights,
        rule_of=rule_of, shortened=shortened,
    )  # fmt: skip


@pages.post("/business/pay", _ROLES, back=payouts_page)
def _pay_out(ctx: RequestContext) -> Response:
    _, account = own_account(ctx)
    letters, here = account.currency, f"/business/pay?account={account.account_number}"
    payee = Party(kind="msisdn", number=ctx.phone(letters))
    amount_minor = ctx.amount_minor("amount", currency_of(letters))
    reference = ctx.short("reference", _REFERENCE_BYTES_MAX)
    if not (name := ask_with_key(ctx, accounts_pb2.GetAccountRequest(account=payee, currency=letters)).account.name):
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
    return _submit_and_redirect(ctx, pb.Order(pay=pay), here)


def _original(ctx: RequestContext) -> pb.Transaction:
    """Return the payment to refund. The leader returns only the key's own payments."""
    lookup = pb.Lookup(credential=ctx.credential, receipt=ctx.needed("receipt", 20).upper())
    (answer,) = ctx.ask(pb.GetOperationsRequest(lookups=[lookup])).answers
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
    return _submit_and_redirect(ctx, pb.Order(reverse=reverse), "/business/pay")


def _operation_of(ctx: RequestContext, order: pb.Order, idempotency_key: str) -> pb.Operation:
    """Submit an order and return its operation. Raises RefusedError."""
    submission = pb.Submission(
        credential=ctx.credential, dialect=_DIALECT, idempotency_key=idempotency_key, order=order
    )
    (answer,) = ctx.ask(pb.SubmitOperationsRequest(submissions=[submission])).answers
    operation: pb.Operation = accepted(accepted(answer).operation)
    return operation


def _submit(ctx: RequestContext, order: pb.Order) -> pb.Operation:
    """Submit the form's order, and record how far it has come. Raises RefusedError."""
    operation = _operation_of(ctx, order, ctx.request_id.hex())
    is_paid = operation.state == pb.STATE_COMPLETED and not operation.batch.rows
    action = "proposed" if operation.wait == pb.WAIT_APPROVAL else "paid" if is_paid else "ordered"
    outcome = Outcome.PENDING if operation.state == pb.STATE_PENDING else Outcome.DONE
    _record(ctx, action, operation, outcome=outcome)
    return operation


def _submit_and_redirect(ctx: RequestContext, order: pb.Order, url: str) -> Response:
    if _submit(ctx, order).wait == pb.WAIT_APPROVAL:
        return ctx.done(url, N_("The request is pending approval."))
    return ctx.done(url, N_("The request was submitted. Its result appears in the list."))


def _record(
    ctx: RequestContext, action: str, operation: pb.Operation, *, reason: str = "", outcome: Outcome | None = None
) -> None:
    """Describe an operation in the audit log."""
    batch, transaction, payee = operation.batch, operation.transaction, operation.transaction.payee
    if batch.rows:
        total = f"{money(batch.currency, batch.total_minor)} in " if batch.currency else ""
        what = f"{total}a batch of {batch.accepted_rows} rows"
    else:
        amount = money(transaction.currency, transaction.amount_minor) if transaction.currency else ""
        what = " ".join(filter(None, (amount, "to", payee.name, payee.institution_name, payee.number)))
    detail = f"{what} (operation {operation.operation_id.hex()}) {reason}".strip()
    about = [payee.account_number] if payee.account_number else []
    ctx.record(action, f"/accounts/{operation.account_number}", detail, outcome, about=about)


@pages.post("/business/pay/{id}", _ROLES, back=payouts_page)
def _decide(ctx: RequestContext) -> Response:
    decision, action, message = {
        "approve": (pb.DECISION_APPROVE, "approved", N_("The request was submitted. Its result appears in the list.")),
        "cancel": (pb.DECISION_CANCEL, "cancelled", N_("The request was cancelled.")),
    }.get(ctx.text("decision"), (pb.DECISION_REJECT, "refused", N_("The request was rejected.")))
    if decision == pb.DECISION_REJECT:
        ctx.require_reason()
    request = pb.DecideOperationRequest(operation_id=ctx.id_in_path(), decision=decision)
    operation = accepted(ask_with_key(ctx, request).answer).operation
    _record(ctx, action, operation, reason=ctx.reason)
    if operation.batch.rows:
        return ctx.done(f"/business/pay/batches/{operation.operation_id.hex()}", message)
    return ctx.done("/business/pay", message)


@pages.post("/business/pay/batches/new", _ROLES, back=payouts_page, takes_file=True)
def _upload_batch(ctx: RequestContext) -> Response:
    """Submit a file of bulk payments, such as salaries, as the same operation as a batch of the API.

    It is stored in the ledger, and pays nothing until a second user of the business has approved it, so its page is
    also its preview.
    """
    _, account = own_account(ctx)
    with upload_as_file(ctx.file()) as path:
        salaries = read_salaries(path, account.currency, saved_as(ctx), allow_duplicates=bool(ctx.text("doubles")))
    for line, row in salaries.read:
        if row.corrects:  # Ignoring the column would lose the guarantee that only one of the two rows is paid.
            salaries.table.refuse(line, CORRECTS, "only the operator's staff can correct a row of their batch")
    salaries.table.check()
    if not 0 < len(salaries.read) <= BATCH_ROWS_MAX:
        raise RefusedError(N_("A batch must have 1 to {count} rows."), field="file", count=f"{BATCH_ROWS_MAX:,}")
    rows = (
        accounts_pb2.BatchRow(
            payer=party_of(account), payee=Party(kind="msisdn", number=row.payee), amount_minor=row.amount_minor,
            currency=account.currency, reference=row.reference,
        )
        for _, row in salaries.read
    )  # fmt: skip
    operation = _submit(ctx, pb.Order(submit_batch=accounts_pb2.SubmitBatch(rows=rows)))
    message = N_("The request is pending approval.")
    if not operation.batch.accepted_rows:
        message = N_("There is nothing to pay in this file.")
    return ctx.done(f"/business/pay/batches/{operation.operation_id.hex()}", message)


def _read_batch(
    ctx: RequestContext, offset: int, limit: int, *, only_rejected: bool
) -> accounts_pb2.GetPayoutBatchResponse:
    request = accounts_pb2.GetPayoutBatchRequest(
        batch_id=ctx.id_in_path().hex(), with_rejected=True, with_paid=not only_rejected,
        with_waiting=not only_rejected, with_repeats=limit == PAGE_ROWS,
        window=accounts_pb2.Window(offset=offset, limit=limit),
    )  # fmt: skip
    found: accounts_pb2.GetPayoutBatchResponse = accepted(ask_with_key(ctx, request))
    return found


def _row_state(row: accounts_pb2.BatchRow) -> tuple[str, str]:
    state = pb.STATE_FAILED if row.HasField("refusal") else pb.STATE_COMPLETED if row.end_time_ns else pb.STATE_PENDING
    return STATES[state]


@pages.get("/business/pay/batches/{id}", _ROLES)
def _batch(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    lookup = pb.Lookup(credential=ctx.credential, operation_id=ctx.id_in_path())
    operation = ctx.ask(pb.GetOperationsRequest(lookups=[lookup])).answers[0].operation
    if not operation.order.HasField("submit_batch"):
        raise not_found()
    account = next((one for one in key.accounts if one.account_number == operation.account_number), key.accounts[0])
    subject, batch_id = f"/accounts/{account.account_number}", operation.batch.batch_id
    if ctx.text("as"):
        return ctx.export(f"batch-{batch_id}", batch_id, _BATCH_TITLES, _all_rows(ctx), subject, f"Batch {batch_id}")
    offset, only_rejected = min(paging.position(ctx), BATCH_ROWS_MAX), ctx.text("show") == "failed"
    found = _read_batch(ctx, offset, PAGE_ROWS, only_rejected=only_rejected)
    return ctx.page(
        "business/batch.html", key=key, account=account, operation=operation, batch=found.batch, repeats=found.repeats,
        page=paging.Paged(found.rows, str(offset + PAGE_ROWS) if found.available > offset + PAGE_ROWS else ""),
        only_rejected=only_rejected, balance=balance_of(ctx, account).balance, state_of=_row_state, rule_of=rule_of,
        state=state_of(operation), is_pending=operation.wait == pb.WAIT_APPROVAL,
        may_approve=keys_pb2.RIGHT_APPROVE in key.rights,
    )  # fmt: skip


def _all_rows(ctx: RequestContext) -> Iterator[list[Cell]]:
    for offset in range(0, BATCH_ROWS_MAX, _READ_ROWS):
        found = _read_batch(ctx, offset, _READ_ROWS, only_rejected=False)
        for number, row in enumerate(found.rows, offset + 1):
            state = f"{ctx.say(_row_state(row)[0])} {rule_of(row.refusal)}".strip()
            amount = Amount(row.amount_minor, currency_of(found.batch.currency or ctx.currency.letters))
            yield [number, row.payee.number, row.payee.name, row.reference, amount, state, row.receipt]
        if found.available <= offset + _READ_ROWS:
            return


def _bank_account(ctx: RequestContext, account: keys_pb2.KeyAccount) -> rails_pb2.BankAccount:
    request = rails_pb2.GetBankAccountRequest(account_number=account.account_number)
    found: rails_pb2.BankAccount = ask_with_key(ctx, request).bank_account
    return found


@pages.get("/business/settle", _ROLES)
def _settlement(ctx: RequestContext) -> Response:
    key, account = own_account(ctx)
    return ctx.page(
        "business/settle.html", key=key, account=account, bank=_bank_account(ctx, account),
        found=balance_of(ctx, account), may_pay=keys_pb2.RIGHT_PAY_OUT in key.rights,
    )  # fmt: skip


@pages.post("/business/settle", _ROLES, back=_settlement)
def _settle(ctx: RequestContext) -> Response:
    """Settle the business's balance to its registered bank account.

    Only the operator's staff can register that account, with a second approver, so a stolen login cannot redirect
    money.
    """
    _, account = own_account(ctx)
    bank, letters = _bank_account(ctx, account), account.currency
    if not bank.institution_name:
        raise RefusedError(N_("No bank account is registered for settlement. Contact the operator."))
    # The order names the account that the user confirms, so the leader refuses it if the registration changes.
    pay = pb.Pay(
        purpose=pb.PURPOSE_SETTLEMENT, payer=party_of(account), currency=letters,
        payee=Party(kind="bank_account", number=bank.account, institution=bank.institution),
    )  # fmt: skip
    if ctx.text("amount"):
        pay.amount_minor = ctx.amount_minor("amount", currency_of(letters))
    else:
        pay.amount_minor = _most_minor(ctx, pay, balance_of(ctx, account).balance.available_minor)
        if pay.amount_minor <= 0:
            raise RefusedError(N_("There is nothing to settle."))
        ctx.form["amount"] = plain(pay.amount_minor, currency_of(letters))  # the confirmed amount stays fixed
    quote = _quote(ctx, pay)
    facts = [
        (N_("Amount"), money(letters, pay.amount_minor)),
        (N_("Fee"), money(letters, quote.fee_minor)),
        *((N_("Tax in the fee"), f"{tax.name} {money(letters, tax.amount_minor)}") for tax in quote.taxes),
        (N_("Pay to"), f"{bank.name}, {bank.institution_name} {bank.account}"),
    ]
    ctx.confirm(N_("Confirm this settlement?"), facts, f"/business/settle?account={account.account_number}")
    return _submit_and_redirect(ctx, pb.Order(pay=pay), f"/business/pay?account={account.account_number}")


def _most_minor(ctx: RequestContext, pay: pb.Pay, available_minor: int) -> int:
    """Return the balance less the fee, or 0. The fee depends on that amount, so each quote corrects the last."""
    fees_minor: dict[int, int] = {}
    pay.amount_minor = available_minor
    while pay.amount_minor > 0 and pay.amount_minor not in fees_minor and len(fees_minor) < _QUOTES_MAX:
        fees_minor[pay.amount_minor] = _quote(ctx, pay).fee_minor
        pay.amount_minor = available_minor - fees_minor[pay.amount_minor]
    return max((minor for minor, fee_minor in fees_minor.items() if minor + fee_minor <= available_minor), default=0)


def _quote(ctx: RequestContext, pay: pb.Pay) -> pb.Transaction:
    quotation = _operation_of(ctx, pb.Order(quotation=pay), f"{ctx.request_id.hex()}-quote-{pay.amount_minor}")
    return quotation.transaction
