"""Builds the orders that reverse a payment in whole or in part, but never by more than its amount.

There are three ways to reverse a payment:
- A payer who paid a wrong number asks within a day. As much of the payment as the receiver still has is reserved. It is
  returned if the receiver agrees with their PIN or an operator approves, and is otherwise released after three days.
- The payee returns the money at once.
- An operator proposes the reversal, which reserves the money, and another operator decides. It takes what the wallet
  lacks from the receiver's savings and locks, directly, so that no overdraft repayment can come between.

A setting determines whether the payer's fee is returned (`reversal_fees`). The payee's share of a fee is never
returned. An agent's commission is always taken back, because repeated deposits and reversals would otherwise earn
unlimited commission.

The payer cannot ask again after an operator has refused, nor for money that the receiver has sent back (records.py).
Only the payee or two operators can reverse a withdrawal or a remittance. A remittance is reversed at its original rate,
and the amounts of its reversals are in the receiver's currency.
"""

from __future__ import annotations

from typing import NamedTuple

from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import Records, TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments.fee_policies import REVERSAL_FEES_KIND, FeeReturn, parse_reversal_fees
from node.payments.kinds import MERCHANT_KEYS, Agent, KindTerms, terms_of
from node.payments.plan import Leg, content_hash, derived_id
from node.products.reversals.records import sent_back
from node.products.reversals.terms import REVERSAL_BY_OPERATOR, REVERSAL_BY_PAYER
from node.service.payments import waits
from node.service.payments.history import REVERSALS_OF_A_PAYMENT_MAX, id_as_reference, id_of, reference_text
from node.service.payments.holdings import recovery_of
from node.service.payments.named_taxes import tax_name
from node.service.payments.order import OK, Freed, Order, Posting, Request
from node.service.payments.view import LedgerView
from node.service.rpc.errors import InvalidRequestError
from node.storage.books.ledger_store import StoredPayment

_REFUNDS = (
    (TransferCode.FEE, TransferCode.FEE_RETURNED, "fee", "fee_minor"),
    (TransferCode.EXCISE_DUTY, TransferCode.EXCISE_RETURNED, "excise", "excise_minor"),
)


def _fee_setting(view: LedgerView, original: StoredPayment) -> FeeReturn:
    record = view.history.paid_by(original).record
    document = view.store.document(REVERSAL_FEES_KIND, view.tariffs.currency_of(int(record["ledger"])))
    settings = parse_reversal_fees(document.body, is_stored=True) if document is not None else {}
    return settings.get(int(record["kind"]), FeeReturn.ON_REQUEST)


def _returned_fee_legs(
    view: LedgerView, order: Order, original: StoredPayment, number: int, reserved_s: int
) -> list[Leg]:
    """Return the legs that refund the payer's fee and taxes from where they went. `number` is the reversal's number."""
    paid = view.history.paid_by(original)
    # The record caps each refund, because release 0.1.0 put the payee's duty into the payer's excise leg.
    return [
        Leg(int(leg["credit_account"]), order.payee_account, minor, returned_as, int(leg["ledger"]),
            reserved_s, transfer_id=derived_id(id_of(original), f"{purpose}-returned{at or ''}", number),
            narrative=tax_name(leg).encode(), reference=int(leg["reference"]))
        for code, returned_as, purpose, total in _REFUNDS
        for at, leg in enumerate(paid.transfers[paid.transfers["code"] == code])
        if (minor := min(int(leg["amount_minor"]), int(paid.record[total])))
    ]  # fmt: skip


def _returned_fee_legs_unasked(
    view: LedgerView, order: Order, original: StoredPayment, number: int, reserved_s: int
) -> list[Leg]:
    """Return the fee refund legs that apply automatically, if the setting is `always`.

    Only the reversal that completes the whole amount refunds the fee, or returning one cent would make any payment
    free. The refund is skipped if the operator's accounts cannot cover it, so that it never blocks the reversal itself.
    """
    if (
        order.refusal
        or order.terms.kind is not PaymentKind.REVERSAL
        or _fee_setting(view, original) is not FeeReturn.ALWAYS
    ):
        return []
    whole_minor = view.history.received(original).amount_minor
    is_whole = view.history.returned_minor(id_of(original)) + order.amount_minor == whole_minor
    if not is_whole or view.history.was_fee_returned(id_of(original), number):
        return []
    due = _returned_fee_legs(view, order, original, number, reserved_s)
    needed = {leg.debit: sum(one.amount_minor for one in due if one.debit == leg.debit) for leg in due}
    return due if all(view.history.available_minor(account) >= minor for account, minor in needed.items()) else []


