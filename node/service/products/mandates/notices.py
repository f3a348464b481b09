"""Builds the feed events that notify a customer about a consent."""

from __future__ import annotations

from kibubu.business.v1.accounts_pb2 import StoredConsent
from kibubu.feed.v1.feed_pb2 import ConsentEvent

from node.service.payments.view import LedgerView


def consent_notice(stored: StoredConsent, view: LedgerView) -> ConsentEvent | None:
    if not stored.HasField("notice"):
        return None
    account, parties = stored.consent.account.account_number, view.parties
    # Use the current number, because an earlier one may now belong to somebody else.
    msisdn = parties.handle_of(account, "msisdn")
    language = parties.language_of(account)
    return ConsentEvent(consent=stored.notice, msisdn=msisdn, language=language, account_number=account)
