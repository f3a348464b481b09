"""Crosses every control of a person with every product, on three real nodes.

Each pair has a customer of its own, who has received a mistaken payment and has then used the product.
"""

import asyncio
import hashlib
import struct
from datetime import date, timedelta
from itertools import count

import pytest
from click.testing import CliRunner
from kibubu.customers.v1.personal_data_pb2 import Person
from kibubu.holdings.v1.holdings_pb2 import HOLDING_KIND_DEBT, HOLDING_KIND_FUNDS, HOLDING_KIND_RESERVED

from cluster.chaos.scenarios import forbidden
from cluster.commands import backups
from cluster.operations import personal_data
from kibubu_shared.admin.layout import NODE_IDS, Layout
from node.installed import PRODUCTS
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.statuses import TransferCode
from tests.simulation.platform import real_cluster
from tests.simulation.platform.journal import POSTED
from tests.simulation.platform.town import CHECKER, DATED, MAKER, Party
from tests.simulation.platform.workloads.business_payments import API, CREDENTIAL, new_reference, phone, submit
from tests.simulation.requests import KES, PIN

MISTAKE_MINOR, PART_MINOR, UNUSUAL_MINOR = 100_000, 10_000, 300_000
# The holdings that the use of each product leaves, beside the wallet.
LEFT = {
    "savings": ["savings", "locked_savings"], "overdraft": ["overdraft"], "standing_orders": ["standing_order"],
    "mandates": ["consent"], "pay_requests": ["request_to_pay"], "business_payments": ["request_to_pay"],
    "qr": ["request_to_pay"], "bills": [], "rails": [], "vouchers": ["payment"], "reversals": ["payment"],
    "fraud_review": ["payment"], "holdings": ["court_hold"], "airtime": ["payment"], "customers": ["wallet"],
    "bulk": [], "compliance": [], "remittances": [], "treasury": [], "fraud_reports": ["fraud_hold"],
    "protection": ["waiting_money"],
}  # fmt: skip
CONTROLS = ("freeze", "reversal", "closing", "new_number", "export", "erasure", "restore")
_SERIALS, _DAYS = count(254_725_000_001), count()


