"""Tests that `kibubu doctor` finds planted faults, gives a remedy for each, and passes a healthy cluster."""

from __future__ import annotations

import asyncio
import json
import re
import time
from email.utils import formatdate
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from kibubu.admin.v1.admin_pb2 import GetStatusResponse
from prometheus_client import CollectorRegistry

from cluster.host import checking, doctor, metric_checks, releases
from cluster.host.checking import OK, PROBLEM, WARNING, Finding
from cluster.host.metric_checks import Metrics, Process, findings_of
from cluster.setup.config_files import prepare
from kibubu_client.errors import NotAppliedError
from kibubu_shared.admin.layout import EDGE, PROJECT_ROOT, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.process.settings import setting_digest
from tests.cluster.command import result_of
from tests.cluster.host.plans import PLAN, install, made, run
from ussd_edge.app import watch_store
from ussd_edge.store import StoreDownError

NOW_S = 1_800_000_000
STEP, FAILURES = 'kibubu_job_step_seconds{name="savings"}', 'kibubu_job_failures_total{name="savings"}'
DUE, LEADS = 'kibubu_job_due_timestamp_seconds{name="savings",currency="KES"}', 'kibubu_raft_role{role="leader"}'
CONSOLE = "kibubu_review_backup_timestamp_seconds"
HEALTHY = {
    STEP: 3 * 3_600,
    DUE: NOW_S - 3 * 3_600,
    LEADS: 1,
    CONSOLE: NOW_S - 3 * 3_600,
    'kibubu_job_paused{name="savings"}': 0,
    "kibubu_review_users_info": 1,
    "kibubu_review_sanctions_timestamp_seconds": 1,
    "kibubu_review_compliance_timestamp_seconds": NOW_S - 900,
    "kibubu_sms_sending_info": 1,
    "kibubu_ussd_store_down_info": 0,
    "kibubu_raft_applied_position": 9,
    "kibubu_backup_timestamp_seconds": NOW_S - 60,
    "kibubu_backup_checked_timestamp_seconds": NOW_S - 3 * 3_600,
    "kibubu_backup_checked_position": 8,
    "kibubu_backup_store_damaged": 0,
    "kibubu_certificate_expires_timestamp_seconds": NOW_S + 30 * 86_400,
    "kibubu_https_expires_timestamp_seconds": "+Inf",
    'kibubu_file_refused{setting="tls"}': 0,
    "kibubu_personal_data_encrypted": 1,
    'kibubu_connector_breaker_open{partner="telco"}': 0,
    'kibubu_partner_prepaid_minor{partner="telco",currency="KES"}': 500,
    'kibubu_partner_prepaid_low_minor{partner="telco",currency="KES"}': 500,
    "kibubu_sms_oldest_seconds": 120,
}
TAKEN, CHECKED = "kibubu_backup_timestamp_seconds", "kibubu_backup_checked_timestamp_seconds"


def page(changes: dict[str, int]) -> str:
    return "".join(f"{name} {value}\n" for name, value in (HEALTHY | changes).items())


def faults(findings: list[Finding]) -> list[tuple[str, str]]:
    assert all(one.remedy for one in findings if one.level != OK)
    return [(one.level, one.topic) for one in findings if one.level != OK]


