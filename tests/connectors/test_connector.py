"""The connector's behaviour in single cases: outcomes, callbacks, limits and the circuit breaker."""

from __future__ import annotations

import asyncio
import socket
from unittest.mock import patch

import pytest
from aiohttp import web
from kibubu.rails.v1 import rails_pb2 as pb

from connectors.callbacks import CALLBACK_BYTES_MAX
from connectors.connector import BATCH_WAIT_S, BUSY_CLAIMS, BUSY_WAIT_S, NAMED_MAX, POLL_S
from connectors.listeners import serving
from connectors.partner import FAULTS_TO_OPEN, OPEN_S, QUERIES_AHEAD_S
from connectors.provider_http import ANSWER_BYTES_MAX
from connectors.simulator.airtime import AFRICAS_TALKING, RELOADLY
from connectors.simulator.bank import BANK
from connectors.simulator.bills import VTPASS
from connectors.simulator.network import Reply, Scenario
from kibubu_client.errors import NotAppliedError
from kibubu_shared.process.tasks import cancel_all
from node.products.rails.servicer import payments
from node.products.rails.terms import BACKLOG_MAX_DEFAULT
from tests.connectors.rig import LOOPBACK, PARTNER_OF, Rig
from tests.service.products.rails.exchange import PRICE_MINOR

EVERY_PROVIDER = pytest.mark.parametrize("provider", PARTNER_OF)


@pytest.mark.parametrize(("provider", "amount"), [(AFRICAS_TALKING, "KES 50.0000"), (RELOADLY, "local 50.0000")])
async def test_a_callback_leads_to_a_query_that_settles_the_payment(rig: Rig, provider: str, amount: str) -> None:
    await rig.buy(provider, 1)
    await rig.work()
    assert (await rig.state(1), rig.money()) == (pb.STATE_ACCEPTED, (PRICE_MINOR, 0))
    await rig.network.advance()
    await rig.work()
    assert (await rig.state(1), rig.money()) == (pb.STATE_SETTLED, (PRICE_MINOR, PRICE_MINOR))
    assert [one.amount for one in rig.network.orders.values()] == [amount]


@EVERY_PROVIDER
@pytest.mark.parametrize("scenario", [Scenario.REFUSE, Scenario.FAIL])
async def test_a_failed_purchase_is_refunded(rig: Rig, provider: str, scenario: Scenario) -> None:
    rig.network.script = lambda _: (scenario, Reply.NORMAL)
    await rig.buy(provider, 1)
    await rig.run_to_the_end()
    assert (await rig.state(1), rig.money()) == (pb.STATE_FAILED, (0, 0))


@pytest.mark.parametrize("provider", [AFRICAS_TALKING, RELOADLY, VTPASS])
async def test_a_providers_discount_is_booked(rig: Rig, provider: str) -> None:
    rig.network.discount_percent = 4
    await rig.buy(provider, 1)
    await rig.run_to_the_end()
    assert ((await rig.exchange.shown(1)).discount_minor, rig.money()[1]) == (200, PRICE_MINOR - 200)


@pytest.mark.parametrize("provider", [RELOADLY, VTPASS, BANK])
async def test_a_reversed_delivery_is_refunded(rig: Rig, provider: str) -> None:
    rig.network.script = lambda _: (Scenario.REVERSE, Reply.NORMAL)
    await rig.buy(provider, 1)
    await rig.run_to_the_end()
    assert (await rig.state(1), rig.money()) == (pb.STATE_REVERSED, (0, 0))


@pytest.mark.parametrize("reply", [Reply.LOSE_ANSWER, Reply.SERVER_ERROR, Reply.UNREADABLE, Reply.DUPLICATE])
async def test_without_an_answer_only_reloadly_can_be_queried(rig: Rig, reply: Reply) -> None:
    rig.network.script = lambda _: (Scenario.DELIVER, reply)
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.buy(RELOADLY, 2)
    await rig.run_to_the_end()
    assert [await rig.state(1), await rig.state(2)] == [pb.STATE_NEEDS_REVIEW, pb.STATE_SETTLED]
    assert len(rig.network.orders) == 2


