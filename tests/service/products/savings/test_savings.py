"""The rules of savings: limits, freezes, the fraud check, locks and the terms."""

import numpy as np
import pytest
from kibubu.raft.v1 import raft_pb2
from prometheus_client import CollectorRegistry

from fraud.ledger.replay import Replay
from node.ledger.columns import AccountFlag, AccountKind, Column
from node.ledger.features import FEATURE_COLUMN_COUNT
from node.products.savings import records, terms
from node.products.savings.orders import LOCK, SAVE, WITHDRAW
from node.service.fraud.rules import FraudRules, Listed, Rule
from node.service.payments.pipeline import PaymentPipeline
from node.service.rpc.metrics import NodeMetrics
from node.service.settings.documents import DocumentChanges
from tests.fraud.ledger.test_replay import entries, facts_of
from tests.service.one_node import raw
from tests.service.payments.test_destinations import ShippedModel
from tests.service.products.savings.bank import Bank, document, put_terms
from tests.service.street import AbortedError

SAVED_MINOR, DAY_MINOR = 365_000, 150  # 15 % a year


@pytest.fixture
async def bank(town):
    tier = b'[[tier]]\nnumber = 1\nname = "T"\ncurrency = "KES"\nutc_offset_minutes = 180\nbalance_maximum = 10000\n'
    town.document("tiers", "tiers", tier)
    return Bank(town)


@pytest.fixture
async def saver(bank):
    (who,) = bank.town.parties([AccountKind.CUSTOMER], shillings=10_000, tier=1)
    assert (await bank.manage(who, "OPEN")).status_name == "ok"
    assert (await bank.move(who, SAVE, SAVED_MINOR)).status_name == "ok"
    return who


async def test_choice_that_another_write_overtakes_sends_no_notice_and_stays_refused(bank, saver, monkeypatch):
    node, notices = bank.town.node, records.NOTICE.version(bank.store, saver.account)

    def overtaken(data, callback):
        monkeypatch.undo()
        node.command(put_document=records.CHOICES.put(saver.account, records.CHOICES.codec.empty()).put_document)
        node.propose(data, callback)

    submit, request_id = bank.leader.admission.submit, raw(bank.town.new_id())

    async def after_the_pin(**submission):
        if not submission.get("payments"):
            monkeypatch.setattr(node, "propose", overtaken)
        return await submit(**submission)

    monkeypatch.setattr(bank.leader.admission, "submit", after_the_pin)
    for _ in range(2):
        assert (await bank.manage(saver, "DECLINE_INTEREST", request_id=request_id)).status_name == "refused_by_ledger"
    assert records.NOTICE.version(bank.store, saver.account) == notices
    assert (await bank.manage(saver, "DECLINE_INTEREST")).savings.declines_interest


async def test_interest_is_paid_less_tax_and_is_no_activity(bank, saver):
    features = bank.store.columns[saver.account, Column.FEATURES :].tolist()
    await bank.pass_days(1)
    assert (bank.system_minor(terms.BANK), bank.system_minor(terms.TAX)) == (-DAY_MINOR, 22)
    assert bank.savings(saver).balance_minor == SAVED_MINOR + DAY_MINOR - 22
    assert bank.store.columns[saver.account, Column.FEATURES :].tolist() == features


async def test_withdrawal_respects_the_wallets_cap_and_the_savings_balance(bank, saver):
    too_much = await bank.move(saver, WITHDRAW, SAVED_MINOR + 1)
    assert (too_much.status_name, too_much.payer_has_minor) == ("insufficient_funds", SAVED_MINOR)
    bank.town.fund([(saver.account, 1)])
    assert (await bank.move(saver, WITHDRAW, SAVED_MINOR)).status_name == "payee_balance_limit_exceeded"
    assert (await bank.move(saver, WITHDRAW, SAVED_MINOR - 1)).payer_balance_minor == 1_000_000


def use_rules(bank, rules):
    leader = bank.leader
    leader.pipeline = PaymentPipeline(
        leader.view, leader.admission, bank.town.check, NodeMetrics(CollectorRegistry()), unscored_allow_max_minor=0,
        rules=lambda: rules,
    )  # fmt: skip


@pytest.mark.parametrize("rule", [Rule.REFUSE_LIST, Rule.HOLD_LIST])
@pytest.mark.parametrize("kind", [SAVE, WITHDRAW, LOCK], ids=lambda kind: kind.kind.name)
async def test_wallet_on_a_fraud_list_moves_nothing(bank, saver, rule, kind):
    await bank.manage(saver, "START_LOCK", lock_days=10, target_minor=500_000)
    use_rules(bank, FraudRules(lists=(Listed(saver.phone, rule, bank.town.now_ns + 10**12),)))
    assert (await bank.move(saver, kind, 1_000)).status_name == "refused_by_fraud_check"


