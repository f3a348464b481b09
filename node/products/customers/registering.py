"""Registers a customer, through an agent or by self-registration.

This opens no account. first_pin.py does that, once the phone's user has proved to be the registered person.
"""

from __future__ import annotations

import re
from collections.abc import Container

from kibubu.customers.v1 import customers_pb2
from kibubu.feed.v1 import feed_pb2
from msgspec.structs import replace

from kibubu_client.phones import country_of, region_of
from node.ledger.columns import AccountKind, Column
from node.ledger.statuses import PaymentStatus
from node.products.customers.decisions import CustomerDecision
from node.products.customers.names import contains_business, is_reserved
from node.products.customers.permits import Purpose, grant_of
from node.products.customers.registration_state import DAY_NS, CustomerStates
from node.service.accounts.blocks import SHUT
from node.service.accounts.customer_records import (
    REGISTRATION,
    TALLY,
    Answer,
    Customer,
    Identity,
    Notice,
    Registration,
    Tally,
)
from node.service.accounts.identity import age_years, read_birth_date, read_id_number, read_name
from node.service.limits import PHONE_REGISTRATIONS_DAY_MAX, REGISTRATION_DAYS
from node.service.payments.order import OK
from node.service.rpc.customer_statuses import CustomerStatus

_LANGUAGE = re.compile(r"(?:[a-z]{2,3})?")


