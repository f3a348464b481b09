"""Builds the orders that send money to a person without an account and that redeem it, and counts wrong secrets.

The amount and the fee stay reserved for a week. The payment's receipt code identifies the voucher. Its six-digit
secret, which the sender passes on separately, is derived from the payment's ID and the PIN key, and is never stored.

With both codes, the recipient can collect cash from an agent, or open an account and redeem the voucher into it. If the
sender cancels or the week ends, the amount and the fee are returned. Wrong secrets are counted in the replicated state,
and only one secret per voucher is checked at a time.

A receipt is public. An agent who does not give the recipient's number therefore sees no amount before the payout, and
uses a separate series of attempts. When those are used up, the voucher needs the number but is not locked.
"""

from __future__ import annotations

import hmac
from functools import partial

import msgspec
from kibubu.feed.v1 import feed_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.phones import is_abroad, normalised
from node.ledger import layout
from node.ledger.columns import AccountFlag, Column
from node.ledger.records import TransferFlag
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import PaymentStatus, TransferCode
from node.ledger.tiers import NS
from node.payments.kinds import KindTerms
from node.payments.plan import Leg, content_hash, derived_id
from node.products.vouchers.terms import VOUCHER_TO_ACCOUNT
from node.service.accounts.customer_records import notice_command
from node.service.accounts.freezes import has_legal_freeze
from node.service.accounts.status import is_blocked
from node.service.limits import VOUCHERS_SHOWN_MAX
from node.service.payments import plain_orders, waits
from node.service.payments.history import id_as_reference, id_of, receipt_text, reference_text
from node.service.payments.order import OK, Order, Posting, Promise, Request, Signing
from node.service.payments.screening import BlockedParties
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, plain_json
from node.service.records.record_type import RecordType
from node.service.settings.key_ring import SIGNING_DELAY_S_MAX
from node.storage.books.ledger_store import LedgerStore, StoredPayment

# A voucher locks after five wrong secrets. One account may use only three of those attempts, so that no single agent
# can lock a voucher, and only ten a day across all vouchers.
WRONG_FOR_A_VOUCHER_MAX, WRONG_IN_A_DAY_MAX = 3, 10
_DAY_NS = 86_400 * NS
VOUCHER_S = 7 * 24 * 3_600
SECRET_DIGITS = 6
SECRET_TRIES_MAX = 5
_FIRST_TRY_WITHOUT_NUMBER = SECRET_TRIES_MAX
_NOTICES = {  # the notification to the sender, by the number of wrong secrets
    WRONG_FOR_A_VOUCHER_MAX: feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG,
    _FIRST_TRY_WITHOUT_NUMBER + WRONG_FOR_A_VOUCHER_MAX: feed_pb2.ACCOUNT_CHANGE_VOUCHER_SECRET_WRONG,
    SECRET_TRIES_MAX: feed_pb2.ACCOUNT_CHANGE_VOUCHER_LOCKED,
}
_ENDED = {layout.POSTED: PaymentStatus.VOUCHER_ALREADY_REDEEMED, layout.VOIDED: PaymentStatus.VOUCHER_EXPIRED,
          layout.EXPIRED: PaymentStatus.VOUCHER_EXPIRED}  # fmt: skip


class WrongSecret(msgspec.Struct, frozen=True):
    voucher: str  # the payment's ID, in hex
    time_ns: int


_WRONG_SECRETS = RecordType("wrong_secrets", NUMBER_KEY, plain_json(list[WrongSecret]))  # by account


def _is_account_barred(store: LedgerStore, account: int, voucher_id: int, now_ns: int) -> bool:
    """Return whether the account has used up its attempts, either for this voucher or for the last 24 hours."""
    tries = _recent_wrong_secrets(store, account, now_ns)
    for_voucher = sum(int(one.voucher, 16) == voucher_id for one in tries)
    in_a_day = sum(one.time_ns > now_ns - _DAY_NS for one in tries)
    return for_voucher >= WRONG_FOR_A_VOUCHER_MAX or in_a_day >= WRONG_IN_A_DAY_MAX


def _recent_wrong_secrets(store: LedgerStore, account: int, now_ns: int) -> list[WrongSecret]:
    return [one for one in _WRONG_SECRETS.read_or_empty(store, account) if one.time_ns > now_ns - VOUCHER_S * NS]


def secret_of(key: bytes, voucher_id: int) -> str:
    number = int.from_bytes(hmac.digest(key, b"voucher" + voucher_id.to_bytes(16, "big"), "sha256")[:8], "big")
    return f"{number % 10**SECRET_DIGITS:0{SECRET_DIGITS}}"


