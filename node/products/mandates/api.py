"""Lets a business request, change, read and cancel consents. Any wider permission needs the customer's PIN.

An operator can also list and cancel a business's consents with all of its customers.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from itertools import islice

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1 import common_pb2 as common
from kibubu.business.v1.accounts_pb2 import AskConsent, ChangeConsent, Consent, StoredConsent
from kibubu.business.v1.common_pb2 import REASON_INVALID, REASON_NOT_FOUND, Party
from kibubu.business.v1.keys_pb2 import RIGHT_COLLECT, RIGHT_PAY_OUT, RIGHT_READ
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, WAIT_CUSTOMER, Operation
from kibubu.consents.v1 import consents_pb2 as pb

from node.ledger.columns import Column
from node.ledger.tiers import NS
from node.payments.kinds import BUSINESS_KEYS
from node.products.mandates.records import IN_FORCE, OF_BUSINESS, OPEN, ConsentStore, business_key, is_held_by
from node.products.mandates.terms import allows_more, changed, completed
from node.service.accounts.status import SHUT
from node.service.api_keys.keys import BUSINESS_FORM, ApiKey
from node.service.limits import CODE_REDEEMERS_MAX, CONSENT_WAIT_S, CONSENTS_OPEN_MAX, CONSENTS_WAITING_MAX
from node.service.operations import paging, parties
from node.service.operations.kinds import Next, OrderKind
from node.service.operations.operations import Operations
from node.service.operations.parties import BY_CONSENT, require_account, shown_to
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.view import LedgerView
from node.service.records.record_type import RecordVersion
from node.storage.books.ledger_store import LedgerStore

PAGE_CONSENTS_MAX = 500  # the number of consents that one page examines
_PAGE_TOKEN = re.compile(r"([0-9]{1,20}/[0-9])/([1-9][0-9]{0,8})")  # account and kind, then a version of that list


async def get_consent(
    view: LedgerView, key: ApiKey, request: accounts_pb2.GetConsentRequest
) -> accounts_pb2.GetConsentResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    consents = ConsentStore(view)
    stored = _named_consent(consents, key, request.account, request.consent_id, request.code)
    return accounts_pb2.GetConsentResponse(consent=_shown(consents, key, stored))


async def list_consents(
    view: LedgerView, key: ApiKey, request: accounts_pb2.ListConsentsRequest
) -> accounts_pb2.ListConsentsResponse:
    parties.require(key, RIGHT_READ, RIGHT_COLLECT)
    consents, account = ConsentStore(view), require_account(view, key, request.account).account_number

    def matching(listed: RecordVersion[str]) -> StoredConsent | None:
        stored = consents.find(listed.value)
        if stored is None or (request.states and consents.state(stored) not in request.states):
            return None
        return stored if is_held_by(key, stored) else None

    listed = paging.appended(view.store, OF_BUSINESS, business_key(key.business, account, request.kind), request.window)
    found, count = await paging.page_of(map(matching, listed), request.window)
    return accounts_pb2.ListConsentsResponse(consents=[_shown(consents, key, one) for one in found], **count)


def _shown(consents: ConsentStore, key: ApiKey, stored: StoredConsent) -> Consent:
    return shown_to(key, consents.reveal(stored, consents.described(stored)))


def account_of_consent(view: LedgerView, key: ApiKey, party: Party, wanted_currency: str) -> Party | None:
    consents = ConsentStore(view)
    stored = consents.of_key(key, party.number)
    account, currency = stored.consent.account.account_number, stored.consent.currency
    agrees = wanted_currency in ("", currency) and parties.agree(view, key, party, currency, account)
    return None if consents.obstacle(stored) or not agrees else parties.party_of(view, account)


def _named_consent(consents: ConsentStore, key: ApiKey, account: Party, consent_id: str, code: str) -> StoredConsent:
    """Return the key's consent with this ID or code. Raise RefusedError if it is missing or for another account."""
    stored = consents.of_key(key, consent_id, code)
    names_itself = account.kind == BY_CONSENT and consents.find(account.number) == stored
    if account.number and not names_itself:
        named = require_account(consents.view, key, account, stored.consent.currency)
        if named.account_number != stored.consent.account.account_number:
            raise RefusedError(REASON_NOT_FOUND, "account", "this account has no such consent")
    return stored


