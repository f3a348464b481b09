"""A suspect saves a mistaken payment and is frozen. A court and the payer then both claim the money."""

from __future__ import annotations

import asyncio
from itertools import count

from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import ATOMIC_GROUPS
from node.ledger.statuses import TransferCode
from tests.simulation.platform.journal import VOIDED
from tests.simulation.platform.town import CHECKER, MAKER, Party, Workload
from tests.simulation.requests import KES, PIN

OWN_MINOR, MISTAKE_MINOR, SAVED_MINOR, ORDERED_MINOR = 60_000, 40_000, 90_000, 5_000


class Holdings(Workload):
    async def set_up(self):
        self._serials, self._cases = count(254_724_000_001), []

    async def do_recover(self, rng):
        town = self.town
        if int(self.journal.documents["rules", "rules"][-1][1]) < ATOMIC_GROUPS:
            return
        suspect = await town.open("msisdn", str(next(self._serials)), AccountKind.CUSTOMER, OWN_MINOR)
        own = {"msisdn": suspect.number, "currency": "KES", "pin": PIN}
        for action in ("OPEN", "DECLINE_INTEREST"):
            answer = await town.ask("ManageSavings", request_id=town.new_id(), action=f"SAVINGS_ACTION_{action}", **own)
        savings = answer.savings.savings_account
        await town.pay(mistake := town.order("send_money", rng.choice(town.customers), suspect, MISTAKE_MINOR))
        await town.pay(town.order("save", suspect, Party(savings, ""), SAVED_MINOR))
        self._cases.append(((suspect.account, savings), mistake))
        await town.update(suspect, change_flags={"add": AccountFlag.FROZEN})
        escape = {"debit_account": savings, "credit_account": town.till.account, "amount_minor": 1, "ledger": KES}
        await town.ask("CreateTransfers", MAKER, transfers=[escape | {"id": town.new_id(), "code": 1_001}])
        await asyncio.gather(self._hold(rng, suspect), self._reverse(mistake))
        await town.update(suspect, change_flags={"remove": AccountFlag.FROZEN})

    async def _hold(self, rng, suspect):
        town, hold = self.town, {"account_number": suspect.account, "reference": "HC 1"}
        for _ in range(2):
            placed = await town.ask(
                "PlaceCourtHold", MAKER, request_id=town.new_id(), amount_minor=ORDERED_MINOR, **hold
            )
            town.require(placed.held_minor == ORDERED_MINOR, f"the court holds {placed.held_minor} of {suspect}")
        ending = await town.ask(
            "ProposeCourtHoldEnd", MAKER, request_id=town.new_id(), pays_out=rng.random() < 0.5, **hold
        )
        await town.approve(ending.proposal_id)

    async def _reverse(self, mistake):
        town, original = self.town, mistake.payment.payment_id
        for number in (town.new_id(), town.new_id()):
            answer = await town.ask("ProposeReversal", MAKER, payment_id=number, original_payment_id=original)
            if not answer.outcome.gsma_code:
                await town.attempt("DecideReversal", CHECKER, payment_id=number, verdict="VERDICT_RELEASE")

    async def check(self):
        town, asked = self.town, {one.number for one in self.town.orders}
        for accounts, mistake in self._cases:
            debits = [one for one in self.journal.moves if one.debit in accounts]
            held = [one for one in debits if one.code == TransferCode.COURT_HOLD]
            returned = [one for one in debits if one.code == TransferCode.REVERSAL]
            for one in (one for one in held + returned if one.group not in asked):
                one.is_explained, one.is_from_frozen = True, False
                town.in_review.add(one.group)
            town.require(sum(one.amount_minor for one in held) == ORDERED_MINOR, f"the court has held {held}")
            returned_minor = sum(one.amount_minor for one in returned if one.state != VOIDED)
            town.require(returned_minor <= MISTAKE_MINOR, f"{returned_minor} of {mistake.number:x} went back")
            if any(one.debit == accounts[1] for one in returned):
                town.count("recovered from savings")
