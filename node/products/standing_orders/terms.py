"""Defines the dated `standing_orders` document. Without one, the product is not offered in a currency."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from node.service.payments.view import LedgerView
from node.service.records.codecs import BYTES, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.settings.dated import Dated, DatedSetting

ORDERS_MAX = 20
DOCUMENT = RecordType("standing_orders", TEXT_KEY, BYTES)


class Settings(Dated, frozen=True, kw_only=True):
    pay_hour: Annotated[int, Meta(ge=0, le=22)] = 8  # the local hour from which a day's orders are paid
    catch_up_days: Annotated[int, Meta(ge=0, le=7)] = 3  # how many days late an instalment may be paid
    orders_max: Annotated[int, Meta(ge=0, le=ORDERS_MAX)] = 10  # for each customer; 0 stops new orders


SETTINGS = DatedSetting(DOCUMENT, Settings, lambda settings: None)


def settings_now(view: LedgerView, currency: str) -> Settings | None:
    return view.cached(SETTINGS).in_force(currency, view.time_ns())
