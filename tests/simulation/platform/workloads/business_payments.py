"""A business collects and pays out through the API. Money moves once for a completed operation, and for no other.

Every operation ends, and its result reaches the business, even if the first attempt to deliver it fails.
"""

from __future__ import annotations

import asyncio

from kibubu.business.v1 import operations_pb2 as pb
from kibubu.business.v1.common_pb2 import REASON_UNAVAILABLE

from tests.simulation.platform.journal import POSTED
from tests.simulation.platform.town import MAKER, Party, Workload

API, URL = "api/api", "https://shop.example/callback"
CREDENTIAL = {"key_id": "simulated", "secret": "the-simulated-secret"}
# A late report arrives after `HOLD_S`, when the leader has already stored the delivery.
FIRST_ATTEMPTS = {  # the seconds until the API edge reports, and the HTTP status in each of its reports
    "acknowledged": (0, [200]), "acknowledged late": (0.8, [200]), "refused": (0, [500]), "refused late": (0.8, [503]),
    "reported twice": (0, [500, 500]), "lost with its edge": (0, []),
}  # fmt: skip


def new_reference(town):
    return f"api{town.new_id().hex()[-6:]}"


def phone(customer):
    return {"kind": "msisdn", "number": customer.number}


async def submit(town, **order):
    """Submit an order of the business, and return its operation."""
    submission = pb.Submission(credential=CREDENTIAL, idempotency_key=new_reference(town), order=order)
    return (await town.ask("SubmitOperations", API, submissions=[submission])).answers[0].operation


class BusinessPayments(Workload):
    async def set_up(self):
        self._operations, self._callbacks = [], {}
        self._fates = [*FIRST_ATTEMPTS] if self.town.world.plan.seed % 200 >= 100 else []
        self._attempted, self._sending = set(), asyncio.Lock()
        self._shop = {"kind": "paybill", "number": self.town.paybill.number}
        key = {
            "key_id": CREDENTIAL["key_id"], "business": "shop", "holder": "holder",
            "accounts": [self._shop | {"currency": "KES"}], "rights": ["RIGHT_COLLECT", "RIGHT_PAY_OUT", "RIGHT_READ"],
        }  # fmt: skip
        await self.town.ask("PutKey", MAKER, key=key, secret=CREDENTIAL["secret"])

    async def _submit(self, payer, payee, amount_minor):
        """Submit an operation twice at once, and return its ID and its reference."""
        reference = new_reference(self.town)
        pay = {"payer": payer, "payee": payee, "amount_minor": amount_minor, "currency": "KES", "reference": reference}
        submission = pb.Submission(
            credential=CREDENTIAL, idempotency_key=reference, callback_url=URL, order={"pay": pay}
        )

        async def submit():
            while True:
                (answer,) = (await self.town.ask("SubmitOperations", API, submissions=[submission])).answers
                if answer.refusal.reason != REASON_UNAVAILABLE:
                    return answer.operation.operation_id
                await asyncio.sleep(0.05)

        (operation_id,) = set(await asyncio.gather(submit(), submit()))
        return operation_id, reference

    async def do_collect(self, rng):
        town, payer, minor = self.town, rng.choice(self.town.customers), self.town.amount_minor(rng)
        operation_id, reference = await self._submit(phone(payer), self._shop, minor)
        flows = town.priced("pay_bill", payer.account, town.paybill.account, minor)
        self._operations.append((operation_id, reference, flows))
        orders = [
            town.order("pay_request", payer, Party(0, ""), minor, original_payment_id=operation_id)
            for _ in range(rng.randrange(3))
        ]
        for order in orders:
            order.flows = flows
        await asyncio.gather(*map(town.pay, orders))

    async def do_pay_out(self, rng):
        town, payee, minor = self.town, rng.choice(self.town.customers), self.town.amount_minor(rng)
        submitted = await self._submit(self._shop, phone(payee), minor)
        self._operations.append(
            (*submitted, town.priced("merchant_payout", town.paybill.account, payee.account, minor))
        )

    async def serve(self):
        while True:
            for parcel in (await self.town.ask("ClaimParcels", API, room=20, room_for_slow=20)).parcels:
                async with self._sending:
                    await self._deliver(parcel)

    async def _deliver(self, parcel):
        town, event, fate = self.town, parcel.event, "acknowledged"
        if self._fates and event.id not in self._attempted:
            self._attempted.add(event.id)
            fate = town.world.rng("callback", event.id).choice(self._fates)
            town.count(f"callback {fate}")
        delay_s, statuses = FIRST_ATTEMPTS[fate]
        if 200 in statuses:
            self._callbacks.setdefault(event.operation.operation_id, set()).add((event.id, event.operation.state))
        if delay_s:
            await asyncio.sleep(delay_s)
        for status in statuses:
            attempt = {"method": "POST", "url": URL, "status": status}
            await town.ask("ReportAttempts", API, reports=[{"ticket": parcel.ticket, "attempt": attempt}])

    async def finish(self):
        """Lose the callbacks of one last second. No new leader will repeat them, so their leases must expire."""
        if self._fates:
            async with self._sending:
                self._fates = ["lost with its edge"]
            await self.do_pay_out(self.town.world.rng("last callback"))
            await asyncio.sleep(1)
            self._fates = []

    async def check(self):
        town = self.town
        for operation_id, reference, flows in self._operations:
            lookup, what = {"credential": CREDENTIAL, "operation_id": operation_id}, f"the operation {reference}"
            state = (await town.ask("GetOperations", API, lookups=[lookup])).answers[0].operation.state
            moves = self.journal.about(reference.encode())
            town.explain(what, moves, flows if moves else [])
            is_paid = any(one.state == POSTED for one in moves)
            town.require(state == (pb.STATE_COMPLETED if is_paid else pb.STATE_FAILED), f"{what} has the state {state}")
            reported = [one for _, one in self._callbacks.get(operation_id, ())]
            town.require(reported == [state], f"{what} has the state {state}, but its callbacks had {reported}")
            town.count("operation completed" if is_paid else "operation failed")
