"""`kibubu bench --mix` on real processes."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from kibubu.payments.v1.payments_pb2 import PAYMENT_KIND_BUY_AIRTIME

from cluster.bench import mix
from cluster.bench.command import bench
from cluster.bench.mix import MixPlan, measure_mix
from cluster.bench.run import WrongBooksError
from cluster.harness.temporary_cluster import temporary_cluster
from kibubu_shared.admin.layout import Layout


@pytest.mark.cluster
@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize(("terms", "node_roles"), [((1, 1), {"leader", "followers"}), ((1, 2), {"nodes"})])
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


@pytest.mark.parametrize("words", ["--kills 1", "--rate 100", "--mix --accounts 999", "--mix --accounts 500001"])
def test_wrong_options_are_refused_by_name(words):
    result = CliRunner().invoke(bench, words.split())
    assert (result.exit_code, words.split()[-2] in result.output) == (2, True)