async def test_a_transaction_that_the_provider_cannot_find_is_not_refunded(rig: Rig) -> None:
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.buy(RELOADLY, 2)
    await rig.work()
    rig.network.orders.clear()
    await rig.run_to_the_end()
    assert await rig.exchange.in_review() == [1, 2]


@EVERY_PROVIDER
async def test_a_send_is_not_started_after_its_lease(rig: Rig, provider: str) -> None:
    await rig.buy(provider, 1)
    await rig.connector.claim()
    rig.exchange.leader.now_ns += 61 * 10**9
    await asyncio.gather(*rig.connector.calls)
    await rig.connector.report()
    assert (await rig.state(1), rig.network.orders) == (pb.STATE_FAILED, {})


@EVERY_PROVIDER
async def test_a_refused_connection_is_refunded(rig: Rig, provider: str) -> None:
    with socket.socket() as closed:
        closed.bind(LOOPBACK)
        rig.urls[provider] = f"http://127.0.0.1:{closed.getsockname()[1]}"
        await rig.restart()
        await rig.buy(provider, 1)
        await rig.work()
    assert (await rig.state(1), rig.money()) == (pb.STATE_FAILED, (0, 0))


@pytest.mark.parametrize("provider", [AFRICAS_TALKING, RELOADLY, VTPASS])
async def test_a_wrong_secret_is_refunded_and_not_shown(
    rig: Rig, provider: str, caplog: pytest.LogCaptureFixture
) -> None:
    rig.secret = "a-wrong-secret"
    await rig.restart()
    await rig.buy(provider, 1)
    await rig.work()
    payment = await rig.exchange.shown(1)
    assert payment.state == pb.STATE_FAILED
    assert "HTTP 401" in caplog.text
    assert rig.secret not in caplog.text + payment.detail


async def test_an_expired_token_is_replaced_without_failing_a_purchase(rig: Rig) -> None:
    for number in (1, 2):
        await rig.buy(RELOADLY, number)
        await rig.work()
        rig.airtime.token += "0"
    assert [await rig.state(1), await rig.state(2)] == [pb.STATE_ACCEPTED] * 2


async def test_an_open_breaker_claims_no_sends_until_a_trial_succeeds(rig: Rig) -> None:
    def is_open() -> float | None:
        return rig.registry.get_sample_value("kibubu_connector_breaker_open", {"partner": "alpha"})

    rig.network.script = lambda _: (Scenario.DELIVER, Reply.SERVER_ERROR)
    for number in range(1, FAULTS_TO_OPEN + 1):
        assert is_open() == 0
        await rig.buy(AFRICAS_TALKING, number)
        await rig.work()
    rig.network.script = lambda _: (Scenario.DELIVER, Reply.NORMAL)
    for provider, number in ((AFRICAS_TALKING, 11), (AFRICAS_TALKING, 12), (RELOADLY, 13)):
        await rig.buy(provider, number)
    await rig.work()
    assert (is_open(), await rig.state(11), await rig.state(13)) == (1, pb.STATE_RESERVED, pb.STATE_ACCEPTED)
    await rig.exchange.wait(OPEN_S + 1)
    await rig.work()
    assert (is_open(), await rig.state(11), await rig.state(12)) == (0, pb.STATE_ACCEPTED, pb.STATE_RESERVED)


async def test_refused_numbers_do_not_open_the_breaker(rig: Rig) -> None:
    rig.network.script = lambda _: (Scenario.REFUSE, Reply.NORMAL)
    for number in range(1, 2 * FAULTS_TO_OPEN + 3):
        await rig.buy([AFRICAS_TALKING, RELOADLY][number % 2], number)
        await rig.work()
        assert await rig.state(number) == pb.STATE_FAILED