def _secrets(view: LedgerView, voucher_id: int) -> list[str]:
    """Return the voucher's valid secrets.

    The first is derived from the PIN key in force when it was logged. The second covers a key rotation while the
    payment was in flight.
    """
    ring = view.key_ring
    stored = view.store.lookup_payment(voucher_id) if len(ring.all) > 1 else None
    if stored is None:
        return [secret_of(ring.current, voucher_id)]
    return [secret_of(ring.at(stored.timestamp_ns - ago_s * NS), voucher_id) for ago_s in (0, SIGNING_DELAY_S_MAX)]


def issue(view: LedgerView, request: Request) -> Order | PaymentStatus:
    order = plain_orders.pay(view, request)
    if isinstance(order, PaymentStatus):
        return order
    if view.parties.account(order.ledger, "msisdn", order.payee_name):
        order = order.refused(PaymentStatus.PAYEE_IS_REGISTERED)
    elif is_abroad(order.payee_name, request.payment.currency):
        order = order.refused(PaymentStatus.PAYEE_IS_ABROAD)
    elif view.cached(BlockedParties).has(order.payee_name):
        order = order.refused(PaymentStatus.PAYEE_FROZEN)
    if order.payee_name and order.refusal is PaymentStatus.PAYEE_NOT_FOUND:
        order = replace(order, refusal=PaymentStatus.OPERATOR_ACCOUNT_MISSING)
    promise = Promise(voucher_secret=_secrets(view, order.payment_id)[0])
    return replace(order, promise=promise, posting=Posting(waits_s=VOUCHER_S, waits_as=PaymentStatus.VOUCHER_WAITS))


def waiting(view: LedgerView, sender: int) -> list[payments_pb2.WaitingVoucher]:
    """Return the sender's unredeemed vouchers with their secrets, newest first. Call this only after a PIN check."""
    references = view.store.waiting_references((TransferCode.VOUCHER,), debit_account=sender)[-VOUCHERS_SHOWN_MAX:]
    payments = (view.history.payment_of(view.store.transfer_at(one)) for one in reversed(references))
    return [
        payments_pb2.WaitingVoucher(
            receipt=receipt_text(view.store, stored),
            payee_msisdn=reference_text(stored),
            amount_minor=int(stored.record["amount_minor"]),
            secret=_secrets(view, id_of(stored))[0],
            expire_time_ns=stored.timestamp_ns + VOUCHER_S * NS,
            is_locked=_tries(view, id_of(stored)) >= SECRET_TRIES_MAX,
        )
        for stored in payments
        if stored is not None and _is_voucher(stored)
    ]


def redeem(view: LedgerView, request: Request) -> Order | PaymentStatus:
    """Build the order that redeems a voucher, as cash at an agent or into the recipient's own account."""
    payment_id, terms, payment = request.payment_id, request.terms, request.payment
    ledger = view.tariffs.ledger_of(payment.currency)
    named, account = view.parties.caller(ledger, ("agent",), payment, request.first_caller)
    is_agent = view.parties.kind_of(account) in terms.payer_kinds
    # A retry gets its first outcome, even if the setting was switched on in between.
    is_new_at_agent = is_agent and (request.is_quote or not view.history.payment(payment_id))
    if is_new_at_agent and view.voucher_needs_number and not payment.payee:
        return PaymentStatus.PAYEE_NOT_FOUND
    voucher = view.history.named(payment.original_payment_id)
    if voucher is None or not _is_voucher(voucher):
        return PaymentStatus.VOUCHER_NOT_FOUND
    lacks_number = is_agent and normalised(payment.payee, payment.currency) != reference_text(voucher)
    is_hidden = lacks_number and view.store.rules >= ATOMIC_GROUPS  # An older edge would show the amount as 0.
    first_try = _FIRST_TRY_WITHOUT_NUMBER if is_hidden else 0
    needs_number = view.voucher_needs_number or (
        is_hidden and _tries(view, id_of(voucher), first_try) >= SECRET_TRIES_MAX
    )
    if is_new_at_agent and lacks_number and needs_number:
        return PaymentStatus.VOUCHER_NOT_FOUND if payment.payee else PaymentStatus.PAYEE_NOT_FOUND
    if int(voucher.record["ledger"]) != ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    if not account:
        return PaymentStatus.PAYER_NOT_FOUND
    is_own = not is_agent and not payment.payer and named == reference_text(voucher)
    if not is_agent and not is_own:
        return terms.not_of_payer_kind  # A refused order would show the amount to anybody who has the receipt.
    content = content_hash(terms.kind, named, f"{id_of(voucher):032x}", payment.amount_minor, payment.currency, "")
    order = _order(view, payment_id, VOUCHER_TO_ACCOUNT if is_own else terms, voucher, account, content)
    differs = OK if payment.amount_minor in (0, order.amount_minor) else PaymentStatus.PAYMENT_DIFFERS_FROM_REQUEST
    # The secret and the phone replace the PIN if the money can only go to that phone's account.
    signing = replace(order.signing, is_authorised=is_own, refusal=differs)
    order = replace(order, signing=signing, promise=Promise(hides_amount=is_hidden))
    return _with_secret(view, order if is_hidden else order.refused(differs), voucher, request.secret, first_try)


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
    ends = view.history.ending_legs(voucher, b"redeemed", TransferFlag.POST, TransferCode.VOUCHER_END)
    order = replace(order, posting=Posting([*ends, out], is_covered=True), signing=Signing(claim=id_of(voucher)))
    sender, recipient = int(record["payer_account"]), reference_text(voucher)
    if (
        # A frozen sender's vouchers cannot be redeemed. Their money stays reserved or returns to the sender.
        int(view.store.columns[sender, Column.FLAGS]) & AccountFlag.FROZEN
        # The recipient has registered since, and may get no cash.
        or has_legal_freeze(view.store, view.parties.account(order.ledger, "msisdn", recipient))
        or view.cached(BlockedParties).has(recipient)
        or (waits.waits_with_payer(voucher) and is_blocked(view.store, sender))
    ):
        order = order.refused(PaymentStatus.PAYER_FROZEN)
    if view.time_ns() < waits.due_ns(view.store, voucher) and view.history.end(voucher) == layout.ACTIVE:
        order = order.refused(PaymentStatus.ORIGINAL_MAY_STILL_BE_STOPPED)
    return order.refused(_ENDED.get(view.history.end(voucher), OK))


