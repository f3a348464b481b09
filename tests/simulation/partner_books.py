"""A partner keeps its own books and misbehaves, while leaders die and older backups are restored.

The ledger, the services and the matching are real. The test itself decides which proposed entries survive a leader.
All amounts of one payment are multiples of its own prime, so the check can attribute every transfer without the
product's help. More seeds: `python -m tests.simulation.partner_books FIRST COUNT`.
"""

import asyncio
import logging
import random
import sys
import tempfile
from collections import Counter
from contextlib import closing, suppress
from datetime import date, timedelta
from pathlib import Path

from kibubu.rails.v1 import rails_pb2 as pb

from kibubu_shared.admin.reconciliation.statement import Line
from node.ledger.records import TransferFlag
from node.products.rails.records.incoming import REVIEW
from node.products.rails.records.outgoing import PROGRESS
from tests.service.one_node import raw
from tests.service.products.rails.finance import DAY_S, Finance
from tests.service.products.rails.hub import BANK
from tests.service.street import AbortedError

STEPS, UNITS = 90, 10
PRIMES = [one for one in range(503, 1_500) if all(one % each for each in range(2, 39))]
# The units that the partner books, and what it reports.
FATES = [
    *[(UNITS, "ACCEPTED SETTLED SETTLED")] * 4, (0, "FAILED"), (UNITS, ""), (0, "UNKNOWN"), (UNITS, "FAILED SETTLED"),
    (0, "SETTLED FAILED"), (UNITS, "FAILED"), (0, "SETTLED"), (UNITS - 3, "SETTLED"), (2 * UNITS, "SETTLED"),
    *[(0, "SETTLED SETTLED REVERSED")] * 2,
]  # fmt: skip