def link_allows_reading(view: LedgerView, key: ApiKey, account: int) -> bool:
    """Return whether the account's owner has linked it to this key's business, with the right to read it."""
    return ConsentStore(view).lets_read(key, account)


class _ConsentKind(OrderKind):
    """The base of both consent orders, which implements waiting for the customer's approval."""

    def __init__(self, view: LedgerView, wake: Callable[[bytes], None]) -> None:
        self._view, self._wake = view, wake

    def _ask_phone(self, consents: ConsentStore, stored: StoredConsent, terms: pb.Terms, operation: Operation) -> Next:
        self._check_phone(consents, stored)
        operation.wait, operation.expire_time_ns = WAIT_CUSTOMER, consents.draft.now_ns + CONSENT_WAIT_S * NS
        stored.request.CopyFrom(StoredConsent.Request(terms=terms, operation_id=operation.operation_id))
        stored.request.expire_time_ns = operation.expire_time_ns
        consents.list_on_phone(stored)
        consents.save(stored, consents.for_phone(stored, is_request=True))
        operation.consent.CopyFrom(consents.described(stored))
        return Next(operation.expire_time_ns)

    def _check_phone(self, consents: ConsentStore, stored: StoredConsent) -> None:
        account, columns = stored.consent.account.account_number, self._view.store.columns
        if columns[account, Column.FLAGS] & SHUT or not self._view.parties.handle_of(account, "msisdn"):
            raise RefusedError(common.REASON_PAYER_NOT_ACTIVE, "account", "is frozen or closed, or has no phone number")
        if columns[stored.consent.payee.account_number, Column.FLAGS] & SHUT:
            raise RefusedError(common.REASON_PAYEE_NOT_ACTIVE, "payee", "is frozen or closed")
        others = [one for one in consents.open_of(account) if one.consent.consent_id != stored.consent.consent_id]
        if len(others) >= CONSENTS_OPEN_MAX:
            sentence = f"already has the maximum of {CONSENTS_OPEN_MAX} pending or active consents"
            raise RefusedError(common.REASON_PAYER_BUSY, "account", sentence)
        if sum(consents.waits(one) and one.business == stored.business for one in others) >= CONSENTS_WAITING_MAX:
            sentence = f"already has {CONSENTS_WAITING_MAX} pending consent requests from this business"
            raise RefusedError(common.REASON_PAYER_BUSY, "account", sentence)

    def advance(self, draft: Draft, operation: Operation) -> Next | None:
        consents, operation_id = ConsentStore(self._view, draft), operation.operation_id
        stored = consents.find(operation.consent.consent_id) or StoredConsent()
        if stored.approved_operation_id == operation_id:
            _complete(consents, stored, operation)
            return None
        if stored.declined_operation_id == operation_id:
            raise RefusedError(common.REASON_DECLINED, "", "the customer declined the consent")
        if stored.request.operation_id != operation_id:
            raise RefusedError(
                common.REASON_CANCELLED, "", "the consent request was cancelled, or replaced by one with other terms"
            )
        if not consents.waits(stored):
            raise RefusedError(common.REASON_EXPIRED, "", "the customer did not approve the consent in time")
        return Next(operation.expire_time_ns)

    def may_cancel(self, operation: Operation) -> bool:
        return True

    def release(self, draft: Draft, operation: Operation) -> None:
        consents = ConsentStore(self._view, draft)
        stored = consents.find(operation.consent.consent_id) or StoredConsent()
        if stored.request.operation_id == operation.operation_id and consents.waits(stored):
            consents.drop_request(stored, pb.CONSENT_STATE_CANCELLED)
        operation.consent.CopyFrom(consents.described(stored))

    def show(self, operation: Operation) -> None:
        consents = ConsentStore(self._view)
        if (stored := consents.find(operation.consent.consent_id)) is not None:
            consents.reveal(stored, operation.consent)


