"""Lets a business read its own consents, and finds the consent that an API request names."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.accounts_pb2 import StoredConsent
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ, Key

from node.products.mandates.store import OF_BUSINESS, ConsentStore, business_key, is_held_by
from node.service.operations import account_lookup, paging, parties
from node.service.operations.account_lookup import BY_CONSENT, needed
from node.service.operations.parties import shown_to
from node.service.operations.refusals import RefusedError
from node.service.payments.view import LedgerView
from node.service.records.record_type import RecordVersion


async def get_consent(view: LedgerView, key: Key, request: pb.GetConsentRequest) -> pb.GetConsentResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    book = ConsentStore(view)
    stored = named_consent(view, book, key, request.account, request.consent_id, request.code)
    return pb.GetConsentResponse(consent=shown_to(key, book.reveal(stored, book.described(stored))))


async def list_consents(view: LedgerView, key: Key, request: pb.ListConsentsRequest) -> pb.ListConsentsResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    book, account = ConsentStore(view), account_lookup.needed(view, key, request.account).account_number

    def matching(listed: RecordVersion[str]) -> pb.StoredConsent | None:
        stored = book.find(listed.value)
        if stored is None or (request.states and book.state(stored) not in request.states):
            return None
        return stored if is_held_by(key, stored) else None

    listed = paging.appended(view.store, OF_BUSINESS, business_key(key.business, account, request.kind), request.window)
    found, count = await paging.page_of(map(matching, listed), request.window)
    return pb.ListConsentsResponse(
        consents=[shown_to(key, book.reveal(one, book.described(one))) for one in found], **count
    )


def account_of_consent(view: LedgerView, key: Key, party: Party, wanted_currency: str) -> Party | None:
    book = ConsentStore(view)
    stored = book.of_key(key, party.number)
    account, currency = stored.consent.account.account_number, stored.consent.currency
    agrees = wanted_currency in ("", currency) and parties.agree(view, key, party, currency, account)
    if book.obstacle(stored) or not agrees:
        return None
    return parties.party_of(view, account)


def named_consent(
    view: LedgerView, book: ConsentStore, key: Key, account: Party, consent_id: str, code: str
) -> StoredConsent:
    """Return the key's consent with this ID or code. Raise RefusedError if it is missing or for another account."""
    stored = book.of_key(key, consent_id, code)
    names_itself = account.kind == BY_CONSENT and book.find(account.number) == stored
    if account.number and not names_itself:
        named = needed(view, key, account, stored.consent.currency)
        if named.account_number != stored.consent.account.account_number:
            raise RefusedError(REASON_NOT_FOUND, "account", "this account has no such consent")
    return stored


def link_allows_reading(view: LedgerView, key: Key, account: int) -> bool:
    """Return whether the account's owner has linked it to this key's business, with the right to read it."""
    return ConsentStore(view).lets_read(key, account)
