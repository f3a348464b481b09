"""Simulates phones that send money through the USSD edge, with one keep-alive HTTP connection per phone."""

from __future__ import annotations

import asyncio
import random
import secrets
import time
from dataclasses import dataclass
from functools import partial
from typing import cast
from urllib.parse import urlencode

from cluster.bench.load import ArrivalSchedule, Load, Payers, Tally
from cluster.setup.config_files import SERVICE_CODE
from cluster.setup.demo import DEMO_PIN
from kibubu_shared.process.settings import host_and_port

PATH = "/ussd/africastalking"
AMOUNT_KES = "150"
_CODE_AND_NETWORK = urlencode({"serviceCode": SERVICE_CODE, "networkCode": "63902"})
_HEADER_END = b"\r\n\r\n"
_LENGTH = b"content-length:"
# The text expected in each screen. The last payment may precede the menu, and recent payees the number prompt.
_EXPECTED = (b"Kibubu\n", b"Enter phone number", b"CON Enter amount", b"\nEnter PIN", b"END Sent KES")
_AGAIN = b"\n1 Yes"  # The duplicate-payment prompt, shown if a payer repeats within minutes.
_HELD = b"END Your payment is being checked"  # Replaces the last screen if the payment is held.


def form(session: str, msisdn: str, text: str) -> bytes:
    """Return the body of a USSD request. The arguments must be letters, digits and `*`, which keeps encoding cheap."""
    return f"sessionId={session}&{_CODE_AND_NETWORK}&phoneNumber=%2B{msisdn}&text={text.replace('*', '%2A')}".encode()


def request(body: bytes) -> bytes:
    return (
        f"POST {PATH} HTTP/1.1\r\nHost: edge\r\nContent-Type: application/x-www-form-urlencoded\r\n"
        f"Content-Length: {len(body)}\r\n\r\n"
    ).encode() + body


def journey(session: str, payer: str, payee: str, amount_kes: str = AMOUNT_KES, *, again: bool = False) -> list[bytes]:
    """Return the requests of one send-money session. `again` adds the answer to the duplicate-payment prompt."""
    path, texts = [], [""]
    for given in ("1", payee, amount_kes, *("1",) * again, DEMO_PIN):
        path.append(given)
        texts.append("*".join(path))
    return [request(form(session, payer, text)) for text in texts]


def whole_answer(received: bytes) -> bytes | None:
    """Return the complete HTTP message, or None if more bytes are needed.

    Raises ValueError without a Content-Length.
    """
    end = received.find(_HEADER_END)
    if end < 0:
        return None
    at = received[:end].lower().find(_LENGTH)
    if at < 0:
        raise ValueError("an answer of the edge states no content-length")
    length = int(received[at + len(_LENGTH) : end].split(b"\r\n", 1)[0])
    whole = end + len(_HEADER_END) + length
    return received[:whole] if len(received) >= whole else None


class Phone(asyncio.Protocol):
    """A phone that runs one USSD session after another, requesting each screen when it is due.

    Before each screen it waits 0.5 to 1.5 times `think_s`. The first wait is up to a whole session, so that phones do
    not stay in step. With `counts_sessions`, the tally counts completed payments instead of screens, and the amounts
    vary to avoid duplicate payments.
    """

    def __init__(self, load: UssdLoad, tally: Tally, schedule: ArrivalSchedule) -> None:
        self._load, self._tally, self._schedule = load, tally, schedule
        self._received = b""
        self._requests: list[bytes] = []
        self._step = 0
        self._due_s = 0.0
        self.finished: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # a stream; uvloop's has another base class
        self._begin(random.uniform(0, len(_EXPECTED) * self._load.think_s))

    def _begin(self, think_s: float | None = None) -> None:
        amount_kes = str(random.randrange(101, 150)) if self._load.counts_sessions else AMOUNT_KES
        self._journey = partial(journey, secrets.token_hex(8), *self._load.payers.take(), amount_kes)
        self._requests, self._step = self._journey(), 0
        self._ask(think_s)

    def _ask(self, think_s: float | None = None) -> None:
        due_s = self._schedule.next_due_s()
        if due_s is not None and self._load.think_s:
            due_s += self._load.think_s * random.uniform(0.5, 1.5) if think_s is None else think_s
        if due_s is None or due_s >= self._schedule.end_s:
            self._end(None)
        elif (early_s := due_s - time.perf_counter()) > 0:
            asyncio.get_running_loop().call_later(early_s, self._send, due_s)
        else:
            self._send(due_s)

    def _send(self, due_s: float) -> None:
        if not self.finished.done():
            self._due_s = min(due_s, time.perf_counter())  # timers may be early
            self._transport.write(self._requests[self._step])

    def data_received(self, data: bytes) -> None:
        self._received += data
        try:
            answer = whole_answer(self._received)
        except ValueError as error:
            self._end(error)
            return
        if answer is not None:
            self._received = self._received[len(answer) :]
            self._note(answer)

    def _note(self, answer: bytes) -> None:
        body = answer[answer.find(_HEADER_END) + len(_HEADER_END) :]
        is_last = self._step == len(_EXPECTED) - 1
        is_held = is_last and body.startswith(_HELD)
        is_asked = self._step == len(_EXPECTED) - 2 and _AGAIN in body
        is_expected = is_held or is_asked or _EXPECTED[self._step] in body
        if not answer.startswith(b"HTTP/1.1 200") or not is_expected:
            self._tally.note_failure(f"step {self._step}: {body[:40].decode(errors='replace')}", self._due_s)
            self._begin()
            return
        if is_held:
            self._tally.others["held_for_review (done)"] += 1
        if self._schedule.counts(self._tally.note_answer(self._due_s)) and (is_last or not self._load.counts_sessions):
            self._tally.done += 1
        if is_last:
            self._begin()
            return
        if is_asked:
            self._requests = self._journey(again=True)[1:]  # One extra screen, then the usual ones.
        else:
            self._step += 1
        self._ask()

    def connection_lost(self, error: Exception | None) -> None:
        self._end(error or ConnectionError("the edge closed the connection"))

    def _end(self, error: Exception | None) -> None:
        if not self.finished.done():
            if error is None:
                self.finished.set_result(None)
            else:
                self.finished.set_exception(error)
        self._transport.close()


@dataclass
class UssdLoad(Load):
    address: str
    payers: Payers
    phones: int
    think_s: float = 0.0
    per_second: float = 0.0
    counts_sessions: bool = False

    async def run(self, seconds: float) -> Tally:
        tally, loop = Tally(), asyncio.get_running_loop()
        make = partial(Phone, self, tally, ArrivalSchedule(seconds, self.per_second))
        host, port = host_and_port(self.address)
        opened = await asyncio.gather(*(loop.create_connection(make, host, port) for _ in range(self.phones)))
        await asyncio.gather(*(phone.finished for _, phone in opened))
        return tally