@pytest.mark.parametrize("kind", [SAVE, LOCK], ids=lambda kind: kind.kind.name)
async def test_deposits_stop_at_the_maximum_of_the_wallets_tier(bank, saver, kind):
    put_terms(bank.town.node, document() + b"tiers = [{ tier = 1, balance_max_minor = 400_000 }]")
    await bank.manage(saver, "START_LOCK", lock_days=10, target_minor=500_000)
    await bank.move(saver, LOCK, SAVED_MINOR)
    assert (await bank.move(saver, kind, 35_001)).status_name == "payee_balance_limit_exceeded"
    assert (await bank.move(saver, kind, 35_000)).status_name == "ok"


@pytest.mark.parametrize("kind", [SAVE, WITHDRAW, LOCK], ids=lambda kind: kind.kind.name)
async def test_move_changes_no_fraud_feature(bank, saver, kind):
    await bank.manage(saver, "START_LOCK", lock_days=10, target_minor=500_000)
    before = bank.store.columns[saver.account].copy()
    assert (await bank.move(saver, kind, 100_000)).status_name == "ok"
    changed = set(np.flatnonzero(bank.store.columns[saver.account] != before).tolist())
    assert not changed & set(range(Column.FEATURES, Column.FEATURES + FEATURE_COLUMN_COUNT))


@pytest.mark.parametrize("round_trips", [0, 3])
async def test_shipped_model_holds_a_theft_whether_or_not_the_money_was_in_savings(town, round_trips):
    bank = Bank(town)
    bank.change_leader(fraud=ShippedModel())
    saver, keeper, *others = town.parties([AccountKind.CUSTOMER] * 6, shillings=100)
    await bank.manage(saver, "OPEN")

    async def both_send(payees, amount_minor):
        return [
            await bank.leader.pay(next(town.ids), payer_msisdn=who.phone, payee=to.phone, amount_minor=amount_minor)
            for who, to in zip((saver, keeper), payees, strict=True)
        ]

    for _ in range(10):
        town.pass_time(bank.leader, 7 * 86_400)
        town.fund([(saver.account, 460_000), (keeper.account, 460_000)])
        await both_send(others[:2], 50_000)
        town.pass_time(bank.leader, 3_600)
        assert (await bank.move(saver, SAVE, 400_000)).status_name == "ok"
    town.pass_time(bank.leader, 3 * 86_400)
    for kind in (WITHDRAW, *(SAVE, WITHDRAW) * round_trips):
        assert (await bank.move(saver, kind, 4_000_000)).status_name == "ok"
    town.pass_time(bank.leader, 60)
    saved, kept = await both_send(others[2:], 3_950_000)
    assert (saved.status_name, kept.status_name) == ("held_for_review", "held_for_review")
    assert saved.score_ppm == kept.score_ppm


async def test_training_leaves_out_withdrawals(bank, saver):
    assert (await bank.move(saver, WITHDRAW, 100_000)).status_name == "ok"
    paid, _ = Replay(facts_of(bank.town.node)).take(entries(bank.town.node))
    assert WITHDRAW.kind not in paid["kind"]


async def test_late_run_ignores_moves_after_midnight(bank, saver):
    await bank.pass_days(0)
    bank.go_to(bank.today + 1, 1)
    await bank.move(saver, SAVE, SAVED_MINOR)
    await bank.move(saver, WITHDRAW, 100_000)
    await bank.pass_days(0)
    assert bank.system_minor(terms.BANK) == -DAY_MINOR


