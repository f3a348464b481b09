"""Money that reaches a till or paybill is confirmed once, when it has moved."""

from __future__ import annotations

import os
from typing import Any

import pytest
from kibubu.business.v1.callbacks_pb2 import Delivery, Incoming
from kibubu.business.v1.operations_pb2 import STATE_COMPLETED, Operation
from kibubu.payments.v1 import payments_pb2
from kibubu.raft.v1 import raft_pb2

from node.ledger.columns import AccountKind
from node.ledger.records import TransferFlag
from node.ledger.statuses import FraudDecision, TransferCode
from node.outputs.callbacks.records import DELIVERY, incoming_between
from node.service.operations.personal_data import add_payer_name, remove_payer_name
from node.service.operations.stored import OPERATION
from tests.service.api_keys.made import put_key
from tests.service.outputs.callbacks.office import URL, Office
from tests.service.town import UGX


async def confirmations(office: Office) -> list[Incoming]:
    return [parcel.event.confirmation for parcel in await office.drain()]


async def test_a_payment_is_confirmed_and_a_refusal_a_retry_or_an_earlier_one_is_not(office: Office) -> None:
    await office.pay(9)
    await office.register()
    paid = await office.pay()
    assert (await office.pay()).duplicate
    assert (await office.pay(2, pin="1357")).status_name == "pin_wrong"
    assert await confirmations(office) == [
        Incoming(
            payment_id=(1).to_bytes(16, "big"), receipt=paid.receipt, amount_minor=50_000, currency="KES",
            account_key="paybill", short_code=office.paybill.number, reference="A-17", payer=office.customer.phone,
            payer_name=f"Customer {office.customer.account}", time_ns=paid.timestamp_ns,
            balance_minor=office.town.balance(office.paybill.account), payer_account=office.customer.account,
        )
    ]  # fmt: skip


@pytest.mark.parametrize("end", [TransferFlag.POST, TransferFlag.VOID])
async def test_a_held_payment_is_confirmed_when_it_is_released(office: Office, end: TransferFlag) -> None:
    await office.register()
    office.town.check.decision = FraudDecision.HOLD
    held, past = await office.pay(), office.leader.view.history
    assert (held.status_name, await confirmations(office)) == ("held_for_review", [])
    stored = past.payment(1)
    assert stored is not None
    for _ in range(2):
        await office.leader.admission.submit(transfers=past.pack_end(stored, b"amina", end, TransferCode.VERDICT))
    expected = [(held.receipt, office.town.balance(office.paybill.account))] if end is TransferFlag.POST else []
    assert [(one.receipt, one.balance_minor) for one in await confirmations(office)] == expected


async def test_money_to_a_shops_phone_is_confirmed_also_from_abroad(office: Office) -> None:
    (abroad,) = office.town.parties([AccountKind.TILL], UGX)
    office.credential = put_key(office.node, "shop", [office.till.account, abroad.account])
    await office.register(office.till.account)
    await office.register(abroad.account)
    await office.pay(kind=payments_pb2.PAYMENT_KIND_SEND_MONEY, payee=office.till.phone, reference="")
    remittance: dict[str, Any] = {
        "kind": payments_pb2.PAYMENT_KIND_REMITTANCE, "payer_msisdn": office.customer.phone, "payee": abroad.phone,
        "payee_currency": "UGX", "reference": "",
    }  # fmt: skip
    await office.pay(2, quote=office.leader.quote(**remittance).quote, **remittance)
    assert [(one.short_code, one.amount_minor, one.currency, one.reference) for one in await confirmations(office)] == [
        (office.till.number, 50_000, "KES", ""), (abroad.number, 14_000, "UGX", ""),
    ]  # fmt: skip


