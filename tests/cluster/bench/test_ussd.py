"""A phone's journeys against a real socket: what counts as a screen that was answered, and what does not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from unittest.mock import patch
from urllib.parse import parse_qs

import pytest

from cluster.bench.load import Payers, Tally
from cluster.bench.ussd import UssdLoad, whole_answer

MSISDNS = [f"2547110{number:05d}" for number in range(20)]
SCREENS = {
    0: "CON Kibubu\n1",
    1: "CON Enter phone number",
    2: "CON Enter amount in KES",
    3: "CON Send KES 150.00 to X?\nEnter PIN",
}
Answer = Callable[[str], bytes]


def http(body: str, status: str = "200 OK") -> bytes:
    return f"HTTP/1.1 {status}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def good(text: str) -> bytes:
    step = len(text.split("*")) if text else 0
    return http(SCREENS.get(step, "END Sent KES 150.00 to X. Fee 7.00."))


async def load_of(
    answer: Answer, seconds: float = 0.2, *, cut: int = 0, think_s: float = 0.0, per_second: float = 0.0, **more
) -> tuple[Tally, list[str]]:
    """The load's tally and the inputs that the edge saw; `cut` splits each answer into two writes."""
    texts: list[str] = []
    sessions: list[str] = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while True:
            try:
                head = await reader.readuntil(b"\r\n\r\n")
            except asyncio.IncompleteReadError, ConnectionError:
                break
            length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
            form = parse_qs((await reader.readexactly(length)).decode(), keep_blank_values=True)
            texts.append(form["text"][0])
            if not texts[-1]:
                sessions.append(form["sessionId"][0])
            whole = answer(texts[-1])
            writer.write(whole[: cut or len(whole)])
            await writer.drain()
            await asyncio.sleep(0)
            writer.write(whole[cut or len(whole) :])
        writer.close()

    server = await asyncio.start_server(serve, "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        # Each screen takes a millisecond of the load's clock, however slow the machine is.
        with patch("time.perf_counter", lambda: len(texts) / 1_000):
            tally = await UssdLoad(f"127.0.0.1:{port}", Payers(MSISDNS), 2, think_s, per_second, **more).run(seconds)
    assert len(set(sessions)) == len(sessions), "each journey has a session of its own"
    return tally, texts


async def test_a_journey_goes_through_every_screen_and_begins_anew() -> None:
    tally, texts = await load_of(good)
    assert tally.done + 2 >= tally.latencies.total >= tally.done > 10
    assert not tally.others
    assert sorted({len(text.split("*")) if text else 0 for text in texts}) == [0, 1, 2, 3, 4]
    assert any(text.endswith("*150*2468") for text in texts)


async def test_thinking_delays_each_screen() -> None:
    loop = asyncio.get_running_loop()
    with patch.object(loop, "call_later", wraps=loop.call_later) as timers:
        tally, texts = await load_of(good, 0.1, think_s=0.01)
    assert tally.done + 2 >= tally.latencies.total >= tally.done > 0
    assert not tally.others
    assert sum(0.005 <= one.args[0] <= 0.015 for one in timers.call_args_list) >= len(texts) - 2


async def test_every_screen_of_a_timetable_is_asked_for_however_late(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("random.expovariate", lambda per_second: 1 / per_second)
    tally, texts = await load_of(good, 0.000_245, per_second=100_000)
    assert tally.done == tally.latencies.total == len(texts) == 24


@pytest.mark.parametrize("cut", [1, 20, 45])
async def test_an_answer_may_come_in_pieces(cut: int) -> None:
    tally, _ = await load_of(good, cut=cut)
    assert tally.done > 5
    assert not tally.others


@pytest.mark.parametrize(
    ("answer", "told"),
    [
        (http("END The service is busy."), "step 0: END The service is busy."),
        (http("CON Kibubu", "503 Busy"), "step 0: CON Kibubu"),
    ],
)
async def test_another_screen_is_no_screen_that_was_done(answer: bytes, told: str) -> None:
    tally, _ = await load_of(lambda _: answer)
    assert tally.done == 0
    assert list(tally.others) == [told]


async def test_a_held_payment_is_done_and_told() -> None:
    held = http("END Your payment is being checked. The money is on hold.")
    tally, _ = await load_of(lambda text: held if text.endswith("2468") else good(text))
    assert set(tally.others) == {"held_for_review (done)"}
    assert tally.done > tally.others["held_for_review (done)"]


async def test_the_same_payment_again_is_agreed_to() -> None:
    asked = http("CON You sent KES 150.00 to X at 09:00. Send again?\n1 Yes")
    tally, texts = await load_of(lambda text: asked if text.endswith("*150") else good(text.replace("*150*1", "*150")))
    assert not tally.others
    assert {text.partition("*150")[2] for text in texts} == {"", "*1", "*1*2468"}


async def test_a_journey_that_was_cut_short_before_is_started_again() -> None:
    def answer(text: str) -> bytes:
        if not text:
            return http("CON Not paid yet: KES 150.00 to X.\n99 Continue\nKibubu\n1 Send money")
        assert text.startswith("1")
        return good(text)

    tally, _ = await load_of(answer)
    assert tally.done
    assert not tally.others


async def test_an_edge_that_goes_away_or_states_no_length_ends_the_load() -> None:
    with pytest.raises(ValueError, match="no content-length"):
        await load_of(lambda _: b"HTTP/1.1 200 OK\r\n\r\nCON Kibubu")
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        with pytest.raises(ConnectionError):
            await UssdLoad(f"127.0.0.1:{port}", Payers(MSISDNS), 1).run(60)


def test_an_answer_is_whole_only_with_its_body() -> None:
    whole = http("CON Kibubu")
    assert [whole_answer(whole[:at]) for at in range(len(whole))] == [None] * len(whole)
    assert whole_answer(whole + b"HTTP") == whole


def test_no_payer_is_asked_twice_at_once() -> None:
    payers = Payers(MSISDNS)
    taken = [payers.take() for _ in MSISDNS]
    assert [payer for payer, _ in taken] == MSISDNS
    assert all(payer != payee for payer, payee in taken)


async def test_the_row_of_sessions_counts_only_journeys_that_end_in_a_payment() -> None:
    tally, texts = await load_of(good, counts_sessions=True)
    pins = [text for text in texts if text.count("*") == 3]
    assert len(pins) >= tally.done >= max(len(pins) - 2, 1)
    refused, _ = await load_of(
        lambda text: http("END Busy") if text.count("*") == 3 else good(text), counts_sessions=True
    )
    assert refused.done == 0
