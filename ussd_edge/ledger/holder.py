"""Whose phone dials. A step asks the ledger for that once at most, for language and menu together."""

from __future__ import annotations

from kibubu.customers.v1 import customers_pb2
from kibubu.payments.v1 import payments_pb2

from kibubu_client import Client, InvalidRequestError, KibubuError
from ussd_edge.limits import HINT_DEADLINE_S, LANGUAGE_DEADLINE_S, RESUME_S_MAX
from ussd_edge.menu.answers import Profile


class Holder:
    """Its calls raise KibubuError."""

    def __init__(self, client: Client, msisdn: str, currency: str) -> None:
        self.client, self.msisdn, self.currency = client, msisdn, currency
        self._found: payments_pb2.Profile | KibubuError | None = None

    async def language(self) -> str:
        try:
            return (await self._profile()).language
        except InvalidRequestError:  # a node of an earlier release
            return await self.client.language(self.msisdn, self.currency, deadline_s=LANGUAGE_DEADLINE_S)

    async def last_pay_ms(self) -> int:
        return (await self._profile()).last_pay_time_ns // 1_000_000

    async def profile(self) -> Profile:
        found = await self._profile()
        standing = found.standing
        is_lately = found.as_of_ns - found.last_pay_time_ns < RESUME_S_MAX * 1_000_000_000
        return Profile(
            is_known=True,
            has_account=found.has_account,
            is_agent=found.is_agent,
            is_business=found.is_business,
            has_paid=bool(found.last_pay_time_ns),
            paid_lately_ns=found.last_pay_time_ns if is_lately else 0,
            is_first_pin_due=standing.pin_state == customers_pb2.PIN_STATE_FIRST_DUE,
            is_pin_locked=found.pin_state == payments_pb2.PIN_STATE_LOCKED,
            may_register=standing.may_register,
            id_kinds=tuple(standing.id_kinds),
            resets_by_id=standing.resets_by_id,
            reset_ready_ns=standing.reset_ready_time_ns,
            is_reset_ready=standing.reset_is_ready,
        )

    async def _profile(self) -> payments_pb2.Profile:
        if self._found is None:
            try:
                self._found = await self.client.profile(self.msisdn, self.currency, deadline_s=HINT_DEADLINE_S)
            except KibubuError as error:
                self._found = error
        if isinstance(self._found, KibubuError):
            raise self._found
        return self._found
