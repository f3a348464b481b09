"""Runs the checks of `kibubu doctor` on a local cluster, a cluster on other machines, or this host.

No check changes the cluster. Each finding that is not ok says what to do.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator, Mapping
from pathlib import Path

from cryptography import x509
from kibubu.admin.v1.admin_pb2 import GetStatusResponse

from cluster.host import checking, machine, releases
from cluster.host.bundle import installed
from cluster.host.certificate_rules import broken_rule, ends_soon
from cluster.host.findings import PROBLEM, WARNING, Finding, or_ok
from cluster.host.metric_checks import Process, findings_of, scrape
from cluster.host.plan import Plan, profile_of_cluster
from cluster.host.service_checks import ServiceChecks
from cluster.host.services import SERVICES
from cluster.operations import fraud_mode
from cluster.setup.config_files import CERTIFIED
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.certificate_authority import trusted
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import operator_caller, operator_tls
from kibubu_shared.admin.layout import CONNECTORS, EDGE, FRAUD, OPERATOR, PROMETHEUS, Layout
from kibubu_shared.admin.nodes import processes
from kibubu_shared.admin.nodes.diagnosis import node_statuses, wait_for_healthy_nodes
from kibubu_shared.admin.nodes.settings_drift import setting_lines
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.setting_digest import setting_digest

_PASSES_S = 1.0  # Trouble of the nodes that ends within this time is not reported.
_Statuses = Mapping[str, GetStatusResponse | None]


def of_host(root: Path) -> list[Finding]:
    """Return the findings of `kibubu host check`, and those of this host's running services. Raises HostError."""
    found, manifest, own = checking.check(root), installed(root), []
    for service in manifest.own_services() if manifest else ():
        if address := releases.configuration_of(service, root).get("listen", {}).get("metrics"):
            remedy = f"read `kibubu logs {service.name}`, then run `systemctl start {service.user}`"
            own.append(Process(service.name, str(address), remedy))
    return [*found, *findings_of(scrape(own), is_whole_cluster=False)]


def of_local_cluster(layout: Layout) -> list[Finding]:
    essential = (*layout.node_ids, FRAUD, EDGE, CONNECTORS)
    watched = [
        Process(name, layout.metrics_address(name), f"read `kibubu logs {name}`, then run `kibubu up`")
        for name in layout.services
        # `kibubu up` may leave the other services out, and `kibubu down` removes their process files.
        if name != PROMETHEUS and (name in essential or layout.pid_file(name).exists())
    ]
    is_running = any(processes.find_process(layout.pid_file(name)) for name in layout.services)
    found = [
        *or_ok(list(machine.own_clock()), "clock", "synchronised"),
        *machine.disk(layout.home / "data", machine.RESERVE_MIB_DEFAULT),
        *or_ok(list(_certificates(layout)), "certificates", f"those in {layout.certificates} are valid"),
        *or_ok(list(_key_files(layout)), "keys", "present, and closed to other users"),
    ]
    if not is_running:
        text = "none is running, so backups, providers and settings were not checked"
        return [*found, Finding(PROBLEM, "processes", text, "run `kibubu up`")]
    return [*found, *_of_nodes(layout), *findings_of(scrape(watched), is_whole_cluster=True)]


def of_remote_cluster(layout: Layout, plan: Plan | None) -> list[Finding]:
    found = [*or_ok(list(_certificates(layout)), "certificates", "yours is valid"), *_of_nodes(layout)]
    if plan is None:
        text = "clocks, jobs, workers, sessions, backups, providers and the hosts' certificates were not checked"
        return [*found, Finding(WARNING, "processes", text, "pass --plan, or run `kibubu doctor` on each host")]
    watched = [
        Process(
            f"{service.name} on {host}", plan.address(host, service.name, "metrics"),
            f"run `kibubu doctor` and `kibubu logs {service.name}` on {host}",
        )
        for host, service in plan.processes()
    ]  # fmt: skip
    found += [
        Finding(WARNING, "processes", f"no host runs the {SERVICES[name].title}", f"add `{name}` to a host in the plan")
        for name in ("fraud", "edge", "sms", "review")
        if not plan.hosts_of(name)
    ]
    clocks = {host: plan.address(host, "node", "metrics") for host in plan.hosts_of("node")}
    found += or_ok(list(machine.clocks_apart(clocks)), "clock", "agrees with that of every node that answers")
    return [*found, *findings_of(scrape(watched), is_whole_cluster=True, unprotected=PROBLEM)]


