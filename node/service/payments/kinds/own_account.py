"""Orders that move no money and need a PIN: a balance check, a new PIN, blocking one's account. They take the same way
as payments, so that each PIN is compared, counted and logged alike."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.ledger.commands import content_of
from node.ledger.currencies import clock_of_ledger
from node.ledger.statuses import PaymentStatus
from node.payments import pin as pin_rules
from node.payments.kinds import CHECK_BALANCE, OF_OWN_ACCOUNT, PIN_ALONE
from node.payments.pin_tries import PIN_TRIES_MAX
from node.payments.plan import content_hash, derived_id
from node.service.payments.order import OK, Order, Signing
from node.service.payments.requests import PayRequests
from node.service.payments.view import LedgerView


def check_balance(view: LedgerView, request_id: int, msisdn: str, currency: str) -> Order | PaymentStatus:
    if request_id == 0:
        return PaymentStatus.PAYMENT_ID_MUST_NOT_BE_ZERO
    ledger = view.tariffs.ledger_of(currency)
    if not ledger:
        return PaymentStatus.CURRENCY_DIFFERS
    payer = normalised(msisdn, currency)
    account = view.parties.account(ledger, "msisdn", payer)
    if not account:
        return PaymentStatus.PAYER_NOT_FOUND
    content = content_hash(CHECK_BALANCE.kind, payer, "", 0, currency, "")
    return Order(request_id, CHECK_BALANCE, ledger, content, account, account)


def pin_of_retry(view: LedgerView, order: Order, pin: str) -> Order:
    """The PIN that came with a payment which was decided before. The id follows from both, so the same PIN again is
    the same try."""
    signer = order.signer_account
    number = view.key_ring.try_id(
        lambda key: derived_id(order.payment_id, f"again {pin_rules.verifier(key, signer, pin).hex()}")
    )
    return Order(number, PIN_ALONE, order.ledger, order.content_hash, signer, signer)


def pin_of_merchant(view: LedgerView, request: payments_pb2.PayRequest) -> Order | PaymentStatus:
    """Under a request to pay: compared, counted and logged once for each request's id."""
    account = PayRequests(view).merchant_account(request)
    if not account:
        return PaymentStatus.PAYEE_NOT_FOUND
    number = derived_id(int.from_bytes(request.pay_request_id, "big"), "signed")
    content = content_hash(
        CHECK_BALANCE.kind, request.merchant, request.payer_msisdn, request.amount_minor, request.currency,
        request.reference,
    )  # fmt: skip
    return Order(number, PIN_ALONE, view.tariffs.ledger_of(request.currency), content, account, account)


def pin_change(request: payments_pb2.ChangePinRequest, account: int, key: bytes) -> raft_pb2.Command:
    verifier = pin_rules.verifier(key, account, request.new_pin)
    action = raft_pb2.SetPinVerifier(account_number=account, pin_verifier=verifier)
    return raft_pb2.Command(request_id=request.request_id, set_pin_verifier=action)


def change(
    view: LedgerView, request_id: int, msisdn: str, currency: str, command: raft_pb2.Command, refusal: PaymentStatus
) -> Order | PaymentStatus:
    """A command of an account's owner: logged where the PIN is right and there is no `refusal`."""
    order = check_balance(view, request_id, msisdn, currency)
    if isinstance(order, PaymentStatus):
        return order
    purpose = str(command.WhichOneof("action"))
    getattr(command, purpose).account_number = order.payer_account
    used = view.store.remembered(command.request_id)
    if used is not None and used.content_hash != content_of(command.SerializeToString()):
        return PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT
    content = content_hash(OF_OWN_ACCOUNT.kind, normalised(msisdn, currency), "", 0, currency, purpose)
    signing = Signing(refusal, if_right=command if refusal is OK else None)
    return replace(order, terms=OF_OWN_ACCOUNT, content_hash=content, signing=signing)


def from_other_phone(view: LedgerView, order: Order) -> Order:
    """Somebody who has lost a phone blocks the account from any other. So anybody can try PINs there, and three wrong
    ones must not lock the owner out: they are counted apart, a few a day, and then no more are compared."""
    account, left = order.signer_account, other_phones_tries_left(view, order.signer_account)
    if not left:
        return order.refused(PaymentStatus.PIN_LOCKED)
    number = PIN_TRIES_MAX - left
    note = raft_pb2.NoteWrongSecret(payment_id=account.to_bytes(16, "big"), number=number)
    command = raft_pb2.Command(request_id=_try_id(view, account, number), note_wrong_secret=note)
    # Alone, or two would be compared under one number.
    return replace(order, signing=replace(order.signing, if_wrong=command, alone_on=account))


def other_phones_tries_left(view: LedgerView, account: int) -> int:
    """Each wrong one is a command whose id has its day and number."""
    return sum(view.store.remembered(_try_id(view, account, number)) is None for number in range(PIN_TRIES_MAX))


def _try_id(view: LedgerView, account: int, number: int) -> bytes:
    day = clock_of_ledger(int(view.store.columns[account, Column.LEDGER])).day_number(view.time_ns())
    return derived_id(account, "other-phone", day * PIN_TRIES_MAX + number).to_bytes(16, "big")
