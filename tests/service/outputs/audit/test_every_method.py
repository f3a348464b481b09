"""Every method that a person may call is known to write nothing, or is called here and must leave an audit record."""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from kibubu.business.v1 import callbacks_pb2, keys_pb2, operations_pb2
from kibubu.payments.v1 import payments_pb2
from kibubu.review.v1.review_pb2 import VERDICT_RELEASE

from node.ledger.columns import AccountKind
from node.ledger.statuses import FraudDecision, PaymentKind
from node.outputs.callbacks import records
from node.service.payments.pipeline import FAST_PATH_FROM
from node.service.rpc import auth
from node.service.rpc.codec import pack_transfers
from tests.service.leader import tariffs_with_stop
from tests.service.one_node import PIN
from tests.service.operations.instruments import asking
from tests.service.operations.shop import pay, put_key
from tests.service.outputs.audit.bank import AMINA, BARAKA, Bank, Caller, methods_of_persons
from tests.service.payments.test_checks import protect
from tests.service.products.customers.counter import ID_NUMBER, OTHER_PHONE, OWN_PIN, PHONE, SETTINGS, TIERS_FILE
from tests.service.products.fraud_reports.hotline import upheld_report
from tests.service.products.overdraft.lending import Lending
from tests.service.products.rails.exchange import (
    closing_a_review,
    payment_in_suspense,
    purchase_in_review,
    unknown_line,
)
from tests.service.products.savings.bank import offer
from tests.service.products.standing_orders import customer as standing
from tests.service.products.treasury.test_interest import KEY, body_of, packed
from tests.service.waiting import release_request

READ_PREFIXES = ("Get", "List", "Lookup", "Quote")
OTHER_READS = {"CheckCredential", "ExportLog", "Follow", "IdentifyNumbers", "PreviewDocument", "Read", "Verify"}
URL = "https://shop.example/callback"


class Watched(Bank):
    covered: set[str]

    async def write(self, method: str, who: str = AMINA, follow_ups: int = 0, **fields: Any) -> Any:
        """Calls a method, and checks that it wrote something and that all its entries name the caller.

        `follow_ups`: how many entries the node's background work adds before the call returns.
        """
        self.wait(1)
        first = self.store.applied_position + 1
        response = await self.call(method, who, why=f"because of {method}", **fields)
        positions = range(first, self.store.applied_position + 1 - follow_ups)
        assert positions, f"{method} wrote nothing: {response}"
        expected = [(who, method, f"because of {method}")]
        for position in positions:
            assert [(f"{one.role}/{one.person}", one.method, one.reason) for one in self.logged(position)] == expected
        assert [one.position for one in await self.listed(method=method)][: len(positions)] == [*positions][::-1]
        self.covered.add(method)
        return response


async def ledger_and_staff(bank: Watched) -> None:
    await bank.write("CreateTransfers", transfers=[bank.transfer()])
    await bank.write("CreateTransfersPacked", transfers=pack_transfers([bank.transfer()]))
    new = {"request_id": bank.new_id(), "ledger": 404, "kind": AccountKind.CUSTOMER, "flags": 1, "pin": PIN}
    await bank.write("CreateAccounts", accounts=[new])
    update = {"request_id": bank.new_id(), "account_number": bank.friend.account, "change_flags": {"add": 2}}
    await bank.write("UpdateAccounts", "care/neema", updates=[update])
    float_ = {"transfer_id": bank.new_id(), "account_number": bank.agent.account, "amount_minor": 100}
    await bank.write("MoveFloat", "finance/juma", **float_)
    page = [(bank.me.account, 70)]
    document = {"request_id": bank.new_id(), "kind": "interest", "key": KEY, "body": body_of(page).encode()}
    proposal = await bank.shown((await bank.write("PutDocument", "finance/juma", **document)).proposal_id)
    await bank.write("DecideProposal", BARAKA, proposal_id=proposal.proposal_id, digest=proposal.digest, approve=True)
    await bank.write("PayInterest", "finance/juma", key=KEY, shares=packed(page))
    listed = {"msisdn": "254799000001", "verdict": "refuse", "until": "2100-01-01"}
    await bank.write("ChangeFraudList", "analyst/imani", request_id=bank.new_id(), entry=listed)


