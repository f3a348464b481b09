"""The payment rule that lends a payment's shortfall, and that keeps a debtor's money for the lender."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import numpy.typing as npt
from kibubu.overdraft.v1 import overdraft_pb2 as pb
from msgspec import Struct

from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.payments import fast_path as c
from node.payments.kinds import KindTerms, Signer
from node.payments.limits import available_minor
from node.payments.plan import Leg, pack_funding
from node.products.overdraft.notices import OverdraftNotice, notice_command
from node.products.overdraft.records import TERMS_NARRATIVE, each_owed_minor, overdrafts_of, owed_minor
from node.products.overdraft.terms import CONTROL
from node.service.accounts.status import SHUT
from node.service.accounts.sub_accounts import SubAccounts
from node.service.payments.order import OK
from node.service.payments.rules import Context, FastRows, Funding, PaymentRule, Phase, StagedPayment
from node.service.payments.view import LedgerView
from node.storage.archive.catalog import ArchiveError

_DEBT = AccountKind.DEBT
_DRAW, _OWED, _FEE = int(TransferCode.OVERDRAFT_DRAW), int(TransferCode.DEBT), int(TransferCode.DEBT_FEE)


class _Shortfall(Struct, frozen=True, gc=False):
    payment_id: int
    kind: int
    wallet: int
    payee: int
    has_minor: int
    amount_minor: int


def _check(view: LedgerView, payment: StagedPayment, context: Context) -> PaymentStatus:
    order = payment.order
    debt_account = view.cached(SubAccounts).of(order.payer_account, _DEBT)
    if not debt_account or order.posting.is_covered or order.terms.moves_to_payer:
        return OK
    if _comes_before_debt(order.terms, context.payer[Column.FLAGS]):
        return OK
    own_minor = available_minor(context.payer) - owed_minor(view.store, debt_account)
    if own_minor + order.posting.freed.amount_minor >= order.amount_minor + payment.fee.fee_minor:
        return OK
    is_confirmed = order.promise.borrowing[0] > 0 and not order.signing.is_authorised
    if not is_confirmed or (funding := _offer(view, payment, context)) is None:
        return order.terms.too_little
    if not _is_agreed(funding, *order.promise.borrowing):
        return PaymentStatus.PRICE_HAS_CHANGED
    payment.funding = funding
    return OK


def _is_agreed(offer: Funding, most_minor: int, fee_max_minor: int, daily_max_minor: int, terms_number: int) -> bool:
    """Return whether a draw is no worse than its quote. A client of release 0.3.0 confirms only two amounts."""
    if terms_number and (offer.terms_number != terms_number or offer.daily_cost_minor > daily_max_minor):
        return False
    return offer.amount_minor <= most_minor and offer.cost_minor <= fee_max_minor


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
    if draw_minor <= 0 or order.posting.first_id:  # A payment request never borrows, whatever its kind.
        return None
    shortfall = _Shortfall(
        order.payment_id, order.terms.kind, order.payer_account, order.payee_account, has_minor, draw_minor
    )
    return _offers(view, order.ledger, [shortfall], context.now_ns)[0]


def _offers(view: LedgerView, ledger: int, shortfalls: Sequence[_Shortfall], now_ns: int) -> list[Funding | None]:
    """Return the draw that covers each shortfall, or None where the customer cannot borrow it."""
    offers: list[Funding | None] = [None] * len(shortfalls)
    try:
        overdrafts = overdrafts_of(view, np.array([one.wallet for one in shortfalls], np.int64), now_ns)
    except ArchiveError:  # An old debt must not fail the other payments of its micro-batch.
        return offers
    terms, lender = overdrafts[0].terms, overdrafts[0].lender
    if terms is None or not lender or view.store.columns.item(lender, Column.FLAGS) & SHUT:
        return offers
    kinds, funds_minor = {PaymentKind[name.upper()] for name in terms.kinds}, view.history.available_minor(lender)
    control, needs_notice = view.parties.system(ledger, CONTROL), view.store.rules < ATOMIC_GROUPS
    for at, (one, own) in enumerate(zip(shortfalls, overdrafts, strict=True)):
        draw_minor, owed, (number, price) = one.amount_minor, own.debt.owed_minor, own.agreed
        if price is None or one.kind not in kinds or not 0 < draw_minor <= min(own.available_minor, funds_minor):
            continue
        if (owed and one.has_minor) or lender == one.payee:  # Money in a debtor's wallet is about to be repaid.
            continue
        narrative = TERMS_NARRATIVE % number
        legs = [
            Leg(lender, own.wallet, draw_minor, _DRAW, ledger, reference=0 if needs_notice else own.due_ns),
            Leg(control, own.debt_account, draw_minor, _OWED, ledger, reference=lender, narrative=narrative),
        ]
        if fee_minor := price.access_fee_minor(draw_minor):
            legs.append(Leg(control, own.debt_account, fee_minor, _FEE, ledger))
        command = None
        if needs_notice:  # A node of release 0.3.0 cannot derive the feed event from the legs.
            notice = OverdraftNotice(change=pb.CHANGE_DRAWN, lender=lender, fee_minor=fee_minor, due_ns=own.due_ns)
            command = notice_command(one.payment_id, notice)
        daily_minor = price.band(owed + draw_minor + fee_minor).fee_minor
        cap_minor = price.fees_max_minor(draw_minor + own.debt.borrowed_minor)
        transfers = pack_funding(one.payment_id, legs)
        offers[at] = Funding(
            draw_minor, fee_minor, daily_minor, cap_minor, lender, own.due_ns, number, transfers, command
        )
    return offers


def _check_rows(view: LedgerView, batch: FastRows) -> npt.NDArray[np.bool_]:
    """Lend the confirmed shortfalls. Select the other debtors, and for quotes all who ever opted in."""
    accounts = view.cached(SubAccounts).of_each(batch.rows[:, c.PAYER], _DEBT)
    if not batch.requests or not accounts.any():
        return accounts > 0
    is_short, ledgers = (batch.rows[:, c.SHORTFALL] > 0) & (accounts > 0), batch.payers[:, Column.LEDGER]
    for ledger in set(ledgers[is_short].tolist()):
        _lend(view, batch, ledger, np.flatnonzero(is_short & (ledgers == ledger)).tolist())
    is_left: npt.NDArray[np.bool_] = (each_owed_minor(view.store, accounts) > 0) & ~is_short
    return is_left


def _lend(view: LedgerView, batch: FastRows, ledger: int, numbers: list[int]) -> None:
    requests, shortfalls = [batch.requests[at] for at in numbers], []
    rows = batch.rows[:, [c.PAYER, c.PAYEE, c.AMOUNT, c.FEE]][numbers].tolist()
    funds_minor = map(available_minor, batch.payers[numbers, : Column.FEATURES].tolist())
    for request, (payer, payee, amount_minor, fee_minor), has_minor in zip(requests, rows, funds_minor, strict=True):
        payment_id, draw_minor = int.from_bytes(request.payment_id), amount_minor + fee_minor - has_minor
        shortfalls.append(_Shortfall(payment_id, request.kind, payer, payee, has_minor, draw_minor))
    for at, request, offer in zip(numbers, requests, _offers(view, ledger, shortfalls, batch.now_ns), strict=True):
        if offer and _is_agreed(
            offer, request.borrow_max_minor, request.borrow_fee_max_minor, request.borrow_daily_fee_max_minor,
            request.borrow_terms_number,
        ):  # fmt: skip
            batch.fundings[at] = offer


RULE = PaymentRule("overdraft", _check, Phase.FUNDING, check_rows=_check_rows, in_quotes=(Phase.FUNDING, _quote))
