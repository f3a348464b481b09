"""A business is asked before the money moves."""

from __future__ import annotations

import asyncio
from unittest.mock import patch

import pytest
from kibubu.business.v1 import callbacks_pb2 as pb
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_PAY_REQUEST, PAYMENT_KIND_PAY_TILL, PayRequest

from node.outputs.callbacks import limits
from node.outputs.callbacks.dispatch import Dispatcher
from node.products.pay_requests.records import PayRequests
from node.service.rpc.errors import NotAppliedError, QueueFullError
from tests.service.operations.shop import Context
from tests.service.outputs.callbacks.office import Office

CHECK = "https://shop.example/check"
YES = pb.Verdict(accepted=True, payee_reference="theirs-1")


async def question(office: Office) -> pb.Parcel:
    (parcel,) = (await office.callbacks.courier.ClaimParcels(pb.ClaimParcelsRequest(), Context())).parcels
    return parcel


async def test_nothing_moves_before_the_yes_and_a_retry_asks_no_second_time(office: Office) -> None:
    await office.register(validation_url=CHECK)
    paying = asyncio.gather(office.pay(), office.pay())
    parcel = await question(office)
    assert (parcel.event.url, parcel.event.validation.reference, parcel.event.validation.receipt) == (CHECK, "A-17", "")
    assert office.town.available(office.customer.account) == 1_000_000
    await office.report([parcel], verdict=YES)
    assert [(one.status_name, one.duplicate) for one in await paying] == [("ok", False), ("ok", True)]
    assert [one.event.confirmation.payee_reference for one in await office.drain()] == ["theirs-1"]
    assert "validation" in (await office.call("ResendDeliveries", number=1)).refusal.sentence


async def test_payment_is_validated_while_the_dispatcher_is_down(office: Office) -> None:
    await office.register(validation_url=CHECK, accepts_by_default=True)
    await office.stop()
    paying = asyncio.create_task(office.pay())
    await office.report([await question(office)], verdict=pb.Verdict())
    assert (await paying).status_name == "provider_refused"
    await office.start()


async def test_pause_holds_callbacks_back_but_not_validations(office: Office) -> None:
    await office.register(validation_url=CHECK)
    office.town.document("job", "callbacks", b"paused = true")
    paying = asyncio.create_task(office.pay())
    await office.report([await question(office)], verdict=YES)
    assert ((await paying).status_name, await office.drain()) == ("ok", [])
    office.town.document("job", "callbacks", b"paused = false")
    assert len(await office.drain()) == 1


async def test_a_no_holds_for_ever(office: Office) -> None:
    await office.register(validation_url=CHECK, accepts_by_default=True)
    paying = asyncio.create_task(office.pay())
    await office.report([await question(office)], verdict=pb.Verdict())
    assert (await paying).status_name == "provider_refused"
    await office.change_leader()
    assert (await office.pay()).status_name == "provider_refused"
    assert (office.town.available(office.customer.account), await office.drain()) == (1_000_000, [])


@pytest.mark.parametrize("silence", ["receiver", "no edge", "edge dies"])
@pytest.mark.parametrize(("default", "status"), [(True, "ok"), (False, "provider_refused")])
async def test_without_a_verdict_the_default_decides(
    office: Office, monkeypatch: pytest.MonkeyPatch, silence: str, default: bool, status: str
) -> None:
    if silence != "receiver":
        monkeypatch.setattr(limits, "VALIDATION_CLAIM_S", 0)
    if silence == "edge dies":
        monkeypatch.setattr(limits, "VALIDATION_S", -1)
    await office.register(validation_url=CHECK, accepts_by_default=default, confirmation_url="")
    paying = asyncio.create_task(office.pay())
    if silence != "no edge":
        parcel = await question(office)
        if silence == "receiver":
            await office.report([parcel], 0, error="no answer in time")
    assert ((await paying).status_name, await office.states()) == (status, [pb.DELIVERY_STATE_FAILED])


async def test_the_business_hears_of_no_payment_that_fails_anyway(office: Office) -> None:
    await office.register(validation_url=CHECK)
    assert (await office.pay(1, pin="1357")).status_name == "pin_wrong"
    assert (await office.pay(2, amount_minor=2_000_000)).status_name == "insufficient_funds"
    office.node.is_leader = False
    with pytest.raises(NotAppliedError):
        await office.pay(3)
    office.node.is_leader = True
    await office.change_leader()
    assert await office.states() == []


async def test_the_payer_pays_others_meanwhile_and_is_cleared_anew(office: Office) -> None:
    await office.register(validation_url=CHECK)
    paying = asyncio.create_task(office.pay())
    parcel = await question(office)
    other = await office.pay(2, kind=PAYMENT_KIND_PAY_TILL, payee=office.till.number, amount_minor=990_000)
    await office.report([parcel], verdict=YES)
    assert (other.status_name, (await paying).status_name) == ("ok", "insufficient_funds")


@pytest.mark.parametrize("limit", ["VALIDATIONS_MAX", "VALIDATIONS_OF_BUSINESS_MAX"])
async def test_a_flood_does_not_pass_by_default(office: Office, monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(limits, limit, 1)
    await office.register(validation_url=CHECK, accepts_by_default=True)
    paying = asyncio.create_task(office.pay())
    parcel = await question(office)
    with pytest.raises(QueueFullError):
        await office.pay(2)
    await office.report([parcel], verdict=YES)
    assert ((await paying).status_name, office.leader.pipeline.queue_length) == ("ok", 0)


async def test_a_request_that_is_declined_meanwhile_is_not_paid(office: Office) -> None:
    await office.register(validation_url=CHECK)
    requests = PayRequests(office.leader.view)
    due = PayRequest(
        pay_request_id=b"r" * 16, merchant=office.paybill.number, payer_msisdn=office.customer.phone,
        amount_minor=50_000, currency="KES", reference="A-17", expire_time_ns=office.town.now_ns + 60 * 10**9,
    )  # fmt: skip
    await office.leader.admission.submit(commands=requests.commands(due, office.customer.account))
    paying = asyncio.create_task(office.pay(kind=PAYMENT_KIND_PAY_REQUEST, original_payment_id=due.pay_request_id))
    parcel = await question(office)
    await office.leader.admission.submit(commands=[requests.decline(due)])
    await office.report([parcel], verdict=YES)
    assert (await paying).status_name == "request_was_declined"


@pytest.mark.parametrize("steps", range(4))
async def test_dispatcher_stops_when_it_is_cancelled_just_as_its_term_ends(office: Office, steps: int) -> None:
    await office.register()
    await office.stop()
    with patch.object(Dispatcher, "leads", return_value=False):
        running = asyncio.create_task(office.callbacks.run())
        for _ in range(steps):
            await asyncio.sleep(0)
        running.cancel()
        for _ in range(20):
            await asyncio.sleep(0)
    await office.start()
    assert running.cancelled()
