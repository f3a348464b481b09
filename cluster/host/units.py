"""Generates a host's systemd files: a unit, a user and folders for each service, and the backup timers."""

from __future__ import annotations

from collections.abc import Container, Sequence
from pathlib import Path

from cluster.host.services import DATA, ETC, NODE, PROGRAM, SERVICES, UNITS, Service

SYSUSERS = Path("/etc/sysusers.d/kibubu.conf")
TMPFILES = Path("/etc/tmpfiles.d/kibubu.conf")
_CONSOLE = SERVICES["review"]
_HEAD = "# Made by `kibubu host make`. Changes of your own belong in a drop-in: `systemctl edit`.\n"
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
_BACKUP_TIMER = f"""{_HEAD}[Unit]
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
        files |= {UNITS / "kibubu-backup.service": _backup_unit(), UNITS / "kibubu-backup.timer": _BACKUP_TIMER}
    if _CONSOLE in services:
        name = "kibubu-console-backup"
        files |= {UNITS / f"{name}.service": _console_backup_unit(), UNITS / f"{name}.timer": _BACKUP_TIMER}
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
    return f"""{_HEAD}[Unit]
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


def _backup_unit() -> str:
    return f"""{_HEAD}[Unit]
Description=Kibubu backup
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
EnvironmentFile={ETC}/backup.env
ExecStart={_PYTHON} -m node.backups --config {NODE.config_file} --work {DATA}/backup store
SyslogIdentifier=kibubu-backup
Nice=10
ReadWritePaths={NODE.data} -/var/backups/kibubu
StateDirectory=kibubu/backup
{_identity(NODE)}
{_SANDBOX}"""


def _console_backup_unit() -> str:
    """Return the unit. It has its own repository, so that the console's user never holds the key to the ledger's."""
    return f"""{_HEAD}[Unit]
Description=Kibubu backup of the console
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
EnvironmentFile={ETC}/console-backup.env
ExecStart={_PYTHON} -m console.maintenance --config {_CONSOLE.config_file} store
SyslogIdentifier=kibubu-console-backup
Nice=10
ReadWritePaths=-/var/backups/kibubu-console
StateDirectory=kibubu/{_CONSOLE.name}
{_identity(_CONSOLE)}
{_SANDBOX}"""


def _target(services: Sequence[Service]) -> str:
    return f"""{_HEAD}[Unit]
Description=Kibubu's services on this host
Wants={" ".join(f"{service.user}.service" for service in services)}

[Install]
WantedBy=multi-user.target
"""
