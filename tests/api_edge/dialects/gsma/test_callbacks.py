from __future__ import annotations

import json
from uuid import uuid4

from tests.api_edge.callbacks.receiver import receiving
from tests.api_edge.dialects.gsma.caller import OWN_REFERENCE, Caller, payment
from tests.api_edge.running import Api
from tests.service.one_node import PIN


async def test_success_and_failure_arrive_by_put_with_all_references(gsma: Caller, api: Api) -> None:
    bodies, request = [], payment(api.customer, api.shop, **{OWN_REFERENCE: "order 17"})
    async with receiving() as receiver:
        for pin in (PIN, "9753"):
            key = str(uuid4())
            headers = {"X-CorrelationID": key, "X-Callback-URL": f"{receiver.url}/ended"}
            first = await gsma.begin("/transactions/type/merchantpay", request, headers=headers)
            assert first["notificationMethod"] == "callback"
            await gsma.enter_pin(first, pin)
            callback = await receiver.next()
            assert (callback.method, callback.path, callback.headers["X-CorrelationID"]) == ("PUT", "/ended", key)
            bodies.append(body := json.loads(callback.body))
            references = body[OWN_REFERENCE], body["clientCorrelationId"], body["serverCorrelationId"]
            assert references == ("order 17", key, first["serverCorrelationId"])
    paid, failed = bodies
    assert paid.items() > (await gsma.get(f"/transactions/{paid['transactionReceipt']}")).items()
    assert failed.items() > (await gsma.state(first)).items()
    assert (failed["status"], failed["error"]["errorCode"]) == ("failed", "requestingPartyAuthorisationError")
