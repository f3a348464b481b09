"""The table of payment rules, and the checks behind it. The staged path runs these rules and those of the products.

No check awaits anything, so a whole micro-batch is validated against one state of the ledger.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from operator import attrgetter, itemgetter
from typing import NamedTuple

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.ledger.statuses import PaymentKind, PaymentStatus, PinVerdict, TransferCode
from node.payments import pin as pin_rules
from node.payments.kinds import KindTerms, Signer
from node.payments.limits import available_minor, limit_broken
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.service.accounts import status
from node.service.payments.challenges import without_second_guess
from node.service.payments.extensions import PRODUCT_RULES
from node.service.payments.order import OK, Order, first_broken
from node.service.payments.rules import EVERY_KIND, Check, Context, OnFastPath, PaymentRule, Phase, StagedPayment
from node.service.payments.stages.pricing import price_all
from node.service.payments.view import LedgerView

# These are plain integers, because an operation on an enum costs more than the rule that it serves.
_FROZEN, _CLOSED, _LOCKED = int(AccountFlag.FROZEN), int(AccountFlag.CLOSED), int(AccountFlag.PIN_LOCKED)
_TEMPORARY, _SHUT = int(AccountFlag.PIN_TEMPORARY), _FROZEN | _CLOSED
_FLAGS, _TRIES = int(Column.FLAGS), int(Column.PIN_TRIES)
_KIND, _CUSTOMER = int(Column.KIND), int(AccountKind.CUSTOMER)
_OF_PAYEE = [_FLAGS, _KIND]
_NEEDED = int(Column.FEATURES)  # Rules read only the columns before the fraud features.
_NOBODY, _RIGHT = Signer.NOBODY, PinVerdict.RIGHT
# These kinds are not scored, so the fraud lists need a rule of their own for them.
_LISTED_WITHOUT_PIN = frozenset({PaymentKind.BULK_PAYOUT, PaymentKind.RECEIVE_FROM_PARTNER})
CHECKED_BY_LISTS = _LISTED_WITHOUT_PIN | {PaymentKind.SETTLE_TO_BANK}


def _recheck(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    signing = payment.order.signing
    if signing.answer:
        payment.order = without_second_guess(view, payment.order, context.now_ns)
    return OK if signing.recheck is None else signing.recheck()


def _order_and_price(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    refusal = payment.order.refusal
    return first_broken(refusal, payment.price_refusal) if refusal else payment.price_refusal


def _blocklist(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    is_clear = context.blocked_accounts.isdisjoint((payment.order.payer_account, payment.order.payee_account))
    return OK if is_clear else PaymentStatus.REFUSED_BY_FRAUD_CHECK


def _account_states(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    return refusal_of_parties(view, payment.order.terms, context.payer[_FLAGS], context.payee)


def refusal_of_parties(view: LedgerView, terms: KindTerms, payer_flags: int, payee: list[int]) -> PaymentStatus:
    """Check that neither account is closed or frozen, and that the payee (flags and kind) may receive this payment."""
    payee_flags, payee_kind = payee
    if payer_flags & _CLOSED:
        return PaymentStatus.PAYER_CLOSED
    if (payer_flags | payee_flags) & _SHUT and terms.moves_money:
        # A reversal may debit or credit a frozen account, but its holder may not sign one. The holder could otherwise
        # give stolen money back to an accomplice, or ask others for money.
        is_reversal = terms.code is TransferCode.REVERSAL and view.store.tiers.rules >= RETURNS_AND_NUMBERS
        if payer_flags & _FROZEN and not (is_reversal and terms.signer is not Signer.PAYER):
            return PaymentStatus.PAYER_FROZEN
        if payee_flags & _CLOSED:
            return PaymentStatus.PAYEE_CLOSED
        if payee_flags & _FROZEN and not (is_reversal and terms.signer is not Signer.PAYEE):
            return PaymentStatus.PAYEE_FROZEN
    if terms.payee_kinds and payee_kind not in terms.payee_kinds:
        return PaymentStatus.PAYEE_IS_NO_CUSTOMER
    return OK


def _pin(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order, signer = payment.order, context.payer
    signing = order.signing
    if signing.is_authorised:
        return PaymentStatus.PIN_LOCKED if _is_blocked(view, order) else signing.refusal
    if order.terms.signer is _NOBODY:
        return OK
    if order.signer_account != order.payer_account:
        signer = view.store.columns[order.signer_account, :_NEEDED].tolist()
    flags = signer[_FLAGS]
    if signing.answer:  # The PIN was right when the challenge was asked, but it may have been locked since.
        return PaymentStatus.PIN_LOCKED if flags & _LOCKED else signing.refusal
    if not (stored := pin_rules.stored_verifier(signer)):
        return PaymentStatus.PIN_NOT_SET
    if not pin_rules.is_well_formed(payment.pin):
        return PaymentStatus.PIN_MALFORMED
    if flags & _LOCKED and not (signing.ignores_block and signer[_TRIES] < PIN_TRIES_MAX):
        return PaymentStatus.PIN_LOCKED
    if view.key_ring.is_right(order.signer_account, payment.pin, stored):
        payment.pin_verdict = _RIGHT
        must_change = flags & _TEMPORARY and not order.terms.takes_temporary_pin
        return PaymentStatus.PIN_IS_TEMPORARY if must_change else signing.refusal
    if signing.if_wrong is not None:  # This attempt does not count against the account.
        return PaymentStatus.PIN_WRONG
    payment.pin_verdict = PinVerdict.WRONG
    return PaymentStatus.PIN_WRONG_AND_NOW_LOCKED if signer[_TRIES] + 1 >= PIN_TRIES_MAX else PaymentStatus.PIN_WRONG


def _is_blocked(view: LedgerView, order: Order) -> bool:
    """Check a payment that needs no PIN. A cashier's wrong PINs do not stop a business's API key, but a block does."""
    account = order.payee_account if order.terms.signer is Signer.PAYEE else order.payer_account
    if not status.is_locked(view.store, account):
        return False
    return view.parties.kind_of(account) == _CUSTOMER or status.is_blocked(view.store, account)


def _duplicate(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order, payer_kind = payment.order, context.payer[_KIND]
    if (order.refuses_repeat or payer_kind != _CUSTOMER) and view.repeats.is_refused(order, payer_kind, context.now_ns):
        return PaymentStatus.SAME_PAYMENT_WAS_JUST_MADE
    return OK


def _funds(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    has_minor = available_minor(context.payer) + order.posting.freed.amount_minor
    if order.posting.is_covered or has_minor >= order.amount_minor + payment.fee.fee_minor:
        return OK
    return order.terms.too_little if payment.funding is None else OK


def _public_funds(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    """A quote needs no PIN, so it must not reveal a payer's balance. An agent's float is no secret."""
    return OK if payment.order.terms.too_little is PaymentStatus.INSUFFICIENT_FUNDS else _funds(view, payment, context)


def _kyc_limits(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order, at = payment.order, context.at
    return limit_broken(
        context.accounts, view.store.tiers, at, at + 1, order.amount_minor, order.terms.code, context.now_ns
    )


def _cap_probes(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order, probes = payment.order, view.cap_probes
    may_be_barred = probes.forgiven_ns and payment.pin_verdict is _RIGHT
    if may_be_barred and probes.is_barred(order.payer_account, order.payee_account, context.now_ns):
        return PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED
    return OK


def _payee_approval(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    payment.waits_for_payee = context.payee_check.is_needed(payment.order) and not payment.was_payee_asked
    return OK


def _step_up(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    if context.risk_rules is not None:
        context.risk_rules.step_up(payment)
    return OK


def _operator_rules(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    if context.risk_rules is not None:
        context.risk_rules.apply_operator_rules(payment, context.protections.get(payment.order.ledger))
    return OK


_CHECKED = OnFastPath.CHECKED
# The comment after each rule names the place where the fast path handles it.
RULES = (
    PaymentRule("order still valid", _recheck, Phase.RECHECK, _CHECKED, EVERY_KIND),  # StoredOrders.open_orders
    PaymentRule("order and price", _order_and_price, Phase.ORDER, _CHECKED, EVERY_KIND),  # find_parties, `clear`
    PaymentRule("fraud lists", _blocklist, Phase.ORDER, _CHECKED, _LISTED_WITHOUT_PIN),  # FastValidator.validate
    PaymentRule(  # fast_path.clear
        "account states", _account_states, Phase.ACCOUNTS, _CHECKED, EVERY_KIND,
        in_quotes=(Phase.ORDER, _account_states),
    ),
    PaymentRule("PIN", _pin, Phase.PIN, _CHECKED, EVERY_KIND),  # FastValidator.validate
    PaymentRule("duplicate payment", _duplicate, Phase.DUPLICATE, _CHECKED),  # KindTables.validate
    PaymentRule("funds", _funds, Phase.FUNDS, _CHECKED, in_quotes=(Phase.ORDER, _public_funds)),  # fast_path.clear
    PaymentRule("KYC limits", _kyc_limits, Phase.FUNDS, _CHECKED, in_quotes=(Phase.FUNDS, _kyc_limits)),  # likewise
    PaymentRule("balance cap probing", _cap_probes, Phase.FUNDS, _CHECKED),  # FastValidator._pack
    PaymentRule(  # A settlement has no fast path. The rule follows the PIN, because a listing is confidential.
        "fraud lists for settlements", _blocklist, Phase.FUNDS, OnFastPath.NOT_APPLICABLE, {PaymentKind.SETTLE_TO_BANK}
    ),
    PaymentRule("payee approval", _payee_approval, Phase.PAYEE, _CHECKED),  # FastValidator.validate
    PaymentRule("step-up challenge", _step_up, Phase.RISK, _CHECKED),  # RiskCheck.allow_fast
    PaymentRule("operator's fraud rules", _operator_rules, Phase.RISK, _CHECKED),  # RiskCheck.allow_fast
)  # fmt: skip


class KindRules(NamedTuple):
    """The rules that apply to one payment kind. Each list of checks is sorted by phase."""

    staged_only: Sequence[PaymentRule]
    before_scoring: Sequence[tuple[Phase, Check]]
    after_scoring: Sequence[tuple[Phase, Check]]
    in_quotes: Sequence[tuple[Phase, Check]]


class _RulesByKind(dict[int, KindRules]):
    def __init__(self, *product_rules: PaymentRule) -> None:
        self._rules = sorted((*RULES, *product_rules), key=attrgetter("phase"))

    def __missing__(self, kind: int) -> KindRules:
        rules = [rule for rule in self._rules if rule.applies_to(kind)]
        self[kind] = KindRules(
            [rule for rule in rules if rule.fast_path is OnFastPath.STAGED],
            [(rule.phase, rule.check) for rule in rules if rule.phase is not Phase.RISK],
            [(rule.phase, rule.check) for rule in rules if rule.phase is Phase.RISK],
            sorted([rule.quote_check for rule in rules if rule.quote_check is not None], key=itemgetter(0)),
        )
        return self[kind]


_rules_by_kind = lru_cache(maxsize=1)(_RulesByKind)


def rules_of(kind: int) -> KindRules:
    return _rules_by_kind(*PRODUCT_RULES)[kind]


def validate_all(view: LedgerView, payments: Sequence[StagedPayment], context: Context) -> None:
    """Set each priced payment's refusal. Their signers must differ, or two PINs would be tried against one count."""
    _run(view, payments, context, attrgetter("before_scoring"))