async def test_a_hanging_provider_takes_only_its_own_capacity(rig: Rig) -> None:
    rig.concurrency = 2
    with socket.create_server(LOOPBACK) as silent:
        rig.urls[AFRICAS_TALKING] = f"http://127.0.0.1:{silent.getsockname()[1]}"
        await rig.restart()
        for number in (1, 2, 3):
            await rig.buy(AFRICAS_TALKING, number)
        await rig.connector.claim()
        hanging = set(rig.connector.calls)
        await rig.buy(RELOADLY, 4)
        await rig.connector.claim()
        await asyncio.gather(*rig.connector.calls - hanging)
        await rig.connector.report()
        states = [await rig.state(number) for number in (1, 2, 3, 4)]
    assert states == [pb.STATE_SENDING, pb.STATE_SENDING, pb.STATE_RESERVED, pb.STATE_ACCEPTED]


async def test_queries_are_claimed_ahead_but_reach_the_provider_within_their_limit(rig: Rig) -> None:
    rig.concurrency = 8
    await rig.restart()
    for number in range(1, 17):
        await rig.buy(AFRICAS_TALKING, number)
        await rig.work()
    await rig.restart()  # The new connector leaves every callback to the leader.
    partner, running, at_once = rig.connector.partners["alpha"], set(), []
    query = partner.adapter.query

    async def counted(claim: pb.Claim):
        running.add(claim.payment_id)
        at_once.append(len(running))
        result = await query(claim)
        running.remove(claim.payment_id)
        return result

    partner.adapter.query = counted
    await rig.network.advance()
    for answered in (2, 6, 14):
        await rig.work()
        assert (len(at_once), max(at_once)) == (answered, 2)
    await rig.exchange.wait(QUERIES_AHEAD_S + 1)
    assert partner.capacity(100).queries_max == 2


async def test_a_backlog_of_queries_gets_most_of_a_claim_until_sends_have_one_too(rig: Rig) -> None:
    async def claimed() -> tuple[int, int]:
        await rig.connector.claim()
        in_flight = rig.connector.partners["alpha"].in_flight.copy()
        await asyncio.gather(*rig.connector.calls)
        await rig.connector.report()
        return in_flight[pb.ACTION_SEND], in_flight[pb.ACTION_QUERY]

    for number in range(1, 41):
        await rig.buy(AFRICAS_TALKING, number)
        await rig.work()
    await rig.restart()  # The new connector leaves every callback to the leader.
    await rig.network.advance()
    await rig.connector.request_queries()
    with patch.object(rig.connector, "_share_of", return_value=15):
        assert [await claimed(), await claimed()] == [(0, 5), (0, 12)]
        for number in range(41, 61):
            await rig.buy(AFRICAS_TALKING, number)
        assert [await claimed(), await claimed()] == [(3, 12), (10, 5)]


async def test_a_busy_partner_gets_most_of_a_claim_and_starves_no_other(rig: Rig) -> None:
    await rig.buy(RELOADLY, 1)
    await rig.work()
    for number in range(2, 46):
        await rig.buy(RELOADLY if number < 42 else AFRICAS_TALKING, number)
    await rig.work()
    assert len(rig.network.orders) == 45


@pytest.mark.parametrize(("excess", "state"), [(0, pb.STATE_ACCEPTED), (1, pb.STATE_SENDING)])
async def test_an_oversized_answer_is_unknown(rig: Rig, excess: int, state: int) -> None:
    async def answer(request: web.Request) -> web.Response:
        return web.Response(text='{"responses": [{"status": "Sent"}]}'.ljust(ANSWER_BYTES_MAX + excess))

    app = web.Application()
    app.router.add_post("/version1/airtime/send", answer)
    async with serving(app, LOOPBACK) as port:
        rig.urls[AFRICAS_TALKING] = f"http://127.0.0.1:{port}"
        await rig.restart()
        await rig.buy(AFRICAS_TALKING, 1)
        await rig.work()
    assert await rig.state(1) == state


