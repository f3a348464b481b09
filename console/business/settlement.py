"""This module serves the settlement of a business's balance to its registered bank account.

Only the operator's staff can register that account, with a second approver, so a stolen login cannot redirect money.
"""

from __future__ import annotations

from kibubu.business.v1 import keys_pb2
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import Party
from kibubu.rails.v1 import rails_pb2
from starlette.responses import Response

from console.business import payouts
from console.business.accounts import account_in_form, balance_of, credential_of, own_key, party_of
from console.errors import RefusedError
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import currency_of
from kibubu_shared.admin.access.console_users import BUSINESS
from kibubu_shared.admin.money import money, plain

pages = Pages()
_ROLES = (BUSINESS,)
_QUOTES_MAX = 8  # Each quote is logged.


def _bank_account(ctx: RequestContext, account: keys_pb2.KeyAccount) -> rails_pb2.BankAccount:
    request = rails_pb2.GetBankAccountRequest(account_number=account.account_number, credential=credential_of(ctx))
    found: rails_pb2.BankAccount = ctx.ask(request).bank_account
    return found


@pages.get("/business/settle", _ROLES)
def _settlement(ctx: RequestContext) -> Response:
    key = own_key(ctx)
    account = account_in_form(ctx, key)
    return ctx.page(
        "business/settle.html", key=key, account=account, bank=_bank_account(ctx, account),
        found=balance_of(ctx, account), may_pay=keys_pb2.RIGHT_PAY_OUT in key.rights,
    )  # fmt: skip


@pages.post("/business/settle", _ROLES, back=_settlement)
def _settle(ctx: RequestContext) -> Response:
    account = account_in_form(ctx, own_key(ctx))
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
    operation = payouts.submit(ctx, pb.Order(pay=pay))
    return payouts.submitted(ctx, operation, f"/business/pay?account={account.account_number}")


def _most_minor(ctx: RequestContext, pay: pb.Pay, available_minor: int) -> int:
    """Return the balance less the fee, or 0. The fee depends on that amount, so each quote corrects the last."""
    fees_minor: dict[int, int] = {}
    pay.amount_minor = available_minor
    while pay.amount_minor > 0 and pay.amount_minor not in fees_minor and len(fees_minor) < _QUOTES_MAX:
        fees_minor[pay.amount_minor] = _quote(ctx, pay).fee_minor
        pay.amount_minor = available_minor - fees_minor[pay.amount_minor]
    return max((minor for minor, fee_minor in fees_minor.items() if minor + fee_minor <= available_minor), default=0)


def _quote(ctx: RequestContext, pay: pb.Pay) -> pb.Transaction:
    quotation = payouts.operation_of(ctx, pb.Order(quotation=pay), f"{ctx.request_id.hex()}-quote-{pay.amount_minor}")
    return quotation.transaction
