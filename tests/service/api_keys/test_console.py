"""Keys at the console: a business's person has power only over keys within their own, and nobody widens one alone."""

from __future__ import annotations

from typing import Any

import pytest
from kibubu.business.v1 import keys_pb2 as k
from kibubu.business.v1.common_pb2 import Credential
from kibubu.business.v1.operations_pb2 import DECISION_APPROVE, Operation

from node.service.operations.approvals import check_person
from node.service.operations.refusals import RefusedError
from tests.service.api_keys.made import put_key
from tests.service.staff.desk import CARE, OPERATIONS, Desk
from tests.service.street import AbortedError

BUSINESS = "business/amina"
RIGHTS = [k.RIGHT_PAY_OUT, k.RIGHT_READ, k.RIGHT_APPROVE]
LIMITED = {"rights": RIGHTS, "daily_max_minor": {"KES": 1_000}}


def login(desk: Desk, **changes: Any) -> Credential:
    """Amina's, for the till."""
    return put_key(desk.town.node, "duka", [desk.shop.account], **LIMITED | {"requests_per_s_max": 5} | changes)


async def make(desk: Desk, own: Credential | None, key_id: str, who: str = BUSINESS, **changes: Any) -> Any:
    till = {"kind": "till", "number": desk.shop.number, "currency": "KES"}
    key = {"key_id": key_id, "business": "duka", "holder": key_id, "accounts": [till]} | LIMITED | changes
    return await desk.call("PutKey", who, key=key, secret=f"the-secret-of-{key_id}", credential=own)


async def change(desk: Desk, own: Credential, key_id: str, **changes: Any) -> Any:
    key = desk.keys.described(desk.keys.record(key_id))
    for name, value in changes.items():
        setattr(key, name, value)
    return await desk.call("PutKey", BUSINESS, key=key, credential=own)


@pytest.mark.parametrize("who", [BUSINESS, OPERATIONS])
async def test_a_new_key_waits_though_no_document_asks_for_two(desk: Desk, who: str) -> None:
    asked = await make(desk, login(desk), "new-key-1", who)
    assert desk.keys.find("new-key-1") is None
    await desk.second(asked.proposal_id)
    assert desk.keys.check(Credential(secret="the-secret-of-new-key-1")).key_id == "new-key-1"


async def test_no_key_is_made_that_can_do_more_than_the_own(desk: Desk) -> None:
    own, paybill = login(desk), {"kind": "paybill", "number": desk.biller.number, "currency": "KES"}
    for more in (
        {"business": "soko"}, {"accounts": [paybill]}, {"rights": [k.RIGHT_REVERSE]}, {"daily_max_minor": {}},
        {"daily_max_minor": {"KES": 1_001}},
    ):  # fmt: skip
        with pytest.raises(AbortedError, match="must not exceed the accounts"):
            await make(desk, own, "new-key-1", **more)
    for other in (
        None,
        Credential(key_id=own.key_id, secret="wrong"),
        login(desk, withdrawn=True),
        login(desk, rights=RIGHTS[:2]),
    ):
        with pytest.raises(AbortedError, match=r"^credential: "):
            await make(desk, other, "new-key-1")
    assert (await make(desk, own, "new-key-1", rights=[k.RIGHT_READ], daily_max_minor={})).proposal_id


async def test_only_keys_within_the_own_are_seen_and_withdrawn(desk: Desk) -> None:
    own, smaller, node = login(desk), login(desk, rights=[k.RIGHT_READ]), desk.town.node
    others = [
        login(desk, daily_max_minor={}), login(desk, rights=[k.RIGHT_COLLECT]),
        put_key(node, "duka", [desk.shop.account, desk.biller.account], **LIMITED),
        put_key(node, "soko", [desk.agent.account], **LIMITED),
    ]  # fmt: skip
    for business, expected in (("", {own.key_id, smaller.key_id}), ("soko", set())):
        listed = await desk.call("ListKeys", BUSINESS, credential=own, business=business)
        assert {one.key_id for one in listed.keys} == expected
    with pytest.raises(AbortedError, match=r"^credential: "):
        await desk.call("ListKeys", BUSINESS)
    assert len((await desk.call("ListKeys", OPERATIONS)).keys) == 6
    for other in others:
        for changes in ({}, {"withdrawn": True}, {"business": "duka"}):
            with pytest.raises(AbortedError, match="must not exceed the accounts"):
                await change(desk, own, other.key_id, **changes)
    assert (await change(desk, own, smaller.key_id, withdrawn=True)).key.withdrawn
    assert (await desk.call("GetBusinessAccount", CARE, account_number=desk.agent.account)).business == "soko"


async def test_a_business_does_not_lift_its_own_rate(desk: Desk) -> None:
    own = login(desk)
    answers = [await change(desk, own, own.key_id, requests_per_s_max=rate) for rate in (6, 4)]
    assert [(one.key.requests_per_s_max, bool(one.proposal_id)) for one in answers] == [(5, True), (4, False)]


async def test_nobody_is_their_own_second_person_by_keys_that_they_made(desk: Desk) -> None:
    def may_approve(asking: str, approving: str) -> bool:
        operation, key = Operation(key_id=asking, maker=desk.keys.find(asking).holder), desk.keys.find(approving)
        try:
            check_person(desk.keys, operation, DECISION_APPROVE, key.holder, key)
        except RefusedError:
            return False
        return True

    own, colleague, invited_anew = login(desk), login(desk, holder="chege").key_id, login(desk).key_id
    by_her_key = Credential(secret="the-secret-of-her-key-1")
    for key_id, credential in (("her-key-1", own), ("her-key-2", own), ("her-key-3", by_her_key)):
        await desk.second((await make(desk, credential, key_id)).proposal_id)
    assert not may_approve(invited_anew, "her-key-1")
    await desk.second((await change(desk, own, own.key_id, holder="somebody else")).proposal_id)
    hers = (own.key_id, "her-key-1", "her-key-2", "her-key-3")
    assert not any(may_approve(one, other) for one in hers for other in hers)
    assert all(may_approve(one, colleague) and may_approve(colleague, one) for one in hers)
    for key_id in ("their-key-1", "their-key-2"):
        await make(desk, None, key_id, "operator/wafula")
    assert may_approve("their-key-1", "their-key-2")


@pytest.mark.parametrize("right", [k.RIGHT_COLLECT, k.RIGHT_REVERSE])
async def test_the_daily_maximum_binds_every_right_that_it_counts(desk: Desk, right: int) -> None:
    own = login(desk, rights=[right, k.RIGHT_APPROVE])
    with pytest.raises(AbortedError, match="must not exceed the accounts"):
        await make(desk, own, "new-key-1", rights=[right], daily_max_minor={})
    assert (await make(desk, own, "new-key-1", rights=[right])).proposal_id
