"""Stores consents and determines their state.

Consents are keyed by account number, so the next owner of a phone number inherits none. Only the operations writer
changes them, so the payment counts are exact. A one-time code is derived from the consent's ID and the PIN key, and is
indexed by a keyed hash, so the log never contains the code.
"""

from __future__ import annotations

from datetime import date
from functools import partial

from kibubu.business.v1.accounts_pb2 import Consent, StoredConsent, StoredPhoneConsents
from kibubu.business.v1.common_pb2 import REASON_NOT_FOUND
from kibubu.consents.v1 import consents_pb2 as pb

from kibubu_client.country_clock import clock_of
from node.ledger.columns import Column
from node.ledger.tiers import NS
from node.products.mandates.terms import first_due_date
from node.service.api_keys.keys import ApiKey
from node.service.operations.paging import ALL_TIME, appended
from node.service.operations.parties import own_account
from node.service.operations.personal_data import add_names
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft, id_in
from node.service.payments.view import LedgerView
from node.service.records.codecs import NUMBER_KEY, TEXT, TEXT_KEY, versioned_proto
from node.service.records.record_type import RecordType, never
from node.service.settings.key_ring import keyed_hash

CONSENT = RecordType("consent", TEXT_KEY, versioned_proto(StoredConsent), is_finished=never)  # by consent ID
_OF_PHONE = RecordType("consents-of-phone", NUMBER_KEY, versioned_proto(StoredPhoneConsents))
# These indexes hold consent IDs.
OF_BUSINESS = RecordType("consents-of-business", TEXT_KEY, TEXT)  # by business_key, with a version for each consent
_BY_CODE = RecordType("consent-by-code", TEXT_KEY, TEXT)
_BY_NUMBER = RecordType("consent-by-number", TEXT_KEY, TEXT)
CODE_DIGITS = 12
_NUMBER_BEFORE_FIRST = 100  # above every key that the USSD menu uses for paging
IN_FORCE = (pb.CONSENT_STATE_ACTIVE, pb.CONSENT_STATE_PAUSED)
OPEN = (pb.CONSENT_STATE_WAITING, *IN_FORCE)


def business_key(business: str, account: int, kind: int) -> str:
    return f"{business}/{account}/{kind}"


def is_held_by(key: ApiKey, stored: StoredConsent) -> bool:
    return stored.business == key.business and own_account(key, stored.consent.payee.account_number) is not None


def expire_time_ns(stored: StoredConsent) -> int:
    """Return when the consent expires, or 0 if it never does."""
    consent, terms, ends_ns = stored.consent, stored.consent.terms, []
    if terms.end_date:
        ends_ns.append(clock_of(consent.currency).end_ns(date.fromisoformat(terms.end_date)))
    if consent.state == pb.CONSENT_STATE_WAITING:
        ends_ns.append(stored.request.expire_time_ns)
    elif terms.lifetime_s and stored.approve_time_ns:
        ends_ns.append(stored.approve_time_ns + terms.lifetime_s * NS)
    return min(ends_ns, default=0)