def _with_secret(view: LedgerView, order: Order, voucher: StoredPayment, secret: str, first_try: int) -> Order:
    """Add the check of the voucher's secret to the order.

    At an agent, a wrong secret is counted and reported only if the agent's PIN is correct.
    """
    voucher_id, tries = id_of(voucher), _tries(view, id_of(voucher))

    def lock() -> PaymentStatus:
        is_barred = _is_account_barred(view.store, order.signer_account, voucher_id, view.time_ns())
        return PaymentStatus.VOUCHER_LOCKED if is_barred or tries >= SECRET_TRIES_MAX else OK

    if order.refusal:
        return order.refused(lock())
    # The account's other attempts may be counted while this one is queued.
    signing = replace(order.signing, recheck=lock)
    if not any(hmac.compare_digest(one.encode(), secret.encode()) for one in _secrets(view, voucher_id)):
        number = first_try + _tries(view, voucher_id, first_try)
        counting = partial(_counting, view, voucher, order.signer_account, number)
        signing = replace(signing, refusal=PaymentStatus.VOUCHER_SECRET_WRONG, with_refusal=counting)
    return replace(order, signing=signing).refused(lock())


def _counting(view: LedgerView, voucher: StoredPayment, account: int, tries: int) -> list[raft_pb2.Command]:
    """Return the commands that count one more wrong secret, for the voucher and for the account that entered it.

    The caller must hold the account's lock until they are applied.
    """
    voucher_id, record, now_ns = id_of(voucher), voucher.record, view.time_ns()
    wrong = [*_recent_wrong_secrets(view.store, account, now_ns), WrongSecret(f"{voucher_id:032x}", now_ns)]
    note = raft_pb2.NoteWrongSecret(payment_id=voucher_id.to_bytes(16, "big"), number=tries)
    commands = [
        raft_pb2.Command(request_id=_try_id(voucher_id, tries), note_wrong_secret=note),
        _WRONG_SECRETS.put(account, wrong, request_id=derived_id(voucher_id, _WRONG_SECRETS.name, tries)),
    ]
    if change := _NOTICES.get(tries + 1):
        number = derived_id(voucher_id, "wrong-secret-notice", tries)
        commands.append(notice_command(number, change, int(record["payer_account"]), int(record["ledger"])))
    return commands


def _tries(view: LedgerView, voucher_id: int, first_try: int = 0) -> int:
    """Return the number of wrong secrets so far. Each is logged as a command whose ID is derived from its number."""
    for number in range(SECRET_TRIES_MAX):
        if view.store.remembered(_try_id(voucher_id, first_try + number)) is None:
            return number
    return SECRET_TRIES_MAX


def _try_id(voucher_id: int, number: int) -> bytes:
    return derived_id(voucher_id, "wrong-secret", number).to_bytes(16, "big")