class AskConsentKind(_ConsentKind):
    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> Next | None:
        consents, order = ConsentStore(self._view, draft), operation.order.ask_consent
        consent = self._new(consents, key, order)
        consent.consent_id, operation.account_number = operation.operation_id.hex(), consent.payee.account_number
        # A phone always needs approval, because a person signing up could enter the business's own number or wallet ID.
        account = consent.account
        is_own = account.kind in BUSINESS_KEYS and bool(parties.own_account(key, account.account_number))
        stored = StoredConsent(consent=consent, business=key.business, is_own=is_own, is_paused=order.is_paused)
        consents.index(stored)
        if not is_own:
            return self._ask_phone(consents, stored, consent.terms, operation)
        stored.consent.state, stored.approve_time_ns = pb.CONSENT_STATE_ACTIVE, draft.now_ns
        consents.save(stored)
        _complete(consents, stored, operation)
        return None

    def _new(self, consents: ConsentStore, key: ApiKey, order: AskConsent) -> Consent:
        if not order.kind or order.kind not in pb.ConsentKind.values():
            raise RefusedError(REASON_INVALID, "kind", "must be a mandate, a link or a code")
        require_rights(key, order.kind, order.terms)
        redeemers_max = CODE_REDEEMERS_MAX if order.kind == pb.CONSENT_KIND_CODE else 0
        if len(order.redeemers) > redeemers_max:
            raise RefusedError(REASON_INVALID, "redeemers", f"must have at most {redeemers_max} entries")
        account = require_account(self._view, key, order.account, order.currency)
        currency = parties.currency_of(self._view, account.account_number)
        return Consent(
            kind=order.kind,
            state=pb.CONSENT_STATE_WAITING,
            terms=completed(order.kind, order.terms, consents.today(currency)),
            currency=currency,
            account=account,
            payee=parties.require_own_account(self._view, key, order.payee, currency, "payee"),
            redeemers=[self._redeemer(key, one, currency) for one in order.redeemers],
            create_time_ns=consents.draft.now_ns,
        )

    def _redeemer(self, key: ApiKey, party: Party, currency: str) -> Party:
        if not party.number and party.kind in BUSINESS_KEYS:
            return Party(kind=party.kind)
        return require_account(self._view, key, party, currency, "redeemers")


class ChangeConsentKind(_ConsentKind):
    def begin(self, draft: Draft, key: ApiKey, operation: Operation) -> Next | None:
        consents, order = ConsentStore(self._view, draft), operation.order.change_consent
        code, order.code = order.code, ""  # Remove the secret code, because the order is stored even if it fails.
        stored = _named_consent(consents, key, order.account, order.consent_id, code)
        consent = stored.consent
        require_rights(key, consent.kind, consent.terms)
        order.consent_id, operation.account_number = consent.consent_id, consent.payee.account_number
        if stored.HasField("request"):
            self._wake(stored.request.operation_id)
        if (state := consents.state(stored)) not in OPEN:
            if not state == order.state == pb.CONSENT_STATE_CANCELLED:
                raise RefusedError(common.REASON_WRONG_STATE, "consent_id", consents.obstacle(stored))
        elif order.state == pb.CONSENT_STATE_CANCELLED:
            consents.cancel(stored)
        elif (wider := _change(consents, stored, order)) is not None:
            require_rights(key, consent.kind, wider)
            return self._ask_phone(consents, stored, wider, operation)
        _complete(consents, stored, operation)
        return None