class ConsentStore:
    """Reads and writes consents within a transaction. Without a transaction, it reads the current state."""

    def __init__(self, view: LedgerView, draft: Draft | None = None) -> None:
        self.view = view
        self.draft = draft or Draft(view.store, view.time_ns())

    def find(self, consent_id: str) -> StoredConsent | None:
        key = id_in(consent_id).hex()
        return self.draft.read(CONSENT, key) if key else None

    def by_code(self, code: str) -> StoredConsent | None:
        entry = self.view.key_ring.as_before(partial(_code_key, code), partial(self.draft.read, _BY_CODE))
        return self.find(self.draft.read_or_empty(_BY_CODE, entry))

    def by_number(self, account: int, number: int) -> StoredConsent | None:
        return self.find(self.draft.read_or_empty(_BY_NUMBER, f"{account}/{number}"))

    def of_key(self, key: ApiKey, consent_id: str, code: str = "") -> StoredConsent:
        """Return the key's consent.

        Raise the same RefusedError whether it is missing or belongs to another business.
        """
        stored = self.by_code(code) if code else self.find(consent_id)
        if stored is None or not is_held_by(key, stored):
            raise RefusedError(REASON_NOT_FOUND, "code" if code else "consent_id", "this API key has no such consent")
        return stored

    def open_of(self, account: int) -> list[StoredConsent]:
        """Return the account's pending, active and paused consents, oldest first."""
        listed = map(self.find, self.draft.read_or_empty(_OF_PHONE, account).consent_ids)
        return [stored for stored in listed if stored is not None and self.state(stored) in OPEN]

    def ever_of(self, account: int) -> list[pb.PhoneConsent]:
        """Return every consent that the account was ever asked for, oldest first."""
        lists = reversed([*appended(self.view.store, _OF_PHONE, account, ALL_TIME)])
        found = map(self.find, dict.fromkeys(one for listed in lists for one in listed.value.consent_ids))
        return [self.for_phone(stored) for stored in found if stored is not None]

    def state(self, stored: StoredConsent) -> pb.ConsentState.ValueType:
        consent = stored.consent
        if consent.state not in OPEN:
            return consent.state
        if 0 < consent.terms.payments_max <= consent.payments:
            return pb.CONSENT_STATE_USED_UP
        if 0 < expire_time_ns(stored) <= self.draft.now_ns:
            return pb.CONSENT_STATE_EXPIRED
        is_approved_code = consent.kind == pb.CONSENT_KIND_CODE and stored.number
        if is_approved_code and self._pin_set_ns(stored) != stored.pin_set_time_ns:
            return pb.CONSENT_STATE_CANCELLED  # A thief who had the phone and the old PIN may know the code.
        return pb.CONSENT_STATE_PAUSED if stored.is_paused and consent.state in IN_FORCE else consent.state

    def _pin_set_ns(self, stored: StoredConsent) -> int:
        return int(self.view.store.columns[stored.consent.account.account_number, Column.PIN_SET_NS])

    def waits(self, stored: StoredConsent) -> bool:
        """Return whether the consent, or new terms for it, await the customer's approval."""
        return self.draft.now_ns < stored.request.expire_time_ns and self.state(stored) in OPEN

    def obstacle(self, stored: StoredConsent) -> str:
        """Return why the consent cannot be used now, or "" if it can."""
        consent, state = stored.consent, self.state(stored)
        if state != pb.CONSENT_STATE_ACTIVE:
            name = pb.ConsentState.Name(state).removeprefix("CONSENT_STATE_")
            return f"the consent is {name.lower().replace('_', ' ')}"
        if self.today(consent.currency).isoformat() < consent.terms.start_date:
            return f"the consent starts on {consent.terms.start_date}"
        if not stored.is_own and not self.view.parties.handle_of(consent.account.account_number, "msisdn"):
            return "the consent cannot be used, because its account has no phone on which the customer could cancel it"
        return ""

    def today(self, currency: str) -> date:
        return clock_of(currency).date_of(self.draft.now_ns)

    def lets_read(self, key: ApiKey, account: int) -> bool:
        links = (one for one in self.open_of(account) if one.consent.terms.may_read and is_held_by(key, one))
        return any(not self.obstacle(link) for link in links)

    def described(self, stored: StoredConsent) -> Consent:
        """Return the consent with its current state and without its one-time code, so that it is safe to store."""
        consent = Consent()
        consent.CopyFrom(stored.consent)
        consent.state, consent.expire_time_ns = self.state(stored), expire_time_ns(stored)
        return consent

    def reveal(self, stored: StoredConsent, consent: Consent) -> Consent:
        """Add the one-time code, names, dialect and context to a consent.

        Only its business may see them; do not store them.
        """
        consent.code = self.code_of(stored)
        if (asking := self.draft.operation(id_in(consent.consent_id))) is not None:
            consent.dialect, consent.context = asking.dialect, asking.context
        return add_names(self.view, consent)

    def for_phone(self, stored: StoredConsent, *, is_request: bool = False) -> pb.PhoneConsent:
        consent = stored.consent
        terms = stored.request.terms if is_request else consent.terms
        return pb.PhoneConsent(
            number=stored.request.number if is_request else stored.number,
            kind=consent.kind,
            state=pb.CONSENT_STATE_WAITING if is_request else self.state(stored),
            terms=terms,
            first_due_date=first_due_date(terms),
            currency=consent.currency,
            business_name=consent.payee.name,
            business_number=consent.payee.number,
        )

    def code_of(self, stored: StoredConsent) -> str:
        """Return the one-time code, or "" for a mandate or link.

        A code has no leading zero, which clients might drop.
        """
        if stored.consent.kind != pb.CONSENT_KIND_CODE:
            return ""
        code: str = self.view.key_ring.as_before(partial(_code, stored), partial(self._is_code_of, stored))
        return code

    def _is_code_of(self, stored: StoredConsent, code: str) -> bool:
        owner = self.by_code(code)
        return owner is not None and owner.consent.consent_id == stored.consent.consent_id

    # The methods below write, and need the operations writer's transaction.

    def index(self, new: StoredConsent) -> None:
        consent, consent_id = new.consent, new.consent.consent_id
        key = business_key(new.business, consent.account.account_number, consent.kind)
        self.draft.append(OF_BUSINESS, key, consent_id)
        if consent.kind == pb.CONSENT_KIND_CODE:
            while self.by_code(self.code_of(new)) is not None:
                new.code_salt += 1
            self.draft.put(_BY_CODE, _code_key(self.code_of(new), self.view.pin_key), consent_id)

    def list_on_phone(self, stored: StoredConsent) -> None:
        """Add the consent to the customer's list, number any new request, and drop ended consents from the list."""
        account, consent_id = stored.consent.account.account_number, stored.consent.consent_id
        listed = self.draft.read_or_empty(_OF_PHONE, account)
        listed.consent_ids[:] = dict.fromkeys([*(one.consent.consent_id for one in self.open_of(account)), consent_id])
        if stored.HasField("request") and not stored.request.number:
            listed.requests += 1
            stored.request.number = _NUMBER_BEFORE_FIRST + listed.requests
            self.draft.put(_BY_NUMBER, f"{account}/{stored.request.number}", consent_id)
        self.draft.append(_OF_PHONE, account, listed)

    def approve(self, stored: StoredConsent) -> None:
        request = stored.request
        stored.consent.terms.CopyFrom(request.terms)
        stored.consent.state, stored.approve_time_ns = pb.CONSENT_STATE_ACTIVE, self.draft.now_ns
        stored.number, stored.approved_operation_id = request.number, request.operation_id
        stored.pin_set_time_ns = self._pin_set_ns(stored)
        stored.ClearField("request")
        self.save(stored, self.for_phone(stored))

    def drop_request(self, stored: StoredConsent, state: pb.ConsentState.ValueType) -> None:
        """Remove the pending request. If the consent was never approved, it ends in `state`."""
        if stored.consent.state == pb.CONSENT_STATE_WAITING:
            stored.consent.state = state
        stored.ClearField("request")
        self.save(stored)

    def cancel(self, stored: StoredConsent) -> None:
        stored.consent.state = pb.CONSENT_STATE_CANCELLED
        stored.ClearField("request")
        self.save(stored, self.for_phone(stored) if stored.number else None)

    def save(self, stored: StoredConsent, notice: pb.PhoneConsent | None = None) -> None:
        stored.ClearField("notice")
        if notice is not None:
            stored.notice.CopyFrom(notice)
        stored.consent.update_time_ns = self.draft.now_ns
        self.draft.append_unnamed(CONSENT, stored.consent.consent_id, stored)


def _code(stored: StoredConsent, pin_key: bytes) -> str:
    digest = keyed_hash(pin_key, b"code", stored.consent.consent_id.encode(), b"%d" % stored.code_salt)
    least = 10 ** (CODE_DIGITS - 1)
    return str(least + int.from_bytes(digest, "big") % (9 * least))


def _code_key(code: str, pin_key: bytes) -> str:
    return keyed_hash(pin_key, b"by code", code.encode()).hex()