class Simulation:
    def __init__(self, hub, seed):
        self.hub, self.rng, self.events = hub, random.Random(seed), Counter()
        self.first_day, self.backups, self.primes = hub.today, [], iter(PRIMES)
        self.lines, self.messages = [], []
        self.shows_ids = seed % 4 != 3  # Otherwise it is like an airtime seller, to which no business can resend.
        self.orders, self.received, self.unfinished, self.credits = [], set(), [], {}
        self.phones = {f"2547130000{at:02}": 0 for at in range(8)}
        for phone in self.phones:
            self.phones[phone] = hub.node.account("msisdn", phone)

    # The partner

    def book(self, prime, units):
        phone = self.credits.get(prime, "")
        number = f"{prime:032x}" if self.shows_ids and not phone else ""
        self.lines.append(Line(2, self.hub.today, bool(phone), number, str(prime), prime * units, phone))

    def report(self, prime, outcome):
        report = {"payment_id": raw(prime), "partner": "hub", "outcome": f"OUTCOME_{outcome}"}
        self.messages.append(("ReportOutcomes", {"reports": [report | {"provider_reference": str(prime)}]}))

    def amend(self, prime, **fields):
        self.messages.append(("AmendPayments", {"amendments": [{"partner": "hub", "reference": str(prime), **fields}]}))

    async def claim(self):
        for prime, action in await self.hub.claim("hub"):
            if action == pb.ACTION_SEND and self.rng.random() < 0.9:  # Otherwise the connector crashed.
                assert prime not in self.received, f"the partner received {prime} twice"
                self.received.add(prime)
                self.unfinished.append(prime)
                self.book(prime, 0)

    async def deliver(self):
        while self.unfinished and self.rng.random() < 0.8:
            prime, (units, outcomes) = self.unfinished.pop(), self.rng.choice(FATES)
            self.book(prime, units)
            for outcome in outcomes.split():
                self.report(prime, outcome)

    async def send_money(self):
        if len(self.credits) == len(self.phones):
            return
        prime, is_provisional = next(self.primes), self.rng.random() < 0.4
        self.credits[prime] = self.rng.choice([[*self.phones][len(self.credits)]] * 5 + ["254799000002"])
        payment = {
            "partner": "hub", "reference": str(prime), "amount_minor": prime * UNITS, "currency": "KES",
            "payee": self.credits[prime], "is_provisional": is_provisional,
        }  # fmt: skip
        self.messages.append(("ReceivePayments", {"payments": [payment]}))
        self.book(prime, units := self.rng.choice((UNITS, UNITS, UNITS, 0)))
        if is_provisional or not units:
            self.amend(prime, is_commit=bool(units))

    async def reverse(self):
        if booked := [prime for prime, minor in self.their_books().items() if minor >= prime * UNITS]:
            prime = self.rng.choice(booked)
            units = self.rng.choice((UNITS, 4)) if prime in self.credits else UNITS
            self.book(prime, -units)
            if prime in self.credits:
                self.amend(prime, amendment_id="return", amount_minor=prime * units, currency="KES")
            else:
                self.report(prime, "REVERSED")

    async def pass_messages(self):
        """Messages arrive in any order, repeatedly or never."""
        while self.messages and self.rng.random() < 0.7:
            method, fields = message = self.messages.pop(self.rng.randrange(len(self.messages)))
            self.messages += [message] * (self.rng.random() < 0.25)
            if self.rng.random() < 0.9:
                await self.hub.call(method, "connector/a", **fields)

    # Customers and staff

    async def pay(self):
        if not self.orders or self.rng.random() < 0.6:
            self.orders.append(next(self.primes))
        for prime in (self.orders[-1], self.rng.choice(self.orders)):
            await self.hub.buy(prime, amount_minor=prime * UNITS, **BANK)

    async def spend(self):
        hub = self.hub
        for prime, phone in self.credits.items():
            if (account := self.phones.get(phone)) and hub.leader.view.history.available_minor(
                account
            ) == prime * UNITS:
                hub.node.fund(hub.accounts["till"], prime * 7, account)

    async def review(self):
        """Staff decide at random, so they are often wrong."""
        hub = self.hub
        for one in (await hub.call("ListOutgoingPayments", only_review=True)).payments[:1]:
            for resolution in self.rng.sample([*one.resolutions], bool(one.resolutions)):
                await hub.approve(await hub.propose(int.from_bytes(one.payment_id), resolution))
        for one in (await hub.call("ListIncomingPayments", currency="KES", only_review=True)).payments[:1]:
            fields = {"incoming_id": one.incoming_id, "reason": str(self.rng.random())}
            for resolution in self.rng.sample([*one.resolutions], bool(one.resolutions)):
                proposed = await hub.call("ProposeIncomingResolution", resolution=resolution, **fields)
                await hub.approve(proposed.proposal_id)

    async def settle(self):
        if found := await self.hub.differences():
            chosen, by = self.rng.sample(found, min(len(found), self.rng.choice((1, 1, 3)))), self.rng.random() < 0.7
            proposal = await self.hub.propose_settlement(chosen, "customer" if by else "operator")
            await self.pass_messages()
            self.events[f"settlement {(await self.hub.approve(proposal)).outcome}"] += 1

    async def import_days(self, first, last, **options):
        await self.hub.reconcile([one for one in self.lines if first <= one.day <= last], first, last, **options)

    async def reconcile(self):
        def interrupt(method):
            if method == "RecordStatement" and self.rng.random() < 0.15:
                raise InterruptedError

        with suppress(InterruptedError):
            await self.import_days(*sorted(self.rng.choices(self.days(), k=2)), before_call=interrupt)

    async def recover(self):
        self.hub.resume()
        for day in map(date.fromisoformat, (await self.hub.call("ListReconciledDays")).partners[0].lost_days):
            if self.rng.random() < 0.8:
                await self.import_days(day, day)
        if self.shows_ids and (unsure := sorted(self.received)):
            await self.hub.buy(prime := self.rng.choice(unsure), amount_minor=prime * UNITS, **BANK)
            await self.claim()

    # Time and faults

    def days(self):
        return [self.first_day + timedelta(at) for at in range((self.hub.today - self.first_day).days + 1)]

    async def wait(self):
        self.hub.leader.now_ns += self.rng.choice((1, 70, 1_000, DAY_S // 2)) * 10**9
        await self.hub.run_jobs()

    async def restore(self):
        if self.backups and self.rng.random() < 0.6:
            self.hub.restore(self.rng.choice(self.backups))
            self.events["older backup restored"] += 1
            self.orders = self.orders if self.shows_ids else []
        else:
            self.backups.append(self.hub.backup())

    async def lose_leader(self):
        """Start several calls, and lose the leader with only some of their entries committed."""
        node = self.hub.node
        node.immediate = False
        calls = asyncio.gather(*map(self.attempt, (self.claim, self.pass_messages, self.pass_messages)))
        for _ in range(self.rng.randint(1, 3)):
            while node.waiting:
                node.apply_next()
            for _ in range(20):
                await asyncio.sleep(0)
        node.is_leader, kept = False, self.rng.randint(0, len(node.waiting))
        for index in range(len(node.waiting)):
            node.lose_next(but_apply=index < kept)
            self.events["entry in doubt"] += 1
        await calls
        node.is_leader = node.immediate = True
        self.hub.new_leader()

    @staticmethod
    async def attempt(step):
        with suppress(AbortedError):
            await step()

    async def run(self):
        steps = [self.pay, self.claim, self.deliver, self.pass_messages, self.wait, self.settle] * 2 + [
            self.send_money, self.reverse, self.spend, self.review, self.reconcile, self.recover, self.recover,
            self.restore, self.lose_leader,
        ]  # fmt: skip
        for step in self.rng.choices(steps, k=STEPS):
            await self.attempt(step)
        self.hub.leader.now_ns += DAY_S * 10**9
        (known,) = (one for one in (await self.hub.call("ListReconciledDays")).partners if one.partner == "hub")
        done = {one.day for one in known.days if not one.is_partial} - {*known.lost_days}
        for day in self.rng.sample(days := [one for one in self.days() if str(one) not in done], len(days)):
            await self.import_days(day, day)
        await self.check()

    # The check

    def their_books(self):
        books = Counter()
        for line in self.lines:
            books[int(line.reference)] += line.amount_minor
        return books

    async def check(self):
        hub, expected = self.hub, self.their_books()
        for one in hub.leader.view.history.transfers(account := hub.accounts["hub"]):
            if not int(one.record["flags"]) & (TransferFlag.PENDING | TransferFlag.VOID):
                minor = int(one.record["amount_minor"])
                (prime,) = (each for each in PRIMES if not minor % each)
                expected[prime] -= (
                    minor if (one.record["debit_account"] == account) == (prime in self.credits) else -minor
                )
        found = await hub.differences()
        items = sorted(
            (int(one.mismatch.reference or int(one.mismatch.payment_id, 16)), one.open_minor) for one in found
        )
        if not self.shows_ids:  # If we never learnt a payment's reference, each side's entry is an item of its own.
            sums = {prime: sum(minor for each, minor in items if each == prime) for prime, _ in items}
            items = [one for one in sums.items() if one[1]]
        wanted = sorted(one for one in expected.items() if one[1])
        assert items == wanted, f"the open items are {items} instead of {wanted}"
        hub.node.assert_balanced()
        store = hub.node.store
        self.events["resend stopped"] += sum("not sent again" in one.value.detail for one in PROGRESS.page(store))
        self.events["credit taken back"] += sum(one.value.recovered_minor > 0 for one in REVIEW.page(store))
        self.events.update({"open item": len(items), "payment that agrees": len(expected) - len(items)})


async def run_seed(seed):
    with tempfile.TemporaryDirectory() as folder, closing(Finance(Path(folder))) as hub:
        await (simulation := Simulation(hub, seed)).run()
    return simulation.events


def main(first, count):
    logging.disable(logging.WARNING)
    events, failed = Counter(), []
    for seed in range(first, first + count):
        try:
            events += asyncio.run(run_seed(seed))
        except Exception:
            logging.getLogger(__name__).exception("seed %d failed", seed)
            failed.append(seed)
    sys.stdout.write(f"{count} seeds, failed: {failed}, events: {dict(events)}\n")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main(*map(int, sys.argv[1:])))
