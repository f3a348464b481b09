"""A bank reference moves float once, however it is spelt and whoever uses it."""

from __future__ import annotations

import asyncio

import pytest
from kibubu.ledger.v1 import ledger_pb2

from kibubu_client.bank_references import narrative_of, normalise
from node.ledger.columns import AccountFlag
from node.products.treasury import records
from node.products.treasury.public import PENDING, USED, BankReferences
from tests.service.staff.desk import DAY_S, SECOND, WAITS, Desk
from tests.service.street import AbortedError

REFERENCE, OPERATOR, TREASURER = "FT26360QX71", "operator/juma", "finance/zawadi"
SPELLINGS = [
    "ft26360qx71", " FT 26360 QX71 ", "FT-26360/QX.71", "\uff26\uff34\uff12\uff16360QX71", "F\u042226360Q\u042571",
    "FT\u0662\u0666360QX71", "FT26360Q\u0301X71", "FT26360\u2013QX71_", "FT26360\u3164QX71",
]  # fmt: skip


def raw_float(desk: Desk, narrative: str, code: int = 1) -> ledger_pb2.Transfer:
    """Return a transfer like those of release 0.2.0, which claimed no reference."""
    return ledger_pb2.Transfer(
        id=desk.new_id(), debit_account=desk.town.system("issuance"), credit_account=desk.agent.account,
        amount_minor=100, ledger=404, code=code, narrative=narrative,
    )  # fmt: skip


@pytest.mark.parametrize("reference", [*SPELLINGS, "A" * 35, "\u00df\u4e2d" * 30])
def test_a_narrative_has_the_normal_form_of_its_reference(reference: str) -> None:
    assert len(narrative_of(reference).encode()) <= 32
    assert normalise(narrative_of(reference)) == normalise(reference) == normalise(normalise(reference))


async def test_a_pending_or_used_reference_is_refused_in_every_spelling(desk: Desk) -> None:
    first = await desk.move(5_000, reference=REFERENCE)
    movement = (await desk.shown(first.proposal_id)).float_movement
    assert (movement.ledger, movement.amount_minor, movement.bank_reference) == (404, 5_000, REFERENCE)
    desk.wait(DAY_S)
    for spelling in SPELLINGS:
        again = await desk.move(7_000, SECOND, reference=spelling)
        assert (again.status_name, again.proposal_id) == (PENDING, first.proposal_id)
    await desk.second(first.proposal_id)
    for spelling in SPELLINGS:
        assert (await desk.move(5_000, TREASURER, reference=spelling)).status_name == USED
    assert desk.gained_minor(desk.agent) == 5_000


async def test_simultaneous_requests_issue_once(desk: Desk) -> None:
    desk.allow("float = 1000")
    answers = await asyncio.gather(*(desk.move(100, f"finance/p{n}", reference=REFERENCE) for n in range(5)))
    assert [one.status_name for one in answers].count("ok") == 1
    assert desk.gained_minor(desk.agent) == 100


async def test_deposits_and_withdrawals_each_use_a_reference_once(desk: Desk) -> None:
    desk.allow("float = 1000")
    answers = [await desk.move(minor, TREASURER, reference=REFERENCE) for minor in (100, -100, -100, 100)]
    assert [one.status_name for one in answers] == ["ok", "ok", USED, USED]


async def test_long_references_that_differ_at_the_end_are_different(desk: Desk) -> None:
    desk.allow("float = 1000")
    answers = [await desk.move(1, TREASURER, reference="X" * 34 + end) for end in ("1", "2", "-1")]
    assert [one.status_name for one in answers] == ["ok", "ok", USED]
    for invalid in ("--", "X" * 141):
        with pytest.raises(AbortedError, match=r"^reference: "):
            await desk.move(1, reference=invalid)


async def test_a_reference_is_free_again_after_rejection_expiry_or_refusal(desk: Desk) -> None:
    await desk.second((await desk.move(1, reference=REFERENCE)).proposal_id, approve=False)
    expired = desk.new_id()
    assert (await desk.move(2, transfer_id=expired, reference=REFERENCE)).status_name == WAITS
    desk.wait(8 * DAY_S)
    desk.allow("float = 1000")
    desk.town.set_flags(desk.agent.account, AccountFlag.FROZEN)
    assert (await desk.move(4, TREASURER, reference=REFERENCE)).status_name == "credit_account_frozen"
    unfreeze = {"account_number": desk.agent.account, "change_flags": {"remove": int(AccountFlag.FROZEN)}}
    await desk.call("UpdateAccounts", OPERATOR, updates=[{"request_id": desk.new_id(), **unfreeze}])
    assert (await desk.move(8, TREASURER, reference=REFERENCE)).status_name == "ok"
    assert (await desk.move(2, TREASURER, transfer_id=expired, reference=REFERENCE)).status_name != "ok"
    assert desk.gained_minor(desk.agent) == 8


async def test_a_transfer_that_arrives_after_losing_its_claim_is_refused(desk: Desk) -> None:
    desk.allow("float = 1000")
    late = raw_float(desk, REFERENCE)
    claims = BankReferences(desk.store, desk.leader.admission, desk.leader.view.time_ns)
    assert await claims.claim(404, REFERENCE, int.from_bytes(late.id, "big")) is None
    assert (await desk.move(1, TREASURER, reference=REFERENCE)).status_name == PENDING
    desk.wait(120)
    assert (await desk.move(1, TREASURER, reference=REFERENCE)).status_name == "ok"
    await desk.call("CreateTransfers", OPERATOR, transfers=[late])
    assert desk.gained_minor(desk.agent) == 1


async def test_references_of_earlier_releases_count_as_used(desk: Desk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "_SCAN_ENTRIES", 2)
    for round_number in range(2):  # The second round is what an older leader does during a rolling upgrade.
        for number in range(5):
            transfers = [raw_float(desk, "Interest", 1_004), raw_float(desk, f"dep-{round_number}-{number}")]
            await desk.call("CreateTransfers", OPERATOR, transfers=transfers)
        for number in range(5):
            assert (await desk.move(1, reference=f"DEP {round_number}{number}")).status_name == USED
    assert (await desk.move(1, reference="Interest")).status_name == WAITS


async def test_only_one_of_two_proposals_of_an_earlier_release_can_be_approved(desk: Desk) -> None:
    desk.ask_for_two('transfers = ["issue"]')
    first, second = [
        (await desk.call("CreateTransfers", OPERATOR, transfers=[raw_float(desk, one)])).proposal_id
        for one in (REFERENCE, SPELLINGS[0])
    ]
    assert (await desk.move(1, reference=REFERENCE)).status_name == PENDING
    assert (await desk.second(second)).outcome == "ok"
    with pytest.raises(AbortedError, match="already used the bank reference"):
        await desk.second(first)
    await desk.second(first, approve=False)
    assert desk.gained_minor(desk.agent) == 100