class RegistrationRequest:
    """Decides one registration request against the current ledger. Create a new instance after every `await`."""

    def __init__(
        self,
        states: CustomerStates,
        request: customers_pb2.RegisterRequest,
        agent: int = 0,
        *,
        businesses: Container[str] = (),
    ) -> None:
        """Prepare a registration request.

        `agent` is the account of an agent who authenticated with an API key instead of a PIN. `businesses` are the
        names, from `BusinessNames`, that the customer must not use.
        """
        self._businesses = businesses
        self._states, self._request = states, request
        self._settings = states.settings(request.currency)
        self._phone = states.phone(request.currency, request.msisdn)
        self._agent = agent or states.phone(request.currency, request.agent_msisdn).account
        self._id_kind = request.identity.id_kind or self._settings.usual_id_kind

    def validated(self) -> Answer:
        """Return the first rule that the request violates, checking only rules that reveal nothing confidential."""
        status = self._of_registrar() or self._of_number() or self._of_person()
        return Answer(status, age_years_min=self._settings.age_years_min if status == CustomerStatus.TOO_YOUNG else 0)

    def decided(self, registration_id: bytes) -> CustomerDecision:
        if (answer := self.validated()).status:
            return CustomerDecision(answer)
        tallies = [(key, self._counted(key), day_max) for key, day_max in self._day_maxima().items()]
        if any(tally.count > day_max for _, tally, day_max in tallies):
            return CustomerDecision(Answer(CustomerStatus.TOO_MANY_REGISTRATIONS))
        counted, customer = [TALLY.command(key, tally) for key, tally, _ in tallies], self._customer(registration_id)
        if self._states.id_is_used(self._phone.currency, customer):
            # This counts towards the daily limit. Otherwise anyone could test which ID numbers belong to customers.
            return CustomerDecision(Answer(CustomerStatus.ID_USED_BEFORE), counted)
        waiting = Registration(customer, customer.register_time_ns + REGISTRATION_DAYS * DAY_NS)
        return CustomerDecision(self._accepted(waiting), [*counted, REGISTRATION.command(self._phone.key, waiting)])

    def _of_registrar(self) -> int:
        by_agent = bool(self._agent or self._request.agent_msisdn)
        if not self._settings.offers_registration(by_agent=by_agent):
            return CustomerStatus.REGISTRATION_NOT_OFFERED
        if by_agent and self._states.column(self._agent, Column.KIND) != AccountKind.AGENT:
            return PaymentStatus.PAYER_IS_NO_AGENT
        return PaymentStatus.PAYER_FROZEN if self._states.column(self._agent, Column.FLAGS) & SHUT else OK

    def _of_number(self) -> int:
        phone = self._phone
        if self._is_judged(self._request.msisdn) and country_of(phone.msisdn) != region_of(phone.currency):
            return CustomerStatus.NUMBER_MALFORMED
        # The menu validates its fields again when the last step is retried, and the account exists by then.
        if not phone.account or (self._request.validate_only and not self._agent):
            return OK
        if self._states.is_dormant(phone.account):
            return CustomerStatus.NUMBER_HAD_ANOTHER_HOLDER
        return CustomerStatus.NUMBER_HAS_ACCOUNT

    def _of_person(self) -> int:
        request, shown = self._request, self._request.identity
        if self._is_judged(request.name) and not read_name(request.name):
            return CustomerStatus.NAME_MALFORMED
        if is_reserved(request.name, self._settings.reserved_names) or contains_business(
            request.name, self._businesses
        ):
            return CustomerStatus.NAME_NOT_ALLOWED
        if self._id_kind not in self._settings.tier_by_id:
            return CustomerStatus.ID_KIND_NOT_TAKEN
        number = read_id_number(shown.id_number)
        if self._is_judged(shown.id_number) and not (number and self._settings.has_id_form(self._id_kind, number)):
            return CustomerStatus.ID_NUMBER_MALFORMED
        today = self._states.today(request.currency)
        born = read_birth_date(shown.birth_date, today)
        if self._is_judged(shown.birth_date) and born is None:
            return CustomerStatus.BIRTH_DATE_MALFORMED
        if born is not None and age_years(born, today) < self._settings.age_years_min:
            return CustomerStatus.TOO_YOUNG
        return OK if _LANGUAGE.fullmatch(request.language) else PaymentStatus.LANGUAGE_MALFORMED

    def _is_judged(self, field: str) -> bool:
        return bool(field) or not self._request.validate_only

    def _day_maxima(self) -> dict[str, int]:
        """Return the daily registration limits that apply, keyed by the key of their `Tally`."""
        if self._agent:
            return {f"agent/{self._agent}": self._settings.agent_registrations_day_max}
        return {
            f"phone/{self._phone.key}": PHONE_REGISTRATIONS_DAY_MAX,
            f"alone/{self._phone.currency}": self._settings.self_registrations_day_max,
        }

    def _counted(self, key: str) -> Tally:
        day, before = self._states.today(self._phone.currency).toordinal(), TALLY.read(self._states.store, key)
        return Tally(day, before.count + 1 if before is not None and before.day == day else 1)

    def _customer(self, registration_id: bytes) -> Customer:
        request, settings = self._request, self._settings
        born = read_birth_date(request.identity.birth_date, self._states.today(request.currency))
        return Customer(
            registration_id=registration_id,
            msisdn=self._phone.msisdn,
            name=read_name(request.name),
            identity=Identity(self._id_kind, read_id_number(request.identity.id_number), str(born)),
            tier=settings.tier_by_id[self._id_kind] if self._agent else settings.self_registration_tier,
            register_time_ns=self._states.view.time_ns(),
            language=request.language,
            agent_account=self._agent,
        )

    def _accepted(self, waiting: Registration) -> Answer:
        """Return the response to an accepted registration.

        An agent gets no permit, since only the customer sets the PIN.
        """
        customer, answer = waiting.customer, Answer(OK, expire_time_ns=waiting.expire_time_ns)
        if not self._agent:
            key = self._states.view.pin_key
            grant = grant_of(key, Purpose.FIRST, customer.registration_id, customer.register_time_ns)
            return replace(answer, grant=grant)
        notice = Notice(
            feed_pb2.ACCOUNT_CHANGE_REGISTERED, self._phone.currency, customer.msisdn,
            due_time_ns=waiting.expire_time_ns, language=customer.language,
        )  # fmt: skip
        return replace(answer, notice=notice)
