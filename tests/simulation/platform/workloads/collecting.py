"""A business collects money by mandates, bills and QR codes."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from kibubu.business.v1.operations_pb2 import STATE_COMPLETED

from tests.simulation.platform.journal import POSTED, VOIDED
from tests.simulation.platform.town import DATED, Party, Workload
from tests.simulation.platform.workloads.business_payments import API, CREDENTIAL, new_reference, phone, submit
from tests.simulation.requests import PIN

DEBITS_MAX, DEBIT_MAX_MINOR = 2, 50_100
QR_TERMS = 'scheme = "example.qr"\noperator_id = "kibubu"\ncountry = "KE"\ncity = "Nairobi"\nussd_code = "*334#"'


@dataclass
class _Mandate:
    payer: Party
    consent_id: str
    is_allowed: bool = False
    debits: list = field(default_factory=list)  # each one's reference and amount, and whether it was allowed


class Mandates(Workload):
    async def set_up(self):
        self._mandates = []

    async def do_collect(self, rng):
        """The business debits too often and too much, also if the customer has not approved or has cancelled."""
        town, payer = self.town, rng.choice(self.town.customers)
        # The customer recognises the mandate by its limit.
        terms = {"payments_max": DEBITS_MAX, "amount_max_minor": DEBIT_MAX_MINOR + len(self._mandates)}
        self._mandates.append(mandate := _Mandate(payer, ""))
        asked = {"kind": "CONSENT_KIND_MANDATE", "account": phone(payer), "currency": "KES", "terms": terms}
        mandate.consent_id = (await submit(town, ask_consent=asked)).operation_id.hex()
        own = {"msisdn": payer.number, "currency": "KES"}
        for one in (await town.ask("ListPhoneConsents", **own)).consents:
            if one.terms.amount_max_minor == terms["amount_max_minor"] and rng.random() < 0.8:
                mandate.is_allowed = True
                await town.ask("ApproveConsent", request_id=town.new_id(), number=one.number, pin=PIN, **own)
                await self._debit(mandate, rng)
                if rng.random() < 0.3 and not (await town.ask("EndConsent", number=one.number, **own)).status:
                    mandate.is_allowed = False
        await asyncio.gather(*(self._debit(mandate, rng) for _ in range(DEBITS_MAX)))

    async def _debit(self, mandate, rng):
        reference, minor = new_reference(self.town), self.town.amount_minor(rng)
        mandate.debits.append((reference, minor, mandate.is_allowed and minor <= DEBIT_MAX_MINOR))
        pay = {"consent_id": mandate.consent_id, "amount_minor": minor, "currency": "KES", "reference": reference}
        await submit(self.town, pay=pay)

    async def check(self):
        town = self.town
        for mandate in self._mandates:
            paid, what = 0, f"the mandate {mandate.consent_id}"
            for reference, minor, is_allowed in mandate.debits:
                if moves := self.journal.about(reference.encode()):
                    town.require(is_allowed, f"{what} did not allow the debit {reference}")
                    town.explain(
                        what, moves, town.priced("pay_bill", mandate.payer.account, town.paybill.account, minor)
                    )
                    paid += moves[0].state != VOIDED
                    town.count("mandate debited")
            town.require(paid <= DEBITS_MAX, f"{what} was debited {paid} times")


class Bills(Workload):
    async def set_up(self):
        self._payments = {}

    async def do_pay_a_bill(self, rng):
        """The customer, and sometimes relatives, pay parts of a bill. They type its reference in either case."""
        town, reference = self.town, new_reference(self.town)
        payers = rng.sample(town.customers, rng.choice((1, 4)))
        bill = {"customer": phone(payers[0]), "reference": reference, "amount_minor": 100_000, "currency": "KES"}
        if (await submit(town, present_bill=bill)).state == STATE_COMPLETED:
            typed = (reference, reference.upper())
            self._payments[reference] = [
                town.order("pay_bill", one, town.paybill, town.amount_minor(rng), reference=rng.choice(typed))
                for one in payers
            ]
            await town.pay(*self._payments[reference])

    async def check(self):
        town = self.town
        for reference, orders in self._payments.items():
            bills = (await town.ask("ListBills", API, credential=CREDENTIAL, reference=reference)).bills
            shown = [one.paid_minor for one in bills]
            paid_minor = sum(one.payment.amount_minor for one in orders if town.state_of(one) == POSTED)
            town.require(shown == [paid_minor], f"the bill {reference} shows {shown} as paid instead of {paid_minor}")
            town.count("bill paid" if paid_minor else "bill unpaid")


class QrCodes(Workload):
    async def set_up(self):
        self._payments = {}
        await self.town.put("qr", DATED + QR_TERMS)

    async def do_scan(self, rng):
        """Two customers scan one dynamic code at once, and a third scans it afterwards."""
        town, reference, minor = self.town, new_reference(self.town), self.town.amount_minor(rng)
        made = await town.ask(
            "GetQrCode", API, credential=CREDENTIAL, currency="KES", amount_minor=minor, reference=reference
        )
        orders = self._payments[reference] = []

        async def scan(payer):
            pay = {"payer": phone(payer), "payee": {"kind": "qr_code", "number": made.code}, "currency": "KES"}
            if (operation := await submit(town, pay=pay)).wait:
                order = town.order(
                    "pay_request", payer, Party(0, ""), minor, original_payment_id=operation.operation_id
                )
                order.flows = town.priced("pay_bill", payer.account, town.paybill.account, minor)
                orders.append(order)
                await town.pay(order)

        await asyncio.gather(*map(scan, rng.sample(town.customers, 2)))
        await scan(rng.choice(town.customers))

    async def check(self):
        for reference, orders in self._payments.items():
            paid = sum(self.town.state_of(one) == POSTED for one in orders)
            self.town.require(paid < 2, f"the QR code {reference} was paid {paid} times")
            self.town.count("code paid" if paid else "code unpaid")
