"""Registers a customer, through an agent or by self-registration, and opens the account with its first PIN.

Customers cannot register under the name of the operator or of a business. Account names appear in the operator's own
SMS messages, so such a name would make a fraudster look official.

A registration opens no account until the phone's user has proved to be the registered person.

The phone's user must enter the ID number, which the holder of a mistyped phone number would not know. A PIN verifier is
bound to the account number, so two log entries are needed: one opens the account, and the next sets the PIN. The
registration stays pending between them, and a retry or the next session completes it.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Container, Iterable
from itertools import combinations

from kibubu.customers.v1.customers_pb2 import RegisterRequest
from kibubu.feed.v1 import feed_pb2
from kibubu.raft.v1 import raft_pb2
from msgspec.structs import replace

from kibubu_client.currencies import CURRENCIES
from kibubu_client.operator import current_operator
from kibubu_client.phones import country_of, region_of
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.statuses import PaymentStatus
from node.ledger.tiers import NS
from node.payments.kinds import BUSINESS_KEYS
from node.products.customers.records import DAY_NS, CustomerDecision, CustomerStates, Phone, refused
from node.products.customers.rules.pins import Permit, Purpose, grant_of, set_pin_command, with_notice, wrong_id_number
from node.service.accounts.customer_records import (
    CUSTOMER,
    REGISTRATION,
    TALLY,
    Answer,
    Customer,
    Identity,
    Notice,
    Registration,
    Tally,
)
from node.service.accounts.identity import age_years, read_birth_date, read_id_number, read_name, skeleton
from node.service.accounts.status import SHUT
from node.service.limits import ID_TRIES_MAX, PHONE_REGISTRATIONS_DAY_MAX, REGISTRATION_DAYS
from node.service.payments.order import OK
from node.service.rpc.codec import CustomerStatus
from node.storage.books.ledger_store import LedgerStore

NAMES_RELOAD_S = 3_600  # a business that was renamed is found within this time
# Up to this many new accounts are read one by one; beyond that, reloading all businesses is cheaper.
NEW_ACCOUNTS_MAX = 10_000
SHOWN_CHARACTERS_MAX = 24  # screens and SMS cut longer names
_LEGAL_FORMS = frozenset({"ltd", "limited", "plc", "inc", "co", "sa", "sarl", "lda"})
_SHORT_BRAND_LETTERS_MAX = 5
_LANGUAGE = re.compile(r"(?:[a-z]{2,3})?")


def is_reserved_name(name: str, reserved_names: Iterable[str]) -> bool:
    """Return whether a name contains a reserved name or the brand.

    A short brand counts only as whole words, because "MoMo" must not keep Momodou from registering.
    """
    brand, words = skeleton(current_operator().brand), [*filter(None, map(skeleton, re.split(r"[\s.'-]", name)))]
    runs = ("".join(words[first:end]) for first, end in combinations(range(len(words) + 1), 2))
    has_brand = brand in (runs if len(brand) <= _SHORT_BRAND_LETTERS_MAX else skeleton(name))
    return has_brand or any(skeleton(reserved) in skeleton(name) for reserved in reserved_names)


def contains_business(name: str, businesses: Container[str]) -> bool:
    """Return whether a run of two or more words in the name matches a business.

    Single words are often personal names.
    """
    words = name.replace("-", " ").split()
    runs = (words[start:end] for start, end in combinations(range(len(words) + 1), 2) if end - start > 1)
    return any(skeleton("".join(run)) in businesses for run in runs)


def marked_name(name: str, mark: str) -> str:
    """Append the mark to the name, shortening the name so that screens and SMS messages do not cut the mark off."""
    if not mark:
        return name
    room, words = SHOWN_CHARACTERS_MAX - len(mark) - 1, name.split()
    while len(words) > 2 and len(" ".join(words)) > room:
        words.pop(-2)
    return f"{' '.join(words)[:room].rstrip()} {mark}"


class BusinessNames:
    """A cache of the names of all tills, paybills and agents, in the comparison form that `skeleton` returns."""

    def __init__(self, store: LedgerStore, time_ns: Callable[[], int]) -> None:
        self._store, self._time_ns = store, time_ns
        self._names: dict[int, set[str]] = {}  # by ledger
        self._accounts_read = self._reload_ns = 0
        self._reading = threading.Lock()

    def current(self, ledger: int) -> Container[str]:
        """Return the business names of one ledger.

        Call this in a thread, because it may read every business's profile.
        """
        with self._reading:
            total = self._store.accounts_total
            if self._time_ns() >= self._reload_ns or total - self._accounts_read > NEW_ACCOUNTS_MAX:
                handles = ((one.number, key) for one in self._store.currencies for key in BUSINESS_KEYS)
                accounts = (account for one in handles for account in self._store.accounts_with_handle(*one))
                self._names, self._reload_ns = self._added({}, accounts), self._time_ns() + NAMES_RELOAD_S * NS
            else:
                self._added(self._names, range(self._accounts_read + 1, total + 1))
            self._accounts_read = total
            return self._names.get(ledger, frozenset())

    def _added(self, names: dict[int, set[str]], accounts: Iterable[int]) -> dict[int, set[str]]:
        for account in accounts:
            profile = self._store.profile(account)
            if profile is not None and any(key in BUSINESS_KEYS for key, _ in profile.handles):
                words = (word for word in profile.name.split() if word.casefold().strip(".") not in _LEGAL_FORMS)
                ledger = int(self._store.applied_row(account)[Column.LEDGER])
                names.setdefault(ledger, set()).add(skeleton("".join(words)))
        return names


class RegistrationRequest:
    """Decides one registration request against the current ledger. Create a new instance after every `await`."""

    def __init__(
        self, states: CustomerStates, request: RegisterRequest, agent: int = 0, *, businesses: Container[str] = ()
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
            return refused(CustomerStatus.TOO_MANY_REGISTRATIONS)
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
        if self._is_checked(self._request.msisdn) and country_of(phone.msisdn) != region_of(phone.currency):
            return CustomerStatus.NUMBER_MALFORMED
        # The menu validates its fields again when the last step is retried, and the account exists by then.
        if not phone.account or (self._request.validate_only and not self._agent):
            return OK
        if self._states.is_dormant(phone.account):
            return CustomerStatus.NUMBER_HAD_ANOTHER_HOLDER
        return CustomerStatus.NUMBER_HAS_ACCOUNT

    def _of_person(self) -> int:
        request, shown = self._request, self._request.identity
        if self._is_checked(request.name) and not read_name(request.name):
            return CustomerStatus.NAME_MALFORMED
        is_reserved = is_reserved_name(request.name, self._settings.reserved_names)
        if is_reserved or contains_business(request.name, self._businesses):
            return CustomerStatus.NAME_NOT_ALLOWED
        if self._id_kind not in self._settings.tier_by_id:
            return CustomerStatus.ID_KIND_NOT_TAKEN
        number = read_id_number(shown.id_number)
        if self._is_checked(shown.id_number) and not (number and self._settings.has_id_form(self._id_kind, number)):
            return CustomerStatus.ID_NUMBER_MALFORMED
        today = self._states.today(request.currency)
        born = read_birth_date(shown.birth_date, today)
        if self._is_checked(shown.birth_date) and born is None:
            return CustomerStatus.BIRTH_DATE_MALFORMED
        if born is not None and age_years(born, today) < self._settings.age_years_min:
            return CustomerStatus.TOO_YOUNG
        return OK if _LANGUAGE.fullmatch(request.language) else PaymentStatus.LANGUAGE_MALFORMED

    def _is_checked(self, field: str) -> bool:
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


def check_id_for_registration(
    states: CustomerStates, phone: Phone, waiting: Registration, id_number: str
) -> CustomerDecision:
    if waiting.wrong_tries >= ID_TRIES_MAX:
        return refused(CustomerStatus.ID_TRIES_USED_UP)
    if wrong := wrong_id_number(waiting.customer, id_number, waiting.wrong_tries):
        counted = replace(waiting, wrong_tries=waiting.wrong_tries + 1)
        return CustomerDecision(wrong, [REGISTRATION.command(phone.key, counted)])
    grant = grant_of(states.view.pin_key, Purpose.FIRST, waiting.customer.registration_id, states.view.time_ns())
    return CustomerDecision(Answer(OK, grant=grant), [REGISTRATION.command(phone.key, waiting)])


def cancel_registration(states: CustomerStates, phone: Phone) -> CustomerDecision:
    waiting = states.registration(phone)
    if waiting is None:
        return refused(CustomerStatus.NOTHING_TO_CANCEL)
    return CustomerDecision(Answer(OK), [REGISTRATION.command(phone.key, replace(waiting, expire_time_ns=0))])


def open_account(states: CustomerStates, phone: Phone, permit: Permit) -> CustomerDecision:
    waiting = _permitted_registration(states, phone, permit)
    if waiting is None:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    customer, settings = waiting.customer, states.settings(phone.currency)
    if not settings.offers_registration(by_agent=customer.id_was_seen):
        return refused(CustomerStatus.REGISTRATION_NOT_OFFERED)
    if states.id_is_used(phone.currency, customer):
        return refused(CustomerStatus.ID_USED_BEFORE)
    new = raft_pb2.CreateAccount(
        ledger=CURRENCIES[phone.currency].number,
        kind=AccountKind.CUSTOMER,
        flags=AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS,
        name=customer.name if customer.id_was_seen else marked_name(customer.name, settings.unverified_mark),
        tier=customer.tier,
        handles=[raft_pb2.AccountHandle(key="msisdn", value=phone.msisdn)],
    )
    command = raft_pb2.Command(request_id=customer.registration_id, create_account=new)
    # Rewrite the registration unchanged, so that no concurrent request can replace or cancel it.
    records = [states.with_claim(phone.currency, customer), REGISTRATION.command(phone.key, waiting)]
    return CustomerDecision(Answer(OK), records, [command])


def finish_registration(states: CustomerStates, phone: Phone, permit: Permit, pin: str) -> CustomerDecision:
    waiting = _permitted_registration(states, phone, permit)
    if waiting is None or not phone.account:
        return refused(CustomerStatus.PERMIT_NOT_VALID)
    commands = [set_pin_command(states, phone, pin)]
    if waiting.customer.language:
        language = raft_pb2.SetLanguage(account_number=phone.account, language=waiting.customer.language)
        commands.append(raft_pb2.Command(set_language=language))
    record = CUSTOMER.command(phone.account, waiting.customer)
    return CustomerDecision(with_notice(phone, feed_pb2.ACCOUNT_CHANGE_OPENED), [record], commands)


def _permitted_registration(states: CustomerStates, phone: Phone, permit: Permit) -> Registration | None:
    waiting = states.registration(phone)
    is_meant = waiting is not None and permit.rests_on(states.view.key_ring, waiting.customer.registration_id)
    return waiting if is_meant else None
