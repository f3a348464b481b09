"""Validates a Pay order: resolves its accounts, checks the API key's rights, and determines the payment kind.

Balances and limits are checked only by the payment itself, so that a request reveals nothing about a customer's money.
"""

from __future__ import annotations

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, Key

from node.ledger.columns import AccountKind
from node.ledger.statuses import PaymentKind, PaymentStatus
from node.payments.kinds import BUSINESS_KEYS, MERCHANT_KEYS
from node.products.pay_requests.public import EXPIRE_S_MAX
from node.service.operations import parties
from node.service.operations.checks import check_currency, with_plain_spaces
from node.service.operations.operation_limits import REFERENCE_CHARACTERS_MAX
from node.service.operations.refusals import RefusedError, refused_by
from node.service.payments.view import LedgerView

_FROM_OWN = (pb.PURPOSE_PAY_OUT, pb.PURPOSE_DEPOSIT, pb.PURPOSE_SETTLEMENT)
_OF_PURPOSE = {
    pb.PURPOSE_PAY_OUT: PaymentKind.MERCHANT_PAYOUT,
    pb.PURPOSE_DEPOSIT: PaymentKind.CASH_IN,
    pb.PURPOSE_WITHDRAWAL: PaymentKind.CASH_OUT,
    pb.PURPOSE_INTERNATIONAL: PaymentKind.REMITTANCE,
}
_PURPOSES = frozenset(pb.Purpose.values())
_PERSONAL = ("msisdn", "walletid")


def find_parties(
    view: LedgerView, key: Key, pay: pb.Pay, operation: pb.Operation, *, has_consent: bool, is_scanned: bool = False
) -> bool:
    """Resolve and check the payer and payee, and return whether the money comes from the business's own account.

    An order with a consent may omit the payer, because the consent identifies the payer. `is_scanned` means that the
    payee comes from a QR code that this key may pay.
    """
    transaction, currency = operation.transaction, pay.currency
    transaction.amount_minor, transaction.currency = pay.amount_minor, currency[:3]
    payer, payee = transaction.payer, transaction.payee
    if pay.payer.number or not has_consent:
        named = _or_agent(pay.payer) if pay.purpose == pb.PURPOSE_DEPOSIT else pay.payer
        payer.CopyFrom(parties.find(view, key, named, currency))
    named = _or_agent(pay.payee) if pay.purpose == pb.PURPOSE_WITHDRAWAL else pay.payee
    payee.CopyFrom(parties.find(view, key, named, transaction.payee_currency or currency))
    own_payer, own_payee = (
        parties.own_account(key, payer.account_number),
        parties.own_account(key, payee.account_number),
    )
    if own_payer is not None and pay.purpose not in _FROM_OWN:
        # At a checkout the buyer types the payer's number, and could enter one of the shop's own numbers.
        if payer.kind not in _PERSONAL:
            if pay.is_collection and own_payee is not None and not key.collects_from_own_accounts:
                sentence = "a collection cannot debit one of this key's own accounts; use a transfer between them"
                raise RefusedError(common.REASON_NOT_ALLOWED, "payer", sentence)
        elif not has_consent and (payer.kind == "msisdn" or own_payee is not None):
            own_payer = None
    for party, own in ((payee, own_payee), (payer, own_payer)):
        if own is not None:
            operation.account_number = own.account_number
            if party is payer or not transaction.payee_currency:
                party.kind, party.number = own.kind, own.number
    is_own = own_payer is not None or pay.purpose in _FROM_OWN or (not has_consent and payer.kind not in _PERSONAL)
    parties.require(key, RIGHT_PAY_OUT if is_own else RIGHT_COLLECT)
    check_form(view, pay)
    transaction.reference = checked_reference(pay.reference, REFERENCE_CHARACTERS_MAX)
    if is_own and own_payer is None:
        raise _foreign("payer")
    if not is_own and own_payee is None and not is_scanned and not _is_to_person(view, pay, payee):
        raise _foreign("payee")
    if not payer.account_number and (payer.number or not has_consent):
        raise refused_by(PaymentStatus.PAYER_NOT_FOUND)
    if not payee.account_number:
        raise refused_by(PaymentStatus.PAYEE_NOT_FOUND)
    return is_own