def _certificates(layout: Layout) -> Iterator[Finding]:
    """Check the certificates of a local cluster's processes, and that of the person who calls."""
    authorities = trusted(layout.certificates)
    remedy = "run `kibubu up`" if layout.is_local else "run `kibubu host make`, and take your new folder from staff/"
    holders = {operator_tls(layout).cert: (OPERATOR, layout.person)}
    if layout.is_local:
        holders |= {tls_paths(layout.certificates, *one).cert: one for one in CERTIFIED}
    for path, (role, name) in holders.items():
        try:
            chain = x509.load_pem_x509_certificates(path.read_bytes())
        except (OSError, ValueError):
            yield Finding(PROBLEM, "certificates", f"{path} cannot be read", f"remove it, and {remedy}")
            continue
        if rule := broken_rule(chain, authorities, role, name):
            yield Finding(PROBLEM, "certificates", f"{path} {rule}", f"if the clock is right, remove it, and {remedy}")
        elif ends_soon(chain[0]):
            yield Finding(WARNING, "certificates", f"{path} expires on {chain[0].not_valid_after_utc:%F}", remedy)
    if all(map(ends_soon, authorities)):
        renewal = "run `kibubu down` and `kibubu up`" if layout.is_local else "see docs/operate/hosts/keys.md"
        yield Finding(WARNING, "certificates", "the CA certificate expires soon", renewal)


def _key_files(layout: Layout) -> Iterator[Finding]:
    for path in (layout.pin_key_file, layout.master_key_file, layout.session_key_file):
        if not path.exists():
            remedy = "restore it from your copy of the keys; if this cluster has never had it, run `kibubu up`"
            yield Finding(PROBLEM, "keys", f"{path} is missing", remedy)
        elif (mode := stat.S_IMODE(path.stat().st_mode)) & 0o077:
            yield Finding(PROBLEM, "keys", f"{path} is open to other users ({mode:04o})", f"chmod 400 {path}")


def _of_nodes(layout: Layout) -> list[Finding]:
    try:
        with operator_caller(layout) as caller:
            problems = wait_for_healthy_nodes(layout, caller, _PASSES_S)
            statuses = node_statuses(layout, caller)
            is_watching = not problems and fraud_mode.read(caller) == fraud_mode.WATCH
    except (KibubuError, OSError, ValueError) as error:
        return [Finding(PROBLEM, "nodes", f"cannot be asked: {error}", "check your certificate, and `kibubu status`")]
    remedy = "if it stays, see docs/operate/troubleshooting.md; restart no other node meanwhile"
    nodes = [Finding(PROBLEM, "nodes", problem.text, remedy) for problem in problems]
    settings = [
        Finding(PROBLEM, "settings", line, "correct the configuration, and restart that node")
        for line in setting_lines(statuses)
    ]
    if is_watching:
        text = "the fraud model only watches, and stops no payment"
        settings.append(Finding(WARNING, "settings", text, "once you trust its scores, run `kibubu fraud mode decide`"))
    if not any(statuses.values()):
        return nodes
    return [
        *or_ok(nodes, "nodes", "all are healthy, and follow one leader"),
        *or_ok(settings, "settings", "the same on every node that answers"),
        *(() if layout.is_local else _disks(statuses)),
        *_of_service(layout, statuses),
    ]


def _of_service(layout: Layout, statuses: _Statuses) -> list[Finding]:
    providers = {status.settings.get("airtime.provider") for status in statuses.values() if status}
    try:
        with operator_caller(layout) as caller:
            checks = ServiceChecks(caller, layout.currency, profile_of_cluster(layout))
            return checks.findings(routes_airtime=setting_digest("connectors") in providers)
    except (KibubuError, ConfigError) as error:
        text = f"registration and prices were not checked: {error}"
        return [Finding(PROBLEM, "payments", text, "correct that, and run `kibubu doctor` again")]


def _disks(statuses: _Statuses) -> Iterator[Finding]:
    for node_id, status in statuses.items():
        if status is not None and status.storage_free_bytes:  # Release 0.1.0 does not report it.
            yield machine.of_room(
                f"the data folder of {node_id}", status.storage_free_bytes, machine.RESERVE_MIB_DEFAULT
            )