def examined(layout: Layout) -> tuple[int, list[Finding]]:
    result = result_of(layout, "doctor", "-o", "json")
    return result.exit_code, [Finding(**one) for one in json.loads(result.stdout)["findings"]]


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, None),
        ({CONSOLE: 0}, (PROBLEM, "backups")),
        ({CONSOLE: NOW_S - 3 * 3_600 - 1}, (PROBLEM, "backups")),
        ({STEP: 3 * 3_600 + 1}, (PROBLEM, "jobs")),
        ({STEP: 900, FAILURES: 1}, (WARNING, "jobs")),
        ({STEP: 901, FAILURES: 1}, [(WARNING, "jobs"), (PROBLEM, "jobs")]),
        ({DUE: NOW_S - 3 * 3_600 - 1}, (PROBLEM, "jobs")),
        ({DUE: 1, LEADS: 0}, None),
        ({'kibubu_job_paused{name="savings"}': 1}, (WARNING, "jobs")),
        ({"kibubu_review_users_info": 0}, (WARNING, "console")),
        ({"kibubu_review_sanctions_timestamp_seconds": 0}, (WARNING, "console")),
        ({"kibubu_review_compliance_timestamp_seconds": NOW_S - 901}, (PROBLEM, "workers")),
        ({"kibubu_review_index_timestamp_seconds": NOW_S - 901}, (PROBLEM, "workers")),
        ({"kibubu_review_index_timestamp_seconds": 0}, (WARNING, "workers")),
        ({"kibubu_sms_feed_heard_timestamp_seconds": NOW_S - 901}, (PROBLEM, "workers")),
        ({"kibubu_sms_sending_info": 0}, (WARNING, "workers")),
        ({"kibubu_ussd_store_down_info": 1}, (PROBLEM, "sessions")),
        ({CHECKED: NOW_S - 3 * 3_600 - 1}, (PROBLEM, "backups")),
        ({CHECKED: 1, "kibubu_backup_checked_position": 9}, None),
        ({CHECKED: 0, TAKEN: 0}, (PROBLEM, "backups")),
        ({CHECKED: 0, TAKEN: NOW_S - 48 * 3_600}, (WARNING, "backups")),
        ({CHECKED: 0, TAKEN: NOW_S - 48 * 3_600 - 1}, (PROBLEM, "backups")),
        ({"kibubu_backup_store_damaged": 1}, (PROBLEM, "backups")),
        ({"kibubu_backup_failed": 1}, (WARNING, "backups")),
        ({"kibubu_certificate_expires_timestamp_seconds": NOW_S + 1}, (WARNING, "certificates")),
        ({"kibubu_certificate_expires_timestamp_seconds": NOW_S}, (PROBLEM, "certificates")),
        ({"kibubu_https_expires_timestamp_seconds": NOW_S + 14 * 86_400}, None),
        ({"kibubu_https_expires_timestamp_seconds": NOW_S + 1}, (WARNING, "certificates")),
        ({"kibubu_https_expires_timestamp_seconds": NOW_S}, (PROBLEM, "certificates")),
        ({'kibubu_file_refused{setting="tls"}': 1}, (PROBLEM, "certificates")),
        ({"kibubu_personal_data_encrypted": 0}, (WARNING, "settings")),
        ({'kibubu_connector_breaker_open{partner="telco"}': 1}, (PROBLEM, "providers")),
        ({'kibubu_partner_prepaid_minor{partner="telco",currency="KES"}': 499}, (WARNING, "providers")),
        ({"kibubu_sms_oldest_seconds": 121}, (PROBLEM, "providers")),
    ],
)
def test_each_fault_in_the_metrics_is_found(monkeypatch: pytest.MonkeyPatch, changes: dict, expected: tuple) -> None:
    monkeypatch.setattr(time, "time", lambda: NOW_S)
    found = findings_of(
        Metrics({Process("n1", "", "start it"): page(changes)}), is_whole_cluster=True, unprotected=PROBLEM
    )
    assert faults(found) == ([expected] if isinstance(expected, tuple) else expected or [])


@pytest.mark.parametrize("answer", [None, "", "<html>another program</html>"])
def test_silent_process_is_a_problem_and_nothing_else_is_called_ok(answer: str | None) -> None:
    found = findings_of(Metrics({Process("n1", "", "start it"): answer}), is_whole_cluster=True)
    assert [(one.level, one.topic) for one in found] == [(PROBLEM, "processes")]


def test_edge_reports_a_session_store_that_fails_and_recovers(monkeypatch: pytest.MonkeyPatch) -> None:
    registry, seen, store = CollectorRegistry(), [], AsyncMock()
    store.put_session.side_effect = [None, StoreDownError, None, TimeoutError, EOFError]
    note = AsyncMock(side_effect=lambda _: seen.append(registry.get_sample_value("kibubu_ussd_store_down_info")))
    monkeypatch.setattr(asyncio, "sleep", note)
    with pytest.raises(EOFError):
        asyncio.run(watch_store(store, registry))
    assert seen == [0, 1, 0, 1]


