"""Whichever way payments go, callers hear the same and the log is the same, byte for byte."""

from __future__ import annotations

from collections import Counter

import pytest

from node.payments import fast_path
from node.service.payments.fast_path import validation
from node.service.payments.fast_path.batch import FastBatch
from node.service.payments.repeats import Repeats
from tests.service.payments.fast_path.twins import Twin

SEEDS, WAVES = 8, 30


def counted(twin: Twin) -> dict:
    families = (one for one in twin.leader.metrics.registry.collect() if one.type == "counter")
    samples = (sample for family in families for sample in family.samples if sample.name.endswith("_total"))
    return {(sample.name, *sample.labels.values()): sample.value for sample in samples}


async def compare(folder, seed: int) -> Counter:
    """Returns how often each way was taken, and each status heard."""
    stages, columns = Twin(folder / f"a{seed}", seed, by_column=False), Twin(folder / f"b{seed}", seed, by_column=True)
    seen = Counter()
    try:
        for _ in range(WAVES):
            wanted, responses = await stages.wave(), await columns.wave()
            assert responses == wanted, f"seed {seed}"
            assert [one.SerializeToString() for one in responses] == [one.SerializeToString() for one in wanted]
            seen.update(item.outcome.status_name for response in responses for item in response.items)
        assert columns.log() == stages.log(), f"seed {seed}"
        assert counted(columns) == counted(stages)
        assert (stages.ways["column"], columns.pipeline.queue_length) == (0, 0)
    finally:
        stages.town.node.store.close()
        columns.town.node.store.close()
    return seen + columns.ways


async def compare_all(folder) -> Counter:
    return sum([await compare(folder, seed) for seed in range(SEEDS)], Counter())


async def test_any_mixture_gives_the_same_bytes(tmp_path, caplog) -> None:
    seen = await compare_all(tmp_path)
    assert not caplog.records, "a reader that fails leaves everything to the stages"
    assert seen["column"] > (seen["column"] + seen["stages"]) / 5
    assert min(seen["borrowed"], seen["saved"]) > 20, seen
    assert set(seen) >= {
        "ok", "may_still_be_stopped", "provider_has_not_answered", "held_for_review", "payment_challenged", "pin_wrong",
        "pin_locked", "pin_is_temporary", "insufficient_funds", "day_limit_exceeded", "payee_balance_limit_exceeded",
        "payer_frozen", "payee_frozen", "payer_dormant", "price_has_changed", "same_payment_was_just_made",
        "refused_by_ledger", "refused_by_fraud_check", "provider_refused", "amount_outside_tariff",
        "cooling_off_limit_exceeded",
    }  # fmt: skip


def _any_pin(monkeypatch) -> None:
    monkeypatch.setattr(validation, "are_right", lambda _keys, accounts, *_: accounts > 0)


def _no_repeats(monkeypatch) -> None:
    monkeypatch.setattr(Repeats, "is_surely_first", lambda *_: True)


def _any_fee(monkeypatch) -> None:
    clear = fast_path.clear

    def careless(rows, *others) -> None:
        rows[:, fast_path.FEE_MAX] = fast_path.NO_FEE_MAX
        clear(rows, *others)

    monkeypatch.setattr(fast_path, "clear", careless)


def _commission_to_customer(monkeypatch) -> None:
    monkeypatch.setattr(FastBatch, "_deposits", lambda *_: [])


@pytest.mark.parametrize("plant", [_any_pin, _no_repeats, _any_fee, _commission_to_customer])
async def test_a_planted_fault_is_found(tmp_path, monkeypatch, plant) -> None:
    plant(monkeypatch)
    with pytest.raises(AssertionError, match="seed"):
        await compare_all(tmp_path)
