"""Declares the treasury product."""

from __future__ import annotations

from kibubu.raft.v1 import raft_pb2

from kibubu_client.currencies import CURRENCIES
from node.payments.tariff_changes import Changes
from node.products.treasury import terms
from node.service.payments.holdings import Holdings
from node.service.product import Product, Setting
from node.service.rpc.roles import FINANCE
from node.service.settings.documents import DocumentChanges


def _describe_interest(present: DocumentChanges, put: raft_pb2.PutDocument) -> Changes:
    agreed, currency = terms.interest_from(put.body), CURRENCIES[put.key.partition("/")[0]]
    if agreed.last_day >= currency.clock.date_of(max(present.time_ns(), present.store.last_timestamp_ns)):
        # A mistyped year would otherwise block those days permanently.
        raise ValueError("last_day: must be in the past")
    if other := terms.paying_key(present.store, put.key, agreed):
        raise ValueError(f"key: {other} already pays interest for some of these days")
    total = currency.plain(sum(total for _, total in agreed.pages))
    return Changes([f"{total} to {agreed.holders:,} holders, up to {agreed.last_day}"])


PRODUCT = Product(
    holdings=Holdings(none_because="float and interest are paid at once"),
    settings=[Setting(terms.INTEREST_KIND, terms.check_document, _describe_interest)],
    permissions={"kibubu.staff.v1.StaffService": {"MoveFloat PayInterest": {FINANCE}}},
)