WINDOW_S = 24 * 3_600  # the time in which the payer may request a reversal without an operator
RESERVED_S = 72 * 3_600  # how long the money stays reserved while awaiting a decision
# How many of a payment's limited reversals the payee and the payer may use. The rest are kept for operators, so that
# nobody can exhaust them by returning or requesting one cent at a time.
BY_PAYEE_MAX, BY_PAYER_MAX = REVERSALS_OF_A_PAYMENT_MAX // 2, REVERSALS_OF_A_PAYMENT_MAX * 3 // 4


class EarlierReversals(NamedTuple):
    """The number of a payment's earlier reversals, and the total amount that they have taken."""

    number: int  # also the number of the next reversal
    sum_minor: int


def _of_original(original: StoredPayment) -> KindTerms:
    return terms_of(int(original.record["kind"]), int(original.record["signer"]))


def payer_may_ask(original: StoredPayment) -> bool:
    """Return whether the payer may request a reversal. A merchant's customer must ask the merchant or an operator."""
    terms = _of_original(original)
    return terms.stays_as_money and terms.payee_key not in MERCHANT_KEYS


def payee_may_be_offered(original: StoredPayment) -> bool:
    """Return whether the payee's phone lists this payment as returnable. A merchant's sales have a refund menu."""
    terms = _of_original(original)
    return terms.is_reversible and terms.payee_key not in MERCHANT_KEYS


def decide_by_ns(stored: StoredPayment) -> int:
    """Return the deadline for deciding a reversal, or 0 if the payment is not a reversal that reserves money."""
    is_reserved = int(stored.record["status"]) == PaymentStatus.REVERSAL_IS_RESERVED
    return stored.timestamp_ns + RESERVED_S * 1_000_000_000 if is_reserved else 0


def reverse(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Build the order for a reversal or refund that the original's payer or payee requests with a PIN."""
    payment_id, terms, payment = request.payment_id, request.terms, request.payment
    original = view.history.named(payment.original_payment_id)
    if original is None:
        return PaymentStatus.ORIGINAL_NOT_FOUND
    original = view.history.paid_out(original)
    ledger, received = view.tariffs.ledger_of(payment.currency), view.history.received(original)
    if ledger not in (int(original.record["ledger"]), received.ledger):
        return PaymentStatus.CURRENCY_DIFFERS
    who, account = view.parties.caller(ledger, terms.payer_keys, payment, request.first_caller)
    if not account:
        return PaymentStatus.PAYER_NOT_FOUND
    original_id = f"{id_of(original):032x}"
    content = content_hash(terms.kind, who, original_id, payment.amount_minor, payment.currency, "")
    payer, payee = _payer_of(view, original), received.account
    is_reversal = int(original.record["kind"]) == PaymentKind.REVERSAL
    if is_reversal and account == payer:
        return _consent(view, payment_id, terms, original, payment.amount_minor, content)
    if account == payee:
        return _back(view, payment_id, terms, original, payment.amount_minor, content)
    if account == payer and terms.kind is PaymentKind.REVERSAL:
        if int(original.record["status"]) == PaymentStatus.VOUCHER_WAITS:
            return _cancel(view, payment_id, terms, original, payment.amount_minor, content)
        return _ask(view, payment_id, original, payment.amount_minor, content)
    return PaymentStatus.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL


def _payer_of(view: LedgerView, original: StoredPayment) -> int:
    return int(view.history.paid_by(original).record["payer_account"])


def _ask(view: LedgerView, payment_id: int, original: StoredPayment, amount_minor: int, content: int) -> Order:
    order, taken = _order(view, payment_id, REVERSAL_BY_PAYER, original, amount_minor, content, BY_PAYER_MAX)
    if _is_over(view, original):
        order = order.refused(PaymentStatus.REVERSAL_WINDOW_IS_OVER)
    elif view.history.was_left_with_receiver(original):
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    if not payer_may_ask(original):
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    if order.refusal in (OK, PaymentStatus.REVERSALS_EXCEED_ORIGINAL):
        order = _without_sent_back(view, order, original, taken, is_open=not amount_minor)
    legs = _legs(view, order, original, taken, b"payer", RESERVED_S)
    legs += _returned_fee_legs_unasked(view, order, original, taken.number, RESERVED_S)
    return _from_own_wait(view, _reserved(view, order, legs), original)


def _from_own_wait(view: LedgerView, order: Order, original: StoredPayment) -> Order:
    """Let a reversal take the original's waiting money.

    It gets no other payment's, or a recipient could pass that on by returning an old payment to an accomplice.
    """
    if order.refusal or not waits.wait_s_of(original.transfers):
        return order
    minor = order.amount_minor
    freed = waits.freeing(view, order.payment_id, order.payer_account, minor, id_of(original), only_own=True)
    return replace(order, posting=replace(order.posting, freed=freed, is_covered=freed.amount_minor == minor))


def _without_sent_back(
    view: LedgerView, order: Order, original: StoredPayment, taken: EarlierReversals, *, is_open: bool
) -> Order:
    """Limit a payer's request to what has not been sent back. `is_open` means that the payer named no amount."""
    found = sent_back(view.history, original)
    if found is None:
        return order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    left_minor = view.history.received(original).amount_minor - taken.sum_minor - found.amount_minor
    if order.amount_minor <= left_minor:
        return order
    if is_open and left_minor > 0:
        return replace(order, amount_minor=left_minor)
    return order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)


