"""The link stays up, whatever the centre says or leaves unsaid."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

import pytest

from tests.ussd_edge.message_centre import DELIVER, ENQUIRE, HEADER, RESPONSE, SUBMIT, UNBIND
from tests.ussd_edge.smpp.by_hand import ByHand, by_hand, deliver_sm
from ussd_edge.smpp.connection import _SEQUENCE_MAX, ENQUIRIES_UNANSWERED_MAX, PDU_BYTES_MAX, LinkError, SmppResponse
from ussd_edge.smpp.link import SmppLink

Ends = tuple[ByHand, SmppLink]


@pytest.fixture
async def ends(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Ends]:
    monkeypatch.setattr("ussd_edge.smpp.link.PAUSE_S_MIN", 0.001)
    async with by_hand() as centre:
        link = SmppLink(centre.login, lambda pdu: None)
        link.start()
        yield centre, link
    await link.close()


async def test_an_idle_link_answers_enquire_link_and_binds_again_after_an_unbind(ends: Ends) -> None:
    centre, _ = ends
    line = await centre.bound()
    assert await line.is_idle()
    line.write(UNBIND, 5)
    assert await line.read(UNBIND | RESPONSE) == 5
    assert await line.reader.read() == b""
    assert await (await centre.bound()).is_idle()


async def test_status_4_binds_again_also_where_nobody_waits_for_the_answer(ends: Ends) -> None:
    centre, link = ends
    line = await centre.bound()
    assert await line.is_idle()
    link._connection().post("submit_sm", short_message=b"a screen")
    line.write(SUBMIT | RESPONSE, await line.read(SUBMIT), status=4)
    assert await (await centre.bound()).is_idle()


async def test_a_silent_centre_is_asked_and_then_left(ends: Ends, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.smpp.connection.ENQUIRE_S", 0.001)
    centre, _ = ends
    line = await centre.bound()
    for _enquiry in range(ENQUIRIES_UNANSWERED_MAX):
        await line.read(ENQUIRE)
    assert await line.reader.read() == b""
    monkeypatch.undo()
    assert await (await centre.bound()).is_idle()


async def test_answers_find_their_requests_in_any_order(ends: Ends) -> None:
    centre, link = ends
    asked = asyncio.gather(*(link.submit(short_message=b"x") for _ in range(3)))
    line = await centre.bound()
    first, second, third = [await line.read(SUBMIT) for _ in range(3)]
    line.write(SUBMIT | RESPONSE, third, b"c\0")
    line.write(SUBMIT | RESPONSE, third, b"twice\0")
    line.write(RESPONSE, second)  # generic_nack, without a reason
    line.write(SUBMIT | RESPONSE, first, status=0x58)
    assert await asked == [SmppResponse(0x58, ""), SmppResponse(0xFF, ""), SmppResponse(0, "c")]


async def test_what_cannot_be_read_is_refused_and_the_connection_lives(ends: Ends) -> None:
    line = await ends[0].bound()
    line.write(DELIVER, 1, deliver_sm(b"hi", optional=b"\x04"))
    assert await line.read(DELIVER | RESPONSE, 0x65) == 1
    line.write(DELIVER, 2, deliver_sm(b"hi", optional=b"\x3f\x01\0\1x"))  # a vendor's own parameter
    assert await line.read(DELIVER | RESPONSE) == 2
    line.write(0x0001_0200, 3, bytes(PDU_BYTES_MAX - HEADER.size))
    assert await line.read(RESPONSE, 0x03) == 3
    assert await line.is_idle()


@pytest.mark.parametrize("size", [HEADER.size - 1, PDU_BYTES_MAX + 1])
async def test_a_length_that_cannot_be_ends_the_connection(ends: Ends, size: int) -> None:
    centre, _ = ends
    (await centre.bound()).writer.write(HEADER.pack(size, ENQUIRE, 0, 1))
    assert await (await centre.bound()).is_idle()


async def test_no_more_waits_unsent_than_the_maximum(ends: Ends, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ussd_edge.smpp.connection.UNSENT_BYTES_MAX", 33 + 100)  # an empty submit_sm has 33
    centre, link = ends
    assert await (await centre.bound()).is_idle()
    link._connection().post("submit_sm", short_message=b"x" * 100)
    with pytest.raises(LinkError):
        link._connection().post("submit_sm", short_message=b"x" * 101)
    assert await (await centre.bound()).is_idle()


async def test_after_the_highest_sequence_number_comes_the_first(ends: Ends) -> None:
    centre, link = ends
    line = await centre.bound()
    assert await line.is_idle()
    link._connection()._sequence = _SEQUENCE_MAX - 1
    for sequence in (_SEQUENCE_MAX, 1):
        assert link._connection().post("submit_sm", short_message=b"a screen") == await line.read(SUBMIT) == sequence
