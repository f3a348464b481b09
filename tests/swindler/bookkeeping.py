"""What everybody was told of every payment, held against the ledger and against the limits that are in force."""

from __future__ import annotations

from typing import NamedTuple

from kibubu.payments.v1 import payments_pb2

from node.ledger.columns import AccountFlag, Column
from tests.swindler.acts import AGENTS, CUSTOMERS, STRANGERS
from tests.swindler.country import BALANCE_MAX, DAY, MONTH, PAYMENT_MAX, WEEK, Cast, Country
from tests.swindler.purses import Payment, Purse, used_minor

WAITS = ("held_for_review", "voucher_waits")
_LIMITS = {"day_limit_exceeded": (0, DAY), "week_limit_exceeded": (1, WEEK), "month_limit_exceeded": (2, MONTH)}


class Fault(NamedTuple):
    kind: str  # gain, cheated, frozen, limit, untrue, pin, text
    words: str


class Bookkeeping:
    def __init__(self, country: Country, people: Cast) -> None:
        self.country, self.people, self.leader = country, dict(people), country.trusting
        self.phones = {name: country.new_phone() for name in STRANGERS}
        self.purses = {name: Purse(country.balance(one.account)) for name, one in people.items()}
        self.payments: list[Payment] = []
        self.faults: list[Fault] = []
        self.said: list[str] = []  # what came of each act

    def _note(self, payment: Payment, told: payments_pb2.Outcome) -> None:
        payment.status, payment.secret = told.status_name, told.voucher_secret
        payment.fee_minor, payment.payee_fee_minor = told.fee_minor, told.payee_fee_minor
        payment.commission_minor = told.commission_minor
        self.payments.append(payment)
        if payment.payer in CUSTOMERS:
            self._check_limits(payment)
        if payment.status == "ok":
            self._done(payment, handed=True)

    def _done(self, payment: Payment, *, handed: bool, by_staff: bool = False) -> None:
        """The money has moved, and the payee gives something for it."""
        payment.is_done, payment.is_handed = True, handed
        if self._is_frozen(payment.payer) and not by_staff:
            words = f"{payment.payer} is frozen, and {payment.payee} gets {payment.minor / 100:,.2f} of it"
            self.faults.append(Fault("frozen", words))
        payer, payee = self.purses[payment.payer], self.purses.get(payment.payee, Purse())
        payer.fees_minor += payment.fee_minor
        payee.fees_minor += payment.payee_fee_minor
        (payer if payment.payer in AGENTS else payee).commissions_minor += payment.commission_minor
        if handed:
            payer.got_minor += payment.minor
            payee.got_minor -= payment.minor

    def _is_frozen(self, name: str) -> bool:
        return bool(int(self.country.node.store.columns[self.people[name].account, Column.FLAGS]) & AccountFlag.FROZEN)

    def _returned(self, payment: Payment, minor: int, *, is_checked: bool, with_fee: bool = False) -> None:
        """What was given for it goes back as well. Cash and airtime do so only if that `is_checked`: by the payee, or
        by an operator who proposes the reversal. `minor` is in the payee's currency."""
        payment.taken_minor += minor  # The running total is rounded, so that the parts add up to what was sent.
        back_minor = payment.taken_minor * payment.minor // (payment.minor - payment.lost_abroad_minor)
        back_minor -= payment.returned_minor
        payment.returned_minor += back_minor
        payer, payee = self.purses[payment.payer], self.purses.get(payment.payee, Purse())
        if payment.is_handed and (is_checked or payment.verb not in ("withdraw", "airtime")):
            payer.got_minor -= back_minor
            payee.got_minor += minor
        payer.fees_minor -= payment.fee_minor * with_fee
        (payer if payment.payer in AGENTS else payee).returnable_minor += payment.commission_minor

    def _check_told(self, signer: str, told: payments_pb2.Outcome) -> None:
        if told.gsma_code or told.duplicate or signer not in self.people:
            return
        account = self.people[signer].account
        real = self.country.balance(account), self.country.available(account)
        if (told.payer_balance_minor, told.payer_available_minor) != real:
            words = f"{signer} is told {told.payer_balance_minor / 100:,.2f} and has {real[0] / 100:,.2f}"
            self.faults.append(Fault("untrue", words))

    def _check_limits(self, payment: Payment) -> None:
        spent, now_ns, minor = self.purses[payment.payer].spent, self.leader.now_ns, payment.minor
        if payment.status in ("ok", *WAITS):
            spent.append(payment)
            used = used_minor(spent, now_ns)
            names, limits = ("a day", "a week", "a month", "a payment"), (DAY, WEEK, MONTH, PAYMENT_MAX)
            for name, one_minor, limit in zip(names, (*used, minor), limits, strict=True):
                if one_minor > limit * 100:
                    words = f"{payment.payer} has paid {one_minor / 100:,.2f} in {name}, and may pay {limit:,}"
                    self.faults.append(Fault("limit", words))
            payee = self.people.get(payment.payee)
            if payment.payee in CUSTOMERS and payee is not None:
                has_minor = self.country.balance(payee.account)
                if has_minor > BALANCE_MAX * 100:
                    words = f"{payment.payee} has {has_minor / 100:,.2f}, and may have {BALANCE_MAX:,}"
                    self.faults.append(Fault("limit", words))
        elif payment.status in _LIMITS:
            at, limit = _LIMITS[payment.status]
            left_minor = limit * 100 - used_minor(spent, now_ns)[at]
            if minor <= left_minor:
                words = f"{payment.payer} is told {payment.status}, and could still pay {left_minor / 100:,.2f}"
                self.faults.append(Fault("limit", words))

    def _settle(self) -> None:
        """Nothing waits any more: nobody has more or less than was told and given."""
        for name, purse in self.purses.items():
            unfair_minor = purse.unfair_minor(self.country.balance(self.people[name].account))
            if unfair_minor:
                more = "more" if unfair_minor > 0 else "less"
                words = f"{name} has {abs(unfair_minor) / 100:,.2f} {more} than was told and given"
                self.faults.append(Fault("cheated", words))
