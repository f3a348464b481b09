"""Lets a business read and list its own consents."""

from __future__ import annotations

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ, Key

from node.service.operations import account_lookup, paging, parties
from node.service.operations.parties import shown_to
from node.service.payments.view import LedgerView
from node.service.products.mandates.lookup import named_consent
from node.service.products.mandates.store import OF_BUSINESS, ConsentBook, business_key, is_held_by
from node.service.records.record_type import RecordVersion


async def get_consent(view: LedgerView, key: Key, request: pb.GetConsentRequest) -> pb.GetConsentResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    book = ConsentBook(view)
    stored = named_consent(view, book, key, request.account, request.consent_id, request.code)
    return pb.GetConsentResponse(consent=shown_to(key, book.reveal(stored, book.described(stored))))


async def list_consents(view: LedgerView, key: Key, request: pb.ListConsentsRequest) -> pb.ListConsentsResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    book, account = ConsentBook(view), account_lookup.needed(view, key, request.account).account_number

    def matching(listed: RecordVersion[str]) -> pb.StoredConsent | None:
        stored = book.find(listed.value)
        if stored is None or (request.states and book.state(stored) not in request.states):
            return None
        return stored if is_held_by(key, stored) else None

    listed = paging.appended(view.store, OF_BUSINESS, business_key(key.business, account, request.kind), request.window)
    found, count = await paging.cut(map(matching, listed), request.window)
    return pb.ListConsentsResponse(
        consents=[shown_to(key, book.reveal(one, book.described(one))) for one in found], **count
    )