async def payments(bank: Watched) -> None:
    me = {"msisdn": bank.me.phone, "currency": "KES"}
    paid = (await bank.write("MakePayment", payment=bank.payment(), pin=PIN)).outcome
    await bank.write("AnchorAuditLog", entry_number=1, hash=bytes(32))
    await bank.write("TextAgain", "care/neema", request_id=bank.new_id(), position=paid.position, party="payer")
    payers = bank.town.parties([AccountKind.CUSTOMER] * FAST_PATH_FROM, shillings=1_000)
    await bank.write("MakePayments", payments=[{"payment": bank.payment(one), "pin": PIN} for one in payers])
    reversal = {"payment_id": bank.new_id(), "original_payment_id": await bank.id_of(paid.receipt)}
    await bank.write("ProposeReversal", "care/neema", **reversal)
    disputed = {"msisdn": bank.friend.phone, "currency": "KES", "payment_id": reversal["payment_id"]}
    await bank.write("DisputeReversal", **disputed)
    await bank.write("DecideReversal", "finance/juma", payment_id=reversal["payment_id"], verdict=VERDICT_RELEASE)
    await bank.pay(kind=PaymentKind.PAY_BILL, payee=bank.biller.number, reference="A1", save_biller=True)
    await bank.write("ForgetBiller", paybill=bank.biller.number, reference="A1", **me)
    await bank.write("CheckBalance", request_id=bank.new_id(), pin=PIN, **me)
    await bank.write(
        "CheckIdentity", request_id=bank.new_id(), agent=bank.agent.number, pin=PIN, id_number=ID_NUMBER, **me
    )
    await bank.write("SetLanguage", request_id=bank.new_id(), language="sw", **me)
    await bank.write("SetRepeatRule", request_id=bank.new_id(), business=bank.shop.number, currency="KES", window_s=60)
    asked = {"pay_request_id": bank.new_id(), "payer_msisdn": bank.me.phone}
    await bank.write("RequestPayment", merchant=bank.shop.number, amount_minor=5_000, currency="KES", **asked)
    await bank.write("DeclinePayRequest", **asked)
    bank.town.check.decision = FraudDecision.HOLD
    held = await bank.id_of((await bank.pay()).receipt)
    await bank.write("DecideHeldPayment", "analyst/imani", payment_id=held, verdict=VERDICT_RELEASE)
    await bank.write("ChangePin", request_id=bank.new_id(), pin=PIN, new_pin=OWN_PIN, **me)
    await bank.write("BlockAccount", request_id=bank.new_id(), pin=OWN_PIN, **me)


async def standing_orders(bank: Watched) -> None:
    bank.town.document("standing_orders", standing.KEY, standing.SETTINGS)
    terms = {"kind": 2, "payee": bank.shop.number, "amount_minor": 5_000, "currency": "KES", "day_of_month": 5}
    order = {"msisdn": bank.me.phone, "terms": terms}
    digest = (await bank.call("QuoteStandingOrder", AMINA, **order)).order.quote_digest
    await bank.write("CreateStandingOrder", request_id=bank.new_id(), pin=PIN, quote_digest=digest, **order)
    await bank.write("ChangeStandingOrder", msisdn=bank.me.phone, currency="KES", number=101, state=standing.PAUSED)
    await bank.write("StopStandingOrder", "care/neema", account_number=bank.me.account, number=101)


async def savings(bank: Watched) -> None:
    offer(bank.node)
    own = {"request_id": bank.new_id(), "msisdn": bank.me.phone, "currency": "KES", "pin": PIN}
    assert (await bank.write("ManageSavings", action="SAVINGS_ACTION_OPEN", **own)).status_name == "ok"


async def own_limits(bank: Watched) -> None:
    protect(bank.node, "own_limit_raise_h = 48")
    own = {"request_id": bank.new_id(), "msisdn": bank.me.phone, "currency": "KES", "pin": PIN}
    await bank.write("ManageOwnLimit", limit_minor=100, **own)


async def stops(bank: Watched) -> None:
    bank.leader.view.tariffs = tariffs_with_stop(25)
    receipt = (await bank.pay()).receipt
    await bank.write("StopPayment", payer_msisdn=bank.me.phone, currency="KES", receipt=receipt)


