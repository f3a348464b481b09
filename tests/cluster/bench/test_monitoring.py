"""The benchmark and the evaluation of transaction monitoring, at small sizes."""

import pytest

from cluster.bench import laundering, monitoring
from console.compliance.monitoring.rules import PATTERNS
from console.compliance.monitoring.thresholds import Thresholds

pytestmark = pytest.mark.timeout(400)  # the simulator waits for the compiler


def test_the_benchmark_checks_the_generated_payments_and_leaves_no_files(tmp_path, capsys):
    monitoring.main([str(tmp_path), "--accounts=500", "--payments=4000", "--no-cluster"])
    assert "checked 4,000 payments" in capsys.readouterr().out
    assert not list(tmp_path.iterdir())


@pytest.mark.long
def test_the_samples_detect_each_pattern_and_unreachable_thresholds_detect_nothing():
    simulation = laundering.LaunderingSimulation(1_500, 30, seed=3, schemes_per_pattern=12)
    found = simulation.monitor(Thresholds())
    assert all(found.by_own_rule[pattern] >= 4 for pattern in PATTERNS), found
    assert found.customer_alerts.total() < 0.03 * found.customers
    never = {name: 10**15 for name in Thresholds.__struct_fields__ if name.endswith("total_minor")}
    blind = simulation.monitor(Thresholds(**never, commission_ring_repeats=100))
    assert blind.by_any_rule.total() == blind.customer_alerts.total() == 0


@pytest.mark.parametrize("setting", ["structuring_days=0", "no_such_threshold=1"])
def test_the_evaluation_names_an_invalid_threshold(setting, capsys):
    with pytest.raises(SystemExit):
        laundering.main(["--set", setting])
    assert setting.partition("=")[0] in capsys.readouterr().err.splitlines()[-1]