def _change(consents: ConsentStore, stored: StoredConsent, order: ChangeConsent) -> pb.Terms | None:
    """Apply the change and return None, or return the new terms if the customer must approve them first."""
    consent = stored.consent
    if order.state and order.state not in IN_FORCE:
        raise RefusedError(REASON_INVALID, "state", "must be active, paused or cancelled")
    if order.state:
        stored.is_paused = order.state == pb.CONSENT_STATE_PAUSED
    if order.changed_terms and consent.kind == pb.CONSENT_KIND_CODE:
        raise RefusedError(REASON_INVALID, "terms", "the terms of a one-time code cannot be changed")
    terms = changed(consent.terms, order.terms, order.changed_terms)
    terms = completed(consent.kind, terms, consents.today(consent.currency))
    if terms != consent.terms and consent.state == pb.CONSENT_STATE_WAITING:
        consent.terms.CopyFrom(terms)
        return terms
    if not stored.is_own and allows_more(terms, consent.terms):
        return terms
    consent.terms.CopyFrom(terms)
    consents.save(stored)
    return None


def require_rights(key: ApiKey, kind: int, terms: pb.Terms) -> None:
    """Require the key's right for the strongest action that the consent allows. Each use is checked again."""
    may_pull = terms.may_pull or kind != pb.CONSENT_KIND_LINK
    parties.require(key, RIGHT_COLLECT if may_pull else RIGHT_PAY_OUT if terms.may_push else RIGHT_READ)


def _complete(consents: ConsentStore, stored: StoredConsent, operation: Operation) -> None:
    operation.state = STATE_COMPLETED
    operation.consent.CopyFrom(consents.described(stored))


class BusinessConsents:
    """Lists and cancels a business's consents.

    Each method takes the caller's API key, or None for an operator, who names the business in the request.
    """

    def __init__(self, view: LedgerView, operations: Operations) -> None:
        self._view, self._operations = view, operations

    async def page(
        self, key: ApiKey | None, request: accounts_pb2.ListBusinessConsentsRequest
    ) -> accounts_pb2.ListBusinessConsentsResponse:
        if key is not None:
            parties.require(key, RIGHT_READ, RIGHT_COLLECT)
        business = request.business if key is None else key.business
        if not BUSINESS_FORM.fullmatch(business):
            raise RefusedError(REASON_INVALID, "business", "must be 2 to 32 lowercase letters, digits and hyphens")
        consents, response = ConsentStore(self._view), accounts_pb2.ListBusinessConsentsResponse()
        entries = list(islice(_entries(self._view.store, business, request.page_token), PAGE_CONSENTS_MAX))
        async for entry in paging.paced(entries):
            stored = consents.find(entry.value)
            if stored is not None and (key is None or is_held_by(key, stored)):
                consent = consents.described(stored)
                if request.kind in (0, consent.kind) and (not request.states or consent.state in request.states):
                    response.consents.append(consent)
        if len(entries) == PAGE_CONSENTS_MAX:
            response.next_page_token = f"{entries[-1].key.removeprefix(f'{business}/')}/{entries[-1].version}"
        return response

    async def cancel(
        self, key: ApiKey | None, request: accounts_pb2.CancelConsentRequest
    ) -> accounts_pb2.CancelConsentResponse:
        def change(draft: Draft) -> accounts_pb2.CancelConsentResponse:
            consents = ConsentStore(self._view, draft)
            stored = consents.find(request.consent_id)
            if stored is None or not (stored.business == request.business if key is None else is_held_by(key, stored)):
                raise RefusedError(REASON_NOT_FOUND, "consent_id", "this business has no such mandate, link or code")
            if key is not None:
                require_rights(key, stored.consent.kind, stored.consent.terms)
            if stored.HasField("request"):
                self._operations.wake(stored.request.operation_id)
            if stored.consent.state in OPEN:  # also a used-up consent, which a failed payment would revive
                consents.cancel(stored)
            return accounts_pb2.CancelConsentResponse(consent=consents.described(stored))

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
