"""`kibubu bench --mix` on real processes."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from click.testing import CliRunner
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_BUY_AIRTIME

from cluster.bench import command, load, mix
from cluster.bench.command import bench
from cluster.bench.load import ArrivalSchedule
from cluster.bench.mix import MixPlan, MixResult, measure_mix
from cluster.bench.run import WrongBooksError
from cluster.harness.temporary_cluster import temporary_cluster
from kibubu_shared.admin.layout import Layout
from tests.turns import on_turn


@pytest.mark.cluster
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("terms", "node_roles"), [((1, 1), {"leader", "followers"}), ((1, 2), {"nodes"})])
@on_turn(3)
def test_every_kind_is_paid_and_every_process_is_measured(tmp_path, monkeypatch, terms, node_roles):
    read_term = mix._term
    monkeypatch.setattr(mix, "_term", Mock(side_effect=terms))
    with temporary_cluster(Layout(home=tmp_path, port_base=7_100), "bench", print, every_process=True) as layout:
        result = measure_mix(layout, MixPlan(seconds=3, customers=1_000, per_second=100), print)
        with mix.operator_caller(layout, deadline_s=60) as caller:
            assert read_term(layout, caller) > 0
    assert result.cpu_us_by_role.keys() & {"leader", "followers", "nodes"} == node_roles
    assert (result.paid > 100, result.others, result.in_review) == (True, {}, 0)
    assert all(result.cpu_us_by_role[role] for role in (*node_roles, "sms", "console", "api", "connector"))


@pytest.mark.cluster
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("is_counted", "message"), [(False, "payers were debited"), (True, "provider received")])
@on_turn(3)
def test_a_doubled_payment_fails_the_run(tmp_path, monkeypatch, is_counted, message):
    pay = mix._pay_until_known

    async def pay_twice(edge, request):
        outcome = await pay(edge, request)
        if request.payment.kind == PAYMENT_KIND_BUY_AIRTIME:
            monkeypatch.setattr(mix, "_pay_until_known", pay)
            request.payment.payment_id = b"\x01" * 16
            outcome.amount_minor += (await pay(edge, request)).amount_minor * is_counted
        return outcome

    monkeypatch.setattr(mix, "_pay_until_known", pay_twice)
    with (
        temporary_cluster(Layout(home=tmp_path, port_base=7_100), "bench", print, every_process=True) as layout,
        pytest.raises(WrongBooksError, match=message),
    ):
        measure_mix(layout, MixPlan(seconds=1, customers=1_000, per_second=20), print)


def test_a_schedule_reports_how_far_its_callers_are_behind(monkeypatch):
    clock = Mock(return_value=100.0)
    monkeypatch.setattr(load, "time", Mock(perf_counter=clock))
    monkeypatch.setattr(load, "random", Mock(expovariate=lambda per_second: 1 / per_second))
    paced, back_to_back = ArrivalSchedule(10, per_second=2), ArrivalSchedule(10)
    assert (paced.next_due_s(), paced.behind_s) == (100.5, 0)
    clock.return_value = 130.0
    assert (len([*iter(paced.next_due_s, None)]), paced.behind_s, back_to_back.behind_s) == (18, 20, 0)


async def test_payments_that_end_after_the_planned_time_count_as_late(monkeypatch):
    async def pay_slowly(others):
        await asyncio.sleep(0.3)
        others["refused"] += 1
        return 0

    meter = Mock(**{"read.return_value.at_s": 0})
    for name, fake in {"_term": Mock(), "_meter": Mock(return_value=meter), "warm_up": AsyncMock()}.items():
        monkeypatch.setattr(mix, name, fake)
    monkeypatch.setattr(mix, "drain", AsyncMock(return_value=Mock(in_review=0)))
    result = await mix._measure(None, None, MixPlan(seconds=0.1, customers=0, per_second=1_000), pay_slowly, print)
    assert result.late_s > 0.15


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({}, ""),
        ({"late_s": 3.9}, "the last payment was 4 s late"),
        ({"others": {"airtime: route_is_busy": 11}}, "11 payments were not made"),
        ({"drain_s": 31.0}, "the backlogs took 31 s to empty"),
    ],
)
def test_a_run_that_misses_its_rate_fails_after_writing_its_result(tmp_path, monkeypatch, changes, reason):
    sustained = MixResult(1_000, 2_070, 30, {}, 0, {"send: held_for_review": 10}, 3)
    monkeypatch.setattr(command, "_cluster", lambda **_: nullcontext())
    monkeypatch.setattr(mix, "measure_mix", Mock(return_value=replace(sustained, **changes)))
    result = CliRunner().invoke(bench, ["--mix", "--rate", "2080", "--output", str(tmp_path)])
    error = result.output.partition("did not sustain 2,080 payments a second; ")[2].strip()
    assert (result.exit_code, error) == (int(bool(reason)), reason)
    assert [*tmp_path.glob("*.json")]


@pytest.mark.parametrize("words", ["--kills 1", "--rate 100", "--mix --accounts 999", "--mix --accounts 500001"])
def test_wrong_options_are_refused_by_name(words):
    result = CliRunner().invoke(bench, words.split())
    assert (result.exit_code, words.split()[-2] in result.output) == (2, True)
