"""What the feed tells a phone of its consents."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import StoredConsent
from kibubu.feed.v1.feed_pb2 import ConsentEvent

from node.service.payments.view import LedgerView


def consent_notice(stored: StoredConsent, view: LedgerView) -> ConsentEvent | None:
    if not stored.HasField("notice"):
        return None
    account, parties = stored.consent.account.account_number, view.parties
    msisdn = parties.handle_of(account, "msisdn")  # as of now: a number that has left its account is somebody else's
    language = parties.language_of(account)
    return ConsentEvent(consent=stored.notice, msisdn=msisdn, language=language, account_number=account)
