"""Prometheus's own tool checks what we give it: configuration, recording rules, and that each alert fires when it
should and only then."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from cluster.host.services import SERVICES
from cluster.packages import ensure_packages
from cluster.setup.config_files import PROMETHEUS_SOURCES, prepare
from cluster.setup.grafana import DASHBOARD
from kibubu_shared.admin.layout import PROMETHEUS, Layout
from tests.architecture import monitoring_pages
from tests.cluster.grafana.dashboard import NEVER

RULES = PROMETHEUS_SOURCES / "kibubu.rules.yml"
ALERT_TESTS = Path(__file__).parent / "prometheus"
GROUPS = {
    "keys": ("kibubu-keys",),
    "alerts": ("kibubu-rates", "kibubu-alerts", "kibubu-settings-and-rates"),
    "api": ("kibubu-api",),
    "archive": ("kibubu-archive",),
    "felt": ("kibubu-felt",),
    "callbacks": ("kibubu-callbacks",),
    "jobs": ("kibubu-jobs",),
    "rails": ("kibubu-rails",),
    "days": ("kibubu-days",),
}
"""The file of tests of each group of rules: at the finest steps, all would take promtool a minute."""
WITHOUT_A_RULE = {
    # told by another metric that has one
    "kibubu_accounts", "kibubu_batch_transfers", "kibubu_fraud_batch_rows", "kibubu_fraud_call_seconds",
    "kibubu_fraud_score_seconds", "kibubu_held_transfers", "kibubu_payment_queue_length", "kibubu_queue_length",
    "kibubu_raft_commit_position", "kibubu_raft_durable_position", "kibubu_raft_lag_entries",
    "kibubu_raft_peers_connected", "kibubu_fraud_refused_calls",
    # the operator installs the publisher, and adds the rule in docs/integrate/brokers.md
    "kibubu_publisher_lag_seconds", "kibubu_publisher_messages", "kibubu_publisher_broker_errors",
    # for `kibubu host keys` and `authority`
    "kibubu_authority_info", "kibubu_caller_info", "kibubu_master_key_info", "kibubu_master_key_rotating",
    # for `kibubu doctor`, and for following an upgrade
    "kibubu_personal_data_encrypted", "kibubu_personal_data_migrated", "kibubu_job_step_seconds",
    "kibubu_review_sanctions_timestamp_seconds", "kibubu_review_users_info", "kibubu_ussd_store_down_info",
    # for who compares models, counts work or asks why
    "kibubu_rules_version", "kibubu_connector_call_seconds", "kibubu_connector_callbacks",
    "kibubu_protection_obstacles",
    "kibubu_fraud_answers", "kibubu_fraud_decisions", "kibubu_fraud_missing_share", "kibubu_fraud_watched",
    "kibubu_fraud_model_info", "kibubu_fraud_shadow", "kibubu_review_answers", "kibubu_review_verdicts",
    "kibubu_smpp_steps", "kibubu_sms_delivery_reports", "kibubu_ussd_sessions_ended", "kibubu_ledger_unused_bytes",
}  # fmt: skip


@pytest.fixture(scope="module", autouse=True)
def promtool() -> str:
    ensure_packages()
    program = shutil.which("promtool")
    if program is None:
        pytest.skip("promtool comes with Debian's prometheus, which cannot be installed here")
    return program


def run(promtool: str, *arguments: object) -> subprocess.CompletedProcess[str]:
    return subprocess.run([promtool, *map(str, arguments)], capture_output=True, text=True, check=False)


def test_the_written_configuration_is_one(promtool: str, tmp_path: Path) -> None:
    layout = Layout(home=tmp_path / 'a "home" of Ngũgĩ', port_base=23_000)
    prepare(layout)
    done = run(promtool, "check", "config", layout.config_file(PROMETHEUS))
    assert done.returncode == 0, done.stderr
    assert "1 rule files found" in done.stdout
    text = layout.config_file(PROMETHEUS).read_text(encoding="utf-8")
    for name in (*layout.node_ids, "fraud", "edge"):
        assert layout.metrics_address(name) in text


@pytest.mark.unhurried
def test_every_alert_fires_when_it_should_and_only_then(promtool: str, tmp_path: Path) -> None:
    rules = RULES.read_text(encoding="utf-8")
    files = [written(tmp_path, rules, name) for name in GROUPS]
    done = run(promtool, "test", "rules", *files)
    assert done.returncode == 0, done.stdout + done.stderr
    tested = {name for file in files for name in re.findall(r"alertname: (\w+)", file.read_text(encoding="utf-8"))}
    assert tested == set(re.findall(r"alert: (\w+)", RULES.read_text(encoding="utf-8")))


def written(folder: Path, rules: str, name: str = "alerts") -> Path:
    """Tests beside their groups of rules. A runbook line holds no value, so the tests do not repeat it."""
    rules = re.sub(r"(?m)^ +runbook: .*\n", "", rules)
    head, *groups = re.split(r"(?m)^(?=  - name: )", rules)
    own = [group for group in groups if group.split(maxsplit=3)[2] in GROUPS[name]]
    (folder / f"{name}.rules.yml").write_text("".join([head, *own]), encoding="utf-8")
    tests = folder / f"{name}.yml"
    text = (ALERT_TESTS / f"{name}.test.yml").read_text(encoding="utf-8")
    tests.write_text(text.replace("RULES", f"{name}.rules.yml"), encoding="utf-8")
    return tests


WRONG_RULES = {  # none of them reads another, so one run tells them apart
    "KibubuNodeDown": ('up{job="node"} == 0', 'up{job="nodes"} == 0'),
    # Without the vector a cluster that is wholly gone would be quiet.
    "KibubuNoLeader": ('{role="leader"}) or vector(0)) < 1', '{role="leader"} > 0)) < 1'),
    "KibubuNodeLags": ("- kibubu_raft_applied_position > 1000", "- kibubu_raft_applied_position > 9000"),
    "kibubu:transfers:rate1m": ("max(sum by (node) (rate(kibubu_transfers", "sum(sum by (node) (rate(kibubu_transfers"),
    "kibubu:commit_seconds:p99": ("histogram_quantile(0.99, sum by (stage", "histogram_quantile(0.9, sum by (stage"),
}


@pytest.mark.long
@pytest.mark.unhurried
def test_wrong_rules_are_found_and_named(promtool: str, tmp_path: Path) -> None:
    rules = RULES.read_text(encoding="utf-8")
    for right, wrong in WRONG_RULES.values():
        assert right in rules
        rules = rules.replace(right, wrong)
    done = run(promtool, "test", "rules", written(tmp_path, rules))
    assert done.returncode == 1
    failures = "\n".join(re.findall(r"(?m)^ *(?:alertname|expr): .*", done.stdout + done.stderr))
    assert [name for name in WRONG_RULES if name not in failures] == [], failures
    assert "kibubu:payments:rate1m" not in failures


def firing(promtool: str, folder: Path, series: dict[str, str]) -> dict[str, str]:
    """The severity of each alert that fires after ten minutes, at Prometheus' default intervals of 60 seconds. Rules
    are evaluated twice between two scrapes, so that they also see samples that are not fresh."""
    series = {'kibubu_raft_role{role="leader",job="node",node="n1"}': "1x12"} | series
    test = {
        "interval": "60s",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": 'ALERTS{alertstate="firing"}', "eval_time": "10m50s", "exp_samples": []}],
    }
    file = folder / "firing.yml"
    file.write_text(json.dumps({"rule_files": [str(RULES)], "evaluation_interval": "10s", "tests": [test]}))
    done = run(promtool, "test", "rules", file)
    found = dict(re.findall(r'alertname="(\w+)".*?severity="(\w+)"', done.stdout + done.stderr))
    assert bool(found) == bool(done.returncode), done.stdout + done.stderr
    return found


@pytest.mark.parametrize("job", [service.job for service in SERVICES.values()])
def test_an_alert_fires_when_a_service_is_gone(promtool: str, tmp_path: Path, job: str) -> None:
    found = firing(promtool, tmp_path, {f'up{{job="{job}"}}': "1x3 0x9"})
    assert found
    assert re.search(rf'last_over_time\(up{{job=~"[^"]*\b{job}\b', RULES.read_text(encoding="utf-8"))
    if job not in ("node", "review"):  # Payments go on without one node, and without the console.
        assert "critical" in found.values()


def test_alerts_fire_at_the_default_scrape_interval(promtool: str, tmp_path: Path) -> None:
    rising = "0+600x12"
    series = {
        'kibubu_api_requests_total{dialect="daraja",outcome="unavailable"}': rising,
        'kibubu_api_requests_total{dialect="daraja",outcome="unauthenticated"}': rising,
        'kibubu_queue_refusals_total{queue="payments"}': rising,
        'kibubu_commit_seconds_bucket{stage="total",le="1"}': "0x12",
        'kibubu_commit_seconds_bucket{stage="total",le="+Inf"}': rising,
        "kibubu_fraud_misses_total": rising,
        "kibubu_raft_term": "0+4x12",
        "kibubu_queue_entries": "9x12",
        "kibubu_queue_limit_entries": "10x12",
        "kibubu_callback_queue_length": "1x12",
        "kibubu_callback_claims_total": "0x12",
        "kibubu_sms_feed_heard_timestamp_seconds": "0x12",
    }
    assert set(firing(promtool, tmp_path, series)) == {
        "KibubuApiFails", "KibubuQueueRefuses", "KibubuSlowCommits", "KibubuFraudCheckMisses", "KibubuTermsChangeOften",
        "KibubuQueueFills", "KibubuCallbacksWithoutEdge", "KibubuSmsHearsNoNode",
    }  # fmt: skip


def test_healthy_processes_are_quiet_at_the_default_scrape_interval(promtool: str, tmp_path: Path) -> None:
    series = {
        "kibubu_sms_feed_heard_timestamp_seconds": "-2+60x12",
        "kibubu_smpp_heard_timestamp_seconds": "-30+60x12",
        "kibubu_sms_sending_info": "1x12",
        'up{job="sms"}': "1x12",
    }
    assert firing(promtool, tmp_path, series) == {}


@pytest.mark.parametrize(("newest_s", "shown"), [(0, NEVER), (40, 20)])
def test_dashboard_shows_the_age_of_the_last_backup_or_never(
    promtool: str, tmp_path: Path, newest_s: int, shown: int
) -> None:
    (panel,) = [one for one in json.loads(DASHBOARD.read_bytes())["panels"] if one["title"] == "Since the last backup"]
    values = {"n1": 0, "n2": newest_s}
    test = {
        "interval": "60s",
        "input_series": [
            {"series": f'kibubu_backup_timestamp_seconds{{node="{node}"}}', "values": f"{value}x2"}
            for node, value in values.items()
        ],
        "promql_expr_test": [
            {"expr": panel["targets"][0]["expr"], "eval_time": "60s", "exp_samples": [{"labels": "{}", "value": shown}]}
        ],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"tests": [test]}))
    done = run(promtool, "test", "rules", tmp_path / "test.yml")
    assert done.returncode == 0, done.stdout + done.stderr


def test_every_short_window_has_a_fallback() -> None:
    windows = re.findall(r"\[(\d+s|[12]m)\]\)( or )?", RULES.read_text(encoding="utf-8"))
    assert windows
    assert [window for window, fallback in windows if not fallback] == []


def test_every_metric_that_a_rule_names_is_one_that_we_serve() -> None:
    """A rule over a metric that nobody serves is quiet for ever."""
    named = metrics_in_rules()
    assert len(named) > 8
    assert named - served_metrics() == set()


def test_every_metric_that_we_serve_is_in_a_rule_or_needs_none() -> None:
    """A metric that nobody looks at tells of an outage to nobody."""
    unseen = served_metrics() - metrics_in_rules()
    assert unseen - WITHOUT_A_RULE == set(), "give it an alert, or a place in WITHOUT_A_RULE"
    assert WITHOUT_A_RULE - unseen == set(), "they are in a rule, or served no more"


def test_the_manual_lists_every_metric_that_we_serve() -> None:
    listed = re.findall(r"^\| `(kibubu_\w+?)(?:_total)?` ", monitoring_pages.metrics(), re.MULTILINE)
    assert sorted(listed) == sorted(served_metrics())


def served_metrics() -> set[str]:
    folders = (
        "node",
        "fraud",
        "ussd_edge",
        "api_edge",
        "connectors",
        "console",
        "kibubu_shared/process",
        "cluster/publishing",
    )
    files = [path for folder in folders for path in (RULES.parents[2] / folder).rglob("*.py")]
    metric = re.compile(r'(?:(?:[Cc]ounter|[Gg]auge|[Hh]istogram|Family)\(\s*|\n +\()"(kibubu_[a-z_]+)"')
    return {name for path in files for name in metric.findall(path.read_text(encoding="utf-8"))}


def metrics_in_rules() -> set[str]:
    rules = RULES.read_text(encoding="utf-8")
    return set(re.findall(r"\b(kibubu_[a-z_]+?)(?:_total|_bucket)?\b(?=[{\[\s)-])", rules))
