"""Sending to another provider: what is shown before the PIN, and which answers charge or refund the payer."""

from __future__ import annotations

import json
import re

import pytest
from kibubu.rails.v1 import rails_pb2 as pb
from msgspec.structs import replace
from yarl import URL

from connectors.fspiop.link import LinkSettings
from connectors.fspiop.messages import ID_PATTERN, Error, ErrorInformation, Message, Money, Quote, TransferResult
from connectors.fspiop.payer import RefusedError, receive_minor_of, transfer_id_of
from connectors.provider_http import Answer, Request
from connectors.simulator import wallets
from connectors.simulator.network import CODES, Reply
from connectors.simulator.wallets import ABROAD, HOME, KIBUBU, SWITCH
from tests.connectors.fspiop.rig import FIRST, SECOND, Scheme, is_result, is_transfer
from tests.service.one_node import raw
from tests.service.products.rails import hub

PATH = f"/transfers/{transfer_id_of(KIBUBU, raw(1))}"
WRONG_FULFILMENT = "mhPUT9ZAwd-BXLfeSd7-YPh46rBWRNBiTCSWjpku90s"


async def send_and_hold(scheme: Scheme) -> None:
    """Leave payment 1 waiting for its callback. The switch has answered 202 and done nothing."""
    post = scheme.post

    async def accept(request: Request, *rest: object) -> Answer:
        return Answer(202, b"") if is_transfer(request) else await post(request, *rest)

    scheme.post = accept
    await scheme.send(1)
    await scheme.work()
    scheme.post = post


async def call_back(scheme: Scheme, message: Message, source: str = HOME) -> int:
    await scheme.wallets.links[source].call_back(PATH, KIBUBU, message)
    await scheme.settle_down()
    await scheme.connector.report()
    return await scheme.state(1)


async def test_the_payer_sees_the_name_and_the_money_arrives_once(scheme: Scheme) -> None:
    quote = await scheme.quote(hub.WALLET)
    assert (quote.payee_name, quote.payee_amount_minor) == ("Simulated Holder 007", hub.AMOUNT_MINOR)
    await scheme.send(1, quote=quote.quote, reference="Rent")
    await scheme.work()
    shown = await scheme.exchange.shown(1)
    assert (shown.state, f"/transfers/{shown.provider_reference}") == (pb.STATE_SETTLED, PATH)
    ((incoming, _),) = scheme.wallets.books.transfers.values()
    assert (incoming.payee, incoming.payer_name, incoming.payer_account) == ("254733000007", "Wanjiku", "254712000001")
    assert incoming.amount_minor == scheme.exchange.available("hub") == hub.AMOUNT_MINOR


@pytest.mark.parametrize(("ending", "status"), [("404", "payee_not_found"), ("997", "provider_refused")])
async def test_a_number_that_cannot_be_paid_is_refused_before_the_pin(scheme: Scheme, ending: str, status: str) -> None:
    assert (await scheme.quote(hub.WALLET | {"payee": f"0733000{ending}"})).status_name == status
    await scheme.send(1, f"0733000{ending}")
    await scheme.work()
    assert (await scheme.state(1), scheme.transfers_sent()) == (pb.STATE_FAILED, [])


async def test_every_error_of_a_quote_refunds_and_a_partys_error_is_no_fault(scheme: Scheme) -> None:
    partner, faults = scheme.connector.partners["hub"], []
    for number, code in enumerate(CODES["wallets"], 1):
        wallet = {"code": HOME, "account": f"254733999{number:03d}"}
        claim = pb.Claim(payment_id=raw(1), amount_minor=100, currency="KES", sender=wallets.SENDER, wallet=wallet)
        result = await partner._send(claim, scheme.clock() + 60)
        assert (result.outcome, code in result.detail, result.is_refusal) == (pb.OUTCOME_FAILED, True, True)
        faults += [code] * result.is_fault
    assert faults == ["1000", *(code for code in CODES["wallets"] if "2000" <= code < "3200")]


