"""The loads of the API's rows, against an edge and a node in this process."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest
from kibubu.business.v1.callbacks_pb2 import Registration

from cluster.bench.api.businesses import HttpLoad, Shop, check_requests, pay_shops, receiving, requests_to_pay, url_of
from cluster.bench.api.journeys import checked_journeys
from cluster.bench.load import Payers
from cluster.bench.measurement import warm_up
from cluster.setup.demo import DEMO_PIN
from node.ledger.columns import AccountKind
from tests.api_edge.running import running_api


async def test_a_timetable_is_kept_and_only_real_work_counts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.expovariate", lambda per_second: 1 / per_second)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with receiving([listener], 0) as received, running_api(tmp_path) as api:
            people = api.town.parties([AccountKind.CUSTOMER] * 8, shillings=1_000)
            for person in people:
                api.town.node.set_pin(person.account, DEMO_PIN)
            client, payers = api.client("operator"), Payers([person.phone for person in people])
            shops = [Shop(api.shop.number, api.shop.account, api.credential, url_of(listener))]
            registration = Registration(dialect="daraja", confirmation_url=url_of(listener))
            await client.register_addresses(api.credential, api.shop.account, registration)
            assert await pay_shops(client, shops, payers, 8) == 8
            await api.until(lambda: len(received.bodies) == 8)
            # Far more than two connections can send in that time: all are sent and counted all the same.
            load = HttpLoad((await api.listen()).removeprefix("http://"), requests_to_pay(shops, payers), 2, 100_000)
            tally = await load.run(0.000_245)
            assert tally.done == tally.latencies.total == await check_requests(client, shops) == 24
            await load.run(0.000_245)  # a sixth request to each customer
            await load.close()
            with pytest.raises(RuntimeError, match="have failed"):
                await check_requests(client, shops)
        await asyncio.sleep(0)


async def test_a_journey_ends_with_its_callback_and_the_balances_must_agree(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with running_api(tmp_path) as api:
            people = api.town.parties([AccountKind.CUSTOMER] * 8, shillings=10_000)
            for person in people:
                api.town.node.set_pin(person.account, DEMO_PIN)
            client, payers = api.client("operator"), Payers([person.phone for person in people])
            shops = [Shop(api.shop.number, api.shop.account, api.credential, url_of(listener))]
            address = (await api.listen()).removeprefix("http://")
            async with checked_journeys(address, client, shops, [listener], payers, 4) as journeys:
                await warm_up(journeys, 0.3)
                assert journeys.credited_minor[api.shop.account] > 0
            with pytest.raises(RuntimeError, match="its callbacks reported 0"):
                async with checked_journeys(address, client, shops, [listener], payers, 4):
                    assert await pay_shops(client, shops, payers, 1) == 1
