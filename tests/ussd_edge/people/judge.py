"""Holds what a phone showed, and what its owner believes, against the ledger's log."""

from __future__ import annotations

from enum import Enum

from kibubu.payments.v1 import payments_pb2

from node.ledger import layout
from node.service.payments.history import reference_text
from node.storage.batch_codec import open_batch
from node.storage.books.ledger_store import StoredPayment
from tests.service.one_node import PIN, raw
from tests.ussd_edge.people import errands
from tests.ussd_edge.people.circumstances import Circumstances
from tests.ussd_edge.people.reading import Reading
from tests.ussd_edge.town import Town
from ussd_edge.menu.words import Words

_NUMBERS = {  # money for abroad is paid to the liquidity account, and Nakato is the only one there
    "otieno": errands.OTIENO, "achieng": "0712000003", "wanjiku": "0712000001", "liquidity": errands.NAKATO,
    "till": errands.TILL, "paybill": errands.PAYBILL, "agent": errands.AGENT, "agent2": errands.OTHER_AGENT,
}  # fmt: skip


class Harm(Enum):
    TWICE = "paid twice"
    NOT_SHOWN = "paid what the PIN's screen did not show"
    STUCK = "does not know what to press"
    UNSURE = "is not told whether money moved"
    MISLED = "believes what the ledger denies"
    PIN_SHOWN = "has the PIN on the screen"


class HarmError(Exception):
    def __init__(self, harm: Harm) -> None:
        super().__init__(harm.value)
        self.harm = harm


def require(holds: object, harm: Harm) -> None:
    if not holds:
        raise HarmError(harm)


class Judge:
    """Of one errand; nobody else pays meanwhile."""

    def __init__(self, town: Town, who: Circumstances, words: Words) -> None:
        self._town, self._who, self._words = town, who, words
        self._store, self._past = town.node.store, town.leader.view.history
        self._numbers = {town.people[name]: number for name, number in _NUMBERS.items()}
        self._position = self._store.applied_position
        self._made: dict[int, StoredPayment] = {}
        self._screen = self._above_pin = Reading(words, "")

    def check_screen(self, page: str) -> None:
        self._screen = screen = Reading(self._words, page, self._screen if self._screen.has_more else None)
        require(not screen.shows(f"{int(PIN):,}.00"), Harm.PIN_SHOWN)
        if screen.asks("Enter PIN") and not screen.is_wrong_pin:
            self._above_pin = screen

    def check_payments(self) -> None:
        while self._position < self._store.applied_position:
            self._position += 1
            (batch,) = self._store.export(self._position, self._position, 1 << 20)
            for record in open_batch(batch).entry.payments if batch.entry else ():
                payment_id = int(record["id_hi"]) << 64 | int(record["id_lo"])
                stored = self._past.payment(payment_id)
                if stored is not None and payment_id not in self._made and self._stands(stored):
                    self._made[payment_id] = stored
                    require(self._above_pin.shows(*self._figures(stored)), Harm.NOT_SHOWN)
        require(self._paid() <= 1, Harm.TWICE)

    async def check_end(self, errand: errands.Errand, pin: str, *, believes_done: bool) -> None:
        self.check_payments()
        require(self._paid() == (believes_done and errand.payee is not None), Harm.MISLED)
        client, who = self._town.client, self._who
        require(len((await client.waiting(who.other_msisdn, "KES")).requests) <= 1, Harm.TWICE)
        if errand.sets_pin:
            check = payments_pb2.CheckBalanceRequest(
                request_id=raw(int(who.msisdn)), msisdn=who.msisdn, currency="KES", pin=pin
            )
            require((await client.check_balance(check)).status_name == "ok", Harm.MISLED)
        self._town.check()

    def _paid(self) -> int:
        return sum(map(self._stands, self._made.values()))

    def _stands(self, stored: StoredPayment) -> bool:
        return self._past.moved(stored) or self._past.end(stored) == layout.ACTIVE

    def _figures(self, stored: StoredPayment) -> tuple[str, ...]:
        """The other side's number, the amount and the fee. Airtime and vouchers have the number as their reference."""
        record = stored.record
        (other,) = {int(record["payer_account"]), int(record["payee_account"])} - {self._who.account}
        number = self._numbers.get(other) or f"0{reference_text(stored)[-9:]}"
        if record["kind"] == payments_pb2.PAYMENT_KIND_REDEEM_VOUCHER:
            number = ""  # whoever knows the secret
        return number, *(f"{record[one] / 100:,.2f}" for one in ("amount_minor", "fee_minor") if record[one])