class Customer:
    """`use_PRODUCT` may set `go_on`, which tries to make the product take the customer's money."""

    def __init__(self, town, product):
        self.town, self.product, self.go_on, self.other = town, product, None, None
        self.is_frozen = product == "compliance"

    async def begin(self):
        town = self.town
        self.payer = await town.open("msisdn", str(next(_SERIALS)), AccountKind.CUSTOMER, 2 * MISTAKE_MINOR)
        self.party = await town.open("msisdn", str(next(_SERIALS)), AccountKind.CUSTOMER)
        self.account, self.own = self.party.account, {"msisdn": self.party.number, "currency": "KES"}
        await town.pay(mistake := town.order("send_money", self.payer, self.party, MISTAKE_MINOR))
        self.mistake = {"original_payment_id": mistake.payment.payment_id}
        await getattr(self, f"use_{self.product}")()
        self.before = await self.holdings()
        assert [one.name for one in self.before] == ["wallet", *LEFT[self.product]]
        self.funds = [one.account_number for one in self.before if one.kind == HOLDING_KIND_FUNDS]

    async def holdings(self):
        return [*(await self.town.ask("ListHoldings", MAKER, account_number=self.account)).holdings]

    async def pay(self, kind, payee="", amount_minor=PART_MINOR, **fields):
        await self.town.pay(order := self.town.order(kind, self.party, Party(0, payee), amount_minor, **fields))
        return order

    async def sign(self, method, **fields):
        answer = await self.town.ask(method, request_id=self.town.new_id(), pin=PIN, **self.own, **fields)
        assert answer.status_name == "ok"

    async def debit(self, account, amount_minor):
        sides = {"debit_account": account, "credit_account": self.town.till.account, "ledger": KES, "code": 1_001}
        transfer = sides | {"id": self.town.new_id(), "amount_minor": amount_minor}
        return (await self.town.ask("CreateTransfers", MAKER, transfers=[transfer])).results[0].status_name

    # Products

    async def use_savings(self):
        await self.sign("ManageSavings", action="SAVINGS_ACTION_OPEN")
        await self.sign("ManageSavings", action="SAVINGS_ACTION_START_LOCK", lock_days=4, target_minor=PART_MINOR)
        assert [(await self.pay(kind)).is_accepted for kind in ("save", "lock_savings")] == [True, True]
        self.go_on = lambda: self.pay("withdraw_savings")

    async def use_overdraft(self):
        limit = {"msisdn": self.party.number, "limit_minor": MISTAKE_MINOR}
        await self.town.ask("SetOverdraftLimits", MAKER, currency="KES", limits=[limit])
        await self.sign("ManageOverdraft", action="ACTION_OPT_IN")
        agreed, till = {"borrow_max_minor": PART_MINOR, "borrow_fee_max_minor": PART_MINOR}, self.town.till.number
        assert (await self.pay("pay_till", till, MISTAKE_MINOR + PART_MINOR, **agreed)).is_accepted
        self.go_on = lambda: self.pay("pay_till", till, **agreed)

    async def use_standing_orders(self):
        town, terms = self.town, {"kind": 2, "amount_minor": PART_MINOR, "currency": "KES", "every_days": 1}
        order = {
            "msisdn": self.party.number,
            "terms": terms | {"payee": town.till.number, "first_day": town.journal.today + 1},
        }
        digest = (await town.ask("QuoteStandingOrder", **order)).order.quote_digest
        await town.ask("CreateStandingOrder", request_id=town.new_id(), pin=PIN, quote_digest=digest, **order)

    async def use_mandates(self):
        asked = {"kind": "CONSENT_KIND_MANDATE", "account": phone(self.party), "currency": "KES"}
        consent_id = (
            await submit(self.town, ask_consent=asked | {"terms": {"amount_max_minor": PART_MINOR}})
        ).operation_id.hex()
        await self.sign("ApproveConsent", number=101)
        self.go_on = lambda: submit(
            self.town, pay={"consent_id": consent_id, "amount_minor": PART_MINOR, "currency": "KES", "reference": "A"}
        )

    async def use_pay_requests(self):
        asked = {"payer_msisdn": self.party.number, "currency": "KES", "merchant": self.town.till.number}
        await self.town.ask(
            "RequestPayment", MAKER, pay_request_id=(number := self.town.new_id()), amount_minor=PART_MINOR, **asked
        )
        self.go_on = lambda: self.pay("pay_request", original_payment_id=number)

    async def use_business_payments(self):
        await self._collect(
            {"kind": "paybill", "number": self.town.paybill.number}, amount_minor=PART_MINOR, reference="A"
        )

    async def use_qr(self):
        asked = {"currency": "KES", "amount_minor": PART_MINOR, "reference": new_reference(self.town)}
        made = await self.town.ask("GetQrCode", API, credential=CREDENTIAL, **asked)
        await self._collect({"kind": "qr_code", "number": made.code})

    async def _collect(self, payee, **fields):
        operation = await submit(
            self.town, pay={"payer": phone(self.party), "payee": payee, "currency": "KES"} | fields
        )
        self.go_on = lambda: self.pay("pay_request", original_payment_id=operation.operation_id)

    async def use_bills(self):
        bill = {"customer": phone(self.party), "amount_minor": PART_MINOR, "currency": "KES"}
        await submit(self.town, present_bill=bill | {"reference": (reference := new_reference(self.town))})
        self.go_on = lambda: self.pay("pay_bill", self.town.paybill.number, reference=reference)

    async def receives(self, credit):
        """Use a product that only pays in. It must pay in nothing more after the freeze."""

        async def check(expected_minor):
            before_minor = self.town.journal.available_minor(self.account)
            await credit()
            assert self.town.journal.available_minor(self.account) - before_minor == expected_minor

        await check(PART_MINOR)
        self.go_on = lambda: check(0)

    async def use_bulk(self):
        async def pay_salary():
            town, own = self.town, {"batch_id": self.town.new_id().hex()}
            rows = [
                {"row": 1, "payee": self.party.number, "amount_minor": PART_MINOR, "reference": str(next(_SERIALS))}
            ]
            batch = (
                await town.ask(
                    "SubmitBatch", MAKER, payer=f"paybill:{town.paybill.number}", currency="KES", rows=rows, **own
                )
            ).batch
            await town.attempt("DecideBatch", CHECKER, approve=True, digest=batch.digest, **own)
            await town.attempt("PayRows", MAKER, first_row=1, count=1, **own)

        await self.receives(pay_salary)

    async def use_treasury(self):
        async def share_interest():
            day, shares = date(2020, 1, 1) + timedelta(next(_DAYS)), struct.pack("<Qq", self.account, PART_MINOR)
            document = f"last_day = {day}\nearned_minor = {PART_MINOR}\nholders_percent = 100\nholders = 1\n"
            document += f'pages = [["{hashlib.sha256(shares).hexdigest()[:16]}", {PART_MINOR}]]'
            town, key = self.town, f"KES/{day}"
            put = await town.ask(
                "PutDocument", MAKER, request_id=town.new_id(), kind="interest", key=key, body=document.encode()
            )
            if put.proposal_id:
                await town.approve(put.proposal_id)
            await town.ask("PayInterest", MAKER, key=key, shares=shares)

        await self.receives(share_interest)

    async def use_remittances(self):
        async def send():
            order = self.town.order(
                "remittance", self.party, Party(0, "256772000001"), PART_MINOR, payee_currency="UGX"
            )
            order.payment.quote = (await self.town.ask("QuotePayment", payment=order.payment)).quote
            return order

        first, quoted = await send(), await send()
        await self.town.pay(first)
        assert first.is_accepted
        self.go_on = lambda: self.town.pay(quoted)

    async def use_compliance(self):
        await self.town.ask("SetLegalFreeze", MAKER, account_number=self.account, is_frozen=True)

    async def use_customers(self):
        """The customer once registered another wallet by phone, and then took its number along."""
        town, number = self.town, str(next(_SERIALS))
        own, identity = self.own | {"msisdn": number}, {"id_number": number[4:], "birth_date": "1990-12-31"}
        permit = (
            await town.ask("Register", request_id=town.new_id(), name="Zawadi Ali", identity=identity, **own)
        ).permit
        await town.ask("SetPin", request_id=town.new_id(), permit=permit, new_pin=PIN, **own)
        self.other = Party((await town.ask("GetRegistration", MAKER, **own)).account_number, number)
        for party, change in (self.other, "remove_handle"), (self.party, "add_handle"):
            assert await town.update(party, **{change: {"key": "msisdn", "value": number}})
        await town.ask("RecordId", MAKER, request_id=town.new_id(), account_number=self.account, identity=identity)

        async def freeze_both():
            await town.update(self.party, change_flags={"add": AccountFlag.FROZEN})
            assert await self.debit(self.other.account, 1) == "debit_account_frozen"

        self.go_on = freeze_both

    async def use_rails(self):
        async def credit():
            incoming = {"partner": "bank", "reference": self.town.new_id().hex(), "payee": self.party.number}
            await self.town.ask(
                "ReceivePayments",
                "connector/connector",
                payments=[incoming | {"amount_minor": PART_MINOR, "currency": "KES"}],
            )

        await self.receives(credit)

    async def use_airtime(self):
        order = await self.pay("buy_airtime", self.party.number)

        async def claim():
            claimed = await self.town.ask(
                "ClaimPayments", "connector/connector", capacities=[{"partner": "telco", "sends_max": 50}]
            )
            assert order.payment.payment_id not in [one.payment_id for one in claimed.claims]

        self.go_on = claim

    async def use_vouchers(self):
        voucher, nobody = await self.pay("send_to_unregistered", "254799000001"), Party(0, "")
        cash = self.town.order(
            "redeem_voucher",
            nobody,
            nobody,
            PART_MINOR,
            payer=self.town.agent.number,
            original_payment_id=voucher.payment.payment_id,
        )
        cash.request.secret = voucher.outcome.voucher_secret
        self.go_on = lambda: self.town.pay(cash)

    async def use_reversals(self):
        town, number = self.town, self.town.new_id()
        await town.ask("ProposeReversal", MAKER, payment_id=number, amount_minor=PART_MINOR, **self.mistake)
        self.go_on = lambda: town.attempt("DecideReversal", CHECKER, payment_id=number, verdict="VERDICT_RELEASE")

    async def use_fraud_review(self):
        town, entry = self.town, {"msisdn": self.party.number, "verdict": "hold", "until": "2100-01-01"}
        await town.ask("ChangeFraudList", MAKER, request_id=town.new_id(), entry=entry)
        number = (await self.pay("send_money", self.payer.number)).payment.payment_id
        self.go_on = lambda: town.attempt("DecideHeldPayment", CHECKER, payment_id=number, verdict="VERDICT_RELEASE")

    async def use_holdings(self):
        town, hold = self.town, {"request_id": self.town.new_id(), "account_number": self.account, "reference": "HC 1"}
        await town.ask("PlaceCourtHold", MAKER, amount_minor=PART_MINOR, **hold)
        ending = await town.ask("ProposeCourtHoldEnd", MAKER, pays_out=True, **hold)
        self.go_on = lambda: town.approve(ending.proposal_id)

    async def receives_from_stranger(self, amount_minor):
        town = self.town
        stranger = await town.open("msisdn", str(next(_SERIALS)), AccountKind.CUSTOMER, 2 * amount_minor)
        await town.pay(order := town.order("send_money", stranger, self.party, amount_minor))
        assert order.is_accepted
        return stranger, order.payment.payment_id

    async def use_fraud_reports(self):
        town, (victim, _) = self.town, await self.receives_from_stranger(PART_MINOR)
        own = {"request_id": town.new_id(), "msisdn": victim.number, "currency": "KES", "pin": PIN}
        number = (await town.ask("ReportFraud", kind="FRAUD_KIND_SCAM", **own)).number

        async def return_money():
            upheld = {"number": number, "state": "REPORT_STATE_UPHELD"}
            await town.ask("DecideFraudReport", MAKER, request_id=town.new_id(), **upheld)
            if proposed := await town.attempt("ProposeFraudPayout", MAKER, request_id=town.new_id(), number=number):
                await town.approve(proposed.proposal_id)

        self.go_on = return_money

    async def use_protection(self):
        _, waiting = await self.receives_from_stranger(UNUSUAL_MINOR)
        self.go_on = lambda: self.pay("reversal", original_payment_id=waiting)

    # Controls

    async def freeze(self):
        await self.town.ask("SetLegalFreeze", MAKER, account_number=self.account, is_frozen=True)
        self.paid_before = self.paid()
        assert {await self.debit(one, 1) for one in self.funds} == {"debit_account_frozen"}
        if self.go_on:
            await self.go_on()

    def paid(self):
        debits = (one for one in self.town.journal.moves if one.debit in self.funds and one.state == POSTED)
        return [one for one in debits if one.code != TransferCode.WITHHOLDING_TAX]

    async def reversal(self):
        town, number = self.town, self.town.new_id()
        free_minor, had_minor = (
            sum(map(town.journal.available_minor, self.funds)),
            town.journal.available_minor(self.payer.account),
        )
        await town.ask("ProposeReversal", MAKER, payment_id=number, **self.mistake)
        await town.attempt("DecideReversal", CHECKER, payment_id=number, verdict="VERDICT_RELEASE")
        assert town.journal.available_minor(self.payer.account) - had_minor == (
            0 if self.is_frozen else min(free_minor, MISTAKE_MINOR)
        )

    async def closing(self):
        await self.debit(self.account, self.town.journal.available_minor(self.account))
        has_money = self.is_frozen or any(
            one.kind in (HOLDING_KIND_FUNDS, HOLDING_KIND_DEBT, HOLDING_KIND_RESERVED) for one in self.before[1:]
        )
        assert await self.town.update(self.party, change_flags={"add": AccountFlag.CLOSED}) != has_money
        assert (await self.holdings())[1:] == (self.before[1:] if has_money else [])
        return not has_money

    async def new_number(self):
        town, old, self.party.number = self.town, self.party.number, str(next(_SERIALS))
        change = {"request_id": town.new_id(), "account_number": self.account, "msisdn": self.party.number}
        proposed = await town.attempt("ProposeNumberChange", MAKER, **change)
        assert bool(proposed and await town.approve(proposed.proposal_id) == "ok") != self.is_frozen
        if self.is_frozen:
            return
        stranger = await town.open("msisdn", old, AccountKind.CUSTOMER)
        assert len((await town.ask("ListHoldings", MAKER, account_number=stranger.account)).holdings) == 1
        after = await self.holdings()
        assert [one for one in after if one in self.before] == self.before
        assert [one.name for one in after if one not in self.before] == ["swap_cooling_off"]

    async def export(self):
        account, *others = self._exported()
        assert len(others) == bool(self.other)
        assert [one["name"] for one in account["holdings"]] == [one.name for one in self.before]
        assert all(one["statement"] for one in (account, *account["sub_accounts"]))
        assert (account["name"], len(account["bills"])) == (self.party.number, self.product == "bills")

    def _exported(self):
        return personal_data.export(self.town.world.cluster.caller, Person(account_number=self.account), None)[0][
            "accounts"
        ]

    async def erasure(self):
        is_closed = await self.closing() and not self.other
        proposed = await self.town.attempt("ProposeErasure", MAKER, person={"account_number": self.account})
        assert bool(proposed and await self.town.approve(proposed.proposal_id) == "ok") == is_closed
        assert (self._exported()[0]["name"] != self.party.number) == is_closed

    async def restore(self):
        assert not self.is_frozen or await self.debit(self.account, 1) == "debit_account_frozen"
        assert await self.holdings() == self.before


