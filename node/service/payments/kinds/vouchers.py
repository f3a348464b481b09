"""Money for somebody without an account: it waits with the operator, reserved and with its fee, for a week.

The receipt of the payment names the voucher; its secret, six digits that the sender passes on by another way, follows
from the payment's id under the PIN key, so it is stored nowhere. An agent pays it out in cash against both; or it goes
to the number's account as soon as there is one; or the sender takes it back; or the week ends, and everything goes
back, the fee as well. Wrong secrets are counted in the replicated state, and while one is being decided no other is
compared.
"""

from __future__ import annotations

import hmac
from itertools import count

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from node.ledger import layout
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TransferFlag
from node.ledger.statuses import PaymentKind, PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import VOUCHER_TO_ACCOUNT, KindTerms
from node.payments.plan import Leg, content_hash, derived_id
from node.service.documents.key_ring import ON_ITS_WAY_S
from node.service.limits import VOUCHERS_SHOWN_MAX
from node.service.payments.habits.numbers import is_abroad
from node.service.payments.kinds import plain
from node.service.payments.order import OK, Order, Posting, Promise, Request, Signing
from node.service.payments.past import id_as_reference, id_of, receipt_text, reference_text, registered_id
from node.service.payments.view import LedgerView
from node.storage.books.ledger_store import StoredPayment

VOUCHER_S = 7 * 24 * 3_600
SECRET_DIGITS = 6
SECRET_TRIES_MAX = 5
_ENDED = {layout.POSTED: PaymentStatus.VOUCHER_ALREADY_REDEEMED, layout.VOIDED: PaymentStatus.VOUCHER_EXPIRED,
          layout.EXPIRED: PaymentStatus.VOUCHER_EXPIRED}  # fmt: skip


def secret_of(key: bytes, voucher_id: int) -> str:
    number = int.from_bytes(hmac.digest(key, b"voucher" + voucher_id.to_bytes(16, "big"), "sha256")[:8], "big")
    return f"{number % 10**SECRET_DIGITS:0{SECRET_DIGITS}}"


def _secrets(view: LedgerView, voucher_id: int) -> list[str]:
    """Under the key of its time, and under the one before if it may have been on its way when that was replaced."""
    ring = view.key_ring
    stored = view.store.lookup_payment(voucher_id) if len(ring.all) > 1 else None
    if stored is None:
        return [secret_of(ring.current, voucher_id)]
    return [secret_of(ring.at(stored.timestamp_ns - ago_s * NS), voucher_id) for ago_s in (0, ON_ITS_WAY_S)]


def issue(view: LedgerView, request: Request) -> Order | PaymentStatus:
    order = plain.pay(view, request)
    if isinstance(order, PaymentStatus):
        return order
    if view.parties.account(order.ledger, "msisdn", order.payee_name):
        order = order.refused(PaymentStatus.PAYEE_IS_REGISTERED)
    elif is_abroad(order.payee_name, request.payment.currency):
        order = order.refused(PaymentStatus.PAYEE_IS_ABROAD)
    if order.payee_name and order.refusal is PaymentStatus.PAYEE_NOT_FOUND:
        order = replace(order, refusal=PaymentStatus.OPERATOR_ACCOUNT_MISSING)
    promise = Promise(voucher_secret=_secrets(view, order.payment_id)[0])
    return replace(order, promise=promise, posting=Posting(waits_s=VOUCHER_S, waits_as=PaymentStatus.VOUCHER_WAITS))


def waiting(view: LedgerView, sender: int) -> list[payments_pb2.WaitingVoucher]:
    """Newest first, with their secrets: only for who has just shown the PIN."""
    references = view.store.waiting_references((TransferCode.VOUCHER,), debit_account=sender)[-VOUCHERS_SHOWN_MAX:]
    payments = (view.past.payment_of(view.store.transfer_at(one)) for one in reversed(references))
    return [
        payments_pb2.WaitingVoucher(
            receipt=receipt_text(view.store, stored),
            payee_msisdn=reference_text(stored),
            amount_minor=int(stored.record["amount_minor"]),
            secret=_secrets(view, id_of(stored))[0],
            expire_time_ns=stored.timestamp_ns + VOUCHER_S * NS,
        )
        for stored in payments
        if stored is not None and _is_voucher(stored)
    ]


