"""An operator records the ID of somebody who has an account."""

from __future__ import annotations

import pytest

from node.ledger.columns import AccountKind
from node.service.approvals.maker_checker import Decision
from node.service.approvals.proposals import Proposals
from tests.service.products.customers.counter import ID_NUMBER, OTHER_PHONE, PHONE, AbortedError, Counter


def _old_customer(counter: Counter) -> int:
    return counter.town.parties([AccountKind.CUSTOMER], phone=PHONE)[0].account


async def test_an_id_is_recorded_and_corrected(counter: Counter) -> None:
    account = _old_customer(counter)
    assert (await counter.show_id()).status_name == "reset_needs_customer_care"
    assert [(await counter.record_id(account)).status_name for _ in range(2)] == ["ok", "ok"]
    assert ((await counter.registration()).operator, (await counter.show_id()).status_name) == ("amina", "reset_waits")
    assert (await counter.register(msisdn=OTHER_PHONE)).status_name == "id_used_before"
    await counter.record_id(account, id_number="55556666")
    assert not counter.standing().reset_ready_time_ns
    await counter.join(msisdn=OTHER_PHONE)
    assert (await counter.record_id(account)).status_name == "id_used_before"


async def test_a_mistake_names_its_field(counter: Counter) -> None:
    account = _old_customer(counter)
    for field in ("id_kind", "id_number", "birth_date"):
        with pytest.raises(AbortedError, match=f"INVALID_ARGUMENT: identity.{field}: "):
            await counter.record_id(account, **{field: "?"})
    for number in (0, account + 1, 2**64 - 1, counter.agent.account):
        with pytest.raises(AbortedError, match="INVALID_ARGUMENT: account_number: "):
            await counter.record_id(number)
    assert counter.node.proposed == 0


async def test_what_an_older_release_blocked_after_wrong_pins_stays_shut(counter: Counter) -> None:
    account = _old_customer(counter)
    await counter.lock()
    counter.node.command(block_account={"account_number": account})
    await counter.record_id(account)
    assert (await counter.show_id()).status_name == "reset_needs_customer_care"


async def test_where_pins_need_two_persons_so_does_an_id(counter: Counter) -> None:
    counter.town.document("two_persons", "all", b'accounts = ["pin"]')
    asked = await counter.record_id(_old_customer(counter))
    assert asked.status_name == "waits_for_another_person"
    assert (await counter.show_id()).status_name == "reset_needs_customer_care"
    proposals = Proposals(counter.store, counter.leader.admission, counter.leader.view.time_ns)
    stored = proposals.find(asked.proposal_id)
    assert stored is not None
    assert ID_NUMBER in proposals.described(stored).asked
    await proposals.decide(stored, Decision("baraka", "operator", True, proposals.described(stored).digest))
    assert (await counter.show_id()).status_name == "reset_waits"
    assert (await counter.register(msisdn=OTHER_PHONE)).status_name == "id_used_before"