async def customers(bank: Watched) -> None:
    def own(**fields: Any) -> dict[str, Any]:
        return {"request_id": bank.new_id(), "msisdn": PHONE, "currency": "KES"} | fields

    bank.town.document("tiers", "tiers", TIERS_FILE.read_bytes())
    bank.town.document("customers", "KES", SETTINGS)
    identity = {"id_number": ID_NUMBER, "birth_date": "31121990"}
    await bank.write(
        "Register", **own(name="Zawadi Mwangi", agent_msisdn=bank.agent.phone, agent_pin=PIN, identity=identity)
    )
    permit = (await bank.write("CheckIdNumber", **own(id_number=ID_NUMBER))).permit
    await bank.write("SetPin", **own(permit=permit, new_pin=OWN_PIN))
    await bank.write("CheckPin", **own(pin=OWN_PIN))
    await bank.call("CheckIdNumber", **own(id_number=ID_NUMBER))
    await bank.write("Cancel", **own())
    identity = {"id_number": "87651234", "birth_date": "1980-01-31"}
    await bank.write("RecordId", request_id=bank.new_id(), account_number=bank.me.account, identity=identity)
    await bank.write("ProposeFraudPayout", **await upheld_report(bank, bank.write))
    hold = {"request_id": bank.new_id(), "account_number": bank.me.account, "reference": "HC 1"}
    await bank.write("PlaceCourtHold", "care/neema", amount_minor=1, **hold)
    await bank.write("ProposeCourtHoldEnd", "care/neema", **hold)
    await bank.write("ProposeWaitRelease", "care/neema", **await release_request(bank))
    await bank.write(
        "ProposeNumberChange", request_id=bank.new_id(), account_number=bank.me.account, msisdn="0799000077"
    )
    await bank.write("ExportCustomer", person={"account_number": bank.me.account})
    bank.node.encrypt()
    await bank.call(
        "Register", **own(msisdn=OTHER_PHONE, name="Imani Otieno", identity=identity | {"id_number": "7654321"})
    )
    await bank.call("Cancel", **own(msisdn=OTHER_PHONE))
    await bank.write("ProposeErasure", person={"msisdn": OTHER_PHONE, "currency": "KES"})
    for method in ("PlaceLegalHold", "ProposeLegalHoldRelease"):
        await bank.write(method, person={"account_number": bank.me.account}, reference="HC 12")
    await bank.write("SetPartyBlock", block_id="1", marks=["0" * 32])
    await bank.write("SetLegalFreeze", account_number=bank.me.account, is_frozen=True)


async def batches(bank: Watched) -> None:
    def batch(batch_id: str) -> dict[str, Any]:
        payees = enumerate([bank.me, bank.friend, bank.me], 1)  # the third row takes the staged path
        rows = [
            {"row": row, "payee": one.phone, "amount_minor": 1_000 * row, "reference": "r" * 9 * row}
            for row, one in payees
        ]
        return {"batch_id": batch_id, "payer": f"paybill:{bank.biller.number}", "currency": "KES", "rows": rows}

    await bank.write("SubmitBatchPage", page=batch("may"), is_last=True)
    digest = (await bank.write("SubmitBatch", "operations/neema", **batch("june"))).batch.digest
    await bank.write("DecideBatch", "finance/juma", batch_id="june", approve=True, digest=digest)
    paid = await bank.write("PayRows", "finance/juma", batch_id="june", first_row=1, count=3)
    assert [one.outcome.status_name for one in paid.rows] == ["ok"] * 3


async def businesses(bank: Watched) -> None:
    account = {"currency": "KES", "kind": "agent", "number": bank.agent.number}
    await bank.write("PutBusinessAccount", business="wakala", account=account)
    key = {"key_id": "wakala-1", "business": "wakala", "holder": "asha", "rights": [keys_pb2.RIGHT_READ]}
    await bank.write("PutKey", key=key | {"accounts": [account]}, secret="s" * 40)
    own, rounds = put_key(bank.node, "duka", [bank.shop.account]), bank.business.operations.writer
    phone = {"msisdn": bank.me.phone, "currency": "KES"}

    def submission(order: operations_pb2.Order) -> dict[str, Any]:
        return {"credential": own, "dialect": "test", "idempotency_key": bank.new_id().hex(), "order": order}

    await bank.call("SubmitOperations", "api/edge")  # the first call writes the secret of operation IDs
    asked = await bank.write("SubmitOperations", "business/duka", submissions=[submission(pay(bank.me, bank.shop))])
    operation_id = asked.answers[0].operation.operation_id
    await bank.write(
        "DecideOperation", credential=own, operation_id=operation_id, decision=operations_pb2.DECISION_CANCEL
    )
    await bank.call("SubmitOperations", "api/edge", submissions=[submission(asking(bank.me))])
    await rounds.settle()
    (consent,) = (await bank.call("ListPhoneConsents", **phone)).consents
    await bank.write("ApproveConsent", follow_ups=1, request_id=bank.new_id(), pin=PIN, number=consent.number, **phone)
    await rounds.settle()
    await bank.write("EndConsent", number=consent.number, **phone)
    await rounds.settle()
    (other,) = (await bank.call("SubmitOperations", "api/edge", submissions=[submission(asking(bank.me))])).answers
    await bank.write("CancelConsent", follow_ups=1, business="duka", consent_id=other.operation.consent.consent_id)
    await rounds.settle()
    await bank.write("SetValidation", account=account | {"kind": "till", "number": bank.shop.number}, is_on=True)


