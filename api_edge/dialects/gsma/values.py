"""Converts references, amounts and parties between the GSMA formats and the nodes' messages."""

from __future__ import annotations

import re
from collections.abc import Sequence

from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.common_pb2 import Party

from api_edge.amounts import amount_minor
from api_edge.dialects.gsma.errors import absent, refused
from api_edge.dialects.gsma.interface import PARAMETERS, Json
from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import CURRENCY_RULE

Identifiers = Sequence[Json]
"""The key-value pairs that together identify one account."""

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


def non_empty(**members: object) -> Json:
    """Return the members whose values are not empty, because the specification does not allow null."""
    return {name: value for name, value in members.items() if value}
