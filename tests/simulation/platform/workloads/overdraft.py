"""Customers borrow what a payment lacks. Each debt follows from its draws, the agreed fees and its repayments."""

from __future__ import annotations

import json
import tomllib
from collections import defaultdict

from kibubu_client.country_clock import date_of_day
from node.ledger.columns import AccountKind
from node.ledger.statuses import TransferCode
from tests.simulation.platform.journal import net
from tests.simulation.platform.town import DATED, MAKER, Flow, Workload
from tests.simulation.requests import KES, PIN

LIMIT_MINOR, BAND_MINOR = 100_000, 30_310  # One daily fee takes a draw of KES 300 beyond the first band.
TERMS = """lender = "777770"
limit_max_minor = 10_000_000
access_fee_bps = 100
cost_max_bps = 10_000
due_days = 30
cool_down_hours = 0
"""


def _bands(fee_minor):
    rows = (f"{{ up_to_minor = {most}, fee_minor = {fee} }}" for most, fee in ((BAND_MINOR, fee_minor), (10**7, 99)))
    return f"daily_fees = [{', '.join(rows)}]"


class Overdraft(Workload):
    async def set_up(self):
        town, self._debts, self._write_offs = self.town, {}, defaultdict(list)
        self._lender = (await town.open("paybill", "777770", AccountKind.PAYBILL, 250_000)).account
        await town.put("overdraft", DATED + TERMS + _bands(20))
        limits = [{"msisdn": one.number, "limit_minor": LIMIT_MINOR} for one in town.customers]
        await town.ask("SetOverdraftLimits", MAKER, currency="KES", limits=limits)
        for one, action in [*((one, "IN") for one in town.customers[-3:]), (town.customers[-3], "OUT")]:
            own = {"request_id": town.new_id(), "msisdn": one.number, "currency": "KES", "pin": PIN}
            overdraft = (await town.ask("ManageOverdraft", action=f"ACTION_OPT_{action}", **own)).overdraft
            self._debts[one.account] = overdraft.debt_account_number if overdraft.has_opted_in else 0
        found = await town.ask(
            "LookupAccounts", MAKER, handles=[{"key": "system", "value": "KES/overdrafts", "ledger": KES}]
        )
        self._control = found.accounts[0].account_number

    def _order(self, rng, payer):
        """The payer agrees to borrow either enough or a little less."""
        short_minor, has_minor = self.town.amount_minor(rng), self.journal.available_minor(payer.account)
        agreed = {"borrow_max_minor": short_minor - (rng.random() < 0.2), "borrow_fee_max_minor": 1_000}
        amount_minor = short_minor + has_minor * (payer.account in self._debts)
        return self.town.order("pay_till", payer, self.town.till, amount_minor, **agreed)

    async def do_borrow(self, rng):
        await self.town.pay(self._order(rng, rng.choice(self.town.customers[-3:])))

    async def do_borrow_together(self, rng):
        await self.town.pay(*(self._order(rng, one) for one in self.town.customers[-4:]))

    async def do_borrow_before_new_terms(self, rng):
        await self.do_borrow(rng)
        text = DATED.replace("2020-01-01", str(date_of_day(self.journal.today))) + TERMS + _bands(rng.randint(21, 60))
        fields = {"request_id": self.town.new_id(), "kind": "overdraft", "body": text.encode(), "accept_unusual": True}
        await self.town.attempt("PutDocument", MAKER, **fields)

    async def do_write_off(self, rng):
        town, debtor = self.town, self.town.customers[-1]
        await town.pay(self._order(rng, debtor))
        fields = {"request_id": town.new_id(), "account_number": debtor.account, "cause": "CAUSE_FRAUD"}
        if proposed := await town.attempt("ProposeWriteOff", MAKER, **fields):
            self._write_offs[debtor.account].append(await town.approve(proposed.proposal_id))

    async def check(self):
        town = self.town
        for order in (one for one in town.orders if one.outcome.borrowed_minor):
            wallet, minor, own = order.flows[0].debit, order.outcome.borrowed_minor, town.moves_of(order)
            flows = [Flow(self._lender, wallet, minor), Flow(self._control, self._debts[wallet], minor + minor // 100)]
            moves = [one for one in self.journal.by_group[order.number] if one not in own]
            town.explain(f"the draw of {order.number:x}", moves, flows)
            town.require(minor <= order.payment.borrow_max_minor, f"{order.number:x} borrowed more than was agreed")
            town.count("overdraft drawn")
        for wallet, account in self._debts.items():
            self._check_debt(wallet, account)
            self._check_write_offs(wallet, account)

    def _check_write_offs(self, wallet, account):
        """Each approval has its transfer, its record and a limit of zero, and nothing else has any of them."""
        town, documents = self.town, self.journal.documents
        moves = [one for one in self.journal.of(account) if one.code == TransferCode.OVERDRAFT_WRITE_OFF]
        recorded = [json.loads(body)["amount_minor"] for _, body in documents["overdraft-write-off", str(wallet)]]
        town.explain("the write-offs", moves, [Flow(account, self._control, minor) for minor in recorded])
        limits = [json.loads(body)["limit_minor"] for _, body in documents["overdraft-limit", str(wallet)]]
        counts = len(moves), limits.count(0), self._write_offs[wallet].count("ok")
        town.require(len(set(counts)) == 1, f"wallet {wallet} has write-offs, zero limits and approvals {counts}")
        if moves:
            town.count("overdraft written off")

    def _daily_fee_minor(self, debt):
        """Price a debt's moves up to a midnight by the terms that its first draw names, and its latest quote."""
        account, documents = debt[0].credit, self.journal.documents
        versions = [body for (kind, _), own in documents.items() if kind == "overdraft" for _, body in own]
        bands = tomllib.loads(versions[int(debt[0].narrative.split()[1]) - 1].decode())["daily_fees"]
        drawn_at = max(one.position for one in debt if one.code == TransferCode.DEBT and one.credit == account)
        quoted = [one for one in debt if one.position <= drawn_at]
        return bands[min(net(debt)[account], net(quoted)[account]) > BAND_MINOR]["fee_minor"]

    def _check_debt(self, wallet, account):
        town, debt, fees = self.town, [], {}  # the current debt's draws and repayments, and its daily fees by day
        for one in self.journal.of(account):
            if one.code == TransferCode.DEBT_FEE and one.reference:
                day = one.reference
                before = [each for each in debt if each.day <= day] + [fee for at, fee in fees.items() if at < day]
                owed_minor = net(before).get(account, 0) * (day not in fees and day < one.day)
                fee_minor = owed_minor and self._daily_fee_minor(before)
                town.explain(f"the fee of day {day}", [one], [Flow(self._control, account, fee_minor)])
                town.count("daily fee charged")
                fees[day] = one
                continue
            debt.append(one)
            if one.debit == account and one.code != TransferCode.OVERDRAFT_WRITE_OFF:
                flows = [Flow(wallet, self._lender, one.amount_minor), Flow(account, self._control, one.amount_minor)]
                town.explain("a repayment", self.journal.by_group[one.group], flows)
                town.count("overdraft repaid")
            elif one.code == TransferCode.DEBT:
                town.require(net(debt).get(account, 0) <= LIMIT_MINOR, f"{one} exceeds the limit")
            if not net([*debt, *fees.values()]):
                debt, fees = [], {}
        if debt:
            town.require([*fees] == [*range(debt[0].day, self.journal.today)], f"debt {account} has fees for {[*fees]}")
            town.require(not self.journal.available_minor(wallet), f"wallet {wallet} has money, but has not repaid")
