"""This module implements collecting a voucher into the account of the number that it was sent to."""

from __future__ import annotations

from ussd_edge.menu.answers import Answer
from ussd_edge.menu.asks import Asking, AskPay
from ussd_edge.menu.marks import InputResult, Mark
from ussd_edge.menu.orders import Kind, Order
from ussd_edge.menu.refusals import REFUSED
from ussd_edge.menu.state import MenuState
from ussd_edge.menu.texts import N_

_COLLECTED = N_("The voucher of {amount} is now in your account. {receipt}")
# the ledger treated it as a cash pay-out
_FOR_ANOTHER_NUMBER = ("payer_is_no_agent", "payee_not_found", "pin_malformed")
_WRONG_CODE = N_("Wrong withdrawal code. Ask the sender for it.")
_OVER_LIMIT = N_("This would exceed your balance limit. Collect it in cash from an agent.")
_OF_OWN_ACCOUNT = {"payee_frozen": "payer_frozen", "payer_frozen": "voucher_cannot_be_paid_out"}


def collect(at: MenuState, secret: str) -> Asking[Mark]:
    """Redeem the voucher. No PIN is needed, because the money can only go to this phone's own account."""
    order = Order(Kind.REDEEM_VOUCHER, "", 0, original=at.place.given[0].upper(), secret=secret)
    answer = yield AskPay(order, "", at.step, at.screen, None)
    if answer.status == "ok":
        return at.done(_COLLECTED, amount=at.words.currency.text(answer.amount_minor), receipt=answer.receipt)
    if answer.status == "voucher_secret_wrong":
        return InputResult(at.words(_WRONG_CODE), at.accepted)
    if answer.status in ("voucher_not_found", *_FOR_ANOTHER_NUMBER):
        return InputResult(at.words(REFUSED["voucher_not_found"]), at.accepted[:-1])
    if answer.status == "payee_balance_limit_exceeded":
        return at.end(_OVER_LIMIT, answer.status)
    return at.failed(Answer(_OF_OWN_ACCOUNT.get(answer.status, answer.status)))
