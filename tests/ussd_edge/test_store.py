"""The session store in Debian's Redis: shared by edges, sealed, bounded in time; and what happens when it is gone."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.ussd_edge.edge import OPEN, PIN, Clock, Node, running_edge
from tests.ussd_edge.redis_servers import Server, held_port, running
from tests.ussd_edge.wires import Arkesel, Hubtel, Shown
from ussd_edge.app import GatewaySettings
from ussd_edge.limits import ANSWER_MS_LEAST, SHOWN_SCREEN_S_MAX
from ussd_edge.menu import texts
from ussd_edge.redis_store import RedisStore
from ussd_edge.store import StoreDownError

SEND = ("1", "0712000002", "500")


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with running(tmp_path) as server:
        yield server


async def test_what_is_put_is_got_until_its_time_is_over(server: Server) -> None:
    store = RedisStore(server.url)
    assert await store.get("a") is None
    await store.put("a", "1", 60)
    await store.put("a", "2", 60)
    assert await store.get("a") == "2"
    with redis.Redis(port=server.port) as client:
        assert 0 < client.ttl("a") <= 60
    assert not await store.add("a", "3", 60)
    assert await store.get("a") == "2"
    await store.drop("a")
    await store.drop("a")
    assert await store.get("a") is None
    assert await store.add("a", "3", 60)
    assert await store.get("a") == "3"
    with redis.Redis(port=server.port) as client:
        assert 0 < client.ttl("a") <= 60
    await store.close()


async def test_two_edges_share_a_session(server: Server, node: Node, tmp_path: Path) -> None:
    shared = lambda: RedisStore(server.url)  # noqa: E731
    async with (
        running_edge(tmp_path, node, store=shared) as (_, first),
        running_edge(tmp_path, node, store=shared) as (_, second),
    ):
        phone = Arkesel()
        await phone.dial(first)
        for number, text in enumerate(SEND):
            await phone.type((second, first)[number % 2], text)
        assert (await phone.type(first, PIN)).ends
        assert await phone.type(second, PIN) == await phone.type(first, PIN)
        assert len(node.paid) == 1


async def test_nothing_in_it_can_be_read_and_all_of_it_ends(server: Server, node: Node, tmp_path: Path) -> None:
    async with running_edge(tmp_path, node, store=lambda: RedisStore(server.url)) as (_, client):
        await Arkesel().journey(client, *SEND, "1111")
        await Hubtel(msisdn="254712000009").journey(client, *SEND, "2222")
    with redis.Redis(port=server.port, decode_responses=True) as client:
        keys = client.keys("*")
        keys.remove("kibubu:ussd:since")  # when it began to remember
        (stamp,) = client.keys("kibubu:ussd:stamp:*")  # which server took Arkesel's session, and when
        assert re.fullmatch("[0-9]{16} [0-9a-f]{40}", client.get(stamp))
        assert 0 < client.ttl(stamp) <= SHOWN_SCREEN_S_MAX
        keys.remove(stamp)
        # Arkesel's session, and for each phone what it may go on with, the payees and the fee shown, and its language
        assert len(keys) == 9
        for key in keys:
            text = f"{key} {client.get(key)}"
            assert not any(secret in text for secret in ("254712", "0712000002", "1111", "2222", "arkesel"))
            assert 0 < client.ttl(key) <= SHOWN_SCREEN_S_MAX


async def test_another_edge_key_opens_none_of_it(server: Server, node: Node, tmp_path: Path) -> None:
    shared = lambda: RedisStore(server.url)  # noqa: E731
    async with running_edge(tmp_path, node, store=shared) as (_, client):
        phone = Arkesel()
        await phone.journey(client, *SEND)
    async with running_edge(tmp_path, node, store=shared, key=b"o" * 32) as (_, other):
        assert await phone.type(other, PIN) == Shown(texts.LOST, ends=True)
    assert node.paid == []


async def test_a_store_that_dies_pays_nothing_and_works_again(server: Server, node: Node, tmp_path: Path) -> None:
    async with running_edge(tmp_path, node, store=lambda: RedisStore(server.url), clock_ms=Clock()) as (_, client):
        phone = Arkesel()
        await phone.journey(client, *SEND)
        server.stop()
        assert await phone.type(client, PIN) == Shown(texts.BROKEN, ends=True)
        assert (await Hubtel().journey(client, *SEND, PIN)).ends  # it carries its own
        server.start()
        assert await phone.type(client, PIN) == Shown(texts.LOST, ends=True)
        assert (await Arkesel(session="s2").journey(client, *SEND, PIN)).ends
        assert len(node.paid) == 2


async def test_a_store_that_is_silent_is_as_one_that_is_gone(server: Server, node: Node, tmp_path: Path) -> None:
    """It takes connections and answers none: no screen claims anything of the payment, which is made once it does."""
    hurried = {name: GatewaySettings(answer_ms_max=ANSWER_MS_LEAST) for name in OPEN}
    async with running_edge(tmp_path, node, gateways=hurried, store=lambda: RedisStore(server.url)) as (_, client):
        phone = Arkesel()
        await phone.journey(client, *SEND)
        server.pause()
        try:
            assert await phone.type(client, PIN) == Shown(texts.BROKEN, ends=True)
        finally:
            server.resume()
        assert node.paid == []
        assert (await phone.type(client, PIN)).ends
        assert len(node.paid) == 1


async def test_a_store_that_is_not_there_says_so() -> None:
    with held_port() as port:
        store = RedisStore(f"redis://127.0.0.1:{port}/0")
        for call in (store.get("a"), store.put("a", "b", 1), store.drop("a"), store.get_session("a")):
            with pytest.raises(StoreDownError):
                await call
        await store.close()


@pytest.mark.parametrize("denied", ["-@scripting", "-@dangerous", "-time"])
async def test_a_user_who_may_not_stamp_sessions_still_keeps_them(
    server: Server, denied: str, caplog: pytest.LogCaptureFixture
) -> None:
    server.ask("ACL", "SETUSER", "edge", "on", ">word", "~kibubu:ussd:*", "+@all", denied)
    store = RedisStore(server.url.replace("//", "//edge:word@"))
    await store.put_session("kibubu:ussd:a", "1", 60)
    assert await store.get_session("kibubu:ussd:a") == ("1", False)
    assert caplog.text.count("must allow EVAL, INFO and TIME") == 1
    await store.close()