def _is_soon_final(original: StoredPayment) -> bool:
    """Return whether the payee can return the payment only within `WINDOW_S`.

    A later return would not correct a mistake. It would be a withdrawal without a fee, or an exchange at an old rate.
    """
    terms = _of_original(original)
    return terms.agent is not Agent.NEITHER or terms.ends_abroad


def _is_over(view: LedgerView, original: StoredPayment) -> bool:
    return view.time_ns() > original.timestamp_ns + WINDOW_S * 1_000_000_000


def _back(
    view: LedgerView, payment_id: int, terms: KindTerms, original: StoredPayment, amount_minor: int, content: int
) -> Order:
    order, taken = _order(view, payment_id, terms, original, amount_minor, content, BY_PAYEE_MAX)
    if _is_soon_final(original) and _is_over(view, original):
        order = order.refused(PaymentStatus.REVERSAL_WINDOW_IS_OVER)
    legs = _legs(view, order, original, taken, b"payee", 0)
    legs += _returned_fee_legs_unasked(view, order, original, taken.number, 0)
    return _from_own_wait(view, replace(order, posting=Posting(legs)), original)


def propose_reversal(
    view: LedgerView, payment_id: int, original_id: int, amount_minor: int, maker: bytes, *, return_fee: bool
) -> Order | PaymentStatus:
    """Build the order for a reversal that an operator proposes. `maker` is the operator's name, of at most 20 bytes.

    Raises InvalidRequestError if `return_fee` is set but the settings forbid returning the fee.
    """
    original = view.history.payment(original_id)
    if original is None:
        return PaymentStatus.ORIGINAL_NOT_FOUND
    original = view.history.paid_out(original)
    who = f"{maker.hex()}{'+fee' if return_fee else ''}"
    content = content_hash(PaymentKind.REVERSAL, who, f"{original_id:032x}", amount_minor, "", "operator")
    order, taken = _order(
        view, payment_id, REVERSAL_BY_OPERATOR, original, amount_minor, content, REVERSALS_OF_A_PAYMENT_MAX
    )
    legs = _legs(view, order, original, taken, b"maker:" + maker, RESERVED_S)
    if return_fee:
        if _fee_setting(view, original) is FeeReturn.NEVER and view.history.payment(payment_id) is None:
            raise InvalidRequestError(
                "return_fee: the reversal_fees setting does not allow returning the fee for this kind of payment"
            )
        if taken.sum_minor or amount_minor not in (0, view.history.received(original).amount_minor):
            order = order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)
        legs += _returned_fee_legs(view, order, original, taken.number, RESERVED_S)
    else:
        legs += _returned_fee_legs_unasked(view, order, original, taken.number, RESERVED_S)
    parts, freeing = _beyond_available(view, payment_id, original, order.amount_minor)
    if order.refusal or not parts:
        return _from_own_wait(view, _reserved(view, order, legs), original)
    if sum(parts.values()) < order.amount_minor:
        order = order.refused(PaymentStatus.RECEIVER_HAS_NOT_THE_MONEY)
    first, *others = (replace(legs[0], debit=account, amount_minor=minor) for account, minor in parts.items())
    order = _reserved(view, order, [first, *(replace(one, transfer_id=0) for one in others), *legs[1:]])
    return replace(order, posting=replace(order.posting, is_covered=True, freed=Freed(freeing)))


