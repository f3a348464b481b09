"""What release 0.3.0 begins and this version must finish: partner payments, debts, a lock and a standing order.

The expected amounts follow from the demo's terms in cluster/samples and its tariff.
"""

import asyncio
import time
import tomllib
from fractions import Fraction

import tomli_w
from kibubu.config.v1 import config_pb2
from kibubu.ledger.v1 import ledger_pb2
from kibubu.overdraft.v1 import overdraft_pb2
from kibubu.payments.v1 import payments_pb2 as pb
from kibubu.rails.v1 import rails_pb2
from kibubu.savings.v1 import savings_pb2
from kibubu.standing_orders.v1 import standing_orders_pb2

from cluster.setup.demo import DEMO_PIN
from cluster.setup.initial_data import FirstAccount, create_accounts
from cluster.setup.products import ROUTES_FILE
from connectors.simulator.network import Scenario
from kibubu_client.country_clock import clock_of
from kibubu_shared.admin.calls import ask_leader
from kibubu_shared.admin.ids import new_id
from kibubu_shared.admin.vocabulary import AccountKind
from tests.released.mixed_cluster import WAIT_S_MAX

FUNDS_MINOR, AMOUNT_MINOR, SAVED_MINOR, LOCKED_MINOR = 3_000_000, 10_000, 1_200_000, 1_000_000
BORROWED_MINOR, ACCESS_FEE_MINOR, DAILY_FEE_MINOR = 160_000, 1_600, 2_400
INSTALMENTS, LOCK_DAYS = 5, 30
UNSERVED = "reloadly"  # The old connector does not serve this partner, so only the new one sends its payments.
# The kind, institution, recipient, fee and state after a night. The simulator stalls recipients that end in 999.
_PARTNER_PAYMENTS = (
    (pb.PAYMENT_KIND_BUY_AIRTIME, "", "25471200{}999", 0, rails_pb2.STATE_NEEDS_REVIEW),
    (pb.PAYMENT_KIND_BUY_AIRTIME, "", "25473200{}999", 0, rails_pb2.STATE_RESERVED),
    (pb.PAYMENT_KIND_PAY_UTILITY, "power", "1000000{}999", 0, rails_pb2.STATE_ACCEPTED),
    (pb.PAYMENT_KIND_SEND_TO_BANK, "bank", "100000{}999", 1_300, rails_pb2.STATE_ACCEPTED),
)
_SCENARIOS = (Scenario.DELIVER, Scenario.FAIL)


async def settles(read, wanted, what):
    """Wait until `read` returns the wanted value."""
    end_s = time.monotonic() + WAIT_S_MAX
    while (found := await read()) != wanted:
        assert time.monotonic() < end_s, f"{what}: {found}, not {wanted}"
        await asyncio.sleep(0.25)


class Wallets:
    """Some customers with one account each, named by their part in the test."""

    def __init__(self, cluster, operator, edge, prefix, **funds_minor):
        self.cluster, self._operator, self.edge = cluster, operator, edge
        self.phones = {name: f"{prefix}{at:03}" for at, name in enumerate(funds_minor, 1)}
        accounts = [
            FirstAccount(name, "msisdn", phone, AccountKind.CUSTOMER, pin=DEMO_PIN, opening_minor=funds_minor[name])
            for name, phone in self.phones.items()
        ]
        self.numbers = dict(zip(funds_minor, create_accounts(cluster.caller, accounts).values(), strict=True))

    async def ask(self, request):
        return await asyncio.to_thread(ask_leader, self.cluster.caller, request)

    async def pay(self, payer, kind, amount_minor, /, **fields):
        payment = pb.Payment(
            payment_id=new_id(), kind=kind, payer_msisdn=self.phones.get(payer, ""), amount_minor=amount_minor,
            currency="KES", **fields,
        )  # fmt: skip
        if payment.institution:
            payment.quote = (await self.edge.quote_outgoing(payment)).quote
        outcome = await self.edge.pay(pb.MakePaymentRequest(payment=payment, pin=DEMO_PIN))
        assert outcome.status_name in ("ok", "provider_has_not_answered"), f"{outcome.status_name}: {payment}"
        return payment.payment_id

    async def holds(self, name, wanted_minor):
        """Wait until the wallet has this balance, of which nothing is reserved."""

        async def read():
            request = ledger_pb2.LookupAccountsRequest(account_numbers=[self.numbers[name]])
            (found,) = (await self._operator.lookup_accounts(request)).accounts
            return found.credits_posted_minor - found.debits_posted_minor, found.debits_pending_minor

        await settles(read, (wanted_minor, 0), f"the {name}'s balance and reserved money")


