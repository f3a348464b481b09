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

from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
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


WINDOW_S = 24 * 3_600  # the time in which the payer may request a reversal without an operator
RESERVED_S = 72 * 3_600  # how long the money stays reserved while awaiting a decision
# How many of a payment's limited reversals the payee and the payer may use. The rest are kept for operators, so that
# nobody can exhaust them by returning or requesting one cent at a time.
BY_PAYEE_MAX, BY_PAYER_MAX = REVERSALS_OF_A_PAYMENT_MAX // 2, REVERSALS_OF_A_PAYMENT_MAX * 3 // 4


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
    return stored.timestamp_ns + RESERVED_S * NS if is_reserved else 0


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
    payer, record = int(view.history.paid_by(original).record["payer_account"]), original.record
    if int(record["kind"]) == PaymentKind.REVERSAL and account == payer:  # The receiver accepts a pending reversal.
        order = _end_whole(view, request, original, content, b"payee", TransferFlag.POST)
        return replace(order, payee_name=view.parties.name_of(order.payee_account))
    if account == received.account:
        return _Reversal(view, payment_id, original, payment.amount_minor, content).by_payee(terms)
    if account != payer or terms.kind is not PaymentKind.REVERSAL:
        return PaymentStatus.PAYER_IS_NO_PARTY_OF_THE_ORIGINAL
    if int(record["status"]) == PaymentStatus.VOUCHER_WAITS:  # The sender gets back the whole amount and the fee.
        order = _end_whole(view, request, original, content, b"sender", TransferFlag.VOID)
        return replace(order, payee_name=reference_text(original), shown_as=PaymentKind.SEND_TO_UNREGISTERED)
    return _Reversal(view, payment_id, original, payment.amount_minor, content).by_payer()


def propose_reversal(
    view: LedgerView, payment_id: int, original_id: int, amount_minor: int, maker: bytes, *, return_fee: bool
) -> Order | PaymentStatus:
    """Build the order for a reversal that an operator proposes. `maker` is the operator's name, of at most 20 bytes.

    Raises InvalidRequestError if `return_fee` is set but the settings forbid returning the fee.
    """
    original = view.history.payment(original_id)
    if original is None:
        return PaymentStatus.ORIGINAL_NOT_FOUND
    who = f"{maker.hex()}{'+fee' if return_fee else ''}"
    content = content_hash(PaymentKind.REVERSAL, who, f"{original_id:032x}", amount_minor, "", "operator")
    reversal = _Reversal(view, payment_id, view.history.paid_out(original), amount_minor, content)
    return reversal.by_operator(maker, return_fee=return_fee)