@pytest.mark.parametrize("event", ["pin", "sim"])
async def test_withdrawal_is_refused_in_the_cool_down(bank, saver, event):
    use_rules(bank, FraudRules(**{f"{event}_cool_down_h": 24, f"{event}_cool_down_from_minor": 1_000}))
    bank.town.pass_time(bank.leader, 30 * 86_400)
    if event == "pin":
        bank.town.node.set_pin(saver.account, "2468")
    else:
        swap = {"account_number": saver.account, "swapped_s": bank.town.now_ns // 10**9}
        bank.town.commands([raft_pb2.Command(set_sim_swap_time=swap)])
    assert (await bank.move(saver, WITHDRAW, 50_000)).status_name == "refused_by_fraud_check"
    bank.town.pass_time(bank.leader, 86_401)
    assert (await bank.move(saver, WITHDRAW, 50_000)).status_name == "ok"


async def test_frozen_wallet_earns_interest_but_changes_nothing(bank, saver):
    bank.town.set_flags(saver.account, AccountFlag.FROZEN)
    await bank.pass_days(1)
    assert (await bank.manage(saver, "DECLINE_INTEREST")).status_name == "payer_frozen"
    assert (await bank.manage(saver, "READ")).savings.balance_minor > SAVED_MINOR


async def test_frozen_savings_account_gets_its_interest_after_the_freeze(bank, saver):
    account = bank.savings(saver).savings_account
    bank.town.set_flags(account, AccountFlag.FROZEN)
    await bank.pass_days(2)
    assert bank.system_minor(terms.BANK) == 0
    bank.town.set_flags(account)
    await bank.pass_days(1)
    assert bank.system_minor(terms.BANK) == -3 * DAY_MINOR


async def test_wallet_that_closes_before_a_late_run_is_left_empty(bank, saver):
    await bank.pass_days(0)
    bank.go_to(bank.today + 1, 1)
    await bank.move(saver, WITHDRAW, SAVED_MINOR)
    bank.town.fund([(saver.account, -1_000_000)])
    bank.town.set_flags(saver.account, AccountFlag.CLOSED)
    await bank.pass_days(0)
    assert bank.savings(saver).balance_minor == 0


@pytest.mark.parametrize(("is_early", "days", "interest_minor"), [(False, 10, 1_800), (True, 3, 450)])
async def test_lock_keeps_its_rate_and_an_early_unlock_earns_the_ordinary_one(
    bank, saver, is_early, days, interest_minor
):
    await bank.move(saver, WITHDRAW, SAVED_MINOR)
    await bank.manage(saver, "START_LOCK", lock_days=10, target_minor=500_000)
    await bank.move(saver, LOCK, SAVED_MINOR)
    put_terms(bank.town.node, document(locks={10: 1}))
    assert (await bank.manage(saver, "START_LOCK", lock_days=10, target_minor=1)).status_name == "request_already_paid"
    if is_early:
        await bank.manage(saver, "UNLOCK_EARLY")
    await bank.pass_days(days - 1)
    assert (await bank.move(saver, WITHDRAW, 1)).status_name == "insufficient_funds"
    await bank.pass_days(1)
    assert (bank.savings(saver).locked_minor, bank.system_minor(terms.BANK)) == (0, -interest_minor)
    assert (await bank.move(saver, LOCK, 1)).status_name == "payee_not_found"


async def test_change_needs_the_pin_and_a_late_retry_does_not_repeat_it(bank, saver):
    assert (await bank.manage(saver, "READ", "1111")).status_name == "pin_wrong"
    await bank.manage(saver, "DECLINE_INTEREST", request_id=raw(77))
    await bank.manage(saver, "ACCEPT_INTEREST")
    assert not (await bank.manage(saver, "DECLINE_INTEREST", request_id=raw(77))).savings.declines_interest
    with pytest.raises(AbortedError, match="target_minor"):
        await bank.manage(saver, "START_LOCK", lock_days=10)


async def test_only_customers_can_save(bank):
    (agent,) = bank.town.parties([AccountKind.AGENT], shillings=100)
    assert (await bank.manage(agent, "OPEN")).status_name == "payer_not_found"
    assert (await bank.move(agent, SAVE, 100)).status_name == "payee_not_found"


@pytest.mark.parametrize(
    ("body", "message"),
    [
        (document(bands=[(0, 1)]), "effective: must not be before today"),
        (document("2100-01-01T00:00:00", [(5, 1), (5, 2)]), "bands: from_minor must rise"),
        (document("2100-01-01T00:00:00", [(0, 10_001)]), "rate_bps"),
        (document() + b"tiers = [{ tier = 1, balance_max_minor = 900_000_001 }]", "tiers: balance_max_minor"),
        (document() + b"tiers = [" + b"{ tier = 1, balance_max_minor = 0 }," * 2 + b"]", "tiers: each tier"),
        (document(currency="UGX"), "first create an account of the kind savings"),
    ],
)
async def test_bad_terms_are_refused(bank, body, message):
    present = DocumentChanges(bank.store, bank.town.tariffs, bank.leader.view.time_ns, FraudRules())
    with pytest.raises(ValueError, match=message):
        terms.describe_change(present, raft_pb2.PutDocument(kind="savings", body=body))


async def test_shipped_model_scores_an_honest_withdrawal_and_lets_it_pass(bank, saver):
    bank.change_leader(fraud=ShippedModel())
    bank.town.fund([(saver.account, -bank.town.balance(saver.account))])
    bank.town.pass_time(bank.leader, 60 * 86_400)
    outcome = await bank.move(saver, WITHDRAW, SAVED_MINOR)
    assert (outcome.status_name, outcome.score_ppm > 0) == ("ok", True)
