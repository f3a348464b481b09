"""Authorises payments under a consent, and counts them against its terms.

A payment is counted in the log entry that accepts its operation, and is uncounted only once it has finally failed.
Neither concurrent requests nor a change of leader can therefore exceed what the customer allowed.
"""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import StoredConsent
from kibubu.business.v1.common_pb2 import REASON_NO_CONSENT, REASON_RATE_LIMITED, Party
from kibubu.business.v1.operations_pb2 import Operation, Pay, Transaction
from kibubu.consents.v1 import consents_pb2 as pb

from kibubu_client.country_clock import clock_of
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.products.mandates.records import ConsentStore, is_held_by
from node.products.mandates.terms import last_due_day
from node.service.api_keys.keys import ApiKey
from node.service.limits import WRONG_CODES_HOUR_MAX
from node.service.operations import parties
from node.service.operations.refusals import RefusedError
from node.service.operations.stored import Draft
from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType

_WRONG_CODES = RecordType("consent-wrong-codes", TEXT_KEY, BYTES)  # the version counts the wrong codes
_HOUR_S = 3_600


class _WrongCodeError(RefusedError):
    def __init__(self, tally_key: str) -> None:
        super().__init__(REASON_NO_CONSENT, "code", "this payer has no such one-time code")
        self._tally_key = tally_key

    def record(self, draft: Draft) -> None:
        draft.append(_WRONG_CODES, self._tally_key, b"")


class ConsentPayments:
    """Implements the `Consents` interface, through which a Pay order uses a mandate, a link or a one-time code."""

    def __init__(self, view: LedgerView) -> None:
        self._view = view

    def with_parties(self, draft: Draft, key: ApiKey, pay: Pay) -> Pay:
        if not pay.consent_id and pay.payee.kind != parties.BY_CONSENT:
            return pay
        consents, named = ConsentStore(self._view, draft), Pay()
        named.CopyFrom(pay)
        if pay.payee.kind == parties.BY_CONSENT:
            link = _mandate_or_link(consents, key, pay.payee.number, "payee")
            if obstacle := consents.obstacle(link) or _not_pushed(link, pay):
                raise RefusedError(REASON_NO_CONSENT, "payee", obstacle)
            named.payee.CopyFrom(parties.require_account(self._view, key, pay.payee, field="payee"))
        if pay.consent_id:
            stored = _mandate_or_link(consents, key, pay.consent_id, "consent_id")
            if not pay.payee.number:
                named.payee.CopyFrom(stored.consent.payee)
            if stored.is_own and not pay.payer.number:
                named.payer.CopyFrom(stored.consent.account)
        return named

    def take(self, draft: Draft, key: ApiKey, operation: Operation) -> int:
        consents, pay, transaction = ConsentStore(self._view, draft), operation.order.pay, operation.transaction
        if pay.code:
            stored = _by_code(consents, key, pay.code, transaction.payer.account_number)
        else:
            stored = _mandate_or_link(consents, key, pay.consent_id, "consent_id")
        if (
            obstacle := consents.obstacle(stored)
            or _not_covered(key, stored, transaction)
            or _not_due(consents, stored)
        ):
            raise RefusedError(REASON_NO_CONSENT, "code" if pay.code else "consent_id", obstacle)
        pay.consent_id = stored.consent.consent_id
        stored.consent.payments += 1
        stored.last_draw_time_ns, stored.last_draw_operation_id = draft.now_ns, operation.operation_id
        consents.save(stored)
        return stored.consent.account.account_number

    def check(self, operation: Operation) -> PaymentStatus:
        stored = ConsentStore(self._view).find(operation.order.pay.consent_id)
        is_in_force = stored is not None and stored.consent.state == pb.CONSENT_STATE_ACTIVE
        return PaymentStatus.OK if is_in_force else PaymentStatus.REQUEST_WAS_DECLINED

    def release(self, draft: Draft, operation: Operation) -> None:
        consents = ConsentStore(self._view, draft)
        if (stored := consents.find(operation.order.pay.consent_id)) is None:
            return
        if consents.state(stored) == pb.CONSENT_STATE_USED_UP and not stored.is_own:
            consents.list_on_phone(stored)  # It is active again, but may have been removed from the phone's list.
        stored.consent.payments -= 1
        if stored.last_draw_operation_id == operation.operation_id:
            stored.last_draw_time_ns = 0
        consents.save(stored)


