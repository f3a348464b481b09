"""SMS over SMPP, against a message centre on a socket."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.ussd_edge.message_centre import HANGS_UP, SILENT
from tests.ussd_edge.sms.gateways.sample import SMS, TEXT
from tests.ussd_edge.sms.smsc import BAD_NUMBER, THROTTLED, Smsc
from ussd_edge.sms.gateways.smpp import SmppPool, SmppSettings, SmppSms
from ussd_edge.sms.seam import Sms, SmsFailedError, SmsRefusedError


@pytest.fixture
async def smsc() -> AsyncIterator[Smsc]:
    made = Smsc()
    async with await made.start():
        yield made


def esme(smsc: Smsc, password: str = "secret") -> SmppSms:
    return SmppSms(SmppSettings("127.0.0.1", smsc.port, "kibubu", password, "KIBUBU"))


async def test_a_text_over_smpp(smsc: Smsc) -> None:
    gateway = esme(smsc)
    await asyncio.gather(*(gateway.send(SMS) for _ in range(3)))
    assert smsc.binds == 1
    assert len(smsc.taken) == 3
    one = smsc.taken[0]
    assert (one.source, one.destination, one.data_coding, one.message) == ("KIBUBU", "254712000001", 0, TEXT.encode())
    await gateway.close()


async def test_several_connections_are_bound_as_they_are_needed(smsc: Smsc) -> None:
    pool = SmppPool(SmppSettings("127.0.0.1", smsc.port, "kibubu", "secret", "KIBUBU"), 3)
    await pool.send(SMS)
    await pool.send(SMS)
    assert (smsc.binds, len(smsc.taken)) == (1, 2)
    await asyncio.gather(*(pool.send(SMS) for _ in range(9)))
    assert (smsc.binds, len(smsc.taken)) == (3, 11)
    await pool.close()


async def test_a_long_text_goes_in_parts(smsc: Smsc) -> None:
    gateway = esme(smsc)
    long = "".join(f"{number} " for number in range(100))[:290] + "€ @é"
    await gateway.send(Sms("1", "254712000001", long, 1))
    await gateway.close()
    parts = [one.message for one in smsc.taken]
    assert len(parts) == 2
    assert all(one.esm_class & 0x40 for one in smsc.taken)  # with a header that says which part
    assert [part[:3] for part in parts] == [b"\x05\x00\x03"] * 2
    assert [part[4:6] for part in parts] == [b"\x02\x01", b"\x02\x02"]
    assert b"".join(part[6:] for part in parts).endswith(b"\x1be \x00\x05")  # €, @ and é in the GSM alphabet


async def test_a_busy_centre_is_asked_again_and_a_wrong_number_never(smsc: Smsc) -> None:
    gateway = esme(smsc)
    smsc.script.extend([THROTTLED, BAD_NUMBER])
    with pytest.raises(SmsFailedError, match="0x58"):
        await gateway.send(SMS)
    with pytest.raises(SmsRefusedError, match="0xb"):
        await gateway.send(SMS)
    await gateway.send(SMS)
    assert (len(smsc.taken), smsc.binds) == (1, 1)
    await gateway.close()


async def test_a_connection_that_breaks_is_bound_anew(smsc: Smsc, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.smpp.GATEWAY_TIMEOUT_S", 0.3)
    gateway = esme(smsc)
    smsc.script.extend([HANGS_UP, SILENT])
    for _ in range(2):
        with pytest.raises(SmsFailedError):
            await gateway.send(SMS)
    await gateway.send(SMS)
    assert (len(smsc.taken), smsc.binds) == (1, 3)
    await gateway.close()


async def test_a_wrong_password_and_nobody_there(smsc: Smsc, unused_tcp_port: int) -> None:
    wrong = esme(smsc, "wrong")
    with pytest.raises(SmsFailedError):
        await wrong.send(SMS)
    await wrong.close()
    nobody = esme(Smsc(port=unused_tcp_port))
    with pytest.raises(SmsFailedError):
        await nobody.send(SMS)
    await nobody.close()
