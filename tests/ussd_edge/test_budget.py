"""Budgets for a USSD session that use no clock, so that it cannot become slower unnoticed.

If a change needs more, measure it with `kibubu bench --only sessions` before you raise a number here. The calls by node
role on a real cluster are in tests/chaos/test_follower_reads.py.
"""

from __future__ import annotations

import sys
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest
from prometheus_client import CollectorRegistry

import ussd_edge
from tests.service.one_node import PIN
from tests.ussd_edge.edge import KEY, OPEN
from tests.ussd_edge.lockstep import in_lockstep
from tests.ussd_edge.wires import CODE, AfricasTalking
from ussd_edge.app import EdgeSettings, UssdApp
from ussd_edge.http_server import Request
from ussd_edge.limits import RESUME_S_MAX
from ussd_edge.session_memory import DroppedSessions
from ussd_edge.steps import Steps
from ussd_edge.store import EmbeddedStore

pytestmark = pytest.mark.timeout(300)  # the first payment of a machine waits for the compiler
# By screen: the input, its ledger calls, and the most calls of Python functions of the edge that it may take.
SEND = (
    ("", ["ScreenRead"], 87),
    ("1", [], 71),
    ("0712000003", [], 43),
    ("120", ["ScreenRead"], 98),
    (PIN, ["MakePayment"], 114),
)
EDGE = str(Path(ussd_edge.__file__).parent)


def request(session, inputs):
    form = {"sessionId": session, "serviceCode": CODE, "phoneNumber": "+254712000001", "text": "*".join(inputs)}
    return Request("POST", "/ussd/africastalking", b"", {}, urlencode(form).encode(), "127.0.0.1")


async def cost_of(app, client, sent):
    calls = 0

    def count(frame, event, _):
        nonlocal calls
        calls += event == "call" and frame.f_code.co_filename.startswith(EDGE)

    client.calls.clear()
    sys.setprofile(count)
    try:
        response = await app.answer(sent)
    finally:
        sys.setprofile(None)
    return response.body.decode(), list(client.calls), calls


async def test_each_screen_of_a_send_stays_within_its_calls(streets, monkeypatch):
    monkeypatch.setattr("ussd_edge.ledger.CHECK_EVERY_S", 3_600)  # Periodic work must not count for a screen.
    monkeypatch.setattr("ussd_edge.store.time", SimpleNamespace(monotonic=lambda: 0.0))
    client, leader = streets.town.client, streets.town.leader
    settings = EdgeSettings("KES", CODE, OPEN, KEY, 10_000)
    app = UssdApp(lambda: client, EmbeddedStore, settings, CollectorRegistry(), clock_ms=lambda: leader.now_ns // 10**6)
    app.start()
    for session in ("first", "warm-up", "counted"):
        streets.pass_s(2 * RESUME_S_MAX)
        inputs = [text for text, _, _ in SEND[1:]]
        costs = [await cost_of(app, client, request(session, inputs[:count])) for count in range(len(SEND))]
    assert "1 Achieng" in costs[1][0]
    assert costs[-1][0].startswith("END Sent KES 120.00 to Achieng")
    assert [ledger_calls for _, ledger_calls, _ in costs] == [ledger_calls for _, ledger_calls, _ in SEND]
    assert all(calls <= most for (_, _, calls), (_, _, most) in zip(costs, SEND, strict=True)), costs


async def test_concurrent_steps_finish_each_stage_together(streets, monkeypatch):
    stages = []

    def record(owner, name):
        method = getattr(owner, name)
        monkeypatch.setattr(owner, name, lambda *arguments: stages.append(name) or method(*arguments))

    async with streets.edge():
        for session in "ab":
            await streets.app.answer(request(session, []))
        record(Steps, "_find_by_path")
        record(Steps, "_menu_screen")
        record(DroppedSessions, "remember")
        await in_lockstep(*(streets.app.answer(request(session, ["1"])) for session in "ab"))
    assert stages == ["_find_by_path"] * 2 + ["_menu_screen"] * 2 + ["remember"] * 2


async def test_a_wrong_pin_is_not_sent_to_the_ledger_again_with_later_inputs(streets):
    async with streets.edge() as edge:
        phone = AfricasTalking()
        await phone.journey(edge, "1", "0712000003", "120", "1111")
        streets.town.client.calls.clear()
        for text in ("7", "7", PIN):
            shown = await phone.type(edge, text)
    assert shown.text.startswith("Sent")
    assert streets.town.client.calls == ["MakePayment"]
