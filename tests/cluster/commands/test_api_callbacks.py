"""`kibubu api callback`, with the test in the place of the edge."""

from __future__ import annotations

import pytest
from kibubu.business.v1.callbacks_pb2 import Attempt, Report
from kibubu.business.v1.operations_pb2 import Notice, Order, Submission

from tests.api_edge.running import Api
from tests.cluster.commands.test_api_keys import api, run

__all__ = ["api"]
URL = "https://shop.example/paid"


async def test_an_operator_helps_a_business_whose_address_was_gone(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.outputs.callbacks.servicer.LIST_WALK_MAX", 1)
    await api.app.process_shutdown()
    edge = api.client("api")
    assert await run("callback list duka") == "no deliveries\n"
    for key, status in (("a", 200), ("b", 410)):
        submission = Submission(dialect="any", idempotency_key=key, order=Order(notice=Notice()), callback_url=URL)
        submission.credential.CopyFrom(api.credential)
        await edge.submit_operation(submission)
        while not (parcels := await edge.claim_parcels(1, 1)):
            pass
        attempt = Attempt(method="POST", url=URL, body=b"{}", status=status, answer=b"\x1b[2Jbye")
        await edge.report_attempts([Report(ticket=parcels[0].ticket, attempt=attempt)])
    assert [line.split()[3] for line in (await run("callback list duka")).splitlines()] == ["delivered", "switched_off"]
    assert "  sent: {}\n  after 0 ms: 410 \\x1b[2Jbye\n" in await run("callback show duka 2")
    assert "switch it on" in await run("callback resend duka 2", fails=True)
    assert "either" in await run("callback resend duka", fails=True)
    await run(f"callback switch-on duka {URL}")
    assert await run("callback resend duka --since 2200-01-01") == "0 queued\n"
    assert await run("callback resend duka --since 2020-01-01") == "2 queued\n"


async def test_a_secret_is_rotated_and_a_mistyped_business_has_none(api: Api) -> None:
    old = (await run("callback secret duka")).strip()
    assert f"\n{old}  until " in await run("callback secret duka --rotate")
    assert len((await run("callback secret duka --rotate --overlap-hours 0")).split()) == 1
    assert "no business 'dukka'" in await run("callback secret dukka", fails=True)