async def test_outcomes_share_the_log_entry_of_the_next_claim(rig: Rig) -> None:
    for number in (1, 2):
        await rig.buy(AFRICAS_TALKING, number)
        await asyncio.gather(*rig.connector.calls)
        before = rig.exchange.node.proposed
        await rig.connector.claim()
        assert rig.exchange.node.proposed == before + 1
    assert [await rig.state(1), await rig.state(2)] == [pb.STATE_ACCEPTED, pb.STATE_SENDING]


@pytest.mark.parametrize("hangs", [False, True])
async def test_a_failed_report_loses_neither_its_outcomes_nor_the_claims(rig: Rig, hangs: bool) -> None:
    async def fail(reports: object) -> None:
        await asyncio.sleep(1_000 * hangs)
        raise LookupError

    with patch.object(rig.exchange.reporting, "report", fail), patch.object(payments, "REPORT_WAIT_S", 0.01):
        for number in (1, 2):
            await rig.buy(AFRICAS_TALKING, number)
            await rig.connector.claim()
            await asyncio.gather(*rig.connector.calls)
    await rig.connector.report()
    assert [await rig.state(1), await rig.state(2)] == [pb.STATE_ACCEPTED] * 2


async def test_payments_are_sent_once_if_the_leader_dies_before_it_answers_their_claim(rig):
    async def retried(method, who, **fields):
        await call(method, who, **fields)
        rig.exchange.new_leader()
        return await call(method, who, **fields)

    call = rig.exchange.call
    await rig.buy(AFRICAS_TALKING, 1)
    with patch.object(rig.exchange, "call", retried), patch.object(rig.connector, "_start") as start:
        await rig.connector.claim()
        await rig.connector.claim()  # The send has not been reported yet.
    start.assert_called_once()
    await start.call_args.args[0]
    await rig.connector.report()
    assert await rig.state(1) == pb.STATE_ACCEPTED


async def test_a_backlog_is_sent_and_reported_through_a_leader_of_release_0_3_0(rig: Rig) -> None:
    async def older(method: str, who: str, **fields: object) -> object:
        if method != "ClaimPayments":
            return await call(method, who, **fields)
        return pb.ClaimPaymentsResponse(claims=(await call(method, who, capacities=fields["capacities"])).claims)

    rig.concurrency, call = 1, rig.exchange.call
    await rig.restart()
    for number in (1, 2, 3):
        await rig.buy(AFRICAS_TALKING, number)
    with patch.object(rig.exchange, "call", older):
        running = asyncio.create_task(rig.connector.run())
        while len(rig.network.orders) < 3:
            await asyncio.sleep(0.01)
    states = [await rig.state(1), await rig.state(2)]
    await cancel_all([running])
    assert states == [pb.STATE_ACCEPTED] * 2


@pytest.mark.parametrize("failing", ["claim", "report"])
async def test_calls_grow_to_the_leaders_limit_and_shrink_after_an_error(rig: Rig, failing: str) -> None:
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.connector.claim()
    await asyncio.gather(*rig.connector.calls)
    assert sum(map(rig.connector._share_of, rig.connector.partners)) == payments.CLAIMS_MAX
    rig.lose = "request"
    with pytest.raises(NotAppliedError):
        await getattr(rig.connector, failing)()
    assert sum(map(rig.connector._share_of, rig.connector.partners)) == payments.BATCH_MAX


async def test_outcomes_are_reported_after_the_claim_loop_has_failed(rig: Rig) -> None:
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.connector.claim()
    with patch.object(rig.connector, "_share_of", side_effect=LookupError), pytest.raises(LookupError):
        await rig.connector.run()
    assert await rig.state(1) == pb.STATE_ACCEPTED


async def test_sends_that_finish_during_a_claim_start_the_next_claim_at_once(rig: Rig) -> None:
    async def slow(method: str, who: str, **fields: object) -> object:
        await asyncio.gather(*rig.connector.calls)
        return await call(method, who, **fields)

    rig.concurrency, call = 1, rig.exchange.call
    await rig.restart()
    await rig.buy(AFRICAS_TALKING, 1)
    await rig.connector.claim()
    with patch.object(rig.exchange, "call", slow):
        await rig.connector._claim_step()
    assert rig.connector._has_room.is_set()


