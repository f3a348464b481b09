"""Creates the customers and businesses of the mix, and makes their payments."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import count, cycle
from typing import TypeVar

from kibubu.ledger.v1 import ledger_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.savings.v1 import savings_pb2

from cluster.bench.api.journeys import Journeys
from cluster.setup.demo import DEMO_PIN, LENDER
from cluster.setup.first_accounts import ISSUANCE, FirstAccount, create_accounts, look_up
from kibubu_client import Client, UnknownOutcomeError, id_bytes, new_id, pack_transfer
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import CODE_ISSUE, LEDGER_KES, AccountKind

# In percent. The shares are an assumption, because no operator publishes its mix.
SHARES = {
    "send": 28, "till": 18, "bill": 8, "airtime": 15, "cash-in": 6, "cash-out": 6, "request": 10, "overdraft": 6,
    "save": 3,
}  # fmt: skip
_AT_ONCE = 250
_FUNDS_MINOR, _FLOAT_MINOR, _LIMIT_MINOR = 5_000_000, 10**10, 500_000
_PAID = frozenset({"ok", "provider_has_not_answered"})
T = TypeVar("T")


def _chunks(items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[at : at + _AT_ONCE] for at in range(0, len(items), _AT_ONCE))


class Customers:
    """A tenth of the customers approve requests to pay, a fifth borrow, and the others make all other payments."""

    def __init__(self, caller: Caller, total: int) -> None:
        # The simulated provider fails on purpose for some endings of a number, but not for a final 1.
        phones = [f"25471{3_000_001 + 10 * number}" for number in range(total)]
        self.shoppers, self._borrowers = phones[: total // 10], phones[total // 10 : total * 3 // 10]
        self._payers, self._businesses = phones[total * 3 // 10 :], [str(300_000 + one) for one in range(total // 20)]

        def create(key: str, values: Sequence[str], kind: AccountKind, minor: int) -> list[int]:
            tier = int(kind is AccountKind.CUSTOMER)
            new = [
                FirstAccount(f"Holder {one}", key, one, kind, pin=DEMO_PIN, opening_minor=minor, tier=tier)
                for one in values
            ]
            return [number for chunk in _chunks(new) for number in create_accounts(caller, [*chunk]).values()]

        create("msisdn", self.shoppers, AccountKind.CUSTOMER, _FUNDS_MINOR)
        create("till", self._businesses, AccountKind.TILL, 0)
        create("paybill", self._businesses, AccountKind.PAYBILL, 0)
        self._debited = [
            *create("msisdn", self._payers, AccountKind.CUSTOMER, _FUNDS_MINOR),
            *create("msisdn", self._borrowers, AccountKind.CUSTOMER, 0),
            *create("agent", self._businesses, AccountKind.AGENT, _FLOAT_MINOR),
        ]
        handles = [("system", ISSUANCE), (LENDER.key, LENDER.value), ("system", "KES/partner-africastalking")]
        self._issuance, self._lender, self._partner = (one.account_number for one in look_up(caller, handles))
        self._kinds = cycle(
            kind
            for turn in range(100)
            for kind, share in SHARES.items()
            if (turn + 1) * share // 100 > turn * share // 100
        )
        self._turns, self._next_borrowers = count(), cycle(self._borrowers)
        self.airtime_purchases = 0
        self.confirmed_minor = 0  # amounts and fees according to the outcomes, without the requests to pay

    async def open_products(self, operator: Client, edge: Client) -> None:
        """Fund the lender and the airtime partner, and open the savings and overdrafts."""
        for sides in ((self._issuance, self._lender), (self._partner, self._issuance)):
            await operator.create_transfers(
                pack_transfer(new_id(), *sides, _FLOAT_MINOR, ledger=LEDGER_KES, code=CODE_ISSUE)
            )
        for chunk in _chunks(self._borrowers):
            limits = [overdraft_pb2.Limit(msisdn=one, limit_minor=_LIMIT_MINOR) for one in chunk]
            await operator.set_overdraft_limits(overdraft_pb2.SetOverdraftLimitsRequest(currency="KES", limits=limits))
            await asyncio.gather(*(edge.manage_overdraft(_opt_in(one)) for one in chunk))
        for chunk in _chunks(self._payers):
            await asyncio.gather(*(edge.manage_savings(_open_savings(one)) for one in chunk))

    async def pay(self, edge: Client, journeys: Journeys, others: Counter[str]) -> int:
        """Make the next payment of the mix. Return 1, or count why it was not paid."""
        if (kind := next(self._kinds)) == "request":
            status = await journeys.one() or "ok"
        else:
            outcome = await _pay_until_known(edge, pb.MakePaymentRequest(payment=self._payment(kind), pin=DEMO_PIN))
            status = outcome.status_name
            self.airtime_purchases += kind == "airtime" and status in _PAID
            self.confirmed_minor += outcome.amount_minor + outcome.fee_minor if outcome.receipt else 0
        if status not in _PAID:
            others[f"{kind}: {status}"] += 1
        return int(status in _PAID)

    def _payment(self, kind: str) -> pb.Payment:
        lap, at = divmod(next(self._turns), len(self._payers))
        phone, business = self._payers[at], self._businesses[at % len(self._businesses)]
        payment = pb.Payment(
            payment_id=id_bytes(new_id()), kind=pb.PAYMENT_KIND_PAY_TILL, payer_msisdn=phone, payee=business,
            amount_minor=(120 + lap) * 100, currency="KES",
        )  # fmt: skip
        match kind:
            case "send":
                payment.kind, payment.payee = pb.PAYMENT_KIND_SEND_MONEY, self._payers[at - 1]
            case "bill":
                payment.kind, payment.reference = pb.PAYMENT_KIND_PAY_BILL, f"A{at}"
            case "airtime":
                payment.kind, payment.payee = pb.PAYMENT_KIND_BUY_AIRTIME, phone
            case "cash-out":
                payment.kind = pb.PAYMENT_KIND_CASH_OUT
            case "cash-in":
                payment.kind, payment.payer, payment.payee = pb.PAYMENT_KIND_CASH_IN, business, phone
                payment.ClearField("payer_msisdn")
            case "save":
                payment.kind, payment.payee = pb.PAYMENT_KIND_SAVE, ""
            case "overdraft":
                payment.payer_msisdn = next(self._next_borrowers)
                payment.borrow_max_minor = payment.borrow_fee_max_minor = _LIMIT_MINOR
        return payment

    async def debited_minor(self, operator: Client) -> int:
        """Return what the ledger has charged or reserved for the payments that `confirmed_minor` counts."""
        total = 0
        for chunk in _chunks(self._debited):
            found = await operator.lookup_accounts(ledger_pb2.LookupAccountsRequest(account_numbers=chunk))
            total += sum(one.debits_posted_minor + one.debits_pending_minor for one in found.accounts)
        return total


async def _pay_until_known(edge: Client, request: pb.MakePaymentRequest) -> pb.Outcome:
    while True:
        with suppress(UnknownOutcomeError):
            return await edge.pay(request)


def _opt_in(phone: str) -> overdraft_pb2.ManageOverdraftRequest:
    return overdraft_pb2.ManageOverdraftRequest(
        request_id=id_bytes(new_id()), msisdn=phone, currency="KES", pin=DEMO_PIN, action=overdraft_pb2.ACTION_OPT_IN
    )


def _open_savings(phone: str) -> savings_pb2.ManageSavingsRequest:
    return savings_pb2.ManageSavingsRequest(
        request_id=id_bytes(new_id()),
        msisdn=phone,
        currency="KES",
        pin=DEMO_PIN,
        action=savings_pb2.SAVINGS_ACTION_OPEN,
    )
