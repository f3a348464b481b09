"""What staff may ask of the methods that they share with operators: accounts and documents."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import pytest

from node.ledger import usage
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.ruleset import RETURNS_AND_NUMBERS
from node.service.approvals import staff_rules
from node.service.settings.documents import KINDS
from tests.service.staff.desk import ANALYST, CARE, FINANCE, OPERATIONS, WAITS, Desk
from tests.service.street import AbortedError

FROZEN, LOCKED, BOUNDED = AccountFlag.FROZEN, AccountFlag.PIN_LOCKED, AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS
FREEZE, THAW, UNLOCK = ({"change_flags": one} for one in ({"add": FROZEN}, {"remove": FROZEN}, {"remove": LOCKED}))
TIERS = Path(__file__).parents[3] / "cluster" / "samples" / "tiers.toml"
TILL = {
    "ledger": 404, "kind": AccountKind.TILL, "flags": BOUNDED, "name": "Duka",
    "handles": [{"key": "till", "value": "55"}],
}  # fmt: skip


async def update(desk: Desk, who: str, *changes: dict[str, Any]) -> Any:
    updates = [{"request_id": desk.new_id(), "account_number": desk.me.account} | one for one in changes]
    return (await desk.call("UpdateAccounts", who, updates=updates)).results[-1]


async def create(desk: Desk, who: str = OPERATIONS, **changes: Any) -> Any:
    return (await desk.call("CreateAccounts", who, accounts=[TILL | {"request_id": desk.new_id()} | changes])).results[
        0
    ]


def signed(desk: Desk) -> list[str]:
    return [
        f"{one.author}: {one.body.decode()}"
        for one in desk.store.document_versions(staff_rules.CHANGES.name, str(desk.me.account))
    ][::-1]


async def test_a_change_is_signed_once_whatever_ids_were_used_before(desk: Desk) -> None:
    own = desk.new_id()
    await update(desk, CARE, {"block": True, "request_id": hashlib.blake2b(own, digest_size=16).digest()})
    told = [(await update(desk, CARE, {"reset_pin": "7391", "request_id": own})).status_name for _ in range(2)]
    assert told == ["ok", "exists"]
    await update(desk, "analyst/chege", FREEZE)
    await update(desk, "operator/wafula", THAW)
    assert signed(desk) == ["amina: block", "amina: reset_pin", f"chege: change_flags +{FROZEN:d} -0"]


async def test_care_cannot_lift_a_freeze_alone_just_after_its_analyst_has_given_up(desk: Desk) -> None:
    lifted = await desk.town.node.after_one_given_up(update(desk, ANALYST, FREEZE), update(desk, CARE, THAW))
    assert (lifted.status_name, desk.store.columns[desk.me.account, Column.FLAGS] & FROZEN) == (WAITS, FROZEN)


async def test_each_role_has_its_changes_and_one_wrong_refuses_the_call(desk: Desk) -> None:
    of_nobody = [
        {"set_flags": 0}, {"set_overdraft_limit_minor": 1}, {"set_pin": "7391"}, {"set_name": "X"},
        {"add_handle": {"key": "msisdn", "value": "254799000001"}},
        {"remove_handle": {"key": "msisdn", "value": desk.me.phone}}, {"change_flags": {"remove": BOUNDED | FROZEN}},
        {"change_flags": {"remove": AccountFlag.CLOSED}}, {"change_flags": {"add": FROZEN | 1 << 20}},
        *(FREEZE | {"account_number": number} for number in (0, 10**6, desk.town.system("fees"))),
    ]  # fmt: skip
    of_care = [UNLOCK, {"block": True}, {"reset_pin": "7391"}, {"set_tier": 0}, {"set_sim_swap_time_ns": 0}]
    of_care.append({"change_flags": {"add": AccountFlag.CLOSED}})
    position = desk.store.applied_position
    for who, changes in ((CARE, of_nobody), (ANALYST, of_nobody + of_care)):
        for change in changes:
            with pytest.raises(AbortedError, match=r"may not request this change|^account_number: "):
                await update(desk, who, FREEZE, change)
    assert desk.store.applied_position == position


async def test_where_pins_need_two_a_block_is_no_way_round(desk: Desk) -> None:
    """Unlocking forgets the wrong tries, so who can do it alone can try every PIN."""
    desk.ask_for_two('accounts = ["pin"]')
    await desk.pay(pin="0001")
    assert (await update(desk, CARE, {"block": True}, UNLOCK)).status_name == WAITS
    assert (await update(desk, CARE, {"reset_pin": "7391"})).status_name == WAITS
    assert desk.store.columns[desk.me.account, Column.PIN_TRIES] == 1
    assert signed(desk) == ["amina: block"]


async def test_a_tier_waits_and_care_decides_about_nothing_but_taking_back_its_own(desk: Desk) -> None:
    desk.town.document("tiers", "tiers", TIERS.read_bytes())
    first, second = [(await update(desk, CARE, {"set_tier": tier})).proposal_id for tier in (1, 2)]
    shown = await desk.shown(second)
    assert (shown.now, shown.asked.splitlines()[:2]) == (
        "tier 0, without limits\n", ["tier 2, Kenya, basic", "a payment: KES 5,000.00"],
    )  # fmt: skip
    for who, approve, said in (
        (CARE, True, "another person"),
        *(("care/chege", one, "its own") for one in (True, False)),
    ):
        with pytest.raises(AbortedError, match=said):
            await desk.second(first, who, approve=approve)
    assert (await desk.second(first, CARE, approve=False)).checker == "amina"
    await desk.second(first)
    assert desk.store.columns[desk.me.account, usage.TIER] & usage.TIER_MASK == 0
    await desk.second(second)
    assert desk.store.columns[desk.me.account, usage.TIER] & usage.TIER_MASK == 2
    assert (await update(desk, "operator/wafula", {"set_tier": 1})).status_name == "ok"


async def test_an_outlet_is_opened_by_two_and_once(desk: Desk) -> None:
    own, total = desk.new_id(), desk.store.accounts_total
    asked = await create(desk, request_id=own)
    assert (asked.status_name, desk.store.accounts_total) == (WAITS, total)
    assert (await desk.shown(asked.proposal_id)).asked == "Duka\nKES\ntier 0\ntill:55\n"
    await desk.second(asked.proposal_id)
    again = await create(desk, request_id=own)
    assert (again.status_name, again.account_number, desk.store.accounts_total) == ("ok", total + 1, total + 1)
    assert (await create(desk, "operator/wafula", handles=[])).status_name == "ok"


async def test_no_account_is_proposed_that_is_more_than_the_second_person_sees(desk: Desk) -> None:
    phone = {"key": "msisdn", "value": "254799000001"}
    for change in (
        {"kind": AccountKind.CUSTOMER}, {"kind": AccountKind.ISSUANCE}, {"kind": 99}, {"flags": 0}, {"pin": "7391"},
        {"overdraft_limit_minor": 1}, {"handles": []}, {"handles": [phone]}, {"kind": AccountKind.AGENT},
        {"handles": [*TILL["handles"], {"key": "system", "value": "GHS/issuance"}]}, {"name": "A\nKES"}, {"ledger": 1},
    ):  # fmt: skip
        with pytest.raises(AbortedError, match=r"^(accounts|handles|name|ledger): must "):
            await create(desk, **change)
    assert (await create(desk, handles=[*TILL["handles"], phone])).status_name == WAITS


async def test_nothing_is_proposed_that_an_older_leader_could_not_show(desk: Desk) -> None:
    desk.town.node.put_rules(RETURNS_AND_NUMBERS)
    for call in (create(desk), update(desk, CARE, {"set_tier": 0})):
        with pytest.raises(AbortedError, match="older release"):
            await call
    assert (await update(desk, CARE, FREEZE)).status_name == "ok"


async def test_nobody_of_the_staff_raises_an_allowance_alone(desk: Desk) -> None:
    asked = await desk.put("allowances", "KES", "float = 100")
    assert (asked.status_name, desk.store.document("allowances", "KES")) == (WAITS, None)
    await desk.second(asked.proposal_id, "operations/baraka")
    assert desk.store.document("allowances", "KES").author == "amina and baraka"
    assert (await desk.put("allowances", "KES", "float = 200", "operator/wafula")).status_name == "ok"
    desk.ask_for_two('accounts = ["pin"]')
    assert (await desk.put("allowances", "KES", "float = 300", "operator/wafula")).status_name == WAITS


async def test_other_documents_are_neither_read_nor_put(desk: Desk) -> None:
    others = set(KINDS) - set(staff_rules.DOCUMENTS)
    assert "two_persons" in others
    assert set(staff_rules.DOCUMENTS) <= set(KINDS)
    for kind in (*others, "allowance_uses", staff_rules.CHANGES.name, "proposal", ""):
        for method in ("PutDocument", "PreviewDocument", "GetDocument", "ListDocuments"):
            with pytest.raises(AbortedError, match="the role finance may use only"):
                await desk.call(method, FINANCE, kind=kind)


async def test_only_an_operator_agrees_that_one_person_may_do_more(desk: Desk) -> None:
    desk.ask_for_two('accounts = ["pin"]')
    looser = await desk.put("two_persons", "all", "accounts = []", "operator/wafula")
    assert looser.status_name == WAITS
    for who in (FINANCE, OPERATIONS):
        with pytest.raises(AbortedError, match="may use only tariff"):
            await desk.second(looser.proposal_id, who)
    assert (await desk.second(looser.proposal_id, "operator/achieng")).checker == "achieng"