async def test_a_refund_to_a_shop_is_no_sale(office: Office) -> None:
    await office.register(office.till.account, validation_url=URL)
    await office.pay(payer_msisdn=office.till.phone)
    refund = await office.pay(
        2, kind=payments_pb2.PAYMENT_KIND_REFUND, payer_msisdn=office.paybill.phone, payee="", reference="",
        original_payment_id=(1).to_bytes(16, "big"),
    )  # fmt: skip
    assert (refund.status_name, await office.states()) == ("ok", [])


async def test_a_business_that_has_lost_the_account_hears_no_more(office: Office) -> None:
    await office.register(validation_url=URL)
    put_key(office.node, "buyer", [office.paybill.account])
    assert ((await office.pay()).status_name, await confirmations(office)) == ("ok", [])


async def test_a_resent_confirmation_goes_to_the_address_of_today(office: Office) -> None:
    await office.register()
    await office.pay()
    (gone,) = await office.drain(410)
    await office.register(confirmation_url="https://new.example/")
    await office.call("ResendDeliveries", number=1)
    assert [(one.event.id, one.event.url) for one in await office.drain()] == [(gone.event.id, "https://new.example/")]


async def test_an_operation_that_ends_anew_after_a_restore_has_another_webhook_id(office: Office) -> None:
    for end_time_ns in (1, 2):
        office.end_operations(operation_id=b"o" * 16, end_time_ns=end_time_ns)
    assert len({one.event.id for one in await office.drain()}) == 2


async def test_new_leader_resumes_within_a_command_that_ended_many_operations(office: Office, monkeypatch) -> None:
    monkeypatch.setattr("node.outputs.callbacks.limits.HELD_REPORTS_MAX", 1)
    office.node.put_rules(5)
    ids = [bytes([at]) * 16 for at in range(4)]
    usual = {"business": "shop", "state": STATE_COMPLETED, "callback_url": URL}
    writes = [(one, Operation(operation_id=one, **usual), 0) for one in ids]
    parts = writes[:3], writes[:2], writes[3:]  # The ledger refuses the second.
    commands = [OPERATION.put_all(part, "test") for part in parts]
    for command in commands:
        command.request_id = os.urandom(16)
    await office.leader.admission.submit(commands=commands)
    await office.report(office.claim_at_once(2))
    await office.change_leader()
    assert [one.event.operation.operation_id for one in await office.drain()] == ids[2:]


async def test_the_body_of_an_attempt_is_encrypted_and_erased_with_the_payer(office: Office) -> None:
    office.town.node.encrypt()
    await office.register()
    await office.pay()
    body, store = "Zawadi Ng\u0169g\u0129".encode()[:-1], office.town.node.store
    (parcel,) = await office.claim()
    await office.report([parcel], body=body)
    await office.catch_up()
    (stored,) = store.stored_documents(DELIVERY.name, "", 10)
    assert b"Zawadi" not in stored.body
    assert DELIVERY.read(store, stored.key).last_attempt.body == body
    erasure = raft_pb2.EraseAccount(account_number=office.customer.account)
    await office.leader.admission.submit(commands=[raft_pb2.Command(request_id=b"e" * 16, erase_account=erasure)])
    assert DELIVERY.read(store, stored.key).last_attempt.body == b""


async def test_the_name_of_a_payer_who_has_lost_the_phone_number_is_not_stored(office: Office) -> None:
    account, store = office.customer.account, office.town.node.store
    phone = {"key": "msisdn", "value": office.customer.phone}
    office.town.commands([
        raft_pb2.Command(set_name=raft_pb2.SetName(account_number=account, name="Zawadi")),
        raft_pb2.Command(remove_handle={"account_number": account, "handle": phone}),
    ])  # fmt: skip
    delivery = Delivery(event={"confirmation": incoming_between(office.leader.view, account, office.paybill.account)})
    remove_payer_name(store, delivery)
    assert "Zawadi" not in str(delivery)
    add_payer_name(office.leader.view, delivery.event)
    assert delivery.event.confirmation.payer_name == "Zawadi"
