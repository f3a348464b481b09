"""Identifies a typed number as a phone, till, paybill or agent, so that the menu can point out a mix-up early."""

from __future__ import annotations

from kibubu.payments.v1 import payments_pb2

from kibubu_client.country_clock import COUNTRY_CLOCKS
from kibubu_client.currencies import CURRENCIES
from kibubu_client.phones import currency_of_phone, is_abroad, normalised
from node.payments.kinds import BUSINESS_KEYS
from node.service.payments.view import LedgerView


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
        currency = currency_of_phone(msisdn)
        if currency == typed.currency or not (currency in COUNTRY_CLOCKS or view.tariffs.ledger_of(currency)):
            currency = ""  # No remittance can reach this number.
        identity.is_abroad, identity.payee_currency = True, currency
        identity.has_account = bool(currency and parties.account(CURRENCIES[currency].number, "msisdn", msisdn))
    return identity
