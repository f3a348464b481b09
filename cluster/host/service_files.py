"""Generates the services' files: configuration with only the secrets needed, systemd units, and monitoring files."""

from __future__ import annotations

from collections.abc import Container, Sequence
from pathlib import Path

from cluster.host import plan_state
from cluster.host.plan import Plan
from cluster.host.plan_state import read_record
from cluster.host.services import DATA, ETC, NODE, PROGRAM, SERVICES, UNITS, HostError, Service
from cluster.host.settings import Values, explained, is_within, setting_for
from cluster.setup.config_files import PROMETHEUS_SOURCES
from cluster.setup.grafana import DASHBOARD
from kibubu_shared.admin.access.certificates import INDEX_KEY, tls_paths
from kibubu_shared.admin.layout import LOOPBACK

PIN_KEY, MASTER_KEY, CA, CERT, KEY = "pin.key", "master.key", "ca.crt", "tls.crt", "tls.key"
_SESSION_KEY, _ANALYSTS, _PEOPLE = "session.key", "analysts.json", "people.json"


def files_of(plan: Plan, host: str, service: Service) -> dict[str, bytes]:
    """Return the contents of a service's files, by their names in its folder."""
    files = configuration(plan, host, service)
    return files | {name: path.read_bytes() for name, path in _sources(plan, host, service).items()}


def configuration(plan: Plan, host: str, service: Service) -> dict[str, bytes]:
    """Return a service's configuration file, and the files that it names by relative path. Raises HostError."""
    own, files = plan.own_settings(host, service.name), {}
    for key, value in own.items():
        setting = setting_for(service.name, key)
        if setting is not None and setting.is_path and not Path(value).is_absolute():
            own[key] = f"files/{key}"
            try:
                files[own[key]] = (plan.folder / value).read_bytes()
            except OSError as error:
                raise HostError(f"settings.{service.name}.{key}: {plan.folder / value}: {error.strerror}") from error
    values = _listeners(plan, host, service, own) | _planned(plan, host, service)
    values |= plan.profile_settings(service.name) | own
    if service.role:
        values |= {"tls.ca": CA, "tls.cert": CERT, "tls.key": KEY}
    for needed in service.needs:
        if not any(is_within(key, needed) for key in values):
            raise HostError(f"settings.{service.name}.{needed}: missing, and the {service.title} of {host} needs it")
    return {service.config_file.name: explained(service, host, values).encode(), **files}


def _listeners(plan: Plan, host: str, service: Service, own: Values) -> Values:
    """Return the listen addresses.

    HTTP carries PINs, secrets and phone numbers, so it stays on loopback until the plan sets up TLS. A connector's
    callbacks are always plain HTTP, for a proxy on the same host.
    """
    address = plan.file.hosts[host].listen or plan.file.hosts[host].address
    is_encrypted = own.get("behind_tls") or "https.cert" in own
    plain = () if is_encrypted else ("http", "callbacks")
    return {
        f"listen.{listener}": f"{LOOPBACK if listener in plain else address}:{port}"
        for listener, port in service.ports.items()
    }


def _planned(plan: Plan, host: str, service: Service) -> Values:
    file = plan.file
    nodes: Values = {"nodes": [plan.address(node, "node", "api") for node in plan.hosts_of("node")]}
    numbers = {"service_code": file.service_code, "customer_care": file.customer_care}
    to_dial = {key: number for key, number in numbers.items() if number}
    match service.name:
        case "node":
            return _of_node(plan, host) | {"data_dir": str(service.data)}
        case "fraud":
            return {"model_dir": plan_state.model_place(plan_state.model_in_use(plan.folder))}
        case "edge":
            has_one_store = len(plan.hosts_of("edge")) == 1 or "sessions.redis_url" in plan.own_settings(host, "edge")
            is_strict = has_one_store and read_record(plan.folder).has_safe_defaults
            strict: Values = {"refuse_dialled_pin": True} if is_strict else {}
            return nodes | to_dial | strict | {"currency": plan.currency, "sessions.key_file": _SESSION_KEY}
        case "sms":
            return nodes | to_dial | {"book_file": str(service.data / "outbox.sqlite"), "standby": True}
        case "review":
            return nodes | _of_console(plan) | {"currency": plan.currency, "data_dir": str(service.data)}
        case "api" | "connectors":
            return nodes
    return {}


