"""What the tests of consents, accounts, bills and batches do with a shop and its customers' phones."""

from __future__ import annotations

import os
from typing import Any

from kibubu.business.v1 import accounts_pb2
from kibubu.business.v1.operations_pb2 import Operation, Order
from kibubu.consents.v1 import consents_pb2 as pb
from kibubu.consents.v1.consents_pb2_grpc import add_ConsentsServiceServicer_to_server
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from node.outputs.feed.events import FeedReader
from tests.service.one_node import PIN
from tests.service.operations.shop import Context, Shop, named
from tests.service.town import CURRENCY, Party
from ussd_edge.catalogues import load_sentences
from ussd_edge.sms.formatting import SmsFormatters, Style
from ussd_edge.sms.messages import messages_of

MANDATE, LINK, CODE = pb.CONSENT_KIND_MANDATE, pb.CONSENT_KIND_LINK, pb.CONSENT_KIND_CODE
DAY_S = 86_400


def order(**kind: Any) -> Order:
    return Order(**kind)


async def read(shop: Shop, method: str, **fields: Any) -> Any:
    name = accounts_pb2.DESCRIPTOR.services_by_name["AccountsService"].methods_by_name[method].input_type.name
    request = getattr(accounts_pb2, name)(**({"credential": shop.credential} | fields))
    return await getattr(shop.business.accounts, method)(request, Context())


async def phone(shop: Shop, method: str, **fields: Any) -> Any:
    """A call of the customer's."""
    usual = {"msisdn": shop.customer.phone, "currency": CURRENCY[shop.customer.ledger]}
    return await getattr(shop.business.servicers[add_ConsentsServiceServicer_to_server], method)(
        getattr(pb, f"{method}Request")(**(usual | fields)), Context("edge")
    )


async def numbers(shop: Shop) -> list[int]:
    return [one.number for one in (await phone(shop, "ListPhoneConsents")).consents]


async def approve(shop: Shop, number: int = 0, **fields: Any) -> Any:
    """Without a number, the newest."""
    usual = {"request_id": os.urandom(16), "pin": PIN, "number": number or (await numbers(shop))[0]}
    return await phone(shop, "ApproveConsent", **(usual | fields))


def asking(account: Party, kind: int = MANDATE, redeemers: Any = (), **terms: Any) -> Order:
    return order(ask_consent={"kind": kind, "account": named(account), "terms": terms, "redeemers": redeemers})


async def granted(shop: Shop, kind: int = MANDATE, **terms: Any) -> accounts_pb2.Consent:
    operation: Operation = await shop.run(asking(shop.customer, kind, **terms))
    assert (await approve(shop)).status_name == "ok"
    return shop.business.operations.show(await shop.later(operation)).consent


def row(payee: Party, amount_minor: int = 1_000, **fields: Any) -> dict[str, Any]:
    return {"payee": named(payee), "amount_minor": amount_minor, "currency": "KES"} | fields


def batch(*rows: dict[str, Any], start_time_ns: int = 0) -> Order:
    return order(submit_batch={"rows": rows, "start_time_ns": start_time_ns})


def recycle(shop: Shop) -> Party:
    """The customer's number goes to somebody else."""
    handle = raft_pb2.AccountHandle(key="msisdn", value=shop.customer.phone)
    removed = raft_pb2.RemoveHandle(account_number=shop.customer.account, handle=handle)
    shop.town.commands([raft_pb2.Command(remove_handle=removed)])
    return shop.town.parties([AccountKind.CUSTOMER], shillings=10_000, phone=shop.customer.phone)[0]


def notices(shop: Shop, language: str = "en") -> list[str]:
    """The SMS so far that are no receipts."""
    page = FeedReader(shop.store, shop.leader.view).read(
        1, 0, shop.store.applied_position, payments=False, transfers=False, notices=True
    )
    style, words_of = Style(default_language=language, service_code="*384*100#"), load_sentences()
    return [sms.text for event in page.events for sms in messages_of(event, SmsFormatters(words_of, style))]
