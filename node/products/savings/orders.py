"""The payments between a wallet and its savings.

The wallet is the payer of all three kinds, even of a withdrawal, so its PIN, its lock, a freeze and the fraud lists
apply. The ledger checks no KYC limit for these transfers, so the rules here check dormancy and the balance cap.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.ledger.usage import TIER_MASK
from node.payments.fast_path import AMOUNT, PAYER
from node.payments.kinds import KindTerms, new_kind
from node.payments.limits import limit_broken
from node.payments.plan import Leg, content_hash
from node.products.savings.records import CHOICES, balance_minor, today
from node.products.savings.rules import Mask
from node.products.savings.terms import terms_now
from node.service.accounts.sub_accounts import OWN_MOVE, SubAccounts
from node.service.payments.extensions import PayeeFinder, RoutedOrders
from node.service.payments.holdings import fund_accounts
from node.service.payments.order import OK, Order, Posting, Request
from node.service.payments.rules import Context, FastRows, PaymentRule, Phase, StagedPayment
from node.service.payments.view import LedgerView

SAVE = KindTerms(new_kind("SAVE", 22), "", code=OWN_MOVE, is_priced=False, checks_lists=True)
# The model's score is only recorded: the model would take a withdrawal for a send that exceeds the wallet's balance,
# and it decides on the payment that takes the money out of the wallet. The operator's rules do stop a withdrawal.
WITHDRAW = replace(
    SAVE, kind=new_kind("WITHDRAW_SAVINGS", 23), moves_to_payer=True, scored_as=int(PaymentKind.SEND_MONEY),
    is_only_watched=True, hands_over_at_once=True, checks_lists=False,
)  # fmt: skip
LOCK = replace(SAVE, kind=new_kind("LOCK_SAVINGS", 24))
_KINDS = frozenset({SAVE.kind, WITHDRAW.kind, LOCK.kind})


def make_order(view: LedgerView, request: Request) -> Order | PaymentStatus:
    terms, payment = request.terms, request.payment
    amount_minor, ledger = payment.amount_minor, view.tariffs.ledger_of(payment.currency)
    if not ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer, wallet = view.parties.caller(ledger, (), payment, request.first_caller)
    if not wallet:
        return PaymentStatus.PAYER_NOT_FOUND
    kind = AccountKind.LOCKED_SAVINGS if terms.kind == LOCK.kind else AccountKind.SAVINGS
    account, refusal, posting = view.cached(SubAccounts).of(wallet, kind), OK, Posting()
    if amount_minor <= 0:
        refusal = PaymentStatus.AMOUNT_MUST_BE_POSITIVE
    elif payment.reference:
        refusal = PaymentStatus.REFERENCE_MALFORMED
    elif not account or payment.payee:
        refusal = PaymentStatus.PAYEE_NOT_FOUND
    elif terms.moves_to_payer:
        posting = Posting([Leg(account, wallet, amount_minor, OWN_MOVE, ledger)], is_covered=True)
    content = content_hash(terms.kind, payer, payment.payee, amount_minor, payment.currency, payment.reference)
    return Order(
        request.payment_id, terms, ledger, content, wallet, wallet, account, view.parties.name_of(account),
        max(amount_minor, 0), refusal=refusal, posting=posting,
    )  # fmt: skip


def _savings_accounts(view: LedgerView, currency: str, now_ns: int) -> PayeeFinder:
    accounts = view.cached(SubAccounts)
    return lambda payment, wallet, payee: 0 if payee or payment.reference else accounts.of(wallet, AccountKind.SAVINGS)


make_deposit = RoutedOrders(make_order, _savings_accounts, Posting())


def _check_deposits(view: LedgerView, batch: FastRows) -> Mask:
    """Select the deposits that may exceed the largest balance. The fast path itself checks dormancy and the lists."""
    is_deposit, ledgers = batch.kinds == SAVE.kind, batch.payers[:, Column.LEDGER]
    tiers, largest_minor = batch.payers[:, Column.TIER] & TIER_MASK, np.zeros(len(ledgers), np.int64)
    for ledger, tier in set(zip(ledgers[is_deposit].tolist(), tiers[is_deposit].tolist(), strict=True)):
        if (terms := terms_now(view, view.tariffs.currency_of(ledger))) is not None:
            largest_minor[(ledgers == ledger) & (tiers == tier)] = terms.balance_max_of(tier)
    saved_minor = np.maximum(batch.payees[:, Column.CREDITS_POSTED] - batch.payees[:, Column.DEBITS_POSTED], 0)
    locks = view.cached(SubAccounts).of_each(batch.rows[:, PAYER], AccountKind.LOCKED_SAVINGS)
    if locks.any():
        columns = view.store.columns
        saved_minor += columns[locks, Column.CREDITS_POSTED] - columns[locks, Column.DEBITS_POSTED]
    is_over: Mask = is_deposit & (batch.rows[:, AMOUNT] > largest_minor - saved_minor)
    return is_over


def _account_states(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    if order.terms.kind == LOCK.kind:
        lock = CHOICES.read_or_empty(view.store, order.payer_account).lock
        if lock is None or lock.is_early or lock.last_day < today(view, order.payer_account):
            return PaymentStatus.PAYEE_NOT_FOUND
    broken = _limit_broken(view, context, context.at, context.at + 1, order.amount_minor)
    return broken if broken is PaymentStatus.PAYER_DORMANT else OK


def _balances(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    if order.terms.moves_to_payer:
        if view.history.available_minor(order.payee_account) < order.amount_minor:
            return PaymentStatus.INSUFFICIENT_FUNDS
        return _limit_broken(view, context, context.at + 1, context.at, order.amount_minor)
    if order.payer_account in context.blocked_accounts:  # Only staff can recover money from savings.
        return PaymentStatus.REFUSED_BY_FRAUD_CHECK
    terms = terms_now(view, view.tariffs.currency_of(order.ledger))
    if terms is None or not terms.balance_max_minor:
        return PaymentStatus.TARIFF_MISSING
    largest_minor = terms.balance_max_of(context.payer[Column.TIER] & TIER_MASK)
    _, *accounts = fund_accounts(view.store, order.payer_account)
    is_over = sum(balance_minor(view, one) for one in accounts) + order.amount_minor > largest_minor
    return PaymentStatus.PAYEE_BALANCE_LIMIT_EXCEEDED if is_over else OK


def _limit_broken(view: LedgerView, context: Context, from_at: int, to_at: int, amount_minor: int) -> PaymentStatus:
    tiers = view.store.tiers
    return limit_broken(context.accounts, tiers, from_at, to_at, amount_minor, TransferCode.PRINCIPAL, context.now_ns)


# Only deposits take the fast path, and `_check_deposits` covers what it does not check of either rule.
RULES = (
    PaymentRule("savings account states", _account_states, kinds=_KINDS, check_rows=_check_deposits),
    PaymentRule("savings balances", _balances, Phase.FUNDS, kinds=_KINDS, check_rows=_check_deposits),
)