def apply_risk_rules(view: LedgerView, payments: Sequence[StagedPayment], context: Context) -> None:
    if any(rule.phase is Phase.RISK for rule in PRODUCT_RULES):
        _run(view, payments, context, attrgetter("after_scoring"))
        return
    # The core's rules of this phase do not read the account rows in the context, so copying them is skipped.
    by_kind = _rules_by_kind(*PRODUCT_RULES)
    for payment in payments:
        for _, check in by_kind[payment.order.terms.kind].after_scoring:
            if status := check(view, payment, context):
                payment.refusal = first_broken(payment.refusal, status)


def refusal_before_pin(view: LedgerView, payment: StagedPayment, now_ns: int) -> PaymentStatus:
    """Return the refusal that a quote may show. The payee's balance cap is left out, because it reveals a balance."""
    _run(view, [payment], Context(now_ns), attrgetter("in_quotes"))
    return OK if payment.refusal is PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED else payment.refusal


def dry_run(view: LedgerView, orders: Sequence[Order], now_ns: int, pin: str = "") -> list[StagedPayment]:
    """Price and validate orders without logging anything. The caller must not reveal that a PIN was wrong."""
    payments = [StagedPayment(order, pin) for order in orders]
    price_all(view, payments, now_ns)
    validate_all(view, payments, Context(now_ns))
    return payments


def _run(
    view: LedgerView, payments: Sequence[StagedPayment], context: Context,
    checks_of: Callable[[KindRules], Sequence[tuple[Phase, Check]]],
) -> None:  # fmt: skip
    if not payments:
        return
    by_kind = _rules_by_kind(*PRODUCT_RULES)
    numbers = [number for one in payments for number in (one.order.payer_account, one.order.payee_account)]
    rows = context.accounts = view.store.columns[numbers]
    payers, payees = rows[::2, :_NEEDED].tolist(), rows[1::2].take(_OF_PAYEE, axis=1).tolist()
    for at, payment in enumerate(payments):
        context.at, context.payer, context.payee, refused_in = 2 * at, payers[at], payees[at], None
        for phase, check in checks_of(by_kind[payment.order.terms.kind]):
            if refused_in and phase is not refused_in:
                break
            if status := check(view, payment, context):
                payment.refusal, refused_in = first_broken(payment.refusal, status), phase