def _beyond_available(
    view: LedgerView, payment_id: int, original: StoredPayment, amount_minor: int
) -> tuple[dict[int, int], bytes]:
    """Return the `recovery_of` a staff reversal, or nothing if it needs neither savings nor waiting money."""
    wallet = view.history.received(original).account
    if view.store.rules < ATOMIC_GROUPS or view.history.available_minor(wallet) >= amount_minor:
        return {}, b""  # An older node would count only the first part.
    parts, freeing = recovery_of(view, payment_id, wallet, amount_minor, id_of(original))
    return parts if freeing or parts.keys() - {wallet} else {}, freeing


def _legs(
    view: LedgerView, order: Order, original: StoredPayment, taken: EarlierReversals, narrative: bytes, reserved_s: int
) -> list[Leg]:
    """Return a reversal's legs: the principal, and any commission to take back from the agent's float."""
    principal = Leg(
        order.payer_account, order.payee_account, order.amount_minor, TransferCode.REVERSAL, order.ledger,
        reserved_s, transfer_id=derived_id(id_of(original), "reversal", taken.number), narrative=narrative,
        reference=view.history.counted_day(view.history.paid_by(original)),
    )  # fmt: skip
    if _of_original(original).ends_abroad and not order.refusal:
        return _through_liquidity(view, principal, original, taken)
    commissions = _commissions(original)
    if order.refusal or not len(commissions):
        return [principal]
    # The commission is proportional to the total reversed so far and is rounded up, so that many small reversals return
    # no less than one full reversal.
    (paid,) = commissions
    taken_minor, whole_minor = taken.sum_minor + order.amount_minor, int(original.record["amount_minor"])
    due_minor = -(-int(paid["amount_minor"]) * taken_minor // whole_minor)
    due_minor -= view.history.commissions_returned_minor(id_of(original), taken.number)
    agent = int(paid["credit_account"])
    commission = Leg(
        agent, int(paid["debit_account"]), due_minor, TransferCode.COMMISSION, order.ledger, reserved_s,
        transfer_id=derived_id(id_of(original), "commission-returned", taken.number),
    )  # fmt: skip
    return [principal, commission] if due_minor > 0 else [principal]


def _commissions(original: StoredPayment) -> Records:
    found: Records = original.transfers[original.transfers["code"] == TransferCode.COMMISSION]
    return found


def _through_liquidity(view: LedgerView, principal: Leg, original: StoredPayment, taken: EarlierReversals) -> list[Leg]:
    """Split the principal of a remittance's reversal into one leg for each currency."""
    abroad = replace(principal, credit=int(original.transfers[-1]["debit_account"]), reference=0)
    at_home = replace(
        principal,
        debit=int(original.record["payee_account"]),
        amount_minor=_converted_back_minor(view, original, taken, principal.amount_minor),
        ledger=int(original.record["ledger"]),
        transfer_id=derived_id(id_of(original), "converted-back", taken.number),
    )
    return [abroad, at_home]


def _converted_back_minor(view: LedgerView, original: StoredPayment, taken: EarlierReversals, amount_minor: int) -> int:
    """Return a partial reversal's amount in the sender's currency.

    The running total is converted and rounded down, so the parts add up to exactly what was sent.
    """
    sent_minor, received_minor = int(original.record["amount_minor"]), view.history.received(original).amount_minor
    due_minor = sent_minor * (taken.sum_minor + amount_minor) // received_minor
    return due_minor - view.history.converted_back_minor(id_of(original), taken.number)


def _order(
    view: LedgerView, payment_id: int, terms: KindTerms, original: StoredPayment, amount_minor: int, content: int,
    numbers_max: int,
) -> tuple[Order, EarlierReversals]:  # fmt: skip
    """Build and validate a reversal's order, and return it with the totals of the earlier reversals.

    An amount of 0 means the whole remainder. A reversal that reserves money then takes only as much as the receiver
    has, and another reversal can reserve the rest later.
    """
    taken, received = EarlierReversals(*view.history.reversals(id_of(original))), view.history.received(original)
    left_minor = possible_minor = received.amount_minor - taken.sum_minor
    payer, payee = received.account, _payer_of(view, original)
    if terms in (REVERSAL_BY_PAYER, REVERSAL_BY_OPERATOR):
        available_minor = view.history.available_minor(payer)
        available_minor += sum(one.amount_minor for one in waits.of_payment(view.store, original))
        if terms is REVERSAL_BY_OPERATOR:
            parts, _ = _beyond_available(view, payment_id, original, left_minor)
            available_minor = max(available_minor, sum(parts.values()))
        if _of_original(original).agent is Agent.PAYEE:  # the commission comes out of the same float
            available_minor -= int(_commissions(original)["amount_minor"].sum())
        possible_minor = min(left_minor, available_minor) if available_minor > 0 else left_minor
    order = Order(
        payment_id=payment_id,
        terms=terms,
        ledger=received.ledger,
        payer_account=payer,
        payee_account=payee,
        amount_minor=amount_minor or possible_minor,
        reference=id_as_reference(id_of(original)),
        content_hash=content,
        signer_account=payee if terms is REVERSAL_BY_PAYER else payer,
        payee_name=view.parties.name_of(payee),
    )
    if amount_minor < 0:
        order = order.refused(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if not _of_original(original).is_reversible or not view.history.moved(original):
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        if int(original.record["stop_s"]) and view.history.end(original) == layout.ACTIVE:
            order = replace(order, refusal=PaymentStatus.ORIGINAL_MAY_STILL_BE_STOPPED)
    if int(view.history.row_of(payee)[Column.FLAGS]) & AccountFlag.CLOSED:
        order = order.refused(PaymentStatus.PAYEE_CLOSED)
    if order.amount_minor > left_minor or left_minor <= 0 or taken.number >= numbers_max:
        order = order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)
    is_abroad = _of_original(original).ends_abroad and not order.refusal
    if is_abroad and _converted_back_minor(view, original, taken, order.amount_minor) <= 0:
        order = order.refused(PaymentStatus.AMOUNT_TOO_SMALL_TO_CONVERT)
    return order, taken


def _cancel(
    view: LedgerView, payment_id: int, terms: KindTerms, voucher: StoredPayment, amount_minor: int, content: int
) -> Order:
    """Build the order that cancels an unredeemed voucher, which returns its whole amount and fee to the sender."""
    order = _whole(payment_id, terms, voucher, content, payee_name=reference_text(voucher))
    order = replace(order, shown_as=PaymentKind.SEND_TO_UNREGISTERED)
    if amount_minor not in (0, order.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    if view.history.end(voucher) != layout.ACTIVE:
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    legs = view.history.ending_legs(voucher, b"sender", TransferFlag.VOID, TransferCode.REVERSAL_END)
    return replace(order, posting=Posting(legs=legs, is_covered=True))


def _consent(
    view: LedgerView, payment_id: int, terms: KindTerms, reserved: StoredPayment, amount_minor: int, content: int
) -> Order:
    """Build the order by which the receiver accepts a pending reversal, which returns the whole reserved amount."""
    payee_name = view.parties.name_of(int(reserved.record["payee_account"]))
    order = _whole(payment_id, terms, reserved, content, payee_name=payee_name)
    if amount_minor not in (0, order.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    if view.history.end(reserved) != layout.ACTIVE:
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    legs = view.history.ending_legs(reserved, b"payee", TransferFlag.POST, TransferCode.REVERSAL_END)
    return replace(order, posting=Posting(legs=legs, is_covered=True))


def _whole(payment_id: int, terms: KindTerms, reserved: StoredPayment, content: int, *, payee_name: str = "") -> Order:
    """Return an order that ends a whole reservation. It has the same two parties, and the debited one signs it."""
    record = reserved.record
    return Order(
        payment_id=payment_id,
        terms=terms,
        ledger=int(record["ledger"]),
        payer_account=int(record["payer_account"]),
        payee_account=int(record["payee_account"]),
        amount_minor=int(record["amount_minor"]),
        reference=id_as_reference(id_of(reserved)),
        content_hash=content,
        signer_account=int(record["payer_account"]),
        payee_name=payee_name,
    )


def _reserved(view: LedgerView, order: Order, legs: list[Leg]) -> Order:
    """Return the order with its legs as reservations.

    The principal does not reach an agent's float yet, so the float must already cover the commission.
    """
    for leg in legs:
        if leg.code is TransferCode.COMMISSION and view.history.available_minor(leg.debit) < leg.amount_minor:
            order = order.refused(PaymentStatus.AGENT_HAS_NOT_ENOUGH_FLOAT)
    return replace(order, posting=Posting(legs, waits_s=RESERVED_S, waits_as=PaymentStatus.REVERSAL_IS_RESERVED))
