"""All products together on a simulated cluster. More seeds: `kibubu simulate --platform --start 100 --seeds 1000`."""

import re
from contextlib import ExitStack

import pytest

from node.installed import PRODUCTS
from node.storage import backup
from node.storage.books.ledger_store import LedgerStore
from tests.leaks import instances_of
from tests.simulation.platform.planted import FAULTS, plant
from tests.simulation.platform.workloads import WORKLOADS
from tests.simulation.platform.workloads.business_payments import FIRST_ATTEMPTS
from tests.simulation.platform.workloads.rails import FATES
from tests.simulation.profiles import PLATFORM
from tests.simulation.run import run_many, run_seed
from tests.simulation.test_seeds import ROOT, fresh_seeds, simulate
from tests.turns import in_turns

FIXED_SEEDS, FRESH_SEEDS_COUNT = range(1, 21), 5
TAXED_SEEDS = (22, 23, 25)  # Their tariff has percentages and taxes, and customer protection is on.
WAITING_SEEDS = (32, 31)  # Unusual money also waits.
CALLBACK_SEEDS = (102, 100)  # The first attempt of a callback can be late, refused or lost.
SEEDS = (*FIXED_SEEDS, *TAXED_SEEDS, *WAITING_SEEDS, *CALLBACK_SEEDS)
# The planted faults that each seed is known to find quickly. If it stops finding one, the other seeds are searched.
FINDS = {
    2: {"largest_balance_ignored", "contradiction_ignored", "missed_days_skipped", "any_secret_redeems"},
    3: {"interest_remainder_dropped", "tax_remainder_dropped", "new_terms_reprice_debt"},
    4: {
        "fees_and_duty_swapped", "account_seen_inside_apply", "reversal_forgets_savings", "court_hold_is_doubled",
        "opt_out_ignored", "first_daily_fee_skipped", "write_off_keeps_limit", "repayment_leaves_a_cent",
        "unapproved_batch_pays", "refused_airtime_is_charged", "operator_lifts_legal_freeze", "paid_code_is_free_again",
        "bank_reference_in_other_case", "returns_exceed_payment", "id_opens_two_wallets",
    },
    5: {"refusal_releases_hold"},
    6: {
        "wrong_pin_pays_on_fast_path", "held_payment_is_posted", "time_out_refunds_sent_payment",
        "bill_misses_other_case", "open_wallet_is_erasable", "commission_to_customer",
    },
    7: {"rejected_report_keeps_holds"},
    14: {"quote_covers_other_amount"},
    22: {"allowance_is_for_each_payment", "levy_booked_as_duty"},
    32: {"wait_is_skipped_outside", "wait_is_skipped_inside", "wait_loses_its_rest"},
    102: {"refused_callback_is_delivered", "lost_callback_is_not_repeated"},
}  # fmt: skip
EVENTS = {
    "wait ended", "waiting money recovered", "waiting payment stopped", "waiting payment posted",
    "interest paid", "lock released", "overdraft drawn", "overdraft repaid", "daily fee charged", "instalment paid",
    "salary paid", "hold posted", "hold voided", "credit received", "credit in suspense", "job paused", "reversal ok",
    "redeem_voucher ok", "pay_request ok", "send_money payer_frozen", "leader killed in a daily run",
    "operation completed", "operation failed", "registration ok", "number changed", "closing refused",
    "customer erased", "legal freeze lifted", "mandate debited", "bill paid", "code paid", "remittance ok",
    "float moved", "trust interest shared", "airtime posted", "airtime voided",
    "recovered from savings", "backup restored", "backup restored in a daily run", "overdraft written off",
    "credit taken back", "credit taken from a frozen wallet", "credit not committed", "paid while cooling off",
    "stolen money returned", "victim reimbursed", "report rejected",
    *(f"partner reported {fate.lower()}" for fate in FATES), *(f"callback {fate}" for fate in FIRST_ATTEMPTS),
}  # fmt: skip


def events_without_violation(seeds):
    summary, _ = run_many(seeds, jobs=1, profile=PLATFORM)
    for one in summary.failed:
        pytest.fail(f"{one.violations}\nkibubu simulate --platform --start {one.seed} --seeds 1")
    return set(summary.events)


def test_every_product_has_a_workload():
    assert PRODUCTS.keys() - WORKLOADS.keys() == set()


def test_two_seeds_keep_every_invariant_and_leave_no_node_in_memory():
    before = instances_of(LedgerStore)
    assert {"interest paid", "taxed tariff"} <= events_without_violation([FIXED_SEEDS[2], TAXED_SEEDS[0]])
    assert instances_of(LedgerStore) <= before


def test_every_fault_can_still_be_planted():
    for name in FAULTS:
        with ExitStack() as stack:
            plant(name, stack)
    assert set().union(*FINDS.values()) <= FAULTS.keys()


@pytest.mark.long
def test_fixed_seeds_reach_every_event_and_keep_every_invariant():
    assert EVENTS - events_without_violation(SEEDS) == set()


@pytest.mark.long
def test_seeds_derived_from_the_source_keep_every_invariant():
    events_without_violation(fresh_seeds(ROOT / "node")[:FRESH_SEEDS_COUNT])


@pytest.mark.long
@pytest.mark.parametrize("name", in_turns(FAULTS))
def test_planted_fault_is_found(name):
    seeds = sorted(SEEDS, key=lambda seed: name not in FINDS.get(seed, ()))
    found = next(filter(None, (run_seed(seed, name, PLATFORM).violations for seed in seeds)), [])
    assert found
    assert not re.search("Error|logged|Traceback", found[0]), "an invariant must find the fault, not a crash"


@pytest.mark.long
def test_backup_that_omits_the_journal_is_found(monkeypatch):
    monkeypatch.setattr(backup, "_apply_journal", lambda *_: None)
    found = next(filter(None, (run_seed(seed, profile=PLATFORM).violations for seed in FIXED_SEEDS)))
    assert "what comes before" in found[0]


@pytest.mark.long
def test_same_seed_has_the_same_trace_in_every_process():
    first, second = (simulate("--trace", "--profile", PLATFORM, hash_seed=one).stdout.splitlines()[-1] for one in "12")
    assert first.startswith("trace hash")
    assert first == second
