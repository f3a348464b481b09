"""Identifies a typed number as a phone, till, paybill or agent, so that the menu can point out a mix-up early."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2
from phonenumbers import country_code_for_region

from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import REGION_OF, normalised
from node.payments.kinds import BUSINESS_KEYS
from node.service.payments.view import LedgerView

_CALLING_CODES = {currency: str(country_code_for_region(region)) for currency, region in REGION_OF.items()}


def is_abroad(msisdn: str, currency: str) -> bool:
    """Return whether the number is outside the currency's country. Dollars and euros have no such country."""
    return bool(msisdn) and not msisdn.startswith(_CALLING_CODES.get(currency, ""))


def identity_of(view: LedgerView, typed: payments_pb2.TypedNumber) -> payments_pb2.NumberIdentity:
    parties, ledger = view.parties, view.tariffs.ledger_of(typed.currency)
    msisdn = normalised(typed.number, typed.currency)
    owner = parties.account(ledger, "msisdn", msisdn)
    identity = payments_pb2.NumberIdentity(msisdn=msisdn, has_account=bool(owner))
    for key in BUSINESS_KEYS:
        if owner:
            setattr(identity, key, parties.handle_of(owner, key))
        elif parties.account(ledger, key, typed.number.strip()):
            setattr(identity, key, typed.number.strip())
    if not owner and is_abroad(msisdn, typed.currency):
        currency = next((one for one, code in _CALLING_CODES.items() if msisdn.startswith(code)), "")
        identity.is_abroad, identity.payee_currency = True, currency
        identity.has_account = bool(currency and parties.account(CURRENCIES[currency].number, "msisdn", msisdn))
    return identity