def _of_console(plan: Plan) -> Values:
    def metrics_of(*names: str) -> list[str]:
        return [plan.address(host, name, "metrics") for name in names for host in plan.hosts_of(name)]

    watched = {"watch.metrics": metrics_of("node", "edge", "api"), "watch.outboxes": metrics_of("sms")}
    return {"analysts_file": _ANALYSTS, "people_file": _PEOPLE, **watched}


def _of_node(plan: Plan, host: str) -> Values:
    nodes, sidecars = plan.hosts_of("node"), plan.hosts_of("fraud")
    peers = [
        {"node_id": peer, **{f"{one}_address": plan.address(peer, "node", one) for one in ("peer", "api")}}
        for peer in nodes
        if peer != host
    ]
    values: Values = {"node_id": host, "cluster_id": plan.file.cluster_id, "pin.key_file": PIN_KEY, "peers": peers}
    if (record := read_record(plan.folder)).has_safe_defaults:
        values["vouchers.needs_number"] = True
    if record.master_key:
        values["master_key_file"] = MASTER_KEY
    if record.uses_connectors:
        values["airtime.provider"] = "connectors"
    if sidecars:
        sidecar = host if host in sidecars else sidecars[nodes.index(host) % len(sidecars)]
        values["fraud.address"] = plan.address(sidecar, "fraud", "grpc")
    return values


def _sources(plan: Plan, host: str, service: Service) -> dict[str, Path]:
    tls = tls_paths(plan.certificates, service.role, host)
    sources = {CA: tls.ca, KEY: tls.key, CERT: tls.cert} if service.role else {}
    match service.name:
        case "node":
            sources[PIN_KEY] = plan.pin_key_file
            if read_record(plan.folder).master_key:
                sources[MASTER_KEY] = plan.master_key_file
            if plan.lost_master_key_file.exists():
                sources[plan.lost_master_key_file.name] = plan.lost_master_key_file
        case "edge":
            sources[_SESSION_KEY] = plan.session_key_file
        case "fraud":
            sources |= plan_state.models_for_bundles(plan.folder)
        case "review":
            keys = plan.pin_key_file.parent
            sources[INDEX_KEY] = keys / INDEX_KEY
            patterns = ("analysts/[!.]*", _ANALYSTS, "people/[!.]*", _PEOPLE)
            logins = [path for pattern in patterns for path in keys.glob(pattern)]
            sources |= {str(path.relative_to(keys)): path for path in sorted(logins)}
    return sources


SYSUSERS = Path("/etc/sysusers.d/kibubu.conf")
TMPFILES = Path("/etc/tmpfiles.d/kibubu.conf")
_CONSOLE = SERVICES["review"]
_UNIT_HEAD = "# Made by `kibubu host make`. Changes of your own belong in a drop-in: `systemctl edit`.\n"
# Started inside its folder, Python resolves the release's real path. A running service therefore imports nothing from
# the next release when `host use` moves the link.
_PYTHON = f"/usr/bin/env -C {PROGRAM} bin/python"
_SANDBOX = """\
UMask=0077
# A core dump would hold PINs and keys.
LimitCORE=0
CapabilityBoundingSet=
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=yes
PrivateTmp=yes
PrivateDevices=yes
PrivateUsers=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
ProtectProc=invisible
RemoveIPC=yes
LockPersonality=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX
RestrictNamespaces=yes
RestrictRealtime=yes
RestrictSUIDSGID=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged
SystemCallErrorNumber=EPERM
# Numba compiles the ledger's rules and the model's trees into memory, and runs them there.
MemoryDenyWriteExecute=no
"""
PRIVILEGED_PORT_MAX = 1_023
_PRIVILEGED_PORT = """\
# It listens on a port below 1024, for which no capability counts in a user namespace of its own.
PrivateUsers=no
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
AmbientCapabilities=CAP_NET_BIND_SERVICE
"""
_BACKUP_TIMER = f"""{_UNIT_HEAD}[Unit]
Description=Kibubu backup, every hour

[Timer]
OnCalendar=hourly
RandomizedDelaySec=10min
Persistent=yes

[Install]
WantedBy=timers.target
"""


