"""Converts references, amounts, parties, RFC 3339 times and refusals between GSMA's formats and the nodes'."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party, Reason, Refusal

from api_edge import refusals
from api_edge.amounts import amount_minor
from api_edge.dialects.gsma.interface import PARAMETERS, Json
from api_edge.fields import time_text
from api_edge.refusals import RefusedError
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)
MILLISECOND_NS = 1_000_000
_TIME_NS_MAX = 2**63 - 1 - MILLISECOND_NS

TEXT_CHARACTERS_MAX = 256
_STATUSES = {"businessRule": 400, "validation": 400, "authorisation": 401, "identification": 404, "internal": 500}
_REASONS = {
    ("validation", "formatError"): (common.REASON_INVALID, common.REASON_METHOD_NOT_ALLOWED),
    ("validation", "mandatoryValueNotSupplied"): (common.REASON_MISSING,),
    ("validation", "lengthError"): (common.REASON_TOO_LARGE,),
    ("validation", "currencyNotSupported"): (common.REASON_CURRENCY_NOT_SUPPORTED,),
    ("authorisation", "clientAuthorisationError"): (common.REASON_UNAUTHENTICATED,),
    ("authorisation", "requestingPartyAuthorisationError"): (common.REASON_FORBIDDEN, common.REASON_WRONG_PIN),
    ("authorisation", "requestDeclined"): (
        common.REASON_DECLINED, common.REASON_REJECTED, common.REASON_CANCELLED, common.REASON_REFUSED,
    ),
    ("identification", "identifierError"): (
        common.REASON_NOT_FOUND, common.REASON_PAYER_NOT_FOUND, common.REASON_PAYEE_NOT_FOUND,
    ),
    ("businessRule", "duplicateRequest"): (common.REASON_DUPLICATE,),
    ("businessRule", "rateLimitError"): (common.REASON_RATE_LIMITED, common.REASON_PAYER_BUSY),
    ("businessRule", "samePartiesError"): (common.REASON_SAME_PARTIES,),
    ("businessRule", "lessThanTransactionMinValue"): (common.REASON_AMOUNT_TOO_SMALL,),
    ("businessRule", "greaterThanTransactionMaxValue"): (common.REASON_AMOUNT_TOO_LARGE,),
    ("businessRule", "insufficientFunds"): (common.REASON_INSUFFICIENT_FUNDS,),
    ("businessRule", "accountMaxTotalValueExceeded"): (common.REASON_PAYER_LIMIT_EXCEEDED,),
    ("businessRule", "maxBalanceExceeded"): (common.REASON_PAYEE_LIMIT_EXCEEDED,),
    ("businessRule", "incorrectState"): (
        common.REASON_PAYER_NOT_ACTIVE, common.REASON_PAYEE_NOT_ACTIVE, common.REASON_WRONG_STATE,
        common.REASON_EXPIRED,
    ),
    ("businessRule", "transactionTypeError"): (common.REASON_NOT_ALLOWED,),
    ("businessRule", "quoteHasExpired"): (common.REASON_QUOTE_EXPIRED,),
    ("businessRule", "noMandateAuthority"): (common.REASON_NO_CONSENT,),
    ("serviceUnavailable", "genericError"): (common.REASON_UNAVAILABLE, common.REASON_UNKNOWN_OUTCOME),
    ("internal", "genericError"): (common.REASON_OPERATOR_FAULT, common.REASON_UNSPECIFIED),
}  # fmt: skip
ERROR_CODES = {reason: code for code, reasons in _REASONS.items() for reason in reasons}
# Maps the field names in the nodes' refusals to the specification's field names.
ERROR_FIELDS = {
    "payer": "debitParty", "payee": "creditParty", "amount_minor": "amount", "purpose": "type", "code": "oneTimeCode",
    "reference": "requestingOrganisationTransactionReference", "consent_id": "debitParty", "account": "accountId",
    "original": "originalTransactionReference", "payee_currency": "creditParty", "entry_id": "transactionReference",
    "quotation_id": "internationalTransferInformation.quotationReference", "idempotency_key": "X-CorrelationID",
    "callback_url": "X-Callback-URL", "context": "body", "order": "body", "credential": "Authorization",
    "rows": "transactions", "start_time_ns": "scheduledStartDate", "batch_id": "batchId", "paybill": "serviceProvider",
    "start_date": "startDate", "end_date": "endDate", "payments_max": "numberOfPayments", "frequency": "frequencyType",
    "lifetime_s": "codeLifetime", "redeemers": "redemptionAccountIdentifiers", "msisdn": "accountIdentifiers",
    "name": "identity[0].identityKyc.subjectName", "birth_date": "identity[0].identityKyc.dateOfBirth",
    "id_number": "identity[0].identityKyc.idDocument", "id_kind": "identity[0].identityKyc.idDocument",
    "status_note": "accountSubStatus", "id_check": "kycVerificationStatus", "checked_by": "kycVerificationEntity",
    "tier": "kycLevel", "holder_note": "identityStatus", "operation_id": "transactionReference",
    "agent": "Authorization", "short_code": "debitParty",
}  # fmt: skip

CONSENT_KEYS = ("mandatereference", "linkref")
_KINDS = {
    "msisdn": "msisdn", "accountid": "short_code", "organisationid": "short_code", "walletid": "walletid",
    "storeid": "till", "serviceprovider": "paybill", **dict.fromkeys(CONSENT_KEYS, "consent"),
}  # fmt: skip
_CATEGORIES = ("till", "paybill", "agent")
_QUALIFIERS = ("accountcategory", "consumerno")
_BANK_ACCOUNTS, _BANKS = frozenset({"bankaccountno", "iban"}), frozenset({"sortcode", "swiftbic", "bankname"})
_OUTSIDE_KEYS = {
    "bank_account": ("bankaccountno", "bankname"),
    "biller_account": ("consumerno", "serviceprovider"),
    "msisdn": ("msisdn", "serviceprovider"),
}
_UUID = re.compile(PARAMETERS["serverCorrelationId"]["schema"]["pattern"])


def time_ns_of(text: str | None) -> int:
    """Convert a validated timestamp to nanoseconds, clamped to the ledger's range. None becomes 0."""
    if text is None:
        return 0
    return min(max((datetime.fromisoformat(text) - _EPOCH) // _MICROSECOND * 1_000, 1), _TIME_NS_MAX)


def refused(reason: Reason.ValueType, field: str, rule: str, code: str = "") -> RefusedError:
    """Return a refusal with its GSMA category and code.

    `code` overrides the reason's usual code with a more exact one.
    """
    category, usual_code = ERROR_CODES[reason]
    error = refusals.refused(reason, field, rule)
    error.refusal.gsma_category, error.refusal.gsma_code = category, code or usual_code
    return error


def malformed(field: str, rule: str, code: str = "") -> RefusedError:
    return refused(common.REASON_INVALID, field, rule, code)


def absent(field: str) -> RefusedError:
    return refused(common.REASON_MISSING, field, "is required")


def unknown(field: str) -> RefusedError:
    return refused(common.REASON_NOT_FOUND, field, "was not found, or this key may not see it")


def _code(refusal: Refusal) -> tuple[str, str]:
    if refusal.gsma_code:
        return refusal.gsma_category, refusal.gsma_code
    return ERROR_CODES.get(refusal.reason, ("businessRule", "genericError"))


def http_status(refusal: Refusal) -> int:
    if refusal.reason in (common.REASON_RATE_LIMITED, common.REASON_METHOD_NOT_ALLOWED):
        return refusals.status_of(refusal)
    category, _ = _code(refusal)
    return _STATUSES.get(category, 503)


def error_object(refusal: Refusal, time_ns: int, fields: Mapping[str, str] = ERROR_FIELDS) -> Json:
    category, code = _code(refusal)
    field, sentence = refusal.field, refusal.sentence
    if refusal.rule or not refusal.gsma_code:  # otherwise `refused` created it, and it already has the GSMA field name
        field = fields.get(field.rpartition(".")[2], field)
    if field:
        sentence = f"{field}: " + sentence.removeprefix(f"{refusal.field}: ")
    return {
        "errorCategory": category,
        "errorCode": code,
        "errordescription": sentence[:TEXT_CHARACTERS_MAX],
        "errorDateTime": time_text(time_ns),
        "errorParameters": pairs(field=field, reason=refusal.rule or refusals.reason_name(refusal)),
    }


def pairs(**values: str) -> list[Json]:
    """Return the values as the specification's list of key-value pairs, omitting empty values, which it forbids."""
    return [{"key": key, "value": value[:TEXT_CHARACTERS_MAX]} for key, value in values.items() if value]


Identifiers = Sequence[Json]
"""The key-value pairs that together identify one account."""


def reference_of(operation_id: bytes) -> str:
    """Format an operation ID as a UUID. Callers use it as the reference of the operation and of the object it
    creates.
    """
    digits = operation_id.hex()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


def operation_id_of(reference: str) -> bytes:
    """Return the operation ID that a reference encodes, or empty bytes if the reference is not a UUID."""
    return bytes.fromhex(reference.replace("-", "")) if _UUID.fullmatch(reference) else b""


def minor_of(body: Json, amount_field: str = "amount", currency_field: str = "currency") -> int:
    """Return the body's amount in minor units, or 0 if the body has no such field."""
    if amount_field not in body:
        return 0
    if currency_field not in body:
        raise absent(currency_field)
    if body[currency_field] not in CURRENCIES:
        raise refused(common.REASON_CURRENCY_NOT_SUPPORTED, currency_field, f"must be {CURRENCY_RULE}")
    return amount_minor(body[amount_field].removesuffix("."), body[currency_field], amount_field)


def value_of(identifiers: Identifiers, *keys: str) -> str:
    for identifier in identifiers:
        if identifier["key"].lower() in keys:
            return str(identifier["value"])
    return ""


def without(identifiers: Identifiers, *keys: str) -> Identifiers:
    return [one for one in identifiers if one["key"].lower() not in keys]


def names_an_account_here(identifiers: Identifiers) -> bool:
    return bool(value_of(identifiers, *_KINDS))


def party_of(identifiers: Identifiers, field: str) -> Party:
    """Convert GSMA account identifiers into a Party.

    An empty list means the key's first account. An identifier that Kibubu cannot check, such as an IBAN, is refused
    even beside a phone number, because the caller may mean an account at another institution.
    """
    parties = []
    for identifier in identifiers:
        key = identifier["key"].lower()
        if key in _QUALIFIERS and names_an_account_here(identifiers):
            continue
        if (kind := _KINDS.get(key)) is None:
            raise refused(common.REASON_NOT_FOUND, field, f"must identify the account by one of {', '.join(_KINDS)}")
        if kind == "short_code" and (category := value_of(identifiers, "accountcategory")) in _CATEGORIES:
            kind = category
        parties.append(Party(kind=kind, number=identifier["value"]))
    if len(parties) > 1:
        parties[0].also.extend(parties[1:])
    return parties[0] if parties else Party()


def payee_of(identifiers: Identifiers, field: str) -> Party:
    """Convert identifiers into a Party, which may also be an account at a bank, a biller or another provider.

    A paybill has a number, so a `serviceprovider` that begins with a letter is the ID of another institution.
    """
    keys = {one["key"].lower() for one in identifiers}
    account, bank = value_of(identifiers, *_BANK_ACCOUNTS), value_of(identifiers, *_BANKS)
    has_one_of_each = len(keys & _BANK_ACCOUNTS) == len(keys & _BANKS) == 1
    if len(keys) == len(identifiers) and has_one_of_each and keys <= {*_BANK_ACCOUNTS, *_BANKS, "bankaccounttitle"}:
        return Party(kind="bank_account", number=account, institution=bank)
    provider = value_of(identifiers, "serviceprovider")
    if provider[:1].isalpha() and len(identifiers) == 2:
        for key, kind in (("consumerno", "biller_account"), ("msisdn", "wallet_account")):
            if key in keys:
                return Party(kind=kind, number=value_of(identifiers, key), institution=provider)
    return party_of(identifiers, field)


def identifiers_of(party: Party) -> list[Json]:
    if party.institution:
        number_key, institution_key = _OUTSIDE_KEYS[party.kind]
        number = "+" + party.number.removeprefix("+") if party.kind == "msisdn" else party.number
        return [{"key": number_key, "value": number}, {"key": institution_key, "value": party.institution}]
    if party.kind == "outside_sender":  # `accountid` or `msisdn` would name an account here
        return [{"key": "identityalias", "value": " ".join(filter(None, (party.name, party.number)))}]
    if not party.number:  # the specification requires an identifier even for the operator or an unknown account
        return [{"key": "accountcategory", "value": "unnamed"}]
    if party.kind == "msisdn":
        return [{"key": "msisdn", "value": "+" + party.number.removeprefix("+")}]
    if party.kind in _CATEGORIES:
        return [{"key": "accountid", "value": party.number}, {"key": "accountcategory", "value": party.kind}]
    return [{"key": "walletid" if party.kind == "walletid" else "accountid", "value": party.number}]


def recipient_kyc(party: Party) -> Json:
    """Return the name that another institution gave for the payee, as `recipientKyc`, or nothing."""
    return {"recipientKyc": {"subjectName": {"fullName": party.name}}} if party.institution and party.name else {}