async def callbacks(bank: Watched) -> None:
    own = put_key(bank.node, "duka", [bank.biller.account])
    registration = {"dialect": "any", "confirmation_url": URL}
    where = {"account_number": bank.biller.account, "registration": registration}
    await bank.write("RegisterAddresses", "business/duka", credential=own, request_id=bank.new_id(), **where)
    await bank.write("ChangeSigningSecret", credential=own, request_id=bank.new_id())
    switched_off = callbacks_pb2.AddressSwitch(is_off=True)
    bank.town.commands([records.SWITCH.put(records.address_key("duka", URL), switched_off)])
    running = asyncio.create_task(bank.business.callbacks.run())
    try:
        await bank.pay(kind=PaymentKind.PAY_BILL, payee=bank.biller.number, reference="A1")
        dispatch = bank.business.callbacks.dispatch()
        for _ in range(2):
            dispatch.poll()
            dispatch.claim(10, 10)
            await dispatch.writer.flush()
        await bank.write("SwitchAddressOn", "business/duka", credential=own, url=URL)
        await bank.write("ResendDeliveries", "business/duka", credential=own, number=1)
    finally:
        running.cancel()
        await asyncio.wait([running])


async def outgoing_payments(bank: Watched) -> None:
    payment_id = await purchase_in_review(bank, bank.business.parts)
    await bank.write(
        "ProposeResolution", "finance/juma", payment_id=payment_id, resolution="RESOLUTION_REFUND", reason="x"
    )
    unsent = await bank.pay(kind=payments_pb2.PAYMENT_KIND_BUY_AIRTIME, payee="0712000008")
    await bank.write("CancelOutgoingPayment", "care/juma", payment_id=await bank.id_of(unsent.receipt), reason="x")
    incoming_id = await payment_in_suspense(bank, bank.business.parts)
    await bank.write("ProposeAllocation", "finance/juma", incoming_id=incoming_id, reason="x")
    await bank.write("ProposeIncomingResolution", "finance/juma", **await closing_a_review(bank.business.parts))
    for method, fields in zip(("RecordStatement", "ProposeSettlement"), unknown_line(bank), strict=True):
        await bank.write(method, "finance/juma", **fields)
    await bank.write("ProposeBankAccount", "finance/juma", account_number=bank.shop.account)


async def overdrafts(bank: Watched) -> None:
    lending = Lending(bank)
    await lending.pay(debtor := await lending.borrower(), 20_000)
    await bank.write("ProposeWriteOff", request_id=bank.new_id(), account_number=debtor.account, cause="CAUSE_DEATH")
    await bank.write("SetOverdraftLimits", currency="KES", limits=[{"msisdn": bank.me.phone, "limit_minor": 1}])
    await bank.write("ManageOverdraft", request_id=bank.new_id(), msisdn=bank.me.phone, currency="KES", pin=PIN)


async def test_every_writing_method_records_person_method_and_reason(tmp_path: Path) -> None:
    covered: set[str] = set()
    for scenario in (
        ledger_and_staff,
        payments,
        stops,
        own_limits,
        standing_orders,
        savings,
        customers,
        batches,
        businesses,
        callbacks,
        outgoing_payments,
        overdrafts,
    ):
        (folder := tmp_path / scenario.__name__).mkdir()
        bank = Watched(folder)
        bank.covered = covered
        try:
            await scenario(bank)
        finally:
            bank.close()
    writing = {name for name in methods_of_persons() if not name.startswith(READ_PREFIXES)} - OTHER_READS
    assert covered == writing - auth.NODE_ACTIONS, "call a new writing method in one of the scenarios above"


@pytest.mark.parametrize("method", sorted(auth.NODE_ACTIONS))
async def test_an_action_on_one_node_is_named_in_its_log(method: str, caplog: pytest.LogCaptureFixture) -> None:
    async def answer(request: None, context: Caller) -> None: ...

    doors: list[Any] = []
    inner: Any = SimpleNamespace(service=lambda details: grpc.unary_unary_rpc_method_handler(answer))
    auth.RoleChecks(SimpleNamespace(add_generic_rpc_handlers=doors.extend)).add_generic_rpc_handlers([inner])
    handler = doors[0].service(SimpleNamespace(method=f"/kibubu.admin.v1.AdminService/{method}"))
    with caplog.at_level(logging.INFO):
        await handler.unary_unary(None, Caller(AMINA, b"disk change"))
    assert caplog.messages == [f"operator/amina called {method}, reason: 'disk change'"]