def _mandate_or_link(consents: ConsentStore, key: ApiKey, consent_id: str, field: str) -> StoredConsent:
    stored = consents.find(consent_id)
    if stored is None or not is_held_by(key, stored) or stored.consent.kind == pb.CONSENT_KIND_CODE:
        raise RefusedError(REASON_NO_CONSENT, field, "this API key has no such mandate or link")
    return stored


def _by_code(consents: ConsentStore, key: ApiKey, code: str, payer: int) -> StoredConsent:
    """Find a consent by its one-time code, limiting wrong guesses per hour.

    Guesses are counted per business and payer, so an attacker locks out neither a shop's other customers nor a
    customer's other shops. All guesses that name no payer share one count.
    """
    hour, second = divmod(consents.draft.now_ns // NS, _HOUR_S)
    tally_key = f"{key.business}/{payer}/{hour}"
    if consents.draft.version(_WRONG_CODES, tally_key) >= WRONG_CODES_HOUR_MAX:
        sentence = "too many wrong codes were sent in this hour; try again later"
        raise RefusedError(REASON_RATE_LIMITED, "code", sentence, retry_after_s=_HOUR_S - second)
    stored = consents.by_code(code)
    if stored is None or payer not in (0, stored.consent.account.account_number):
        raise _WrongCodeError(tally_key)
    return stored


def _not_pushed(link: StoredConsent, pay: Pay) -> str:
    if (pay.payee_currency or pay.currency) != link.consent.currency:
        return f"the consent is for {link.consent.currency}"
    return "" if link.consent.terms.may_push else "the consent does not allow payments into the account"


def _not_covered(key: ApiKey, stored: StoredConsent, transaction: Transaction) -> str:
    consent, terms = stored.consent, stored.consent.terms
    if not terms.may_pull:
        return "the consent does not allow debiting the account"
    # No PIN backs this consent, so it must not bypass the right to pay out or maker-checker approval.
    if stored.is_own and parties.own_account(key, transaction.payer.account_number) is None:
        return (
            "the consent is for one of the business's own accounts, so the payer must be named and be an "
            "account of this API key"
        )
    if transaction.currency != consent.currency:
        return f"the consent is for {consent.currency}"
    if not _is_for(key, stored, transaction.payee):
        return "the consent is for another payee"
    if terms.is_amount_exact and transaction.amount_minor != terms.amount_max_minor:
        return "the consent is for a different, exact amount"
    return "the amount is above the consent's limit" if 0 < terms.amount_max_minor < transaction.amount_minor else ""


def _is_for(key: ApiKey, stored: StoredConsent, payee: Party) -> bool:
    consent = stored.consent
    if consent.kind != pb.CONSENT_KIND_CODE:
        return payee.account_number == consent.payee.account_number
    fits = [
        one.account_number == payee.account_number if one.account_number else one.kind == payee.kind
        for one in consent.redeemers
    ]
    return parties.own_account(key, payee.account_number) is not None and (not fits or any(fits))


def _not_due(consents: ConsentStore, stored: StoredConsent) -> str:
    terms, currency = stored.consent.terms, stored.consent.currency
    if not terms.frequency.days and not terms.frequency.months:
        return ""
    due = last_due_day(terms, consents.today(currency))
    if due is None:
        return "the mandate's first payment is not due yet"
    is_drawn = stored.last_draw_time_ns >= clock_of(currency).start_ns(due)
    return f"the payment that was due on {due} has already been collected" if is_drawn else ""