def redeem(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """By an agent, who enters the PIN and hands out the cash."""
    payment_id, terms, payment = request.payment_id, request.terms, request.payment
    voucher = view.past.named(payment.original_payment_id)
    if voucher is None or not _is_voucher(voucher):
        return PaymentStatus.VOUCHER_NOT_FOUND
    ledger = int(voucher.record["ledger"])
    if ledger != view.tariffs.ledger_of(payment.currency):
        return PaymentStatus.CURRENCY_DIFFERS
    named, agent = view.parties.caller(ledger, ("agent",), payment)
    if not agent:
        return PaymentStatus.PAYER_NOT_FOUND
    voucher_id = f"{id_of(voucher):032x}"
    content = content_hash(terms.kind, named, voucher_id, payment.amount_minor, payment.currency, "")
    order = _order(view, payment_id, terms, voucher, agent, content)
    if view.parties.kind_of(agent) not in terms.payer_kinds:
        order = order.refused(terms.not_of_payer_kind)
    if payment.amount_minor not in (0, order.amount_minor):
        order = order.refused(PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST)
    return _with_secret(view, order, id_of(voucher), request.secret)


def to_account(view: LedgerView, voucher: StoredPayment, account: int) -> Order:
    """The number has an account now. The id follows from the voucher and from how often this was refused."""
    ids = (registered_id(id_of(voucher), refused) for refused in count())
    payment_id = next(one for one in ids if view.past.payment(one) is None)
    content = content_hash(PaymentKind.REDEEM_VOUCHER, "", f"{id_of(voucher):032x}", 0, "", str(account))
    return _order(view, payment_id, VOUCHER_TO_ACCOUNT, voucher, account, content)


def _is_voucher(stored: StoredPayment) -> bool:
    is_sent = int(stored.record["status"]) == PaymentStatus.VOUCHER_WAITS and len(stored.legs) > 0
    return is_sent and not any(stored.legs["status"].tolist())


def _order(
    view: LedgerView, payment_id: int, terms: KindTerms, voucher: StoredPayment, payee: int, content: int
) -> Order:
    record = voucher.record
    order = Order(
        payment_id=payment_id,
        terms=terms,
        ledger=int(record["ledger"]),
        payer_account=int(record["payee_account"]),
        payee_account=payee,
        amount_minor=int(record["amount_minor"]),
        reference=id_as_reference(id_of(voucher)),
        content_hash=content,
        signer_account=payee,
        payee_name=view.parties.name_of(payee),
    )
    out = Leg(order.payer_account, payee, order.amount_minor, TransferCode.PRINCIPAL, order.ledger)
    ends = view.past.ending_legs(voucher, b"redeemed", TransferFlag.POST, TransferCode.VOUCHER_END)
    order = replace(order, posting=Posting([*ends, out], is_covered=True), signing=Signing(alone_on=id_of(voucher)))
    if int(view.store.columns[int(record["payer_account"]), Column.FLAGS]) & AccountFlag.FROZEN:
        # What somebody has put into vouchers before the account was frozen stays there, too, or goes back.
        order = order.refused(PaymentStatus.PAYER_FROZEN)
    return order.refused(_ENDED.get(view.past.end(voucher), OK))


def _with_secret(view: LedgerView, order: Order, voucher_id: int, secret: str) -> Order:
    """A wrong secret counts, and is revealed, only when the agent's PIN is right."""
    tries = _tries(view, voucher_id)
    if tries >= SECRET_TRIES_MAX:
        return order.refused(PaymentStatus.VOUCHER_LOCKED)
    if any(hmac.compare_digest(one.encode(), secret.encode()) for one in _secrets(view, voucher_id)):
        return order
    note = raft_pb2.NoteWrongSecret(payment_id=voucher_id.to_bytes(16, "big"), number=tries)
    command = raft_pb2.Command(request_id=_try_id(voucher_id, tries), note_wrong_secret=note)
    return replace(order, signing=replace(order.signing, refusal=PaymentStatus.VOUCHER_SECRET_WRONG, if_right=command))


def _tries(view: LedgerView, voucher_id: int) -> int:
    """Wrong secrets so far: each is a command whose id has its number."""
    for number in range(SECRET_TRIES_MAX):
        if view.store.remembered(_try_id(voucher_id, number)) is None:
            return number
    return SECRET_TRIES_MAX


def _try_id(voucher_id: int, number: int) -> bytes:
    return derived_id(voucher_id, "wrong-secret", number).to_bytes(16, "big")