@pytest.mark.parametrize(
    ("bought", "wait_s"), [(BUSY_CLAIMS - 1, BATCH_WAIT_S), (BUSY_CLAIMS, BUSY_WAIT_S), (BUSY_CLAIMS + 2, POLL_S)]
)
async def test_only_a_busy_connector_without_a_backlog_waits_longer_between_claims(rig: Rig, bought, wait_s) -> None:
    async def wait_after_claim_s():
        with patch("connectors.connector.asyncio", wraps=asyncio) as spy:
            await rig.connector._claim_step()
        return spy.timeout.call_args.args[0]

    rig.concurrency = BUSY_CLAIMS + 1
    await rig.restart()
    for number in range(1, bought + 1):
        await rig.buy(AFRICAS_TALKING, number)
    assert await wait_after_claim_s() == wait_s
    await rig.run_to_the_end()
    assert (await wait_after_claim_s(), len(rig.network.orders)) == (BATCH_WAIT_S, bought)


async def test_stopping_finishes_the_claimed_payments(rig: Rig) -> None:
    def stop(msisdn: str) -> tuple[Scenario, Reply]:
        running.cancel()
        return Scenario.DELIVER, Reply.NORMAL

    rig.network.script = stop
    await rig.buy(AFRICAS_TALKING, 1)
    running = asyncio.create_task(rig.connector.run())
    with pytest.raises(asyncio.CancelledError):
        await running
    assert await rig.state(1) == pb.STATE_ACCEPTED


@pytest.mark.parametrize("provider", ["reloadly", "vtpass"])
async def test_reversal_is_booked_although_the_leader_dies_after_its_callback(rig: Rig, provider: str) -> None:
    rig.network.script = lambda _: (Scenario.REVERSE, Reply.NORMAL)
    await rig.buy(provider, 1)
    for _ in range(2):
        await rig.work()
        await rig.network.advance()
    await rig.connector.request_queries()
    rig.exchange.new_leader()
    assert await rig.state(1) == pb.STATE_SETTLED
    await rig.run_to_the_end()
    assert await rig.state(1) == pb.STATE_REVERSED


async def test_bad_and_excess_callbacks_are_refused(rig: Rig) -> None:
    assert await rig.post_callback("gamma", b"requestId=1") == 404
    assert await rig.post_callback("alpha", b"\xff") == 400
    assert await rig.post_callback("alpha", b"requestId=1&".ljust(CALLBACK_BYTES_MAX + 1)) == 413
    for number in range(NAMED_MAX):
        assert rig.connector.note_callback(pb.QueryRequest(partner="alpha", provider_reference=str(number)))
    assert await rig.post_callback("alpha", b"requestId=x") == 503
    await rig.connector.request_queries()
    assert await rig.post_callback("alpha", b"requestId=x") == 200


async def test_callbacks_for_a_whole_backlog_are_accepted_at_once(rig: Rig) -> None:
    queries = (pb.QueryRequest(partner="alpha", provider_reference=str(one)) for one in range(BACKLOG_MAX_DEFAULT))
    assert all(map(rig.connector.note_callback, queries))


@pytest.mark.parametrize(("sends", "callbacks", "skipped"), [(0, 10, 0), (3, 10, 1), (6, 10, 3), (6, 0, 0)])
async def test_only_sends_let_callbacks_skip_the_pause(rig: Rig, sends: int, callbacks: int, skipped: int) -> None:
    for number in range(1, sends + 1):
        await rig.buy(AFRICAS_TALKING, number)
    await rig.work()
    await rig.exchange.wait(5)
    await rig.work()  # Queries cause no callbacks.
    for number in range(callbacks):
        rig.connector.note_callback(pb.QueryRequest(partner="alpha", provider_reference=f"forged {number}"))
    with patch("connectors.connector.BATCH_MAX", 2):
        assert sum([await rig.connector._callbacks_step() for _ in range(5)]) == skipped
