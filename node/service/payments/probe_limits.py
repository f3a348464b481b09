"""Limits what a payer can learn about strangers: their names from quotes, and their balances from refusals."""

from __future__ import annotations

from array import array
from collections.abc import Callable

from kibubu.payments.v1 import payments_pb2

from kibubu_client.country_clock import home_clock
from kibubu_client.phones import normalised
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.tiers import DAY_S, NS
from node.ledger.usage import LAST_OUT
from node.payments.kinds import KINDS, KindTerms
from node.payments.tariffs import Tariffs
from node.service.limits import (
    CAP_PROBE_S,
    CAP_PROBES_AT_ONCE_MAX,
    CAP_PROBES_REMEMBERED_MAX,
    NAME_LOOKUPS_DAY_MAX,
    NAME_LOOKUPS_OF_BUSINESS_DAY_MAX,
    RECENT_WALK_MAX,
)
from node.service.payments.parties import PaymentParties
from node.service.records.codecs import NUMBER_KEY, plain_json
from node.service.records.record_type import RecordType, never
from node.service.records.transaction import Transaction
from node.service.rpc.admission import Admission
from node.storage.books.ledger_store import LedgerStore

# For each payer, the time of each look-up by phone number.
_LOOKUPS = RecordType("name-lookups", NUMBER_KEY, plain_json(dict[str, int]), is_finished=never)
_DAY_NS = DAY_S * NS
_GROWTH = 1 << 16  # The array grows by this many accounts.
_PROBE_NS = CAP_PROBE_S * NS


def names_a_person(terms: KindTerms) -> bool:
    """Return whether a quote of this kind shows who holds a phone number. Names of businesses are public."""
    return terms.payee_is_number and (terms.ends_abroad or not terms.reference_is_payee)


class NameLookups:
    """Limits the names that quotes show to one payer.

    Each node shows a payer one name after each payment, and one a day, without recording it. That covers nearly every
    honest quote. Any further name needs the leader, which records it in the log, so the daily limit holds whichever
    node or edge answers and across restarts. Beyond the limit a quote still succeeds, but without the name.
    """

    def __init__(
        self, store: LedgerStore, tariffs: Tariffs, parties: PaymentParties, time_ns: Callable[[], int]
    ) -> None:
        self._store, self._tariffs, self._parties, self._time_ns = store, tariffs, parties, time_ns
        # For each payer: 32 bits that change with each payment and each day, and a 32-bit hash of the number looked up.
        self._free = array("Q")

    def is_free(self, payer: int, number: str, last_paid_ns: int, day: int) -> bool:
        """Return whether this is the payer's one unrecorded look-up on this node, and use it up if so."""
        if payer >= len(self._free):
            self._free.frombytes(bytes(8 * (payer + _GROWTH - len(self._free))))
        period = hash((last_paid_ns, day)) & 0xFFFF_FFFF
        lookup, before = period << 32 | hash(number) & 0xFFFF_FFFF, self._free[payer]
        if before >> 32 != period:
            self._free[payer] = before = lookup
        return before == lookup

    def needs_no_record(self, payment: payments_pb2.Payment) -> bool:
        """Return whether any node may show the payee's name in the quote of this payment."""
        return not names_a_person(KINDS[payment.kind]) or self._takes_free_lookup(*self._payer_and_number(payment))

    def _takes_free_lookup(self, payer: int, number: str) -> bool:
        row, day = self._store.columns[payer], home_clock().day_number(self._time_ns())
        return not row[Column.FLAGS] & AccountFlag.PIN_LOCKED and self.is_free(payer, number, row.item(LAST_OUT), day)

    async def record(self, payment: payments_pb2.Payment, admission: Admission) -> bool:
        """Count a further look-up on the leader, and return whether the name may be shown."""
        return await self._record(*self._payer_and_number(payment), admission)

    async def may_show(self, payer: int, number: str, admission: Admission) -> bool:
        """Count a look-up of a name outside the ledger on the leader, and return whether the name may be shown."""
        return self._takes_free_lookup(payer, number) or await self._record(payer, number, admission)

    async def _record(self, payer: int, number: str, admission: Admission) -> bool:
        store, now_ns = self._store, self._time_ns()
        currency = self._tariffs.currency_of(store.columns.item(payer, Column.LEDGER))
        if store.columns.item(payer, Column.FLAGS) & AccountFlag.PIN_LOCKED:
            return False
        paid = {debit.payee for debit in store.debits(payer, store.newest_move(payer)[1], RECENT_WALK_MAX)}
        transaction = Transaction(store, now_ns, "payments")
        unpaid = {
            one: at_ns
            for one, at_ns in transaction.read_or_empty(_LOOKUPS, payer).items()
            if now_ns - at_ns < _DAY_NS and self._parties.customer(currency, one) not in paid
        }
        if number in unpaid or self._parties.customer(currency, number) in paid:
            return True
        is_customer = self._parties.kind_of(payer) == AccountKind.CUSTOMER
        if len(unpaid) >= (NAME_LOOKUPS_DAY_MAX if is_customer else NAME_LOOKUPS_OF_BUSINESS_DAY_MAX):
            return False
        # Of two look-ups that race, only one replaces this version of the record; the other shows no name.
        transaction.put(_LOOKUPS, payer, unpaid | {number: now_ns})
        return await transaction.commit(admission)

    def _payer_and_number(self, payment: payments_pb2.Payment) -> tuple[int, str]:
        ledger = self._tariffs.ledger_of(payment.currency)
        _, payer = self._parties.caller(ledger, KINDS[payment.kind].payer_keys, payment, 0)
        currency = payment.payee_currency if KINDS[payment.kind].ends_abroad else payment.currency
        return payer, normalised(payment.payee, currency)


class CapProbes:
    """Stops a payer from measuring a stranger's balance with payments that the payee's balance cap refuses.

    Each such refusal reveals that the balance is above some amount. After a few, the payer gets the same refusal for
    every payment to that payee for a while, whatever the balance is. The leader keeps the count in memory.
    """

    def __init__(self) -> None:
        self.forgiven_ns: dict[tuple[int, int], int] = {}  # When the refusals of each payer and payee stop counting.

    def is_barred(self, payer: int, payee: int, now_ns: int) -> bool:
        return self.forgiven_ns.get((payer, payee), 0) - now_ns > (CAP_PROBES_AT_ONCE_MAX - 1) * _PROBE_NS

    def note_refusal(self, payer: int, payee: int, now_ns: int) -> None:
        """Count a refusal, unless the payer was already barred and so has learnt nothing from it."""
        if not self.is_barred(payer, payee, now_ns):
            self.forgiven_ns[payer, payee] = max(self.forgiven_ns.pop((payer, payee), 0), now_ns) + _PROBE_NS
        if len(self.forgiven_ns) > CAP_PROBES_REMEMBERED_MAX:
            del self.forgiven_ns[next(iter(self.forgiven_ns))]
