"""All products together on a simulated cluster. More seeds: `kibubu simulate --platform --start 100 --seeds 1000`."""

import re
from contextlib import ExitStack

import pytest

from node.service.installed import PRODUCTS
from node.storage import backup
from tests.simulation.platform.planted import FAULTS, plant
from tests.simulation.platform.workloads import WORKLOADS
from tests.simulation.platform.workloads.rails import FATES
from tests.simulation.profiles import PLATFORM
from tests.simulation.run import run_many, run_seed
from tests.simulation.test_seeds import ROOT, fresh_seeds, simulate

FIXED_SEEDS, FRESH_SEEDS_COUNT = range(1, 21), 5
TAXED_SEEDS = (22, 23, 25)  # Their tariff has percentages and taxes, and customer protection is on.
WAITING_SEEDS = (32, 31)  # Unusual money also waits.
EVENTS = {
    "wait ended", "waiting money recovered", "waiting payment stopped", "waiting payment posted",
    "interest paid", "lock released", "overdraft drawn", "overdraft repaid", "daily fee charged", "instalment paid",
    "salary paid", "hold posted", "hold voided", "credit received", "credit in suspense", "job paused", "reversal ok",
    "redeem_voucher ok", "pay_request ok", "send_money payer_frozen", "leader killed in a daily run",
    "operation completed", "operation failed", "registration ok", "number changed", "closing refused",
    "customer erased", "legal freeze lifted", "mandate debited", "bill paid", "code paid", "remittance ok",
    "float moved", "trust interest shared", "airtime posted", "airtime voided",
    "recovered from savings", "backup restored", "backup restored in a daily run", "overdraft written off",
    "credit taken back", "credit not committed", "paid while cooling off",
    "stolen money returned", "victim reimbursed", "report rejected",
    *(f"partner reported {fate.lower()}" for fate in FATES),
}  # fmt: skip


def events_without_violation(seeds):
    summary, _ = run_many(seeds, jobs=1, profile=PLATFORM)
    for one in summary.failed:
        pytest.fail(f"{one.violations}\nkibubu simulate --platform --start {one.seed} --seeds 1")
    return set(summary.events)


def test_every_product_has_a_workload():
    assert PRODUCTS.keys() - WORKLOADS.keys() == set()


def test_two_seeds_keep_every_invariant():
    assert {"interest paid", "taxed tariff"} <= events_without_violation([FIXED_SEEDS[2], TAXED_SEEDS[0]])


def test_every_fault_can_still_be_planted():
    for name in FAULTS:
        with ExitStack() as stack:
            plant(name, stack)


@pytest.mark.long
def test_fixed_seeds_reach_every_event_and_keep_every_invariant():
    assert EVENTS - events_without_violation([*FIXED_SEEDS, *TAXED_SEEDS, *WAITING_SEEDS]) == set()


@pytest.mark.long
def test_seeds_derived_from_the_source_keep_every_invariant():
    events_without_violation(fresh_seeds(ROOT / "node")[:FRESH_SEEDS_COUNT])


@pytest.mark.long
@pytest.mark.parametrize("name", FAULTS)
def test_planted_fault_is_found(name):
    seeds = TAXED_SEEDS if name in ("levy_booked_as_duty", "allowance_is_for_each_payment") else FIXED_SEEDS
    seeds = WAITING_SEEDS if name.startswith("wait_") else seeds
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