def test_every_metric_that_is_read_exists() -> None:
    manual = (PROJECT_ROOT / "docs/reference/metrics.md").read_text(encoding="utf-8")
    names = set(re.findall(r'"(kibubu_\w+)"', Path(metric_checks.__file__).read_text(encoding="utf-8")))
    assert len(names) > 10
    assert [name for name in names if f"`{name}`" not in manual] == []


def test_stopped_cluster_has_its_files_checked(tmp_path: Path) -> None:
    prepare(layout := Layout(tmp_path, 23_000))
    layout.master_key_file.chmod(0o644)
    layout.session_key_file.unlink()
    (layout.certificates / "node-n1.crt").replace(layout.certificates / "node-n2.crt")
    code, found = examined(layout)
    topics = [one.topic for one in found if one.level == PROBLEM and one.topic != "disk"]
    assert (code, topics) == (1, ["certificates"] * 2 + ["keys"] * 2 + ["processes"])
    assert faults(found)


def test_workstation_examines_every_process_of_the_plan(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def metrics_at(address: str) -> tuple[str, str] | None:
        date = formatdate(time.time() + 90 * address.startswith("127.0.7.3"), usegmt=True)
        return None if address.startswith("127.0.7.4") else ("process_cpu_seconds_total 1\n", date)

    statuses = {one: GetStatusResponse(storage_free_bytes=1 << 20, settings={"fraud.rules": one}) for one in "ab"}
    for module in (releases, checking):
        monkeypatch.setattr(module, "metrics_at", metrics_at)
    monkeypatch.setattr(doctor, "wait_for_healthy_nodes", lambda *_: [])
    monkeypatch.setattr(doctor, "node_statuses", lambda *_: statuses)
    monkeypatch.setattr(doctor.documents, "read_fraud_mode", lambda _: "watch")
    monkeypatch.setattr(doctor.ServiceChecks, "findings", Mock(side_effect=NotAppliedError("no leader")))
    plan = made(tmp_path, PLAN.replace('"sms", ', ""))
    shown = run("--cluster", tmp_path / "cluster.toml", "doctor", fails=True)
    for fault in ("s from that of c", "edge on front does not answer", "fraud.rules differs", "folder of a", "watches"):
        assert re.search(rf"{fault}.*\n +-> ", shown), shown
    assert "prices were not checked: no leader" in shown
    doctor.ServiceChecks.findings.assert_called_with(routes_airtime=False)
    next(filter(None, statuses.values())).settings["airtime.provider"] = setting_digest("connectors")
    assert "no host runs the SMS outbox" in shown
    staff = ("--cluster", tmp_path / "staff/baraka/cluster.toml", "doctor")
    assert "certificates were not checked" in run(*staff, fails=True)
    assert "edge on front" in run(*staff, "--plan", plan, fails=True)
    doctor.ServiceChecks.findings.assert_called_with(routes_airtime=True)


def test_host_adds_its_running_services_to_host_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    install(made(tmp_path / "plan"), "b", tmp_path)
    monkeypatch.setattr(checking, "check", lambda _: [Finding(WARNING, "clock", "is off", "set it")])
    monkeypatch.setattr(releases, "metrics_at", lambda _: None)
    found = doctor.of_host(tmp_path)
    assert faults(found) == [(WARNING, "clock"), (PROBLEM, "processes")]
    assert "systemctl start kibubu-node" in found[-1].remedy


@pytest.mark.cluster
@pytest.mark.usefixtures("operator")
def test_running_cluster_passes_until_a_process_dies(cluster: Layout) -> None:
    def problems(*topics: str) -> list[str]:
        found = examined(cluster)[1]
        assert {"clock", "disk", "certificates", "nodes", "settings", "backups", "providers"} <= {
            one.topic for one in found
        }
        assert {"registration", "payments", "jobs", "workers", *topics} <= {one.topic for one in found}
        return [one.text for one in found if one.level == PROBLEM and one.topic != "disk"]  # The disk may be busy.

    assert problems("sessions") == []
    processes.kill(cluster.pid_file(EDGE))
    assert problems() == [f"edge does not answer at {cluster.metrics_address(EDGE)}"]