def _end_whole(
    view: LedgerView, request: Request, reserved: StoredPayment, content: int, narrative: bytes, end: TransferFlag
) -> Order:
    """Build the order that ends a whole reservation. It has the same two parties, and the debited one signs it."""
    record = reserved.record
    order = Order(
        payment_id=request.payment_id,
        terms=request.terms,
        ledger=int(record["ledger"]),
        payer_account=int(record["payer_account"]),
        payee_account=int(record["payee_account"]),
        amount_minor=int(record["amount_minor"]),
        reference=id_as_reference(id_of(reserved)),
        content_hash=content,
        signer_account=int(record["payer_account"]),
        posting=Posting(view.history.ending_legs(reserved, narrative, end, TransferCode.REVERSAL_END), is_covered=True),
    )
    if request.payment.amount_minor not in (0, order.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    if view.history.end(reserved) != layout.ACTIVE:
        order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
    return order


class _Reversal:
    """Builds the order of one new reversal of a payment.

    An amount of 0 means the whole remainder. A reversal that reserves money then takes only as much as the receiver
    has, and another reversal can reserve the rest later.
    """

    def __init__(
        self, view: LedgerView, payment_id: int, original: StoredPayment, amount_minor: int, content: int
    ) -> None:
        self._view, self._history = view, view.history
        self._payment_id, self._asked_minor, self._content = payment_id, amount_minor, content
        self._original, self._original_id, self._original_terms = original, id_of(original), _of_original(original)
        self._paid, self._received = view.history.paid_by(original), view.history.received(original)
        self._commissions = original.transfers[original.transfers["code"] == TransferCode.COMMISSION]
        # How many earlier reversals there are, which is also this one's number, and the total that they have taken.
        self._number, self._reversed_minor = view.history.reversals(self._original_id)

    def by_payer(self) -> Order:
        order = self._order(REVERSAL_BY_PAYER, BY_PAYER_MAX)
        if self._is_window_over():
            order = order.refused(PaymentStatus.REVERSAL_WINDOW_IS_OVER)
        elif self._history.has_failed_reversal(self._original):
            order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        if not payer_may_ask(self._original):
            order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        if order.refusal in (OK, PaymentStatus.REVERSALS_EXCEED_ORIGINAL):
            order = self._without_sent_back(order)
        legs = self._legs(order, b"payer", RESERVED_S) + self._automatic_fee_legs(order, RESERVED_S)
        return self._from_own_wait(self._reserved(order, legs))

    def by_payee(self, terms: KindTerms) -> Order:
        order = self._order(terms, BY_PAYEE_MAX)
        # A later return would not correct a mistake. It would be a withdrawal without a fee, or an exchange at an old
        # rate.
        has_window = self._original_terms.agent is not Agent.NEITHER or self._original_terms.ends_abroad
        if has_window and self._is_window_over():
            order = order.refused(PaymentStatus.REVERSAL_WINDOW_IS_OVER)
        legs = self._legs(order, b"payee", 0) + self._automatic_fee_legs(order, 0)
        return self._from_own_wait(replace(order, posting=Posting(legs)))

    def by_operator(self, maker: bytes, *, return_fee: bool) -> Order:
        order = self._order(REVERSAL_BY_OPERATOR, REVERSALS_OF_A_PAYMENT_MAX)
        legs = self._legs(order, b"maker:" + maker, RESERVED_S)
        if return_fee:
            if self._fee_setting() is FeeReturn.NEVER and self._history.payment(self._payment_id) is None:
                raise InvalidRequestError(
                    "return_fee: the reversal_fees setting does not allow returning the fee for this kind of payment"
                )
            if self._reversed_minor or self._asked_minor not in (0, self._received.amount_minor):
                order = order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)
        legs += self._fee_legs(order, RESERVED_S) if return_fee else self._automatic_fee_legs(order, RESERVED_S)
        parts, freeing = self._beyond_available(order.amount_minor)
        if order.refusal or not parts:
            return self._from_own_wait(self._reserved(order, legs))
        if sum(parts.values()) < order.amount_minor:
            order = order.refused(PaymentStatus.RECEIVER_HAS_NOT_THE_MONEY)
        first, *others = (replace(legs[0], debit=account, amount_minor=minor) for account, minor in parts.items())
        order = self._reserved(order, [first, *(replace(one, transfer_id=0) for one in others), *legs[1:]])
        return replace(order, posting=replace(order.posting, is_covered=True, freed=Freed(freeing)))

    def _order(self, terms: KindTerms, numbers_max: int) -> Order:
        """Build and validate the order, without its legs."""
        history, original, received = self._history, self._original, self._received
        left_minor = possible_minor = received.amount_minor - self._reversed_minor
        payer, payee = received.account, int(self._paid.record["payer_account"])
        if terms in (REVERSAL_BY_PAYER, REVERSAL_BY_OPERATOR):
            available_minor = history.available_minor(payer)
            available_minor += sum(one.amount_minor for one in waits.of_payment(self._view.store, original))
            if terms is REVERSAL_BY_OPERATOR:
                parts, _ = self._beyond_available(left_minor)
                available_minor = max(available_minor, sum(parts.values()))
            if self._original_terms.agent is Agent.PAYEE:  # the commission comes out of the same float
                available_minor -= int(self._commissions["amount_minor"].sum())
            possible_minor = min(left_minor, available_minor) if available_minor > 0 else left_minor
        order = Order(
            payment_id=self._payment_id,
            terms=terms,
            ledger=received.ledger,
            payer_account=payer,
            payee_account=payee,
            amount_minor=self._asked_minor or possible_minor,
            reference=id_as_reference(self._original_id),
            content_hash=self._content,
            signer_account=payee if terms is REVERSAL_BY_PAYER else payer,
            payee_name=self._view.parties.name_of(payee),
        )
        if self._asked_minor < 0:
            order = order.refused(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
        if not self._original_terms.is_reversible or not history.moved(original):
            order = order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
            if int(original.record["stop_s"]) and history.end(original) == layout.ACTIVE:
                order = replace(order, refusal=PaymentStatus.ORIGINAL_MAY_STILL_BE_STOPPED)
        if int(history.row_of(payee)[Column.FLAGS]) & AccountFlag.CLOSED:
            order = order.refused(PaymentStatus.PAYEE_CLOSED)
        if order.amount_minor > left_minor or left_minor <= 0 or self._number >= numbers_max:
            order = order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)
        if self._original_terms.ends_abroad and not order.refusal and self._converted_back_minor(order) <= 0:
            order = order.refused(PaymentStatus.AMOUNT_TOO_SMALL_TO_CONVERT)
        return order

    def _is_window_over(self) -> bool:
        return self._view.time_ns() > self._original.timestamp_ns + WINDOW_S * NS

    def _without_sent_back(self, order: Order) -> Order:
        """Limit a payer's request to what has not been sent back."""
        found = sent_back(self._history, self._original)
        if found is None:
            return order.refused(PaymentStatus.ORIGINAL_IS_NOT_REVERSIBLE)
        left_minor = self._received.amount_minor - self._reversed_minor - found.amount_minor
        if order.amount_minor <= left_minor:
            return order
        if not self._asked_minor and left_minor > 0:
            return replace(order, amount_minor=left_minor)
        return order.refused(PaymentStatus.REVERSALS_EXCEED_ORIGINAL)

    def _from_own_wait(self, order: Order) -> Order:
        """Let the reversal take the original's waiting money.

        It gets no other payment's, or a recipient could pass that on by returning an old payment to an accomplice.
        """
        if order.refusal or not waits.wait_s_of(self._original.transfers):
            return order
        account, minor = order.payer_account, order.amount_minor
        freed = waits.freeing(self._view, order.payment_id, account, minor, self._original_id, only_own=True)
        return replace(order, posting=replace(order.posting, freed=freed, is_covered=freed.amount_minor == minor))

    def _beyond_available(self, amount_minor: int) -> tuple[dict[int, int], bytes]:
        """Return the `recovery_of` a staff reversal, or nothing if it needs neither savings nor waiting money."""
        wallet = self._received.account
        if self._view.store.rules < ATOMIC_GROUPS or self._history.available_minor(wallet) >= amount_minor:
            return {}, b""  # An older node would count only the first part.
        parts, freeing = recovery_of(self._view, self._payment_id, wallet, amount_minor, self._original_id)
        return parts if freeing or parts.keys() - {wallet} else {}, freeing

    def _reserved(self, order: Order, legs: list[Leg]) -> Order:
        """Return the order with its legs as reservations.

        The principal does not reach an agent's float yet, so the float must already cover the commission.
        """
        for leg in legs:
            if leg.code is TransferCode.COMMISSION and self._history.available_minor(leg.debit) < leg.amount_minor:
                order = order.refused(PaymentStatus.AGENT_HAS_NOT_ENOUGH_FLOAT)
        return replace(order, posting=Posting(legs, waits_s=RESERVED_S, waits_as=PaymentStatus.REVERSAL_IS_RESERVED))

    def _leg_id(self, purpose: str) -> int:
        return derived_id(self._original_id, purpose, self._number)

    def _legs(self, order: Order, narrative: bytes, reserved_s: int) -> list[Leg]:
        """Return the principal, in one leg for each currency, and any commission to take back from the agent."""
        record = self._original.record
        principal = Leg(
            order.payer_account, order.payee_account, order.amount_minor, TransferCode.REVERSAL, order.ledger,
            reserved_s, transfer_id=self._leg_id("reversal"), narrative=narrative,
            reference=self._history.counted_day(self._paid),
        )  # fmt: skip
        if self._original_terms.ends_abroad and not order.refusal:
            abroad = replace(principal, credit=int(self._original.transfers[-1]["debit_account"]), reference=0)
            at_home = replace(
                principal,
                debit=int(record["payee_account"]),
                amount_minor=self._converted_back_minor(order),
                ledger=int(record["ledger"]),
                transfer_id=self._leg_id("converted-back"),
            )
            return [abroad, at_home]
        if order.refusal or not len(self._commissions):
            return [principal]
        # The commission is proportional to the total reversed so far and is rounded up, so that many small reversals
        # return no less than one full reversal.
        (paid,) = self._commissions
        total_minor = self._reversed_minor + order.amount_minor
        due_minor = -(-int(paid["amount_minor"]) * total_minor // int(record["amount_minor"]))
        due_minor -= self._history.commissions_returned_minor(self._original_id, self._number)
        commission = Leg(
            int(paid["credit_account"]), int(paid["debit_account"]), due_minor, TransferCode.COMMISSION, order.ledger,
            reserved_s, transfer_id=self._leg_id("commission-returned"),
        )  # fmt: skip
        return [principal, commission] if due_minor > 0 else [principal]

    def _converted_back_minor(self, order: Order) -> int:
        """Return the amount of a remittance's reversal in the sender's currency.

        The running total is converted and rounded down, so the parts add up to exactly what was sent.
        """
        sent_minor = int(self._original.record["amount_minor"])
        due_minor = sent_minor * (self._reversed_minor + order.amount_minor) // self._received.amount_minor
        return due_minor - self._history.converted_back_minor(self._original_id, self._number)

    def _fee_setting(self) -> FeeReturn:
        currency = self._view.tariffs.currency_of(int(self._paid.record["ledger"]))
        document = self._view.store.document(REVERSAL_FEES_KIND, currency)
        settings = parse_reversal_fees(document.body, is_stored=True) if document is not None else {}
        return settings.get(int(self._paid.record["kind"]), FeeReturn.ON_REQUEST)

    def _fee_legs(self, order: Order, reserved_s: int) -> list[Leg]:
        """Return the legs that refund the payer's fee and taxes from where they went."""
        # The record caps each refund, because release 0.1.0 put the payee's duty into the payer's excise leg.
        return [
            Leg(int(leg["credit_account"]), order.payee_account, minor, returned_as, int(leg["ledger"]),
                reserved_s, transfer_id=self._leg_id(f"{purpose}-returned{at or ''}"),
                narrative=tax_name(leg).encode(), reference=int(leg["reference"]))
            for code, returned_as, purpose, total in _REFUNDS
            for at, leg in enumerate(self._paid.transfers[self._paid.transfers["code"] == code])
            if (minor := min(int(leg["amount_minor"]), int(self._paid.record[total])))
        ]  # fmt: skip

    def _automatic_fee_legs(self, order: Order, reserved_s: int) -> list[Leg]:
        """Return the fee refund legs that apply automatically, if the setting is `always`.

        Only the reversal that completes the whole amount refunds the fee, or returning one cent would make any payment
        free. The refund is skipped if the operator's accounts cannot cover it, so that it never blocks the reversal.
        """
        if order.refusal or order.terms.kind is not PaymentKind.REVERSAL or self._fee_setting() is not FeeReturn.ALWAYS:
            return []
        is_whole = self._history.returned_minor(self._original_id) + order.amount_minor == self._received.amount_minor
        if not is_whole or self._history.was_fee_returned(self._original_id, self._number):
            return []
        due = self._fee_legs(order, reserved_s)
        needed = {leg.debit: sum(one.amount_minor for one in due if one.debit == leg.debit) for leg in due}
        return due if all(self._history.available_minor(account) >= minor for account, minor in needed.items()) else []
