"""The payment rule that lends a payment's shortfall, and that keeps a debtor's money for the lender."""

from __future__ import annotations

import numpy as np
import numpy.typing as npt
from kibubu.overdraft.v1 import overdraft_pb2 as pb

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.history import Int64s
from node.ledger.statuses import PaymentStatus, TransferCode
from node.payments.kinds import KindTerms, Signer
from node.payments.limits import available_minor
from node.payments.plan import Leg
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.order import OK
from node.service.payments.rules import Context, Funding, PaymentRule, Phase, StagedPayment
from node.service.payments.view import LedgerView
from node.service.products.overdraft.customers import CustomerOverdraft
from node.service.products.overdraft.debts import owed_minor
from node.service.products.overdraft.notices import OverdraftNotice, notice_command
from node.service.products.overdraft.terms import CONTROL
from node.storage.archive.catalog import ArchiveError

SHUT = int(AccountFlag.FROZEN | AccountFlag.CLOSED)
_DEBT = AccountKind.DEBT


def _check(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    debt_account = view.cached(SubAccounts).of(order.payer_account, _DEBT)
    if not debt_account or order.posting.is_covered or order.terms.moves_to_payer:
        return OK
    if _comes_before_debt(order.terms, context.payer[Column.FLAGS]):
        return OK
    own_minor = available_minor(context.payer) - owed_minor(view.store, debt_account)
    if own_minor >= order.amount_minor + payment.fee.fee_minor:
        return OK
    borrow_max_minor, cost_max_minor = order.promise.borrowing
    is_confirmed = borrow_max_minor > 0 and not order.signing.is_authorised
    if not is_confirmed or (funding := _offer(view, payment, context)) is None:
        return order.terms.too_little
    if funding.amount_minor > borrow_max_minor or funding.cost_minor > cost_max_minor:
        return PaymentStatus.PRICE_HAS_CHANGED
    payment.funding = funding
    return OK


def _comes_before_debt(terms: KindTerms, payer_flags: int) -> bool:
    """Return whether a payment may take money that is waiting to be repaid.

    A customer's reversal may not, or a debtor and a friend could move income out by reversing an old payment. A frozen
    wallet repays nothing, so a victim can still ask it for money back.
    """
    if terms.code is TransferCode.REVERSAL:
        return terms.signer is Signer.NOBODY or bool(payer_flags & AccountFlag.FROZEN)
    return terms.code is TransferCode.OVERDRAFT_REPAYMENT


def _quote(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    if view.cached(SubAccounts).of(payment.order.payer_account, _DEBT):
        payment.funding = _offer(view, payment, context)
    return OK


def _offer(view: LedgerView, payment: StagedPayment, context: Context) -> Funding | None:
    """Return the draw that would cover the payment's shortfall, or None if none is needed or possible."""
    order, has_minor = payment.order, available_minor(context.payer)
    draw_minor = order.amount_minor + payment.fee.fee_minor - has_minor
    if draw_minor <= 0:
        return None
    try:
        own = CustomerOverdraft(view, order.payer_account, context.now_ns)
    except ArchiveError:  # An old debt must not fail the other payments of its micro-batch.
        return None
    terms, lender, ledger, owed = own.terms, own.lender, order.ledger, own.debt.owed_minor
    if terms is None or order.terms.kind.name.lower() not in terms.kinds or draw_minor > own.available_minor:
        return None
    if (owed and has_minor) or lender == order.payee_account:  # Money in a debtor's wallet is about to be repaid.
        return None
    if view.store.columns.item(lender, Column.FLAGS) & SHUT or view.past.available_minor(lender) < draw_minor:
        return None
    control, fee_minor = view.parties.system(ledger, CONTROL), terms.access_fee_minor(draw_minor)
    legs = [
        Leg(lender, own.wallet, draw_minor, TransferCode.OVERDRAFT_DRAW, ledger),
        Leg(control, own.debt_account, draw_minor, TransferCode.DEBT, ledger, reference=lender),
    ]
    if fee_minor:
        legs.append(Leg(control, own.debt_account, fee_minor, TransferCode.DEBT_FEE, ledger))
    notice = OverdraftNotice(change=pb.CHANGE_DRAWN, lender=lender, fee_minor=fee_minor, due_ns=own.due_ns)
    daily_minor = terms.band(owed + draw_minor + fee_minor).fee_minor
    return Funding(draw_minor, fee_minor, daily_minor, legs, notice_command(order.payment_id, notice))


def _concerned(view: LedgerView, payers: Int64s, for_quotes: bool) -> npt.NDArray[np.bool_]:
    """Select debtors, and for quotes all who ever opted in. A payment with a shortfall leaves the fast path anyway."""
    accounts = view.cached(SubAccounts).of_each(payers, _DEBT)
    concerned: npt.NDArray[np.bool_] = accounts > 0
    if not for_quotes and len(accounts := accounts[concerned]):
        columns = view.store.columns
        concerned[concerned] = columns[accounts, Column.CREDITS_POSTED] > columns[accounts, Column.DEBITS_POSTED]
    return concerned


RULE = PaymentRule("overdraft", _check, Phase.FUNDING, concerned_payers=_concerned, in_quotes=(Phase.FUNDING, _quote))