def _or_agent(party: common.Party) -> common.Party:
    return (
        common.Party(kind="agent", number=party.number, also=party.also) if party.kind in ("", "short_code") else party
    )


def _foreign(field: str) -> RefusedError:
    return RefusedError(common.REASON_FORBIDDEN, field, "must be one of this API key's accounts")


def _is_to_person(view: LedgerView, pay: pb.Pay, payee: common.Party) -> bool:
    """Return whether the order is a transfer to a person.

    A key may initiate a customer's transfer to a person, but may never collect on behalf of another business.
    """
    if pay.purpose not in (pb.PURPOSE_UNSPECIFIED, pb.PURPOSE_INTERNATIONAL) or payee.kind not in _PERSONAL:
        return False
    return not payee.account_number or view.parties.kind_of(payee.account_number) == AccountKind.CUSTOMER


def check_form(view: LedgerView, pay: pb.Pay) -> None:
    if pay.purpose not in _PURPOSES:
        raise RefusedError(common.REASON_INVALID, "purpose", "is not a purpose that this node supports")
    if pay.amount_minor <= 0:
        raise refused_by(PaymentStatus.AMOUNT_MUST_BE_POSITIVE)
    if pay.expire_s > EXPIRE_S_MAX:
        raise RefusedError(common.REASON_INVALID, "expire_s", f"must be at most {EXPIRE_S_MAX}")
    check_currency(view, pay.currency)


def checked_reference(text: str, length_max: int) -> str:
    """Return the reference as it is stored and shown. Raise RefusedError if it is too long or unprintable."""
    reference = with_plain_spaces(text)
    if len(reference) > length_max:
        raise RefusedError(common.REASON_INVALID, "reference", f"must have at most {length_max} characters")
    if not reference.isprintable():
        hidden = next(character for character in reference if not character.isprintable())
        sentence = f"must not contain the unprintable character U+{ord(hidden):04X}"
        raise RefusedError(common.REASON_INVALID, "reference", sentence)
    return reference


def require_right(key: Key, pay: pb.Pay) -> None:
    """Refuse a key that has no right to make payments of this purpose.

    This must run before any check whose refusal is stored. `find_parties` checks the exact right later.
    """
    if pay.purpose in _FROM_OWN:
        parties.require(key, RIGHT_PAY_OUT)
    parties.require(key, RIGHT_COLLECT, RIGHT_PAY_OUT)


def kind_of(pay: pb.Pay, transaction: pb.Transaction, *, is_asked: bool) -> PaymentKind:
    payer, payee, purpose = transaction.payer.kind, transaction.payee.kind, pay.purpose
    if purpose == pb.PURPOSE_WITHDRAWAL:
        _allow(payee == "agent", "must be an agent for a cash withdrawal")
    elif purpose == pb.PURPOSE_MERCHANT_PAYMENT:
        _allow(payee in MERCHANT_KEYS, "must be a till or a paybill")
    elif purpose:
        _allow(payee not in BUSINESS_KEYS, "must be a phone number")
    if purpose in _OF_PURPOSE:
        return _OF_PURPOSE[purpose]
    if payee in MERCHANT_KEYS:
        return (
            PaymentKind.PAY_REQUEST if is_asked else PaymentKind.PAY_TILL if payee == "till" else PaymentKind.PAY_BILL
        )
    if payer == payee == "agent":
        return PaymentKind.AGENT_FLOAT
    return PaymentKind.MERCHANT_PAYOUT if payer in MERCHANT_KEYS else PaymentKind.SEND_MONEY


def _allow(is_allowed: bool, sentence: str) -> None:
    if not is_allowed:
        raise RefusedError(common.REASON_NOT_ALLOWED, "payee", sentence)
