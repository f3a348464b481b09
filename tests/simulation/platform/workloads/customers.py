"""Customers register, change their phone numbers, leave and are erased, and the law freezes some of them."""

from __future__ import annotations

import asyncio
from itertools import count

from kibubu.payments.v1 import payments_pb2 as p

from node.ledger.columns import AccountFlag
from tests.simulation.platform.journal import VOIDED, net
from tests.simulation.platform.town import MAKER, Party, Workload
from tests.simulation.requests import KES, PIN

SETTINGS = 'currency = "KES"\ntier_by_id.national_id = 1\nself_registration_tier = 1\nretention_years = 0'
_DEPOSITS = (p.PAYMENT_KIND_SAVE, p.PAYMENT_KIND_LOCK_SAVINGS)


def _name(id_number):
    """Return a name that nobody else has, because a person's export also names payees."""
    return "Zawadi M" + "".join("abcdefghij"[int(digit)] for digit in id_number[-3:])


class Customers(Workload):
    """A newcomer joins the town's customers, so every other workload uses the new wallet too."""

    async def set_up(self):
        self._serials, self._id_numbers, self._erased = count(23_000_001), {}, set()
        self._holders, self._busy = {}, set()  # the account that each phone number must reach, or 0
        await self.town.put("customers", SETTINGS)

    async def _holder(self, number):
        handle = {"key": "msisdn", "value": number, "ledger": KES}
        return (await self.town.ask("LookupAccounts", MAKER, handles=[handle])).accounts[0].account_number

    async def _open(self, id_number):
        town, identity = self.town, {"id_number": id_number, "birth_date": "1990-12-31"}
        own = {"msisdn": f"2547{next(self._serials)}", "currency": "KES"}
        answer = await town.ask("Register", request_id=town.new_id(), name=_name(id_number), identity=identity, **own)
        if answer.permit:
            answer = await town.ask("SetPin", request_id=town.new_id(), permit=answer.permit, new_pin=PIN, **own)
        town.count(f"registration {answer.status_name}")
        return None if answer.status else Party(await self._holder(own["msisdn"]), own["msisdn"])

    async def do_register(self, rng):
        """One ID number is registered on two phones at once. A friend then sends the newcomer money."""
        town, friend, id_number = self.town, rng.choice(self.town.customers), str(next(self._serials))
        opened = [*filter(None, await asyncio.gather(self._open(id_number), self._open(id_number)))]
        town.require(len(opened) < 2, f"the ID number {id_number} opened {opened}")
        for one in opened:
            self._id_numbers[one], self._holders[one.number] = id_number, one.account
            town.customers.insert(0, one)  # The last customers are those with an overdraft.
            await town.pay(town.order("send_money", friend, one, 200_000))

    async def do_change_number(self, rng):
        town, new = self.town, f"2547{next(self._serials)}"
        self._busy.add(one := rng.choice([each for each in town.customers if each not in self._busy]))
        await town.update(one, add_handle={"key": "msisdn", "value": new})
        old, one.number = one.number, new
        town.given_up.add(old)
        await town.update(one, remove_handle={"key": "msisdn", "value": old})
        self._holders |= {old: 0, new: one.account}
        self._busy.remove(one)
        town.count("number changed")

    async def do_leave(self, rng):
        """A newcomer may spend the balance, and then asks for closing and erasure, whether they are allowed or not.

        Savers stay, because the model of interest has no closed accounts.
        """
        town = self.town
        savers = {one.flows[0].debit for one in town.orders if one.payment.kind in _DEPOSITS}
        free = [one for one in self._id_numbers if one not in self._busy and one.account not in savers]
        if not free:
            return
        self._busy.add(one := rng.choice(free))
        if (minor := self.journal.available_minor(one.account)) and rng.random() < 0.6:
            await town.pay(town.order("pay_till", one, town.till, minor))
        town.given_up.add(one.number)
        if is_closed := await town.update(one, change_flags={"add": AccountFlag.CLOSED}):
            town.customers.remove(one)
            self._holders[one.number] = 0
        proposed = await town.attempt("ProposeErasure", MAKER, person={"account_number": one.account})
        town.require(bool(proposed) == is_closed, f"{one}: closed is {is_closed}, but erasable is {bool(proposed)}")
        if not is_closed:
            self._busy.remove(one)
            town.count("closing refused")
        elif proposed and await town.approve(proposed.proposal_id) == "ok":
            self._erased.add(one)
            town.count("customer erased")

    async def check(self):
        town = self.town
        for number, account in self._holders.items():
            holder = await self._holder(number)
            town.require(holder == account, f"{number} reaches wallet {holder} instead of {account}")
        for account, position in self.journal.closed.items():
            moves = [one for one in self.journal.of(account) if one.state != VOIDED]
            town.require(account not in net(moves), f"the closed wallet {account} holds money")
            town.require(all(one.position < position for one in moves), f"the closed wallet {account} was used")
        for one, id_number in self._id_numbers.items():
            exported = str(await town.ask("ExportCustomer", MAKER, person={"account_number": one.account}))
            shown = [f'"{fact}"' in exported for fact in (_name(id_number), id_number)]
            town.require(one not in self._erased or not any(shown), f"{one} was erased, but is still exported")
            town.require(one.account in self.journal.closed or all(shown), f"{one} has lost personal data")


class Compliance(Workload):
    async def set_up(self):
        self._suspects = set()

    async def do_freeze_by_law(self, rng):
        """An operator tries to unfreeze the wallet, both while the freeze is being set and afterwards."""
        town = self.town
        self._suspects.add(one := rng.choice([each for each in town.customers if each not in self._suspects]))
        unfreeze = {"remove": AccountFlag.FROZEN}
        await asyncio.gather(
            town.ask("SetLegalFreeze", MAKER, account_number=one.account, is_frozen=True),
            town.update(one, change_flags=unfreeze),
        )
        known = len(self.journal.of(one.account))
        await town.update(one, change_flags=unfreeze)
        await town.pay(town.order("pay_till", one, town.till, 5_000))
        await asyncio.sleep(rng.uniform(0.0, 0.3))
        debits = [move for move in self.journal.of(one.account)[known:] if move.debit == one.account]
        town.require(not debits, f"money left {one} during a legal freeze: {debits}")
        await town.ask("SetLegalFreeze", MAKER, account_number=one.account, is_frozen=False)
        await town.update(one, change_flags=unfreeze)  # An operator's own freeze outlasts the legal one.
        self._suspects.remove(one)
        town.count("legal freeze lifted")

    async def check(self):
        frozen = self.journal.frozen - self.journal.closed.keys()
        self.town.require(not frozen, f"every freeze was lifted, but {frozen} are still frozen")