class OpenItems(Wallets):
    def __init__(self, cluster, operator, edge):
        funded = dict.fromkeys(("buyer", "saver", "tenant"), FUNDS_MINOR)
        super().__init__(cluster, operator, edge, "254714000", **funded, landlord=0, debtor=0, defaulter=0)
        self._day, self._payments = cluster.today, {}

    async def open(self):
        await self._pay_partners()
        for name in ("debtor", "defaulter"):
            limit = overdraft_pb2.Limit(msisdn=self.phones[name], limit_minor=2 * BORROWED_MINOR)
            await self.ask(overdraft_pb2.SetOverdraftLimitsRequest(currency="KES", limits=[limit]))
            request = overdraft_pb2.ManageOverdraftRequest(action=overdraft_pb2.ACTION_OPT_IN, **self._signed(name))
            await self.edge.manage_overdraft(request)
            most = {"borrow_max_minor": BORROWED_MINOR, "borrow_fee_max_minor": ACCESS_FEE_MINOR}
            await self.pay(name, pb.PAYMENT_KIND_PAY_TILL, BORROWED_MINOR, payee="123456", **most)
        lock = {"action": savings_pb2.SAVINGS_ACTION_START_LOCK, "lock_days": LOCK_DAYS, "target_minor": LOCKED_MINOR}
        for fields in ({"action": savings_pb2.SAVINGS_ACTION_OPEN}, lock):
            await self.edge.manage_savings(savings_pb2.ManageSavingsRequest(**fields, **self._signed("saver")))
        await self.pay("saver", pb.PAYMENT_KIND_SAVE, SAVED_MINOR)
        await self.pay("saver", pb.PAYMENT_KIND_LOCK_SAVINGS, LOCKED_MINOR)
        terms = standing_orders_pb2.Terms(
            kind=pb.PAYMENT_KIND_SEND_MONEY, payee=self.phones["landlord"], amount_minor=AMOUNT_MINOR, currency="KES",
            every_days=1, first_day=self._day + 1, last_day=self._day + INSTALMENTS,
        )  # fmt: skip
        order = {"msisdn": self.phones["tenant"], "terms": terms}
        quote = await self.edge.quote_standing_order(standing_orders_pb2.QuoteStandingOrderRequest(**order))
        approval = {"request_id": new_id(), "pin": DEMO_PIN, "quote_digest": quote.order.quote_digest}
        await self.edge.create_standing_order(standing_orders_pb2.CreateStandingOrderRequest(**order, **approval))

    def _signed(self, name):
        return {"request_id": new_id(), "msisdn": self.phones[name], "currency": "KES", "pin": DEMO_PIN}

    async def _pay_partners(self):
        """Make each partner payment once for each scenario. All but the first kind may stay open for a week."""
        routes = tomllib.loads(ROUTES_FILE.read_text())
        for partner in (UNSERVED, "vtpass", "bank"):
            routes["partners"][partner]["review_after_s"] = 7 * 86_400
        routes["effective"] = clock_of("KES").local(self.cluster.time_ns())
        body = tomli_w.dumps(routes).encode()
        await self.ask(config_pb2.PutDocumentRequest(request_id=new_id(), kind="rails", body=body, author="test"))
        for kind, institution, pattern, _, state in _PARTNER_PAYMENTS:
            for at, scenario in enumerate(_SCENARIOS):
                payee = pattern.format(at)
                payment_id = await self.pay("buyer", kind, AMOUNT_MINOR, institution=institution, payee=payee)
                self._payments[payee] = payment_id, state, scenario

    @property
    def partner_payments(self):
        return len(self._payments)

    async def check_partner_states(self, wanted=lambda state, _scenario: state):
        async def read():
            requests = [rails_pb2.GetOutgoingPaymentRequest(payment_id=one[0]) for one in self._payments.values()]
            return [(await self.ask(request)).payment.state for request in requests]

        await settles(read, [wanted(*one[1:]) for one in self._payments.values()], "the partner payments' states")

    async def finish_partner_payments(self, network):
        """Have the partners deliver half of the payments, and fail the others."""

        async def stalled():
            return sorted(one.recipient for one in network.orders.values() if one.fate is Scenario.STALL)

        await settles(stalled, sorted(self._payments), "the partners' stalled orders")
        for order in network.orders.values():
            if order.fate is Scenario.STALL:
                order.fate = self._payments[order.recipient][2]
                network._unfinished.append(order)
        ends = {Scenario.DELIVER: rails_pb2.STATE_SETTLED, Scenario.FAIL: rails_pb2.STATE_FAILED}
        await self.check_partner_states(lambda _state, scenario: ends[scenario])
        await self.holds("buyer", FUNDS_MINOR - sum(AMOUNT_MINOR + fee for *_, fee, _ in _PARTNER_PAYMENTS))

    async def check_day(self):
        """Wait for exactly the instalments, daily fees and interest that are due by today."""
        days = self.cluster.today - self._day
        paid_minor = min(days, INSTALMENTS) * AMOUNT_MINOR
        await self.holds("landlord", paid_minor)
        await self.holds("tenant", FUNDS_MINOR - paid_minor)
        await self._owes("defaulter", self._debt_minor())

        async def savings():
            found = (await self.ask(savings_pb2.GetSavingsRequest(account_number=self.numbers["saver"]))).savings
            return found.locked_minor, found.balance_minor

        await settles(savings, _savings_minor(days), f"the locked and free savings after {days} days")

    def _debt_minor(self):
        return BORROWED_MINOR + ACCESS_FEE_MINOR + (self.cluster.today - self._day) * DAILY_FEE_MINOR

    async def _owes(self, name, wanted_minor):
        async def read():
            request = overdraft_pb2.GetOverdraftRequest(account_number=self.numbers[name])
            return (await self.ask(request)).overdraft.owed_minor

        await settles(read, wanted_minor, f"the {name}'s debt")

    async def repay(self, name):
        deposit_minor = 2 * BORROWED_MINOR
        await self.pay(None, pb.PAYMENT_KIND_CASH_IN, deposit_minor, payer="20001", payee=self.phones[name])
        await self._owes(name, 0)
        await self.holds(name, deposit_minor - self._debt_minor())

    async def withdraw_savings(self):
        saved_minor = _savings_minor(LOCK_DAYS)[1] // 100 * 100
        await self.pay("saver", pb.PAYMENT_KIND_WITHDRAW_SAVINGS, saved_minor)
        await self.holds("saver", FUNDS_MINOR - SAVED_MINOR - LOCKED_MINOR + saved_minor)


def _savings_minor(days):
    """Return the locked and the free savings. A lock earns 6.5 % a year at its end, and free savings 3 % daily."""
    free_minor = _with_interest(SAVED_MINOR, Fraction(3, 100 * 365), days)
    if days < LOCK_DAYS:
        return LOCKED_MINOR, free_minor
    return 0, free_minor + _with_interest(LOCKED_MINOR, Fraction(65, 1_000 * 365) * LOCK_DAYS, 1)


def _with_interest(balance_minor, rate, postings):
    """Add interest less a tax of 15 %. The remainders of both carry forward."""
    accrued = tax = 0
    for _ in range(postings):
        interest_minor, accrued = divmod(accrued + balance_minor * rate, 1)
        tax_minor, tax = divmod(tax + interest_minor * Fraction(15, 100), 1)
        balance_minor += interest_minor - tax_minor
    return balance_minor