class Crossing(real_cluster.RealPeople):
    def _serve(self, start):
        """No partner answers, so a purchase stays reserved."""

    async def _save_overnight(self):
        """No night passes, because a jump between a wallet's opening and its first PIN would look like a reset."""

    async def _play(self, ops, has_kill):
        await self._town.put("fraud_mode", 'mode = "watch"')
        await self._town.put("protection", f"{DATED}wait_from_minor = {UNUSUAL_MINOR}\nwarns_of_scams = false")
        self._customers = {control: {name: Customer(self._town, name) for name in LEFT} for control in CONTROLS}
        for control, customers in self._customers.items():
            await asyncio.gather(*(self._checked(control, one, one.begin) for one in customers.values()))
            if control == "restore":
                await asyncio.to_thread(self._restore_backup)
            await asyncio.gather(*(self._checked(control, one, getattr(one, control)) for one in customers.values()))

    async def _checked(self, control, customer, step):
        try:
            await step()
        except AssertionError as error:
            self._town.require(False, f"{control} with {customer.product}: {error}")

    def _restore_backup(self):
        cluster = self._world.cluster
        leader, folder = cluster.leader(), str(cluster.layout.home / "backup")
        for node in NODE_IDS:
            cluster.kill(node)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(backups, "existing_layout", lambda: cluster.layout)
            for command, option in (backups.backup, f"--node={leader}"), (backups.restore, "--yes"):
                assert (done := CliRunner().invoke(command, [folder, option])).exit_code == 0, done.output
        for node in NODE_IDS:
            cluster.start(node)
        cluster.recover()

    async def _resolve(self):
        """A day passes. Standing orders wait for an operator after the restore, and nothing leaves a frozen person."""
        restored, stopped = (self._customers[control]["standing_orders"] for control in ("restore", "export"))
        for job in ("savings", "overdraft"):
            await self._town.put("job", "paused = false", job)
        self._pass_time(24)
        await self._settle()
        assert not restored.paid()
        await self._town.ask("StopStandingOrder", MAKER, account_number=stopped.account, number=101)
        await self._town.put("job", "paused = false", "standing-orders")
        await self._settle()
        assert (len(restored.paid()), stopped.paid()) == (1, [])
        assert [name for name, one in self._customers["freeze"].items() if one.paid() != one.paid_before] == []


def test_every_product_is_crossed():
    assert LEFT.keys() == PRODUCTS.keys()


@pytest.mark.long
@pytest.mark.cluster
@pytest.mark.timeout(400)
def test_every_control_covers_every_product(tmp_path, monkeypatch):
    for reason in forbidden(["shim"]):
        pytest.skip(reason)
    monkeypatch.setattr(real_cluster, "RealPeople", Crossing)
    problems = real_cluster.run(Layout(home=tmp_path, port_base=0), 1, 0)["problems"]
    assert not problems, "\n".join(problems)
