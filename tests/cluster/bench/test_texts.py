"""The benchmark of texts: that its check finds what is wrong, and that its gateway reads what outboxes write."""

from __future__ import annotations

import asyncio

import pytest

from cluster.bench.sms_gateway import HTTP, SMPP, mock_gateway
from cluster.bench.texts import DeliveryCheck, judged, most_within
from ussd_edge.smpp.link import Login
from ussd_edge.sms.gateways.africastalking import AfricasTalkingSms
from ussd_edge.sms.gateways.smpp import SmppPool, SmppSettings
from ussd_edge.sms.interface import Sms

OWED = {(b"1", b"A"): 5, (b"1", b"B"): 6, (b"2", b"A"): 5}


@pytest.mark.parametrize(
    ("came", "verdict", "problems"),
    [
        ("1A 1B 2A", DeliveryCheck(0, 0, 0, 0), 0),
        ("1A 1B", DeliveryCheck(1, 0, 0, 0), 1),
        ("1A 1B 1A 2A", DeliveryCheck(0, 1, 0, 0), 0),
        ("1A 1B 1A 1B 2A", DeliveryCheck(0, 2, 0, 0), 1),
        ("1B 1A 2A", DeliveryCheck(0, 0, 1, 0), 1),
        ("1A 1B 2A 2B", DeliveryCheck(0, 0, 0, 1), 1),
    ],
)
def test_what_is_wrong_is_found(came: str, verdict: DeliveryCheck, problems: int) -> None:
    arrivals = [(one[:1], one[1:], float(at)) for at, one in enumerate(came.encode().split())]
    assert judged(OWED, arrivals) == verdict
    assert len(verdict.problems(twice_max=1)) == problems
    assert most_within(arrivals, 1.5) == 2


@pytest.mark.parametrize("kind", [SMPP, HTTP])
async def test_the_gateway_tells_phone_and_receipt_of_each_text(kind: str) -> None:
    with mock_gateway(kind, is_slow=False) as mock:
        if kind == SMPP:
            gateway = SmppPool(SmppSettings(Login("127.0.0.1", mock.port, "bench", "secret"), "KIBUBU"))
        else:
            gateway = AfricasTalkingSms(f"http://127.0.0.1:{mock.port}/", "bench", "secret", "KIBUBU")
        await asyncio.gather(
            *(gateway.send(Sms("1", f"2547{n}", f"SG632NMUA{n} Confirmed." * 4 * n * n, 1)) for n in (1, 2, 2))
        )
        await gateway.close()
        assert mock.distinct() == 2
        assert sorted(one[:2] for one in mock.arrivals()) == [
            (b"25471", b"SG632NMUA1"),
            *[(b"25472", b"SG632NMUA2")] * 2,
        ]
