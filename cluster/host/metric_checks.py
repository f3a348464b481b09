"""Finds problems of backups, jobs, workers, providers and certificates in the metrics of running processes.

The checks read one sample, so they need no Prometheus. Their limits follow the alert rules.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime

from prometheus_client.parser import text_string_to_metric_families

from cluster.host import releases
from cluster.host.checking import PROBLEM, WARNING, Finding, or_ok

BACKUP_AGE_S_MAX = 48 * 3_600
CHECKED_BACKUP_AGE_S_MAX = 3 * 3_600
CERTIFICATE_LEFT_S_MIN = 30 * 86_400
HTTPS_LEFT_S_MIN = 14 * 86_400
SMS_WAIT_S_MAX = 120
WORK_LAG_S_MAX = 900
DAILY_RUN_S_MAX = 3 * 3_600
_BACKUPS = "docs/operate/hosts/backups.md"
_EXPIRIES = (
    ("kibubu_certificate_expires_timestamp_seconds", "a certificate", CERTIFICATE_LEFT_S_MIN,
     "renew it: docs/operate/hosts/keys.md"),
    ("kibubu_https_expires_timestamp_seconds", "an HTTPS certificate", HTTPS_LEFT_S_MIN,
     "replace the files that its `https.cert` and `https.key` name"),
)  # fmt: skip
_PROVIDERS = ("kibubu_connector_breaker_open", "kibubu_partner_prepaid_minor", "kibubu_sms_oldest_seconds")
_WORKERS = {
    "kibubu_review_compliance_timestamp_seconds": "compliance worker",
    "kibubu_review_index_timestamp_seconds": "search index",
    "kibubu_sms_feed_heard_timestamp_seconds": "SMS outbox",
}


@dataclass(frozen=True, slots=True)
class Process:
    name: str
    address: str  # Its `listen.metrics`.
    remedy: str  # What to do if it does not answer.


@dataclass(frozen=True, slots=True)
class Sample:
    process: str
    labels: Mapping[str, str]
    value: float


class Metrics:
    """The samples of several processes. `pages` has None for a process that did not answer."""

    def __init__(self, pages: Mapping[Process, str | None]) -> None:
        self.silent: list[Process] = []
        self.process_count = len(pages)
        self._samples: dict[str, list[Sample]] = {}
        for process, page in pages.items():
            try:
                found = [one for family in text_string_to_metric_families(page or "") for one in family.samples]
            except ValueError:  # Another program listens on that port.
                found = []
            if not found:
                self.silent.append(process)
            for one in found:
                self._samples.setdefault(one.name, []).append(Sample(process.name, one.labels, one.value))

    def of(self, name: str) -> list[Sample]:
        return self._samples.get(name, [])

    def nonzero(self, name: str) -> list[Sample]:
        return [sample for sample in self.of(name) if sample.value]

    def highest(self, name: str) -> float:
        return max((sample.value for sample in self.of(name)), default=0)


def scrape(processes: Sequence[Process]) -> Metrics:
    with ThreadPoolExecutor() as threads:
        answers = threads.map(releases.metrics_at, [process.address for process in processes])
    return Metrics({process: answer[0] if answer else None for process, answer in zip(processes, answers, strict=True)})


def findings_of(metrics: Metrics, *, is_whole_cluster: bool, unprotected: str = WARNING) -> list[Finding]:
    """Run all checks. A topic is left out if no process that answered has metrics about it.

    `unprotected` is the level of a backup that has never been scheduled.
    """
    silent = [
        Finding(PROBLEM, "processes", f"{one.name} does not answer at {one.address}", one.remedy)
        for one in metrics.silent
    ]
    found = or_ok(silent, "processes", f"all {metrics.process_count} answer")
    found += [*_certificates(metrics), *_encryption(metrics)]
    for names, findings, topic, text in (
        (["kibubu_backup_timestamp_seconds"], _backups(metrics, unprotected, is_whole_cluster=is_whole_cluster),
         "backups", "the ledger's is recent, and was read back"),
        (["kibubu_review_backup_timestamp_seconds"], _unique(_console_backups(metrics, unprotected)), "backups",
         "the console's is recent, and was read back"),
        (["kibubu_review_users_info"], _console(metrics), "console", "has a user and a sanctions list"),
        (["kibubu_job_paused"], _unique(_jobs(metrics)), "jobs", "none is paused, late or failing"),
        (["kibubu_ussd_store_down_info"], _unique(_sessions(metrics)), "sessions", "the USSD edges can store them"),
        (_WORKERS, _workers(metrics, is_whole_cluster=is_whole_cluster), "workers", "up to date"),
        (_PROVIDERS, _providers(metrics), "providers", "no failures or low balances are reported"),
    ):  # fmt: skip
        if any(map(metrics.of, names)):
            found += or_ok(findings, topic, text)
    return found


def _unique(findings: Iterator[Finding]) -> Iterator[Finding]:
    yield from dict.fromkeys(findings)


def _certificates(metrics: Metrics) -> Iterator[Finding]:
    for name, noun, left_s_min, remedy in _EXPIRIES:
        for one in metrics.of(name):
            if (left_s := one.value - time.time()) < left_s_min:
                text = f"{one.process} uses {noun} that is valid until {datetime.fromtimestamp(one.value, UTC):%F}"
                yield Finding(WARNING if left_s > 0 else PROBLEM, "certificates", text, remedy)
    for one in metrics.nonzero("kibubu_file_refused"):
        text = f"{one.process} has refused its new files of `{one.labels['setting']}`"
        yield Finding(PROBLEM, "certificates", text, "its log says why; correct the files before it next starts")


def _encryption(metrics: Metrics) -> Iterator[Finding]:
    if metrics.of("kibubu_personal_data_encrypted") and not metrics.highest("kibubu_personal_data_encrypted"):
        remedy = "give every node the master key, and restart it: docs/operate/upgrading.md"
        yield Finding(WARNING, "settings", "personal data is not encrypted", remedy)


def _backups(metrics: Metrics, unprotected: str, *, is_whole_cluster: bool) -> Iterator[Finding]:
    now_s, checked_s = time.time(), metrics.highest("kibubu_backup_checked_timestamp_seconds")
    taken_s = max(checked_s, metrics.highest("kibubu_backup_timestamp_seconds"))
    owner = "the ledger" if is_whole_cluster else "this node"
    # An old backup is still complete if the ledger has not changed since.
    is_complete = metrics.highest("kibubu_backup_checked_position") >= metrics.highest("kibubu_raft_applied_position")
    if metrics.highest("kibubu_backup_store_damaged"):
        remedy = "run `kibubu backups repair` on a node's host"
        yield Finding(PROBLEM, "backups", "the store has damaged copies", remedy)
    elif metrics.highest("kibubu_backup_failed"):
        yield Finding(WARNING, "backups", "a node's last backup failed", "read `kibubu logs backup` on its host")
    if not taken_s:
        remedy = f"run `kibubu backup FOLDER` for a local cluster, or schedule backups on hosts: {_BACKUPS}"
        yield Finding(unprotected, "backups", f"{owner} has no backup", remedy)
    elif checked_s and not is_complete and now_s - checked_s > CHECKED_BACKUP_AGE_S_MAX:
        text = f"the last verified backup of {owner} is {(now_s - checked_s) / 3_600:,.0f} hours old"
        yield Finding(PROBLEM, "backups", text, f"read `kibubu logs backup` on a node's host; see {_BACKUPS}")
    elif not checked_s:
        text = f"the last backup of {owner} ends {(now_s - taken_s) / 3_600:,.0f} hours ago, and none was read back"
        level = unprotected if now_s - taken_s > BACKUP_AGE_S_MAX else WARNING
        yield Finding(level, "backups", text, f"scheduled backups are verified: {_BACKUPS}")


def _console_backups(metrics: Metrics, unprotected: str) -> Iterator[Finding]:
    for one in metrics.of("kibubu_review_backup_timestamp_seconds"):
        if not one.value:
            remedy = "on hosts, schedule it: docs/operate/console-database.md#scheduled-backups"
            yield Finding(unprotected, "backups", "the console has no verified backup", remedy)
        elif (age_s := time.time() - one.value) > CHECKED_BACKUP_AGE_S_MAX:
            text = f"the last verified backup of the console is {age_s / 3_600:,.0f} hours old"
            yield Finding(PROBLEM, "backups", text, "read `journalctl -u kibubu-console-backup` on the console's host")


def _console(metrics: Metrics) -> Iterator[Finding]:
    if not metrics.highest("kibubu_review_users_info"):
        remedy = "run `kibubu console invite`; on hosts, then make and install the bundles"
        yield Finding(WARNING, "console", "nobody can log in to help customers or release held payments", remedy)
    if not metrics.highest("kibubu_review_sanctions_timestamp_seconds"):
        remedy = "run `kibubu sanctions import FILE` on the console's machine"
        yield Finding(WARNING, "console", "there is no sanctions list, so nobody is screened", remedy)


def _jobs(metrics: Metrics) -> Iterator[Finding]:
    remedy = "run `kibubu job list`, and read the node's log: docs/operate/jobs.md"
    failed = [(one.labels["name"], one.process) for one in metrics.nonzero("kibubu_job_failures_total")]
    for name, process in failed:
        yield Finding(WARNING, "jobs", f"{name} has failed since {process} started", remedy)
    for one in metrics.of("kibubu_job_step_seconds"):
        name = one.labels["name"]  # One step may be a whole daily run.
        if one.value > (WORK_LAG_S_MAX if (name, one.process) in failed else DAILY_RUN_S_MAX):
            text = f"{name} of {one.process} has finished no step for {one.value / 60:,.0f} minutes"
            yield Finding(PROBLEM, "jobs", text, remedy)
    for name in (one.labels["name"] for one in metrics.nonzero("kibubu_job_paused")):
        yield Finding(WARNING, "jobs", f"{name} is paused", f"when it is safe, run `kibubu job resume {name}`")
    # A former leader keeps the due times that it last saw.
    leaders = {one.process for one in metrics.nonzero("kibubu_raft_role") if one.labels["role"] == "leader"}
    for one in metrics.of("kibubu_job_due_timestamp_seconds"):
        if one.process in leaders and time.time() - one.value > DAILY_RUN_S_MAX:
            text = f"the daily run of {one.labels['name']} in {one.labels['currency']} is over three hours late"
            yield Finding(PROBLEM, "jobs", text, remedy)


def _workers(metrics: Metrics, *, is_whole_cluster: bool) -> Iterator[Finding]:
    for name, noun in _WORKERS.items():
        for one in metrics.of(name):
            remedy = f"read the log of {one.process}"
            if not one.value:
                yield Finding(WARNING, "workers", f"the {noun} has not caught up yet", f"if this stays, {remedy}")
            elif (lag_s := time.time() - one.value) > WORK_LAG_S_MAX:
                yield Finding(PROBLEM, "workers", f"the {noun} is {lag_s / 60:,.0f} minutes behind", remedy)
    shares = [one.value for one in metrics.of("kibubu_sms_sending_info")]
    if is_whole_cluster and shares and not any(shares):
        yield Finding(WARNING, "workers", "no SMS outbox is sending", "if this stays, see docs/operate/sms.md#failover")


def _sessions(metrics: Metrics) -> Iterator[Finding]:
    for one in metrics.nonzero("kibubu_ussd_store_down_info"):
        remedy = "check the Redis in its `sessions.redis_url`, and the password"
        yield Finding(PROBLEM, "sessions", f"{one.process} cannot write to its session store", remedy)


def _providers(metrics: Metrics) -> Iterator[Finding]:
    for one in metrics.nonzero("kibubu_connector_breaker_open"):
        text = f"calls to {one.labels['partner']} keep failing, so the connector has paused them"
        yield Finding(PROBLEM, "providers", text, f"read the log of {one.process}, and contact the partner")
    limits = {_partner(one): one.value for one in metrics.of("kibubu_partner_prepaid_low_minor")}
    balances = {_partner(one): one.value for one in metrics.of("kibubu_partner_prepaid_minor")}
    for (partner, currency), balance_minor in balances.items():
        if balance_minor < limits.get((partner, currency), balance_minor):
            text = f"the prepaid {currency} balance with {partner} is low"
            yield Finding(WARNING, "providers", text, "top it up before payments through it are refused")
    for one in metrics.of("kibubu_sms_oldest_seconds"):
        if one.value > SMS_WAIT_S_MAX:
            text = f"an SMS has waited for {one.value:,.0f} s"
            remedy = f"read the log of {one.process}, and check the SMS provider's credentials and balance"
            yield Finding(PROBLEM, "providers", text, remedy)


def _partner(sample: Sample) -> tuple[str, str]:
    return sample.labels["partner"], sample.labels["currency"]
