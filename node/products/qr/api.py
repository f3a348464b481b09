"""Turns a Pay order that names a scanned code into an ordinary request to pay."""

from __future__ import annotations

import hmac

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT

from node.ledger.tiers import NS
from node.products.qr import rules
from node.products.qr.rules import CodeError
from node.products.qr.terms import needed_terms
from node.service.api_keys.keys import ApiKey
from node.service.operations import parties
from node.service.operations.operation_limits import ANSWER_S_DEFAULT
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType

QR_CODE = "qr_code"  # the kind of payee whose number is the text of a code
CODE_USE = RecordType("qr-use", TEXT_KEY, BYTES)  # the ID of a dynamic code's latest operation, by account and serial


def fill_from_code(view: LedgerView, draft: Draft, key: ApiKey, operation: pb.Operation) -> None:
    """Put the code's payee, amount and reference into the order. Raises RefusedError.

    The code must be for one of the key's accounts, unless the key is a payer app's. Any other number gets the same
    refusal whether it exists or not.
    """
    pay = operation.order.pay
    parties.require(key, RIGHT_COLLECT)
    if pay.payer.kind != "msisdn" or pay.consent_id or pay.code:
        raise RefusedError(common.REASON_INVALID, "payer", "must be a phone number, whose holder enters the PIN")
    terms = needed_terms(view, pay.currency)
    try:
        code = rules.read_code(pay.payee.number, terms)
    except CodeError as error:
        raise RefusedError(common.REASON_INVALID, "code", str(error)) from error
    payee = common.Party(kind=code.kind, number=code.number)
    if parties.named_account(key, payee, code.currency) is None:
        if key.business not in terms.payer_apps:
            raise RefusedError(common.REASON_FORBIDDEN, "code", "must be the code of one of this API key's accounts")
        parties.require(key, RIGHT_PAY_OUT)
    account_number = parties.find(view, key, payee, code.currency).account_number
    if not account_number:
        raise RefusedError(common.REASON_INVALID, "code", "names a till, paybill or agent that does not exist")
    if code.reference and pay.reference not in ("", code.reference):
        raise RefusedError(common.REASON_INVALID, "reference", "must be omitted or equal the code's reference")
    pay.reference = code.reference or pay.reference
    if code.kind == "paybill" and not pay.reference.strip():
        raise RefusedError(common.REASON_MISSING, "reference", "is required, because the code has no account number")
    pay.payee.CopyFrom(payee)
    pay.purpose = pb.PURPOSE_WITHDRAWAL if code.kind == "agent" else pb.PURPOSE_MERCHANT_PAYMENT
    if code.amount_minor:
        _check_signature(view, code, account_number)
        _use_once(draft, code, account_number, operation)
    elif not pay.amount_minor:
        raise RefusedError(common.REASON_MISSING, "amount", "is required, because the code has no amount")


def _check_signature(view: LedgerView, code: rules.Code, account_number: int) -> None:
    signatures = (rules.signature_of(code, account_number, pin_key) for pin_key in view.key_ring.all)
    if not any(hmac.compare_digest(one.encode(), code.signature.encode()) for one in signatures):
        raise RefusedError(common.REASON_INVALID, "code", "was altered, or was not made by this operator")


def _use_once(draft: Draft, code: rules.Code, account_number: int, operation: pb.Operation) -> None:
    """Reserve a dynamic code for this operation. The code is free again only if the operation fails."""
    pay, name = operation.order.pay, f"{account_number}/{code.serial}"
    if pay.amount_minor not in (0, code.amount_minor):
        raise RefusedError(common.REASON_INVALID, "amount", "must be omitted or equal the code's amount")
    pay.amount_minor = code.amount_minor
    earlier = draft.operation(draft.read(CODE_USE, name) or b"")
    if earlier is not None and earlier.state != pb.STATE_FAILED:
        state = "has already been paid" if earlier.state == pb.STATE_COMPLETED else "has a payment that is pending"
        raise RefusedError(common.REASON_WRONG_STATE, "code", f"the code {state}")
    left_s = code.expire_time_s - draft.now_ns // NS
    if left_s <= 0:
        raise RefusedError(common.REASON_EXPIRED, "code", "the code has expired")
    pay.expire_s = min(pay.expire_s or ANSWER_S_DEFAULT, left_s)
    draft.put(CODE_USE, name, operation.operation_id)
