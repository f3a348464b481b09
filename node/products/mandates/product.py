"""Declares the mandates product."""

from __future__ import annotations

from collections.abc import Iterator

from kibubu.consents.v1 import consents_pb2_grpc
from kibubu.customers.v1.personal_data_pb2 import PersonalAccount
from kibubu.feed.v1 import feed_pb2
from kibubu.holdings.v1.holdings_pb2 import Holding
from kibubu.raft.v1 import raft_pb2

from node.products.mandates.api import AskConsentKind, ChangeConsentKind, account_of_consent, link_allows_reading
from node.products.mandates.records import CONSENT, ConsentStore
from node.products.mandates.servicer import ConsentsServicer
from node.service.operations.parties import Delegation
from node.service.payments.holdings import Holdings, scheduled
from node.service.payments.view import LedgerView
from node.service.product import Notification, Product, Service
from node.service.rpc.roles import ALL_METHODS


def _event(view: LedgerView, put: raft_pb2.PutDocument) -> feed_pb2.Event | None:
    """Build the feed event that notifies a customer about a consent."""
    if not (stored := CONSENT.decode(put.body)).HasField("notice"):
        return None
    account = stored.consent.account.account_number
    # Use the current number, because an earlier one may now belong to somebody else.
    msisdn, language = view.parties.handle_of(account, "msisdn"), view.parties.language_of(account)
    event = feed_pb2.ConsentEvent(consent=stored.notice, msisdn=msisdn, language=language, account_number=account)
    return feed_pb2.Event(consent=event)


def _export(view: LedgerView, account: PersonalAccount) -> None:
    account.consents.extend(ConsentStore(view).ever_of(account.account_number))


def _scheduled(view: LedgerView, account: int) -> Iterator[Holding]:
    consents = ConsentStore(view)
    for one in map(consents.for_phone, consents.open_of(account)):
        yield scheduled("consent", one.terms.amount_max_minor, one.number or "", one.business_name)


PRODUCT = Product(
    holdings=Holdings(items=_scheduled, export=_export),
    notifications=[Notification(CONSENT.name, _event, rank=2)],
    services=[Service(consents_pb2_grpc.add_ConsentsServiceServicer_to_server, ConsentsServicer)],
    permissions={"kibubu.consents.v1.ConsentsService": {ALL_METHODS: {"operator", "edge"}}},
    api_orders=lambda parts: {
        "ask_consent": AskConsentKind(parts.view, parts.operations.wake),
        "change_consent": ChangeConsentKind(parts.view, parts.operations.wake),
    },
    delegations=[Delegation(account_of_consent, link_allows_reading)],
)
