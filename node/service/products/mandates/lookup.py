"""Finds the consent that an API request names, and the account that a consent stands for."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import StoredConsent
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import Key

from node.service.operations import parties
from node.service.operations.account_lookup import BY_CONSENT, needed
from node.service.operations.refusals import RefusedError
from node.service.payments.view import LedgerView
from node.service.products.mandates.store import ConsentBook


def account_of_consent(view: LedgerView, key: Key, party: Party, wanted_currency: str) -> Party | None:
    book = ConsentBook(view)
    stored = book.of_key(key, party.number)
    account, currency = stored.consent.account.account_number, stored.consent.currency
    agrees = wanted_currency in ("", currency) and parties.agree(view, key, party, currency, account)
    if book.obstacle(stored) or not agrees:
        return None
    return parties.party_of(view, account)


def named_consent(
    view: LedgerView, book: ConsentBook, key: Key, account: Party, consent_id: str, code: str
) -> StoredConsent:
    """Return the key's consent with this ID or code. Raise RefusedError if it is missing or for another account."""
    stored = book.of_key(key, consent_id, code)
    names_itself = account.kind == BY_CONSENT and book.find(account.number) == stored
    if account.number and not names_itself:
        named = needed(view, key, account, stored.consent.currency)
        if named.account_number != stored.consent.account.account_number:
            raise RefusedError(REASON_NOT_FOUND, "account", "it has no such consent")
    return stored


def link_allows_reading(view: LedgerView, key: Key, account: int) -> bool:
    """Return whether the account's owner has linked it to this key's business, with the right to read it."""
    return ConsentBook(view).lets_read(key, account)
