"""Orders that need a PIN but move no money: a balance check, a PIN change, and blocking one's own account.

They take the same path as payments, so that every PIN is compared, counted and logged in the same way.
"""

from __future__ import annotations

from kibubu.feed.v1.feed_pb2 import ACCOUNT_CHANGE_BLOCK_TRIED
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import clock_of_ledger
from kibubu_client.phones import normalised
from node.ledger.columns import Column
from node.ledger.commands import content_of
from node.ledger.statuses import PaymentStatus
from node.payments import pin as pin_rules
from node.payments.kinds import CHECK_BALANCE, OF_OWN_ACCOUNT, PIN_ALONE
from node.payments.pin_kernels import PIN_TRIES_MAX
from node.payments.plan import content_hash, derived_id
from node.service.accounts.customer_records import notice_command
from node.service.accounts.status import is_locked
from node.service.payments.order import OK, Order, Signing
from node.service.payments.view import LedgerView
from node.service.rpc.codec import with_status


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
    """Return an order that checks a retry's PIN. Its ID depends on the PIN, so the same wrong PIN counts only once."""
    signer = order.signer_account
    number = view.key_ring.try_id(
        lambda key: derived_id(order.payment_id, f"again {pin_rules.verifier(key, signer, pin).hex()}")
    )
    return Order(number, PIN_ALONE, order.ledger, order.content_hash, signer, signer)


def current_verdict(view: LedgerView, account: int, outcome: payments_pb2.Outcome) -> payments_pb2.Outcome:
    """Return the outcome of a PIN check, or a refusal if the accepted PIN has since been locked or replaced.

    A retry gets the stored outcome. That must not confirm an uncounted guess, or show today's data for an old PIN.
    """
    if outcome.status:
        return outcome
    if is_locked(view.store, account):
        return with_status(payments_pb2.Outcome, PaymentStatus.PIN_LOCKED)
    if outcome.timestamp_ns < view.store.columns.item(account, Column.PIN_SET_NS):
        return with_status(payments_pb2.Outcome, PaymentStatus.REQUEST_EXPIRED)
    return outcome


def pin_change(request: payments_pb2.ChangePinRequest, account: int, key: bytes) -> raft_pb2.Command:
    verifier = pin_rules.verifier(key, account, request.new_pin)
    action = raft_pb2.SetPinVerifier(account_number=account, pin_verifier=verifier)
    return raft_pb2.Command(request_id=request.request_id, set_pin_verifier=action)


def change(
    view: LedgerView, request_id: int, msisdn: str, currency: str, command: raft_pb2.Command, refusal: PaymentStatus
) -> Order | PaymentStatus:
    """Return an order that logs the account owner's `command` if the PIN is right and there is no `refusal`."""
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


def from_other_phone(view: LedgerView, order: Order, caller: str) -> Order:
    """Count wrong PINs against the calling phone when it tries to block another phone's account.

    They must not count against the account, or a stranger could lock its PIN or use up its owner's attempts. A caller
    has a few attempts a day, for all accounts together. A right guess blocks the account and so makes that PIN useless.
    """
    ids = _try_ids(view, order.ledger, caller)
    number = PIN_TRIES_MAX - callers_tries_left(view, order.ledger, caller)
    if number == PIN_TRIES_MAX:
        return order.refused(PaymentStatus.PIN_LOCKED)
    note = raft_pb2.NoteWrongSecret(payment_id=order.signer_account.to_bytes(16, "big"), number=number)
    command = raft_pb2.Command(request_id=ids[number], note_wrong_secret=note)
    # The claim stops two concurrent attempts by this caller from sharing one attempt number.
    return replace(order, signing=replace(order.signing, if_wrong=command, claim=derived_id(0, f"caller {caller}")))


def callers_tries_left(view: LedgerView, ledger: int, caller: str) -> int:
    return sum(view.store.remembered(one) is None for one in _try_ids(view, ledger, caller))


def warnings_to_owner(view: LedgerView, order: Order) -> list[raft_pb2.Command]:
    """Return the command for an SMS about a wrong PIN from another phone, at most once a day for an account."""
    number = derived_id(order.signer_account, "block-tried", _today(view, order.ledger))
    command = notice_command(number, ACCOUNT_CHANGE_BLOCK_TRIED, order.signer_account, order.ledger)
    return [command] if view.store.remembered(command.request_id) is None else []


def _try_ids(view: LedgerView, ledger: int, caller: str) -> list[bytes]:
    """Return the request IDs under which today's wrong PINs of this caller are logged."""
    first = _today(view, ledger) * PIN_TRIES_MAX
    return [derived_id(0, f"caller {caller}", first + number).to_bytes(16, "big") for number in range(PIN_TRIES_MAX)]


def _today(view: LedgerView, ledger: int) -> int:
    return clock_of_ledger(ledger).day_number(view.time_ns())
