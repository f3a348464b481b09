"""SMS over SMPP, against a message centre on a socket."""

from __future__ import annotations

import asyncio

import pytest

from tests.ussd_edge.message_centre import DELIVER, HANGS_UP, RESPONSE, SILENT, SUBMIT
from tests.ussd_edge.smpp.by_hand import by_hand, deliver_sm
from tests.ussd_edge.sms.gateways.sample import SMS, TEXT
from tests.ussd_edge.sms.smsc import BAD_NUMBER, NOT_BOUND, THROTTLED, Smsc, esme
from ussd_edge.sms.gateways.smpp import SmppPool, SmppSettings
from ussd_edge.sms.interface import Sms, SmsFailedError, SmsOutageError, SmsRefusedError, SmsTooFastError
from ussd_edge.sms.limits import WINDOW_DEFAULT


async def test_a_text_over_smpp(smsc: Smsc) -> None:
    gateway = esme(smsc)
    await asyncio.gather(*(gateway.send(SMS) for _ in range(3)))
    assert smsc.binds == 1
    assert len(smsc.taken) == 3
    one = smsc.taken[0]
    assert (one.source, one.destination, one.data_coding, one.message) == ("KIBUBU", "254712000001", 0, TEXT.encode())
    await gateway.close()


async def test_several_connections_are_bound_as_they_are_needed(smsc: Smsc) -> None:
    pool = esme(smsc, binds=3, window=1)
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
    with pytest.raises(SmsTooFastError, match="0x58"):
        await gateway.send(SMS)
    with pytest.raises(SmsRefusedError, match="0xb"):
        await gateway.send(SMS)
    await gateway.send(SMS)
    assert (len(smsc.taken), smsc.binds) == (1, 1)
    await gateway.close()


async def test_a_connection_that_breaks_is_bound_anew(smsc: Smsc, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.smpp.connection.TIMEOUT_S", 0.3)
    gateway = esme(smsc)
    smsc.script.extend([HANGS_UP, SILENT])
    for _ in range(2):
        with pytest.raises(SmsFailedError):
            await gateway.send(SMS)
    await gateway.send(SMS)
    assert (len(smsc.taken), smsc.binds) == (1, 3)
    await gateway.close()


async def test_a_wrong_password_and_nobody_there(smsc: Smsc, deaf_port: int) -> None:
    wrong = esme(smsc, "wrong")
    with pytest.raises(SmsOutageError):
        await wrong.send(SMS)
    await wrong.close()
    nobody = esme(Smsc(port=deaf_port))
    with pytest.raises(SmsOutageError):
        await nobody.send(SMS)
    await nobody.close()


async def test_a_centre_that_has_forgotten_the_bind_gets_a_new_one(smsc: Smsc) -> None:
    gateway = esme(smsc)
    smsc.script.append(NOT_BOUND)
    with pytest.raises(SmsOutageError, match="0x4"):
        await gateway.send(SMS)
    await gateway.send(SMS)
    await gateway.close()
    assert (len(smsc.taken), smsc.binds, smsc.unbinds) == (1, 2, 1)


async def test_a_bind_that_the_centre_does_not_allow_gets_no_more_texts(smsc: Smsc) -> None:
    pool = esme(smsc, binds=2, window=1)
    await pool.send(SMS)
    smsc.password = "another"
    ends = await asyncio.gather(pool.send(SMS), pool.send(SMS), return_exceptions=True)
    assert [type(end) for end in ends] == [type(None), SmsOutageError]
    await asyncio.gather(*(pool.send(SMS) for _ in range(4)))
    await pool.close()
    assert len(smsc.taken) == 6


@pytest.mark.parametrize("wanted", [False, True])
async def test_reports_are_asked_for_where_the_operator_wants_them(smsc: Smsc, wanted: bool) -> None:
    gateway = esme(smsc, delivery_reports=wanted)
    await gateway.send(SMS)
    await gateway.close()
    assert smsc.taken[0].registered_delivery == wanted


async def test_a_window_of_texts_goes_out_unanswered_and_one_more_waits() -> None:
    async with by_hand() as centre:
        pool = SmppPool(SmppSettings(centre.login, "KIBUBU"))
        sending = asyncio.gather(*(pool.send(SMS) for _ in range(WINDOW_DEFAULT + 1)))
        line = await centre.bound()
        unanswered = [await line.read(SUBMIT) for _ in range(WINDOW_DEFAULT)]
        assert await line.is_idle()
        line.write(SUBMIT | RESPONSE, unanswered.pop())
        for sequence in (await line.read(SUBMIT), *unanswered):
            line.write(SUBMIT | RESPONSE, sequence)
        await sending
    await pool.close()


async def test_delivery_reports_are_taken_while_nothing_is_sent(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ussd_edge.sms.gateways.smpp.REPORTS_AWAITED_MAX", 2)
    as_text = b"id:%b sub:001 dlvrd:000 submit date:2407061703 done date:2407061704 stat:%b err:000 text:JOHN"
    reports = [
        deliver_sm(as_text % (b"m3", b"DELIVRD"), 0x04),
        deliver_sm(b"", 0x04, b"\x00\x1e\0\3m2\0" + b"\x04\x27\0\1\5"),  # as optional parameters
        deliver_sm(as_text % (b"m1", b"EXPIRED"), 0x04),
        deliver_sm(b"a vendor's own words", 0x04),
        deliver_sm(as_text % (b"m3", b"REJECTD")),  # typed by a customer
    ]
    states: list[str] = []
    async with by_hand() as centre:
        pool = SmppPool(SmppSettings(centre.login, "KIBUBU", delivery_reports=True), states.append)
        sending = asyncio.gather(*(pool.send(SMS) for _ in range(3)))
        line = await centre.bound()
        for number in (1, 2, 3):
            line.write(SUBMIT | RESPONSE, await line.read(SUBMIT), b"m%d\0" % number)
        await sending
        for sequence, report in enumerate(reports, 1):
            line.write(DELIVER, sequence, report)
            assert await line.read(DELIVER | RESPONSE) == sequence
    await pool.close()
    assert states == ["delivered", "undeliverable", "expired", "unknown"]
    assert [record.message for record in caplog.records if record.name == "kibubu.sms"] == [
        "SMS 7.0.payer (the centre's ID is 'm2') did not arrive: undeliverable",
        "SMS (unknown) (the centre's ID is 'm1') did not arrive: expired",
    ]