def system_files(services: Sequence[Service], on_privileged_ports: Container[Service] = ()) -> dict[Path, str]:
    files = {
        UNITS / f"{one.user}.service": _unit(one) + (_PRIVILEGED_PORT if one in on_privileged_ports else "")
        for one in services
    }
    if NODE in services:
        arguments = f"node.backups --config {NODE.config_file} --work {DATA}/backup"
        files |= _backup_units(NODE, "backup", "backup", arguments, f"{NODE.data} -/var/backups/kibubu", "backup")
    if _CONSOLE in services:  # It has its own repository, so that its user never holds the key to the ledger's.
        arguments, writable = f"console.maintenance --config {_CONSOLE.config_file}", "-/var/backups/kibubu-console"
        files |= _backup_units(_CONSOLE, "console-backup", "backup of the console", arguments, writable, _CONSOLE.name)
    return files | {
        UNITS / "kibubu.target": _target(services),
        SYSUSERS: "".join(f'u {one.user} - "Kibubu {one.title}" {one.data}\n' for one in services),
        TMPFILES: f"d {ETC} 0755 root root\nd {DATA} 0755 root root\n" + "".join(map(_folders, services)),
    }


def _folders(service: Service) -> str:
    return f"d {service.etc} 0750 root {service.user}\nd {service.data} 0700 {service.user} {service.user}\n"


def _identity(service: Service) -> str:
    return f"""User={service.user}
Group={service.user}
CacheDirectory=kibubu/{service.name}
Environment=KIBUBU_CACHE=/var/cache/kibubu/{service.name} PYTHONUNBUFFERED=1 OPENBLAS_NUM_THREADS=1
StateDirectoryMode=0700"""


def _unit(service: Service) -> str:
    return f"""{_UNIT_HEAD}[Unit]
Description=Kibubu {service.title}
Wants=network-online.target
After=network-online.target time-sync.target
PartOf=kibubu.target
# Units stop in reverse order, so `systemctl stop kibubu.target` returns only when this service has ended.
After=kibubu.target

[Service]
Type=exec
ExecStart={_PYTHON} -m {service.module} --config {service.config_file}
ExecReload=/bin/kill -HUP $MAINPID
SyslogIdentifier={service.user}
Restart=on-failure
RestartSec=3
# A reload ends a process that is still importing, and systemd would take that for a clean end.
RestartForceExitStatus=SIGHUP
# 70: it has stopped itself, and somebody must read why.
RestartPreventExitStatus=70
LimitNOFILE=65536
StateDirectory=kibubu/{service.name}
{_identity(service)}
{_SANDBOX}"""


def _backup_units(owner: Service, name: str, title: str, arguments: str, writable: str, state: str) -> dict[Path, str]:
    """Return the service and the timer of a scheduled backup. `state` names its folder in /var/lib/kibubu."""
    service = f"""{_UNIT_HEAD}[Unit]
Description=Kibubu {title}
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
EnvironmentFile={ETC}/{name}.env
ExecStart={_PYTHON} -m {arguments} store
SyslogIdentifier=kibubu-{name}
Nice=10
ReadWritePaths={writable}
StateDirectory=kibubu/{state}
{_identity(owner)}
{_SANDBOX}"""
    return {UNITS / f"kibubu-{name}.service": service, UNITS / f"kibubu-{name}.timer": _BACKUP_TIMER}


def _target(services: Sequence[Service]) -> str:
    return f"""{_UNIT_HEAD}[Unit]
Description=Kibubu's services on this host
Wants={" ".join(f"{service.user}.service" for service in services)}

[Install]
WantedBy=multi-user.target
"""


_MONITORING_HEAD = """# Made by `kibubu host make`. Use it as it is, or take its rules and jobs into your own.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files:
  - "*.rules.yml"
scrape_configs:
"""


def monitoring_files(plan: Plan) -> dict[Path, bytes]:
    folder = plan.folder / "prometheus"
    jobs = "".join(_scrape_job(plan, service) for service in SERVICES.values() if plan.hosts_of(service.name))
    rules = {folder / path.name: path.read_bytes() for path in sorted(PROMETHEUS_SOURCES.glob("*.rules.yml"))}
    dashboard = {plan.folder / "grafana" / DASHBOARD.name: DASHBOARD.read_bytes()}
    return {folder / "prometheus.yml": (_MONITORING_HEAD + jobs).encode(), **rules, **dashboard}


def _scrape_job(plan: Plan, service: Service) -> str:
    # Each job has its own interval, so that it keeps it when it is copied into another Prometheus.
    lines = [f"  - job_name: {service.job}", "    scrape_interval: 5s", "    static_configs:"]
    for host in plan.hosts_of(service.name):
        lines.append(f'      - targets: ["{plan.address(host, service.name, "metrics")}"]')
        if service is NODE:
            lines.append(f'        labels: {{node: "{host}"}}')
    return "\n".join(lines) + "\n"
