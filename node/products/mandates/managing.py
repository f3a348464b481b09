"""Lists and cancels a business's consents with all of its customers, for one of its keys or for an operator."""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import islice

from kibubu.business.v1 import accounts_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_INVALID, REASON_NOT_FOUND
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_READ, Key

from node.products.mandates.orders import require_rights
from node.products.mandates.store import OF_BUSINESS, OPEN, ConsentStore, is_held_by
from node.service.api_keys.limits import BUSINESS_FORM
from node.service.operations import paging, parties
from node.service.operations.draft import Draft
from node.service.operations.operations import Operations
from node.service.operations.refusals import RefusedError
from node.service.payments.view import LedgerView
from node.service.records.record_type import RecordVersion
from node.storage.books.ledger_store import LedgerStore

PAGE_CONSENTS_MAX = 500  # the number of consents that one page examines
_PAGE_TOKEN = re.compile(r"([0-9]{1,20}/[0-9])/([1-9][0-9]{0,8})")  # account and kind, then a version of that list


class BusinessConsents:
    """Lists and cancels a business's consents.

    Each method takes the caller's API key, or None for an operator, who names the business in the request.
    """

    def __init__(self, view: LedgerView, operations: Operations) -> None:
        self._view, self._operations = view, operations

    async def page(self, key: Key | None, request: pb.ListBusinessConsentsRequest) -> pb.ListBusinessConsentsResponse:
        if key is not None:
            parties.require(key, RIGHT_READ, RIGHT_COLLECT)
        business = request.business if key is None else key.business
        if not BUSINESS_FORM.fullmatch(business):
            raise RefusedError(REASON_INVALID, "business", "must be 2 to 32 lowercase letters, digits and hyphens")
        book, response = ConsentStore(self._view), pb.ListBusinessConsentsResponse()
        entries = list(islice(_entries(self._view.store, business, request.page_token), PAGE_CONSENTS_MAX))
        async for entry in paging.paced(entries):
            stored = book.find(entry.value)
            if stored is not None and (key is None or is_held_by(key, stored)):
                consent = book.described(stored)
                if request.kind in (0, consent.kind) and (not request.states or consent.state in request.states):
                    response.consents.append(consent)
        if len(entries) == PAGE_CONSENTS_MAX:
            response.next_page_token = f"{entries[-1].key.removeprefix(f'{business}/')}/{entries[-1].version}"
        return response

    async def cancel(self, key: Key | None, request: pb.CancelConsentRequest) -> pb.CancelConsentResponse:
        def change(draft: Draft) -> pb.CancelConsentResponse:
            book = ConsentStore(self._view, draft)
            stored = book.find(request.consent_id)
            if stored is None or not (stored.business == request.business if key is None else is_held_by(key, stored)):
                raise RefusedError(REASON_NOT_FOUND, "consent_id", "this business has no such mandate, link or code")
            if key is not None:
                require_rights(key, stored.consent.kind, stored.consent.terms)
            if stored.HasField("request"):
                self._operations.wake(stored.request.operation_id)
            if stored.consent.state in OPEN:  # also a used-up consent, which a failed payment would revive
                book.cancel(stored)
            return pb.CancelConsentResponse(consent=book.described(stored))

        return await self._operations.write(change)


def _entries(store: LedgerStore, business: str, page_token: str) -> Iterator[RecordVersion[str]]:
    """Yield the business's index entries after the page token: one list per customer and kind, each newest first."""
    prefix = after_key = f"{business}/"
    if page_token:
        if (place := _PAGE_TOKEN.fullmatch(page_token)) is None:
            raise RefusedError(REASON_INVALID, "page_token", "must be the token of the previous page")
        after_key = prefix + place[1]
        yield from _older(store, after_key, int(place[2]))
    for lists in OF_BUSINESS.pages(store, after_key):
        for newest in lists:
            if not newest.key.startswith(prefix):
                return
            yield newest
            yield from _older(store, newest.key, newest.version)


def _older(store: LedgerStore, key: str, version: int) -> Iterator[RecordVersion[str]]:
    while version > 1 and (page := OF_BUSINESS.versions(store, key, version)):
        yield from page
        version = page[-1].version
