"""Checks the PIN or the ID number with which a customer reports by phone.

Many people know a customer's ID number. It therefore counts only while a thief may have taken the PIN away, and only
once in 30 days. Every refusal of it looks the same, so a caller learns nothing about the wallet or the number.
"""

from __future__ import annotations

import hmac

from kibubu.fraud_reports.v1 import fraud_reports_pb2 as pb
from msgspec.structs import replace

from kibubu_client.currencies import clock_of_ledger
from node.ledger.columns import Column
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.payments import pin as pin_rules
from node.payments.kinds import OF_OWN_ACCOUNT
from node.service.accounts.customer_records import CUSTOMER
from node.service.accounts.identity import read_id_number
from node.service.limits import ID_TRIES_MAX, PERMIT_S
from node.service.payments import pin_orders
from node.service.payments.order import OK, Order, Signing
from node.service.product import NodeParts
from node.service.records.codecs import TEXT_KEY, JsonRecord, versioned_json
from node.service.records.record_type import RecordType, always
from node.service.records.transaction import Transaction
from node.service.rpc.customer_statuses import CustomerStatus, name_of
from node.service.rpc.errors import NotAppliedError
from node.service.settings.key_ring import keyed_hash


class WrongIdNumbers(JsonRecord, frozen=True):
    day: int = 0
    attempts: tuple[str, ...] = ()  # keyed hashes, by which a retry is recognised


# By account, and by a keyed hash of the calling phone.
TRIES = RecordType("fraud-report-tries", TEXT_KEY, versioned_json(WrongIdNumbers), is_finished=always)


def answer(status: int, tries_left: int = 0) -> pb.ReportFraudResponse:
    return pb.ReportFraudResponse(status=status, status_name=name_of(status), tries_left=tries_left)


async def check_pin(
    parts: NodeParts, request: pb.ReportFraudRequest, account: int, other_phone: str, *, is_filed: bool
) -> pb.ReportFraudResponse:
    """Check the PIN like a payment's. Another phone's wrong PINs count against that phone, as when it blocks.

    Victims often block first, so another phone's PIN is compared even then. A right one does not end the block.
    """
    view, purpose = parts.view, b"report %b %b" % (request.request_id, other_phone.encode())
    if not account:
        return answer(PaymentStatus.PAYER_NOT_FOUND)
    try_id = view.key_ring.try_id(
        lambda key: int.from_bytes(keyed_hash(key, purpose, pin_rules.verifier(key, account, request.pin)))
    )
    order = Order(try_id, OF_OWN_ACCOUNT, view.store.columns.item(account, Column.LEDGER), 0, account, account)
    if other_phone:
        order = pin_orders.from_other_phone(view, replace(order, signing=Signing(ignores_block=True)), other_phone)
    outcome = await parts.pipeline.decide(order, request.pin)
    if other_phone and outcome.status == PaymentStatus.PIN_WRONG:
        if warnings := pin_orders.warnings_to_owner(view, order):
            await parts.admission.submit(commands=warnings)
        return answer(outcome.status, pin_orders.callers_tries_left(view, order.ledger, other_phone))
    if not outcome.status and not is_filed and view.time_ns() > outcome.timestamp_ns + PERMIT_S * NS:
        return answer(PaymentStatus.PAYMENT_ID_USED_FOR_ANOTHER_PAYMENT)  # The PIN may have changed since.
    return answer(outcome.status, outcome.pin_tries_left if outcome.status == PaymentStatus.PIN_WRONG else 0)


async def check_id_number(
    parts: NodeParts, request: pb.ReportFraudRequest, account: int, phone: str, *, may_count: bool
) -> pb.ReportFraudResponse:
    """Check an ID number. Each calling phone and each wallet has a few attempts a day."""
    view, transaction = parts.view, Transaction(parts.view.store, parts.view.time_ns(), "customer")
    if not (typed := read_id_number(request.id_number)):
        return answer(CustomerStatus.ID_NUMBER_MALFORMED)
    day = clock_of_ledger(view.tariffs.ledger_of(request.currency)).day_number(transaction.now_ns)
    keys = keyed_hash(view.pin_key, b"reporting phone", phone.encode()).hex(), str(account)
    attempt = keyed_hash(view.pin_key, request.request_id, f"{account} {typed}".encode()).hex()
    records = [transaction.read_or_empty(TRIES, key) for key in keys]
    of_phone, of_wallet = (
        [one for one in record.attempts if record.day == day and one != attempt] for record in records
    )
    if len(of_phone) >= ID_TRIES_MAX:
        return answer(CustomerStatus.ID_TRIES_USED_UP)
    customer = CUSTOMER.read(view.store, account) if may_count and len(of_wallet) < ID_TRIES_MAX else None
    if customer is not None:
        if hmac.compare_digest(customer.identity.id_number, typed):
            return answer(OK)
        transaction.put_if_changed(TRIES, keys[1], WrongIdNumbers(day, (*of_wallet, attempt)))
    transaction.put_if_changed(TRIES, keys[0], WrongIdNumbers(day, (*of_phone, attempt)))
    if not await transaction.commit(parts.admission):
        raise NotAppliedError("the ledger refused the attempt; try again")
    return answer(CustomerStatus.ID_NUMBER_WRONG, ID_TRIES_MAX - len(of_phone) - 1)
