"""This module defines what every part of the reconciliation works with: the databases, a currency and a user."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import date

import sqlalchemy as sa

from console.errors import RefusedError
from console.index.search_index import SearchIndex
from console.languages import N_
from console.limits import INDEX_FRESH_S
from console.records import Records
from console.web.context import RequestContext
from console.web.templates import time_text
from kibubu_client.currencies import Currency
from kibubu_shared.admin.money import money


@dataclass(frozen=True, slots=True)
class Scope:
    records: Records
    index: SearchIndex
    currency: Currency
    time_ns: Callable[[], int]
    person: str
    record: Callable[[str, str, str], None]  # adds an audit entry, as part of the open transaction

    @classmethod
    def of(cls, ctx: RequestContext, currency: Currency | None = None) -> Scope:
        parts = ctx.parts
        return cls(parts.records, parts.index, currency or ctx.currency, parts.time_ns, ctx.login.name, ctx.record)

    @property
    def letters(self) -> str:
        return self.currency.letters

    @property
    def today(self) -> date:
        return self.currency.clock.date_of(self.time_ns())

    def money(self, amount_minor: int) -> str:
        return money(self.letters, amount_minor)

    def transaction(self) -> AbstractContextManager[sa.Connection]:
        """Open a transaction. All consoles make their changes to one currency's reconciliation one after another."""
        return self.records.transaction(f"bank {self.letters}")

    def is_index_behind(self, day: date) -> bool:
        """Return whether the search index may lack ledger entries of this day."""
        return self.index.as_of_ns < min(self.currency.clock.end_ns(day), self.time_ns() - INDEX_FRESH_S * 1e9)

    def require_index(self, day: date) -> None:
        """Raise RefusedError if the search index may lack ledger entries of this day."""
        if self.is_index_behind(day):
            raise index_is_behind(self.index.as_of_ns, self.currency)


def index_is_behind(as_of_ns: int, currency: Currency) -> RefusedError:
    refusal = N_("The search index has only reached {time}. Try again when it covers this period.")
    return RefusedError(refusal, time=time_text(as_of_ns, currency.letters))
