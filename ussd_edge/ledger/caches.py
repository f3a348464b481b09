"""This module reads and caches the calling phone's data, and the billers, banks and providers that can be paid.

A phone's data is cached for the rest of its session. All sessions share the institutions.

A follower reads the phone's data where it can. The leader is asked if no follower answers, if the follower's answer
would turn the customer away, and whenever the session needs the newest state.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable, Sequence

from kibubu.customers.v1 import customers_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.rails.v1 import rails_pb2

from kibubu_client import Client, InvalidRequestError, KibubuError
from kibubu_client.errors import OlderReleaseError
from ussd_edge import limits
from ussd_edge.menu.answers import Answer, Institution, Profile, Rails


class PhoneReader:
    """Reads and caches the ledger's data about one phone. Its methods raise KibubuError."""

    __slots__ = ("_asks_leader", "_found", "client", "currency", "decided_ns", "error", "msisdn", "payees", "profile")

    def __init__(self, client: Client, msisdn: str, currency: str) -> None:
        self.client, self.msisdn, self.currency = client, msisdn, currency
        self.profile: Profile | None = None  # once it has been read
        self.payees: Sequence[payments_pb2.PastPayment] | None = None  # if they came with the profile
        self._found: payments_pb2.Profile | None = None
        self.error: KibubuError | None = None  # a read that failed is not repeated within one step
        self._asks_leader = False
        self.decided_ns = 0  # the ledger's time of the phone's last payment or refusal that this reader has seen

    def use_leader(self) -> None:
        """Forget what was read and ask the leader from now on: the session has changed something, or is about to say
        whether money moved."""
        self._asks_leader, self._found, self.profile, self.payees = True, None, None, None

    async def language(self) -> str:
        try:
            return (self._found or await self._read()).language
        except InvalidRequestError:  # a node of an earlier release
            return await self.client.language(self.msisdn, self.currency, deadline_s=limits.LANGUAGE_DEADLINE_S)

    async def last_pay_ms(self) -> int:
        return (self._found or await self._read()).last_pay_time_ns // 1_000_000

    def paid_times_ns(self) -> list[int] | None:
        """Return the times of the last payment and of the sends to recent payees, or None if they were not read."""
        if self._found is None or self.payees is None:
            return None
        return [self._found.last_pay_time_ns, *[one.pay_time_ns for one in self.payees]]

    async def read_profile(self) -> Profile:
        return self.profile or _profile_of(await self._read())

    async def habits(self, only: int) -> payments_pb2.Habits:
        query = payments_pb2.HabitsQuery(
            msisdn=self.msisdn, currency=self.currency, only=payments_pb2.PaymentKind.ValueType(only)
        )
        found = None if self._asks_leader else await self.client.screen_reads.habits(query)
        return found if found is not None else await self.client.habits(self.msisdn, self.currency, only=only)

    async def quote(self, payment: payments_pb2.Payment) -> payments_pb2.QuotePaymentResponse | None:
        """Return a follower's quote, or None if the leader must be asked."""
        return None if self._asks_leader else await self.client.screen_reads.quote(payment)

    async def _read(self) -> payments_pb2.Profile:
        if self.error is not None:
            raise self.error
        phone = payments_pb2.Phone(msisdn=self.msisdn, currency=self.currency)
        dial = None if self._asks_leader else await self.client.screen_reads.dial(phone)
        if dial is not None and _is_ordinary(found := dial.profile):
            self.payees = dial.payees[:] if dial.has_payees else None
        else:
            try:
                found = await self.client.profile(self.msisdn, self.currency, deadline_s=limits.HINT_DEADLINE_S)
            except KibubuError as error:
                self.error = error
                raise
        self._found, self.profile = found, _profile_of(found)
        self.decided_ns = max(self.decided_ns, found.last_pay_time_ns)
        return found


def _is_ordinary(found: payments_pb2.Profile) -> bool:
    """Return whether the phone has an account and a usable PIN. Otherwise a follower may have missed a recent
    registration or PIN reset.
    """
    return found.pin_state == payments_pb2.PIN_STATE_CHOSEN and not found.standing.reset_ready_time_ns


def _profile_of(found: payments_pb2.Profile) -> Profile:
    standing, paid_ns = found.standing, found.last_pay_time_ns
    pin_state, may_register = standing.pin_state, standing.may_register
    return Profile(
        is_known=True,
        has_account=found.has_account,
        is_agent=found.is_agent,
        is_business=found.is_business,
        has_paid=bool(paid_ns),
        paid_lately_ns=paid_ns if found.as_of_ns - paid_ns < limits.RESUME_S_MAX * 1_000_000_000 else 0,
        is_first_pin_due=pin_state == customers_pb2.PIN_STATE_FIRST_DUE,
        is_pin_locked=found.pin_state == payments_pb2.PIN_STATE_LOCKED,
        is_blocked=pin_state == customers_pb2.PIN_STATE_BLOCKED,
        may_register=may_register,
        id_kinds=tuple(standing.id_kinds) if may_register else (),
        resets_by_id=standing.resets_by_id,
        reset_ready_ns=standing.reset_ready_time_ns,
        is_reset_ready=standing.reset_is_ready,
    )


class InstitutionCache:
    """Holds the last list that the ledger returned. Until there is one, only airtime is offered, as by older nodes."""

    def __init__(self, client: Client, currency: str) -> None:
        self._client, self._currency = client, currency
        self.answer = Answer("ok")
        self.first_call_ended = asyncio.Event()  # the first call has ended, with or without a list

    def start(self) -> None:
        self._refreshing = asyncio.get_running_loop().create_task(self._refresh_for_ever())

    async def close(self) -> None:
        self._refreshing.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._refreshing

    async def _refresh_for_ever(self) -> None:
        while True:
            await asyncio.sleep(limits.INSTITUTIONS_REFRESH_S if await self.refresh() else limits.INSTITUTIONS_RETRY_S)

    async def refresh(self) -> bool:
        """Ask for the list, and return whether the ledger answered."""
        try:
            found = await self._client.institutions(self._currency)
            listed = await self._client.list_products(self._currency)
        except OlderReleaseError:
            self.answer = Answer("ok")
        except KibubuError:
            return False
        else:
            lists = _listed(found.billers), _listed(found.wallets), _listed(found.banks)
            rails = Rails(found.has_airtime, *lists, frozenset(listed.products), frozenset(listed.closed))
            self.answer = Answer("ok", rails=rails)
        finally:
            self.first_call_ended.set()
        return True


def _listed(found: Iterable[rails_pb2.Institution]) -> tuple[Institution, ...]:
    return tuple(Institution(one.institution, one.name, tuple(one.prefixes)) for one in found)