@pytest.mark.parametrize(("rate", "state"), [(27, pb.STATE_FAILED), (28, pb.STATE_SETTLED), (29, pb.STATE_SETTLED)])
async def test_money_goes_abroad_only_at_the_promised_rate_or_better(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch, rate: int, state: int
) -> None:
    quote = await scheme.quote(hub.ABROAD)
    assert (quote.rate, quote.payee_currency, quote.payee_amount_minor) == ("28", "UGX", hub.AMOUNT_MINOR * 28 // 100)
    monkeypatch.setattr(wallets, "RATE", rate)
    await scheme.send(1, hub.ABROAD["payee"], quote=quote.quote)
    await scheme.work()
    assert (await scheme.state(1), len(scheme.transfers_sent())) == (state, state == pb.STATE_SETTLED)


@pytest.mark.parametrize(
    ("currency", "terms", "expected"),
    [
        ("KES", {}, 10_000),
        ("KES", {"payee_fsp_fee": Money("1.5", "KES")}, 9_850),
        ("KES", {"payee_fsp_fee": Money("1.5", "KES"), "payee_receive_amount": Money("99", "KES")}, 9_900),
        ("KES", {"payee_fsp_fee": Money("100", "KES")}, None),
        ("KES", {"payee_fsp_fee": Money("1", "USD")}, None),
        ("KES", {"transfer_amount": Money("100.01", "KES")}, None),
        ("KES", {"transfer_amount": Money("99", "KES")}, None),
        ("KES", {"transfer_amount": Money("100", "USD")}, None),
        ("UGX", {}, None),
        ("UGX", {"payee_receive_amount": Money("2800", "UGX")}, 2_800),
        ("UGX", {"payee_receive_amount": Money("2800", "TZS")}, None),
    ],
)
def test_a_quote_must_transfer_the_reserved_amount(currency: str, terms: dict, expected: int | None) -> None:
    claim = pb.Claim(amount_minor=10_000, currency="KES", wallet={"receive_currency": currency})
    quote = replace(Quote(Money("100", "KES"), "", "packet", WRONG_FULFILMENT), **terms)
    if expected is None:
        with pytest.raises(RefusedError):
            receive_minor_of(claim, quote)
    else:
        assert receive_minor_of(claim, quote) == expected


async def test_a_commit_after_a_refund_reopens_the_payment(scheme: Scheme) -> None:
    await send_and_hold(scheme)
    assert await call_back(scheme, TransferResult("ABORTED")) == pb.STATE_FAILED
    await scheme.restart()
    scheme.exchange.new_leader()
    await scheme.post(*scheme.transfers_sent())
    await scheme.settle_down()
    await scheme.exchange.wait(60)
    await scheme.work()
    assert await scheme.exchange.in_review() == [1]


def test_transfer_ids_are_uuids_that_never_change_and_differ_between_clusters() -> None:
    assert transfer_id_of("kibubu", raw(1)) == "5fbb376a-68f3-59b4-b2a1-ba2e463bc595"
    ids = {transfer_id_of(fsp_id, raw(number)) for fsp_id in ("a", "b") for number in range(200)}
    assert len(ids) == 400
    assert all(re.fullmatch(ID_PATTERN, one) for one in ids)


@pytest.mark.parametrize(
    ("code", "is_final"),
    [(code, True) for code in ("3302", "3303", "4001", "5105", "5200", "5400")]
    + [(code, False) for code in ("1001", "2001", "2004", "3100", "3105", "3106", "3208", "4000", "5000", "5999")]
    + [(code, False) for code in ("3203", "3204", "3205", "4300", "5300")],
)
async def test_only_an_error_that_ends_the_transfer_refunds(scheme: Scheme, code: str, is_final: bool) -> None:
    await send_and_hold(scheme)
    state = await call_back(scheme, Error(ErrorInformation(code, "Text")))
    assert state == (pb.STATE_FAILED if is_final else pb.STATE_SENDING)


@pytest.mark.parametrize(
    ("result", "state"),
    [
        (TransferResult("COMMITTED", WRONG_FULFILMENT), pb.STATE_SENDING),
        (TransferResult("COMMITTED"), pb.STATE_SENDING),
        (TransferResult("RESERVED", WRONG_FULFILMENT), pb.STATE_ACCEPTED),
        (TransferResult("ABORTED"), pb.STATE_FAILED),
    ],
)
async def test_a_result_without_the_fulfilment_charges_nobody(scheme: Scheme, result: Message, state: int) -> None:
    await send_and_hold(scheme)
    assert await call_back(scheme, result) == state


async def test_party_not_found_in_answer_to_a_query_refunds_nothing(scheme: Scheme) -> None:
    await send_and_hold(scheme)
    await scheme.exchange.wait(10)
    scheme.disturb = lambda request: None if is_result(request) else Reply.NORMAL
    await scheme.work()
    assert len(scheme.connector.calls) == 2, "the send and the query both wait"
    scheme.disturb = lambda request: Reply.NORMAL
    assert await call_back(scheme, Error(ErrorInformation("3204"))) == pb.STATE_SENDING
    assert not scheme.connector.calls


@pytest.mark.parametrize("lost", ["", "request", "response"])
async def test_a_direct_partners_reservation_is_committed_whatever_is_lost(
    scheme: Scheme, monkeypatch: pytest.MonkeyPatch, lost: str
) -> None:
    monkeypatch.setattr(LinkSettings, "is_direct", property(lambda settings: settings.fsp_id == KIBUBU))
    scheme.disturb = lambda request: None if is_result(request) or request.method == "PATCH" else Reply.NORMAL
    await scheme.send(1)
    await scheme.work()
    reserved, scheme.lose = TransferResult("RESERVED", json.loads(scheme.held[0].body)["fulfilment"]), lost
    await scheme.post(scheme.wallets.links[HOME].request("PUT", PATH, KIBUBU, reserved))
    await scheme.settle_down()
    assert (await scheme.state(1), sum(one.method == "PATCH" for one in scheme.sent)) == (pb.STATE_SETTLED, 1)


async def test_only_the_payees_provider_or_the_switch_can_end_a_transfer(scheme: Scheme) -> None:
    await send_and_hold(scheme)
    assert await call_back(scheme, TransferResult("ABORTED"), ABROAD) == pb.STATE_SENDING
    assert await call_back(scheme, TransferResult("ABORTED"), SWITCH) == pb.STATE_FAILED


@pytest.mark.parametrize(
    ("status", "code", "state"),
    [
        (400, "3105", pb.STATE_FAILED), (403, "", pb.STATE_FAILED), (400, "3106", pb.STATE_SENDING),
        (400, "", pb.STATE_SENDING), (500, "3100", pb.STATE_SENDING), (503, "2003", pb.STATE_SENDING),
    ],
)  # fmt: skip
async def test_an_http_error_refunds_only_if_the_request_was_not_accepted(
    scheme: Scheme, status: int, code: str, state: int
) -> None:
    post, body = scheme.post, json.dumps({"errorInformation": {"errorCode": code}}).encode()

    async def refuse(request: Request, *rest: object) -> Answer:
        return Answer(status, body) if is_transfer(request) else await post(request, *rest)

    scheme.post = refuse
    await scheme.send(1)
    await scheme.work()
    assert await scheme.state(1) == state


async def test_a_new_connector_checks_the_fulfilment_of_a_transfer_that_another_sent(scheme: Scheme) -> None:
    scheme.disturb = lambda request: Reply.LOSE_REQUEST if is_result(request) else Reply.NORMAL
    await scheme.send(1)
    await scheme.work()
    await scheme.restart()
    scheme.exchange.new_leader()
    scheme.disturb = lambda request: Reply.NORMAL
    await scheme.exchange.wait(600)  # A success counts however late it is reported.
    await scheme.exchange.wait(100)
    await scheme.work()
    assert (await scheme.state(1), len(scheme.transfers_sent())) == (pb.STATE_SETTLED, 1)


@pytest.mark.parametrize("lost", ["request", "response"])
async def test_a_transfer_does_not_leave_before_its_condition_is_stored(scheme: Scheme, lost: str) -> None:
    await scheme.send(1)
    await scheme.connector.claim()
    scheme.lose = lost
    await scheme.settle_down()
    await scheme.connector.report()
    assert (await scheme.state(1), scheme.transfers_sent()) == (pb.STATE_FAILED, [])


async def test_a_transfer_that_is_about_to_expire_is_not_sent(scheme: Scheme) -> None:
    await scheme.send(1)
    await scheme.connector.claim()
    scheme.exchange.leader.now_ns += 36 * 10**9
    await scheme.settle_down()
    await scheme.connector.report()
    assert (await scheme.state(1), scheme.transfers_sent()) == (pb.STATE_FAILED, [])


@pytest.mark.parametrize(("is_trusted", "state"), [(True, pb.STATE_FAILED), (False, pb.STATE_SENDING)])
async def test_not_found_refunds_only_after_the_expiry_and_only_if_configured(
    scheme: Scheme, is_trusted: bool, state: int
) -> None:
    scheme.not_found_is_final = is_trusted
    await scheme.restart()
    scheme.disturb = lambda request: None if is_transfer(request) else Reply.NORMAL
    await scheme.send(1)
    for seconds in (0, 74):
        await scheme.exchange.wait(seconds)
        await scheme.work()
    assert scheme.sent[-1].url.path == f"{PATH}/error"
    assert await scheme.state(1) == pb.STATE_SENDING
    await scheme.exchange.wait(60)
    await scheme.work()
    assert await scheme.state(1) == state
    await scheme.post(*scheme.held)  # The transfer arrives after all.
    await scheme.settle_down()
    assert scheme.delivered() == []


async def test_an_old_not_found_that_arrives_after_the_expiry_refunds_nothing(scheme: Scheme) -> None:
    scheme.disturb = lambda request: None if is_transfer(request) or is_result(request) else Reply.NORMAL
    await scheme.send(1)
    for seconds in (0, 10):
        await scheme.exchange.wait(seconds)
        await scheme.work()
    transfer, not_found = scheme.held
    await scheme.post(transfer)
    await scheme.restart()
    await scheme.exchange.wait(200)
    await scheme.work()
    (query,) = scheme.connector.calls
    await scheme.post(not_found)
    await query
    await scheme.connector.report()
    assert (await scheme.state(1), scheme.delivered()) == (pb.STATE_SENDING, ["254733000007"])


async def test_callbacks_that_reach_another_connector_are_relayed_once(scheme: Scheme) -> None:
    await scheme.start(FIRST, others=(FIRST, SECOND))  # This one gets all callbacks.
    scheme.connector = await scheme.start(SECOND, others=(FIRST, SECOND))
    await scheme.send(1)
    await scheme.work()
    assert await scheme.state(1) == pb.STATE_SETTLED
    assert sum(one.url == URL(f"http://{SECOND}{PATH}") for one in scheme.sent) == 1
