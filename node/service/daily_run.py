"""Runs a product's work once for each currency and each day that has ended, on the leader."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable

from kibubu_client.country_clock import clock_of
from node.service import sources
from node.service.payments.view import LedgerView
from node.service.records.codecs import DECIMAL, TEXT_KEY
from node.service.records.record_type import RecordType
from node.service.rpc.admission import Admission
from node.service.rpc.errors import ServiceError
from node.service.supervision import SET_ASIDE_S, Jobs

_log = logging.getLogger("kibubu.service")
POLL_S = 1.0
LAST_DAY = RecordType("daily-run", TEXT_KEY, DECIMAL)  # by job and currency: the last finished day, counted from 1970


class DailyRun:
    """Calls `work(currency, day)` for each local day in order, including the days that passed while no leader ran.

    A day counts as finished only after `work` has returned, so a new leader may repeat it, and `work` must then pay
    nothing twice. A currency's first day is the one on which `currencies` first names it. When `work` starts, every
    entry of its day has been applied. A day's work waits until `hour` of the next day.

    `work` may add failed items to `set_aside`, and must skip those that are there. Later days then run for the other
    items, but no day counts as finished. The unfinished days are repeated every SET_ASIDE_S seconds.
    """

    def __init__(
        self, name: str, view: LedgerView, admission: Admission, currencies: Callable[[], Iterable[str]],
        work: Callable[[str, int], Awaitable[None]], hour: int = 0,
    ) -> None:  # fmt: skip
        self._name, self._view, self._admission, self._currencies, self._work = name, view, admission, currencies, work
        self.job, self.set_aside = view.cached(Jobs)[name], set[str]()
        self._delay_ns = hour * 3_600 * 10**9
        self._retry_at: dict[str, float] = {}  # by currency
        self._reached: dict[str, tuple[int, set[str]]] = {}  # the last day that is done except for these items

    def last_day(self, currency: str) -> int | None:
        return LAST_DAY.read(self._view.store, f"{self._name}/{currency}")

    def newest_day(self, currency: str) -> int:
        """Return the last day whose work is due."""
        return clock_of(currency).day_number(self._view.time_ns() - self._delay_ns) - 1

    async def poll(self) -> None:
        for currency in self._currencies() if self._admission.ready_term else ():
            try:
                if sources.monotonic() >= self._retry_at.get(currency, 0.0):
                    await self._catch_up(currency)
            except ServiceError as error:
                _log.warning("the daily run %s will be repeated: %s", self._name, type(error).__name__)

    async def _catch_up(self, currency: str) -> None:
        store, key, term = self._view.store, f"{self._name}/{currency}", self._admission.ready_term
        yesterday = self.newest_day(currency)
        last = LAST_DAY.newest(store, key)
        first_day = yesterday if last is None else last.value + 1
        self.job.due_ns[currency] = clock_of(currency).day_start_ns(first_day + 1) + self._delay_ns
        self.set_aside.clear()
        version = 0 if last is None else last.version
        reached_day, behind = self._reached.get(currency, (0, set()))
        for day in range(first_day, yesterday + 1):
            if day <= reached_day and behind <= self.set_aside:
                continue
            self.job.require_running()
            if last is not None:
                await self._admission.submit(term=term)  # Entries are ordered by time, so this one follows the day's.
                await self._work(currency, day)
            if not self.set_aside:
                await self._admission.submit(commands=[LAST_DAY.put(key, day, replaces_version=version)], term=term)
                version += 1
        if self.set_aside:
            self._reached[currency] = yesterday, set(self.set_aside)
            self._retry_at[currency] = sources.monotonic() + SET_ASIDE_S
