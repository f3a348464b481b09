"""The authority of freezes, care's and analysts' changes, and what approvers are shown."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from kibubu.business.v1.common_pb2 import Credential
from kibubu.raft.v1.raft_pb2 import ChangeFlags, Command, Proposed, SetName
from kibubu.review.v1.review_pb2 import VERDICT_RELEASE

from node.ledger import tiers
from node.ledger.columns import AccountFlag, AccountKind
from node.ledger.ruleset import RELATIONS
from node.ledger.statuses import FraudDecision
from node.service.accounts.customer_records import CUSTOMER, SUSPENSION, Customer, Identity, Suspension
from node.service.api_keys.changes import claims_on_approval
from node.service.api_keys.keys import BUSINESS_ACCOUNT, SECRET_OWNER, BoundAccount, BusinessAccount, SecretOwner
from node.service.approvals.proposals import Proposals
from node.service.approvals.summaries import Fact, texts_of
from node.service.fraud.rules import rules_of
from tests.service.api_keys.test_console import make
from tests.service.approvals.test_staff_rules import FREEZE, THAW, UNLOCK, update
from tests.service.outputs.audit.bank import Bank
from tests.service.staff.desk import ANALYST, CARE, OPERATIONS, SECOND, WAITS
from tests.service.street import AbortedError

CLOSE = {"change_flags": {"add": AccountFlag.CLOSED}}
PHONE, HOUR_NS = "254799000001", 3_600 * 10**9


@pytest.fixture
async def bank(tmp_path: Path) -> AsyncIterator[Bank]:
    made = Bank(tmp_path)
    yield made
    made.close()


async def account(bank: Bank, number: int = 0) -> Any:
    return (await bank.call("LookupAccounts", CARE, account_numbers=[number or bank.me.account])).accounts[0]


async def facts(bank: Bank, proposal_id: str) -> dict[str, str]:
    return {one.name: one.value for one in (await bank.shown(proposal_id)).facts}


async def listed(bank: Bank, verdict: str, until: str = "2100-01-01", msisdn: str = PHONE) -> str:
    entry = {"msisdn": msisdn, "verdict": verdict, "until": until}
    return str((await bank.call("ChangeFraudList", ANALYST, request_id=bank.new_id(), entry=entry)).proposal_id)


@pytest.mark.parametrize("who", ["analyst/chege", "operator/chege"])
async def test_care_cannot_lift_a_higher_freeze_alone(bank: Bank, who: str) -> None:
    await update(bank, CARE, FREEZE)
    freezing = FREEZE | {"request_id": bank.new_id(), "account_number": bank.me.account}
    await bank.call("UpdateAccounts", who, why="Mule account", updates=[freezing])
    await update(bank, CARE, FREEZE)
    assert [(await update(bank, CARE, *one)).status_name for one in ([FREEZE, THAW], [CLOSE])] == [WAITS] * 2
    proposal_id, freeze = (await update(bank, CARE, THAW)).proposal_id, (await account(bank)).freeze
    assert (f"{freeze.role}/{freeze.person}", freeze.reason) == (who, "Mule account")
    assert (await facts(bank, proposal_id))["Reason for the freeze"] == "Mule account"
    await bank.second(proposal_id)
    assert not (await account(bank)).HasField("freeze")
    await update(bank, CARE, FREEZE)
    assert (await update(bank, CARE, THAW)).status_name == "ok"


async def test_a_freeze_in_flight_is_not_lifted_or_replaced(bank: Bank) -> None:
    _, _, thawed = await asyncio.gather(
        update(bank, ANALYST, FREEZE), update(bank, CARE, FREEZE), update(bank, CARE, THAW)
    )
    assert (thawed.status_name, (await account(bank)).freeze.role) == (WAITS, "analyst")
    assert (await update(bank, "analyst/chege", THAW)).status_name == "ok"


async def test_a_freeze_without_a_record_needs_two_and_that_of_a_business_does_not(bank: Bank) -> None:
    flags = ChangeFlags(account_number=bank.me.account, add=AccountFlag.FROZEN)
    bank.town.commands([Command(request_id=bank.new_id(), change_flags=flags)])
    assert (await update(bank, CARE, THAW)).status_name == WAITS
    bank.town.commands([SUSPENSION.put(bank.me.account, Suspension("duka"))])
    assert (await account(bank)).freeze.person == "duka"
    assert (await update(bank, CARE, THAW)).status_name == "ok"


async def test_the_pin_and_the_closure_of_an_outlet_need_two(bank: Bank) -> None:
    for outlet in (bank.shop, bank.biller, bank.agent):
        for change in ({"reset_pin": "7391"}, UNLOCK, CLOSE):
            assert (await update(bank, CARE, change | {"account_number": outlet.account})).status_name == WAITS
    (empty,) = bank.town.parties([AccountKind.CUSTOMER], shillings=0)
    assert (await update(bank, CARE, CLOSE | {"account_number": empty.account})).status_name == "ok"
    assert (await update(bank, CARE, CLOSE)).status_name == "account_has_balance"


async def test_care_records_a_sim_swap_but_cannot_end_its_cool_down(bank: Bank) -> None:
    now_ns = bank.leader.view.time_ns()
    assert (await update(bank, CARE, {"set_sim_swap_time_ns": now_ns})).status_name == "ok"
    for time_ns in (0, now_ns - HOUR_NS, now_ns + HOUR_NS):
        with pytest.raises(AbortedError, match="after the last recorded SIM swap"):
            await update(bank, CARE, {"set_sim_swap_time_ns": time_ns})


async def test_an_id_correction_keeps_its_approval_rule_and_is_found_by_its_number(bank: Bank) -> None:
    async def record(number: str) -> str:
        identity = {"id_kind": "national_id", "id_number": number, "birth_date": "1980-01-31"}
        own = {"request_id": bank.new_id(), "account_number": bank.me.account}
        return str((await bank.call("RecordId", CARE, identity=identity, **own)).proposal_id)

    async def found(*numbers: str) -> list[list[int]]:
        return [[*(await bank.call("LookupIdNumber", CARE, id_number=one)).account_numbers] for one in numbers]

    assert await record("87651234") == ""
    bank.ask_for_two('accounts = ["pin"]')
    proposal_id = await record("87651299")
    assert await found("08765 1234", "87651299", "") == [[bank.me.account], [], []]
    assert ("ID number", "87651299", "87651234") in [
        (one.name, one.value, one.before) for one in (await bank.shown(proposal_id)).facts
    ]
    await bank.second(proposal_id)
    assert await found("87651234", "87651299") == [[], [bank.me.account]]


async def test_a_rejected_key_leaves_its_account_and_secret_free(bank: Bank) -> None:
    async def owner() -> str:
        return str((await bank.call("GetBusinessAccount", CARE, account_number=bank.shop.account)).business)

    wrong, right, rival = [
        (await make(bank, None, f"new-key-{number}", OPERATIONS, business=name)).proposal_id
        for number, name in enumerate(("sokko", "soko", "other"))
    ]
    await bank.second(wrong, approve=False)
    assert (await owner(), bank.store.documents("api_secret", "", 10)) == ("", [])
    assert (await bank.second(right)).outcome == "ok"
    assert (await owner(), len(bank.keys.check(Credential(secret="the-secret-of-new-key-1")).accounts)) == ("soko", 1)
    with pytest.raises(AbortedError, match="belongs to soko"):
        await bank.second(rival)


async def test_approved_key_claims_nothing_if_its_secret_is_taken_at_the_same_time(bank: Bank) -> None:
    node, proposal_id = bank.town.node, (await make(bank, None, "new-key-1", OPERATIONS)).proposal_id
    secret, _ = claims_on_approval(bank.store, Proposals(bank.store, None).find(proposal_id).proposed)
    secret.put_document.body = SECRET_OWNER.encode(SecretOwner("rival-key"))
    node.before_next_entry(lambda: node.command(put_document=secret.put_document))
    assert (await bank.second(proposal_id)).outcome == "group_failed"
    assert (bank.keys.find("new-key-1"), bank.keys.business_of(bank.shop.account)) == (None, "")
    assert (await bank.second((await make(bank, None, "new-key-2", OPERATIONS)).proposal_id)).outcome == "ok"
    assert bank.keys.business_of(bank.shop.account) == "duka"


async def overlapping(bank: Bank, *calls: Any) -> list[Any]:
    """Start each call while the entries of the earlier ones are not applied yet."""
    bank.node.immediate, tasks = False, []
    for call in calls:
        tasks.append(asyncio.create_task(call))
        await bank.node.until_waiting(len(tasks))
    bank.node.immediate = True
    while bank.node.waiting:
        bank.node.apply_next()
    return await asyncio.gather(*tasks, return_exceptions=True)


@pytest.mark.parametrize("business", ["duka", "other"])
async def test_approval_of_a_key_sees_the_claims_of_one_in_flight(bank: Bank, business: str) -> None:
    later = (await make(bank, None, "new-key-2", OPERATIONS, business=business)).proposal_id
    digest = (await bank.shown(later)).digest
    approval = bank.call("DecideProposal", SECOND, proposal_id=later, digest=digest, approve=True)
    made, result = await overlapping(bank, make(bank, None, "new-key-1", "operator/amina"), approval)
    assert made.key.business == "duka"
    if business == "duka":
        assert result.proposal.outcome == "ok"
    else:
        assert "belongs to duka" in str(result)
        assert not (await bank.shown(later)).checker


async def test_overlapping_keys_of_one_business_and_a_retry_all_succeed(bank: Bank) -> None:
    for pair in (("new-key-1", "new-key-2"), ("new-key-3", "new-key-3")):
        made = await overlapping(bank, *(make(bank, None, one, "operator/amina") for one in pair))
        assert tuple(one.key.key_id for one in made) == pair


async def test_withdrawal_and_approval_do_not_wait_for_the_claims_of_another_key(bank: Bank) -> None:
    key = (await make(bank, None, "new-key-1", "operator/amina")).key
    key.withdrawn, later = True, (await make(bank, None, "new-key-2", OPERATIONS)).proposal_id
    approval = {"proposal_id": later, "digest": (await bank.shown(later)).digest, "approve": True}
    for other, call in (
        ("new-key-3", bank.call("PutKey", "operator/amina", key=key)),
        ("new-key-4", bank.call("DecideProposal", SECOND, **approval)),
    ):
        position = bank.store.applied_position
        await overlapping(bank, make(bank, None, other, "operator/amina"), call)
        assert bank.store.applied_position == position + 2, "a wait would add an empty entry"
    assert [bank.keys.record(one).value.withdrawn for one in ("new-key-1", "new-key-2")] == [True, False]


async def test_overlapping_retry_of_a_key_change_succeeds(bank: Bank) -> None:
    key = (await make(bank, None, "new-key-1", "operator/amina")).key
    key.requests_per_s_max = 7
    changed = await overlapping(bank, *(bank.call("PutKey", "operator/amina", key=key) for _ in range(2)))
    assert [one.key.requests_per_s_max for one in changed] == [7, 7]


async def test_key_without_approval_claims_nothing_if_its_account_is_taken_at_the_same_time(bank: Bank) -> None:
    node, number = bank.town.node, bank.shop.account
    taken = BusinessAccount(BoundAccount("till", bank.shop.number, "KES", number), "other")
    node.before_next_entry(lambda: node.command(put_document=BUSINESS_ACCOUNT.put(number, taken).put_document))
    with pytest.raises(AbortedError, match="somebody else has changed"):
        await make(bank, None, "new-key-1", "operator/amina")
    assert (bank.keys.find("new-key-1"), bank.store.documents("api_secret", "", 10)) == (None, [])
    assert (await make(bank, None, "new-key-1", "operator/amina", business="other")).key.business == "other"


async def test_approved_key_may_name_one_account_by_two_numbers(bank: Bank) -> None:
    handle = {"key": "till", "value": "654321"}
    added = {"request_id": bank.new_id(), "account_number": bank.shop.account, "add_handle": handle}
    assert (await bank.call("UpdateAccounts", "operator/amina", updates=[added])).results[0].status_name == "ok"
    tills = [{"kind": "till", "number": one, "currency": "KES"} for one in (bank.shop.number, "654321")]
    proposal_id = (await make(bank, None, "new-key-1", OPERATIONS, accounts=tills)).proposal_id
    assert (await bank.second(proposal_id)).outcome == "ok"
    assert bank.keys.business_of(bank.shop.account) == "duka"


async def test_approved_tiers_apply_although_no_group_may_hold_them(bank: Bank) -> None:
    body = (Path(__file__).parents[3] / "cluster/samples/tiers.toml").read_bytes()
    put = Command(put_document={"kind": tiers.KIND, "key": tiers.KEY, "body": body, "author": "amina"})
    proposal_id, command = Proposals(bank.store, None, bank.leader.view.time_ns).proposing("amina", [put])
    await bank.leader.admission.submit(commands=[command])
    assert (await bank.second(proposal_id)).outcome == "ok"
    assert bank.store.document(tiers.KIND, tiers.KEY).body == body


async def test_verdict_that_waits_for_another_leaves_no_empty_audit_record(bank: Bank) -> None:
    bank.town.check.decision = FraudDecision.HOLD
    held, analysts = await bank.id_of((await bank.pay()).receipt), ("analyst/imani", "analyst/juma")
    calls = (bank.call("DecideHeldPayment", one, payment_id=held, verdict=VERDICT_RELEASE) for one in analysts)
    assert not any(isinstance(one, Exception) for one in await overlapping(bank, *calls))
    counts = [one.change_count for one in await bank.listed() if one.method == "DecideHeldPayment"]
    assert min(counts) > 0


async def test_during_an_upgrade_a_proposed_key_makes_its_claims_at_once(bank: Bank) -> None:
    bank.town.node.put_rules(RELATIONS)
    await make(bank, None, "new-key-1", OPERATIONS)
    assert bank.keys.business_of(bank.shop.account) == "duka"


async def test_a_key_is_summarised_in_words(bank: Bank) -> None:
    unlimited = (await make(bank, None, "new-key-1", OPERATIONS, daily_max_minor={})).proposal_id
    shown, name = await facts(bank, unlimited), (await account(bank, bank.shop.account)).name
    assert (shown["Daily limit"], shown["Permissions"]) == ("No daily limit", "Pay out; Read; Approve")
    assert shown["Accounts"] == f"{name} (till {bank.shop.number})"
    assert (await facts(bank, (await make(bank, None, "new-key-2", OPERATIONS)).proposal_id))[
        "Daily limit"
    ] == "KES 10.00"


async def test_proposals_are_paged_and_counted(bank: Bank, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("node.service.approvals.proposals.PROPOSALS_SHOWN_MAX", 2)
    rejected, *pending = [(await bank.move(100 + number)).proposal_id for number in range(4)]
    await bank.second(rejected, approve=False)
    first = await bank.call("ListProposals", SECOND)
    last = await bank.call("ListProposals", SECOND, page_token=first.next_page_token)
    assert ([one.proposal_id for one in (*first.proposals, *last.proposals)], last.next_page_token) == (
        sorted(pending),
        "",
    )
    assert (await bank.call("ListApprovals", SECOND, count_only=True)).counts["float"] == 3
    bank.wait(8 * 86_400)
    assert (await bank.call("ListApprovals", SECOND, count_only=True)).counts["float"] == 0


async def test_an_analyst_tightens_a_list_alone_and_relaxes_it_with_a_second_person(bank: Bank) -> None:
    bank.town.document("fraud_rules", "all", b"cap_minor = 77")
    assert [await listed(bank, "hold"), await listed(bank, "refuse")] == ["", ""]
    assert all([await listed(bank, "hold"), await listed(bank, "refuse", "2099-01-01")])
    assert await listed(bank, "allow", msisdn="254799000002")
    removal = await listed(bank, "")
    assert (await facts(bank, removal)) == {"Phone": PHONE, "Fraud list": "Not listed"}
    assert [one.verdict for one in (await bank.call("GetFraudLists", ANALYST)).entries] == ["refuse"]
    with pytest.raises(AbortedError, match="another person"):
        await bank.second(removal, ANALYST)
    assert (await bank.second(removal, "analyst/chege")).outcome == "ok"
    rules = rules_of(bank.store.document("fraud_rules", "all").body)
    assert (rules.lists, rules.cap_minor) == ((), 77)


async def test_an_invalid_list_entry_changes_nothing(bank: Bank) -> None:
    for entry in (
        ("block",),
        ("hold", "2001-01-01"),
        ("hold", "soon"),
        ("hold", "2100-01-01", "0799000001"),
        ("", "", "1\nx"),
    ):
        with pytest.raises(AbortedError, match=r"^entry"):
            await listed(bank, *entry)
    assert bank.store.document("fraud_rules", "all") is None


async def test_an_analyst_writes_labels_and_no_other_document(bank: Bank) -> None:
    label = 'label = "fraud"\nsource = "confirmed"'
    assert (await bank.put("fraud_label", "ab" * 16, label, ANALYST)).status_name == "ok"
    for kind in ("fraud_rules", "tariff"):
        with pytest.raises(AbortedError, match="may use only fraud_label"):
            await bank.put(kind, "all", "", ANALYST)
    with pytest.raises(AbortedError, match="may only withdraw its own"):
        await bank.second((await bank.move(100)).proposal_id, "analyst/chege")


async def test_an_analyst_sees_the_balance_after_the_fee(bank: Bank) -> None:
    assert (await bank.pay(amount_minor=150_000)).fee_minor
    newest = bank.review._queue.history(bank.me.account)[0]
    assert newest.balance_after_minor == (await account(bank)).balance_minor


async def test_an_id_correction_that_also_sets_the_name_can_be_shown(bank: Bank) -> None:
    number = bank.me.account
    customer = Customer(
        bank.new_id(), bank.me.phone, "Zawadi Mwangi", Identity("passport", "A123456", "1990-12-31"), 0, 0
    )
    commands = [
        CUSTOMER.command(number, customer),
        Command(set_name=SetName(account_number=number, name=customer.name)),
    ]
    assert Fact("Name", "Zawadi Mwangi") in texts_of(bank.store, Proposed(commands=commands)).facts
