"""Float, alone or with a second person, moves once; a text is sent again a few times at most."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.feed.v1 import feed_pb2

from node.ledger.columns import AccountFlag, AccountKind
from node.service.approvals import proposals
from node.service.limits import TEXT_COPIES_MAX
from tests.service.one_node import PIN
from tests.service.staff.desk import CARE, DAY_S, WAITS, Desk
from tests.service.street import AbortedError


async def test_float_that_is_asked_for_again_moves_and_counts_once(desk: Desk) -> None:
    desk.allow("float = 100")
    own = desk.new_id()
    for wait_s in (0, 0, 2 * DAY_S):
        desk.wait(wait_s)
        assert (await desk.move(6_000, transfer_id=own)).status_name == "ok"
    assert (await desk.move(10**9, transfer_id=own)).status_name == "id_used_for_another_transfer"
    assert (await desk.move(10_000)).status_name == "ok"
    assert desk.gained_minor(desk.agent) == 16_000


async def test_float_waits_for_another_person_and_moves_once(desk: Desk) -> None:
    own = desk.new_id()
    asked = await desk.move(-5_000, transfer_id=own, reference="FT2611")
    assert (await desk.shown(asked.proposal_id)).asked.startswith("Redeem KES 50.00 of e-money from Agent")
    with pytest.raises(AbortedError, match="another person"):
        await desk.second(asked.proposal_id, "operations/Amina")
    assert desk.gained_minor(desk.agent) == 0
    assert (await desk.second(asked.proposal_id)).outcome == "ok"
    for wait_s in (0, 2 * DAY_S):
        desk.wait(wait_s)
        assert (await desk.move(-5_000, transfer_id=own, reference="FT2611")).status_name == "ok"
    assert desk.gained_minor(desk.agent) == -5_000


async def test_what_waits_or_was_refused_does_not_pass_under_a_later_allowance(desk: Desk) -> None:
    own = desk.new_id()
    asked = await desk.move(5_000, transfer_id=own)
    desk.allow("float = 100")
    desk.wait(DAY_S)
    assert await desk.move(5_000, transfer_id=own) == asked
    await desk.second(asked.proposal_id, approve=False)
    assert (await desk.move(5_000, transfer_id=own)).status_name == "refused_by_another_person"
    desk.wait(2 * DAY_S)
    assert (await desk.move(5_000, transfer_id=own)).status_name == "id_used_for_another_transfer"
    assert desk.gained_minor(desk.agent) == 0


async def test_an_approval_is_not_for_other_float_whose_proposal_has_the_same_id(
    desk: Desk, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Such a pair takes a million tries to find, so the test makes the ids alike."""
    small = (await desk.move(1)).proposal_id
    await desk.second(small)
    proposing = proposals.Proposals.proposing
    monkeypatch.setattr(
        proposals.Proposals, "proposing", lambda *given, **named: (small, proposing(*given, **named)[1])
    )
    with pytest.raises(AbortedError, match="collides with that of another proposal"):
        await desk.move(10**9)
    assert desk.gained_minor(desk.agent) == 1


async def test_the_document_two_persons_goes_before_the_allowance(desk: Desk) -> None:
    desk.allow("float = 100")
    for named, expected in (("issue", [WAITS, "ok"]), ("other", ["ok", WAITS])):
        desk.ask_for_two(f'transfers = ["{named}"]')
        assert [(await desk.move(minor)).status_name for minor in (1, -1)] == expected


async def test_the_ledger_s_rules_hold_for_float(desk: Desk) -> None:
    desk.allow("float = 1000000")
    assert (await desk.move(-10_000_001)).status_name == "debits_exceed_credits"
    desk.town.set_flags(desk.agent.account, AccountFlag.FROZEN)
    assert (await desk.move(1)).status_name == "credit_account_frozen"
    assert desk.gained_minor(desk.agent) == 0


async def test_float_is_refused_by_its_form(desk: Desk) -> None:
    odd = desk.town.node.account("till", "1", kind=AccountKind.TILL, ledger=1)
    without = (0, 10**6, odd, desk.me.account, desk.town.system("issuance"), desk.town.system("vouchers"))
    position = desk.store.applied_position
    for field, value in (
        *(("account_number", number) for number in without),
        ("transfer_id", b"short"), ("transfer_id", bytes(16)), ("reference", "x\nKES 1.00 from"),
    ):  # fmt: skip
        with pytest.raises(AbortedError, match=f"^{field}: "):
            await desk.move(1, **{field: value})
    for minor in (0, -(2**63)):
        with pytest.raises(AbortedError, match=r"^amount_minor: "):
            await desk.move(minor)
    assert desk.store.applied_position == position


async def text_again(desk: Desk, event: feed_pb2.Event, **changes: object) -> None:
    usual = {"request_id": desk.new_id(), "position": event.position, "offset": event.offset, "party": "payee"}
    await desk.call("TextAgain", CARE, **usual | changes)


def copies(desk: Desk) -> list[feed_pb2.TextCopy]:
    return [one.copy for one in desk.events(1) if one.HasField("copy")]


async def test_so_many_copies_of_a_text_and_a_retry_is_none(desk: Desk) -> None:
    await desk.pay()
    paid = desk.events(1)[-1]
    ids = [desk.new_id() for _ in range(TEXT_COPIES_MAX)]
    for request_id in ids * 2:
        await text_again(desk, paid, request_id=request_id)
    with pytest.raises(AbortedError, match=f"at most {TEXT_COPIES_MAX} times"):
        await text_again(desk, paid)
    with pytest.raises(AbortedError, match=r"^request_id: "):
        await text_again(desk, paid, request_id=ids[0], party="payer")
    await text_again(desk, paid, party="payer")
    parties = ["payee"] * TEXT_COPIES_MAX + ["payer"]
    assert copies(desk) == [feed_pb2.TextCopy(original=paid, party=party, author="amina") for party in parties]


async def test_of_two_copies_at_once_the_second_is_refused_also_when_it_is_asked_again(desk: Desk) -> None:
    await desk.pay()
    paid, ids, node = desk.events(1)[-1], [desk.new_id(), desk.new_id()], desk.town.node
    node.immediate = False
    calls = []
    for request_id in ids:
        calls.append(asyncio.create_task(text_again(desk, paid, request_id=request_id)))
        await node.until_waiting(len(calls))
    for _ in ids:
        node.apply_next()
    await calls[0]
    with pytest.raises(AbortedError, match="somebody else"):
        await calls[1]
    with pytest.raises(AbortedError, match=r"^request_id: "):
        await text_again(desk, paid, request_id=ids[1])
    assert len(copies(desk)) == 1


async def test_only_what_was_told_of_a_payment_is_sent_again(desk: Desk) -> None:
    await desk.call("MakePayment", payment=desk.payment(), pin=PIN)
    paid = desk.events(1)[-1]
    (batch,) = desk.store.export(paid.position, paid.position, 1 << 20)
    desk.town.node.write(batch.entry)  # as a second leader logs the same payment
    assert desk.events(1)[-1].payment.outcome.duplicate
    for field, value in (
        ("party", "owner"), ("request_id", b""), ("position", 0), ("position", 1), ("position", paid.position + 1),
        ("position", 2**64 - 1), ("offset", 1), ("offset", 2**32 - 1),
    ):  # fmt: skip
        with pytest.raises(AbortedError, match=f"^{field.replace('offset', 'position')}: "):
            await text_again(desk, paid, **{field: value})
    assert not copies(desk)
