"""The accounts of a platform run, the calls that its people make, and the checks that all workloads share."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from itertools import count
from typing import Any, NamedTuple

from kibubu.payments.v1 import payments_pb2 as p

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from tests.simulation.calls import CallError, request_for
from tests.simulation.platform.journal import POSTED, RESERVED, Journal, net
from tests.simulation.requests import KES, PIN, tiers_request

EDGE, MAKER, CHECKER = "edge/edge", "operator/maker", "operator/checker"
DATED = 'currency = "KES"\neffective = 2020-01-01T00:00:00+03:00\n'
OPENING_MINOR = (3_000_000,) * 6 + (20_000,) * 3
# In shillings, for an amount of up to KES 500 and for a larger one. Excise duty is exactly a fifth of each.
FEES = {
    "send_money": (5, 15), "pay_till": (0, 0), "pay_bill": (0, 10), "cash_out": (10, 30), "buy_airtime": (0, 5),
    "bulk_payout": (5, 10), "send_to_unregistered": (20, 40), "redeem_voucher": (0, 0), "merchant_payout": (5, 20),
    "remittance": (25, 50), "send_to_bank": (10, 20),
}  # fmt: skip
COMMISSION_MINOR = 400  # for a cash-out
_HEADER = 'name = "Simulated"\ncurrency = "KES"\nledger = 404\neffective_date = 2024-01-01\nutc_offset_minutes = 180\n'
_TARIFF = (
    f"{_HEADER}excise_percent = 25\ncommission.cash_out.bands = [[1, 250000, {COMMISSION_MINOR // 100}]]\n"
) + "".join(f"{kind}.bands = [[1, 500, {low}], [501, 250000, {high}]]\n" for kind, (low, high) in FEES.items())
_TAXED_KINDS = [kind for kind, (_, high) in FEES.items() if high]
_RATE = '{ to = 250000, fixed = 1, percent = "1.3", minimum = 2, cap = 11 }'
_TAXED_TARIFF = f"""{_HEADER}
commission.cash_out = {{ rounding = "down", bands = [{{ to = 250000, percent = "0.4" }}] }}
taxes = [
  {{ name = "Duty", account = "excise", on = "fee", included = true, percent = 25 }},
  {{ name = "VAT", account = "tax-vat", on = "fee", included = false, percent = 16 }},
  {{ name = "Levy", account = "tax-levy", on = "amount", included = false, percent = "0.5", kinds = {_TAXED_KINDS} }},
]
""" + "".join(f"{kind}.bands = [{_RATE if kind in _TAXED_KINDS else [1, 250000, 0]}]\n" for kind in FEES)
_BORROWING = (TransferCode.OVERDRAFT_DRAW, TransferCode.DEBT, TransferCode.DEBT_FEE)
_PASSING = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "RESOURCE_EXHAUSTED")


@dataclass(eq=False)
class Party:
    account: int
    number: str  # of its phone, till, paybill or agency; a customer may change it


class Flow(NamedTuple):
    """Money that a payment is expected to move."""

    debit: int
    credit: int
    amount_minor: int


@dataclass(eq=False)
class Order:
    """A payment request, what it must move if it is accepted, and its outcome."""

    request: Any
    flows: list[Flow]
    outcome: Any = None

    @property
    def payment(self):
        return self.request.payment

    @property
    def number(self):
        return int.from_bytes(self.payment.payment_id)

    @property
    def is_accepted(self):
        return self.outcome is not None and not self.outcome.gsma_code


class Town:
    def __init__(self, world):
        self.world, self.journal, self.orders = world, Journal(), []
        self._rng, self._leader, self._ids = world.rng("town"), world.node_ids[0], count(1 << 70)
        self.in_review = set()
        self.given_up = set()  # phone numbers whose holders have asked for another number, or for closing
        self.trust = []  # the flows that the bank's statement of the trust account justifies

    async def set_up(self):
        await self.put("tiers", tiers_request().body.decode())
        await self.put("fraud_mode", 'mode = "decide"')
        is_upgraded = int(self.journal.documents["rules", "rules"][-1][1]) >= ATOMIC_GROUPS
        self._is_taxed = is_upgraded and self.world.plan.seed % 40 > 20
        if self._is_taxed:
            self.count("taxed tariff")
            self.vat, self.levy = [await self.system(name, AccountKind.EXCISE_DUTY) for name in ("tax-vat", "tax-levy")]
        await self.put("tariff", _TAXED_TARIFF if self._is_taxed else _TARIFF)
        self.issuance = await self.system("issuance", AccountKind.ISSUANCE)
        self.fees = await self.system("fees", AccountKind.FEE_REVENUE)
        self.excise = await self.system("excise", AccountKind.EXCISE_DUTY)
        self.commissions = await self.system("commissions", AccountKind.OTHER)
        self.till, self.paybill, self.agent, *self.customers = await asyncio.gather(
            self.open("till", "123456", AccountKind.TILL),
            self.open("paybill", "888880", AccountKind.PAYBILL, 50_000_000),
            self.open("agent", "30001", AccountKind.AGENT),
            *(
                self.open("msisdn", f"25471200000{at}", AccountKind.CUSTOMER, one)
                for at, one in enumerate(OPENING_MINOR)
            ),
        )

    # Calls

    def new_id(self):
        return next(self._ids).to_bytes(16)

    async def ask(self, method, who=EDGE, /, **fields):
        """Repeat a call until it is answered."""
        request, world = request_for(method, fields), self.world
        while True:
            try:
                return await world.calls.call(self._leader, method, request, world.settings.deadline_s, who)
            except CallError as error:
                if error.code not in _PASSING:
                    raise
                self._leader = error.leader or self._rng.choice(world.node_ids)
                await asyncio.sleep(self._rng.uniform(0.01, 0.1))

    async def attempt(self, method, who=EDGE, /, **fields):
        """Repeat a call until it is answered, and return None if it is rejected as invalid."""
        try:
            return await self.ask(method, who, **fields)
        except CallError as error:
            if error.code != "INVALID_ARGUMENT":
                raise
            self.world.trace.note(f"{method}: {error}")
            return None

    async def update(self, party, **change):
        """Change an account as an operator, and return whether the change was made."""
        update = {"request_id": self.new_id(), "account_number": party.account, **change}
        answer = await self.attempt("UpdateAccounts", MAKER, updates=[update])
        return answer is not None and answer.results[0].status_name in ("ok", "exists")

    async def approve(self, proposal_id):
        """Approve a proposal and return its outcome. There is none if a jump of the clocks has made it expire."""
        digest = (await self.ask("GetProposal", CHECKER, proposal_id=proposal_id)).proposal.digest
        decided = await self.attempt("DecideProposal", CHECKER, proposal_id=proposal_id, digest=digest, approve=True)
        return decided.proposal.outcome if decided else ""

    async def put(self, kind, text, key=""):
        answer = await self.ask(
            "PutDocument", MAKER, request_id=self.new_id(), kind=kind, key=key, body=text.encode(), accept_unusual=True
        )
        assert answer.status_name in ("ok", "exists"), answer

    async def system(self, name, kind):
        return (await self.open("system", f"KES/{name}", kind)).account

    async def open(self, key, value, kind, opening_minor=0, ledger=KES):
        new = {"request_id": self.new_id(), "ledger": ledger, "kind": kind, "handles": [{"key": key, "value": value}]}
        if key != "system":
            new |= {
                "flags": AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS,
                "pin": PIN,
                "tier": int(key == "msisdn" and ledger == KES),
            }
        account = (await self.ask("CreateAccounts", MAKER, accounts=[new | {"name": value}])).results[0].account_number
        if opening_minor:
            self.trust.append(opening := Flow(self.issuance, account, opening_minor))
            await self.issue(opening, ledger)
        return Party(account, value)

    async def issue(self, flow, ledger):
        issue = {"id": self.new_id(), "debit_account": flow.debit, "credit_account": flow.credit, "ledger": ledger}
        await self.ask("CreateTransfers", MAKER, transfers=[issue | {"amount_minor": flow.amount_minor, "code": 1}])

    # Payments

    @staticmethod
    def amount_minor(rng):
        return rng.choice((5_000, 12_345, 30_000, 50_000, 50_100, 90_000))

    def priced(self, kind, payer, payee, amount_minor):
        """Return the flows of a payment between two accounts, without the node's tariff code."""
        if self._is_taxed and kind in _TAXED_KINDS:
            fee_minor = min(max(100 + (amount_minor * 13 + 500) // 1_000, 200), 1_100)
            duty_minor = round(fee_minor / 5)
            return [
                Flow(payer, payee, amount_minor), Flow(payer, self.fees, fee_minor - duty_minor),
                Flow(payer, self.excise, duty_minor), Flow(payer, self.vat, (fee_minor * 16 + 50) // 100),
                Flow(payer, self.levy, (amount_minor + 100) // 200),
                Flow(self.commissions, payee, amount_minor // 250 * (kind == "cash_out")),
            ]  # fmt: skip
        fee_minor = 100 * FEES.get(kind, (0, 0))[amount_minor > 50_000]
        return [
            Flow(payer, payee, amount_minor), Flow(payer, self.fees, fee_minor * 4 // 5),
            Flow(payer, self.excise, fee_minor // 5),
            Flow(self.commissions, payee, COMMISSION_MINOR * (kind == "cash_out")),
        ]  # fmt: skip

    def order(self, kind, payer, payee, amount_minor, /, **fields):
        payment = p.Payment(
            payment_id=self.new_id(), kind=f"PAYMENT_KIND_{kind.upper()}", payer_msisdn=payer.number,
            payee=payee.number, amount_minor=amount_minor, currency="KES", **fields,
        )  # fmt: skip
        flows = self.priced(kind, payer.account, payee.account, amount_minor)
        self.orders.append(Order(p.MakePaymentRequest(payment=payment, pin=PIN), flows))
        return self.orders[-1]

    async def pay(self, *orders):
        """Send the orders in one call, so that several take the fast path. A repeated order keeps its outcome."""
        while orders:
            items = (await self.ask("MakePayments", payments=[one.request for one in orders])).items
            for order, item in zip(orders, items, strict=True):
                if item.HasField("outcome") and order.outcome is None:
                    order.outcome = item.outcome
                    self.count(f"{p.PaymentKind.Name(order.payment.kind)[13:].lower()} {item.outcome.status_name}")
                    self.world.oracles.acknowledgements += 1
                elif item.outcome.receipt:
                    self.require(item.outcome.receipt == order.outcome.receipt, f"{order.number:x} got a new receipt")
            if orders := [one for one, item in zip(orders, items, strict=True) if not item.HasField("outcome")]:
                await asyncio.sleep(0.05)

    # Checks

    def count(self, event):
        self.world.trace.note(event)
        self.world.events[event] += 1

    def require(self, holds, problem):
        if not holds:
            self.world.oracles.violation(problem)

    def moves_of(self, order):
        return [one for one in self.journal.by_group[order.number] if one.code not in _BORROWING]

    def state_of(self, order):
        """Return whether a payment's legs are posted, reserved or voided, or None if it has none."""
        states = {one.state for one in self.moves_of(order)}
        self.require(len(states) < 2, f"the legs of payment {order.number:x} ended differently")
        return min(states, default=None)

    def explain(self, what, moves, flows):
        """Require that the moves have the same effect as the expected flows."""
        self.require(net(moves) == net(flows), f"{what} moved {net(moves)} instead of {net(flows)}")
        for one in moves:
            one.is_explained = True

    def check(self):
        """Call this after the workloads have explained their own moves."""
        self.explain("the trust account", self.journal.of(self.issuance), self.trust)
        for order in self.orders:
            what, state = f"payment {order.number:x} ({order.outcome.status_name})", self.state_of(order)
            self.explain(what, self.moves_of(order), order.flows if order.is_accepted else [])
            self.require(order.outcome.status or state == POSTED, f"{what} is {state}")
        for one in self.journal.moves:
            self.require(one.is_explained, f"nobody asked for {one}")
            self.require(not one.is_from_frozen, f"money left a frozen account: {one}")
            is_forgotten = one.state == RESERVED and not one.expiry_ns and one.group not in self.in_review
            self.require(not is_forgotten, f"neither a time-out nor staff will end {one}")


class Workload:
    """One product's use and invariants. Each method named `do_...` is an action that a run may draw."""

    def __init__(self, town):
        self.town, self.journal = town, town.journal

    def actions(self):
        return [getattr(self, name) for name in dir(self) if name.startswith("do_")]

    async def set_up(self):
        """Configure the product."""

    async def serve(self):
        """Play an outside party, for the whole run."""

    async def finish(self):
        """Undo what would keep the products from catching up. All faults have ended."""

    async def check(self):
        """Check the invariants, and explain the moves that belong to no order of the town."""
