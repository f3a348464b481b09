"""Implements `kibubu host check`: whether this machine (clock, disk, names, ports) and its files can run its bundle."""

from __future__ import annotations

import ctypes
import errno
import os
import pwd
import shutil
import socket
import stat
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Any

import psutil
from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from cluster.host import releases
from cluster.host.bundle import Manifest, digest, installed
from cluster.host.certificate_signing import broken_rule, ends_soon
from cluster.host.installing import belongs_to, holds_foreign_files, service_of
from cluster.host.releases import metrics_at
from cluster.host.service_files import CA, CERT, KEY
from cluster.host.services import ETC, NODE, PROGRAM, ROOT, HostError, Service, under
from cluster.operations.backups import failure_of
from kibubu_shared.process import extras
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.key_formats import MASTER_KEY_SETTING, master_fingerprints_in
from kibubu_shared.process.settings import host_and_port

OK, WARNING, PROBLEM = "ok", "warning", "problem"
CLOCK_APART_S_MAX = 2.0
SYNC_MS_GOOD = 10.0  # Each payment waits for a sync on two hosts.
SYNC_MS_MAX = 350.0  # The shortest stall after which nodes elect another leader.
ROOM_BYTES_GOOD = 40 << 30  # Enough for a month at a million payments a day.
RESERVE_MIB_DEFAULT = 512
_SYNCS, _SYNC_BYTES = 21, 4_096
_TIME_ERROR, _TIMEX_BYTES = 5, 512  # adjtimex(2)
_UNFIT_FILE_SYSTEMS = ("tmpfs", "ramfs", "nfs", "nfs4", "cifs")
_SET_CLOCK = "run chrony or systemd-timesyncd on every host: `timedatectl set-ntp true`"
HSM_ANSWER_S_MAX = 60
_INSTALL = "install this host's bundle again"
_MAKE = "run `kibubu host make`, and install this host's bundle"


@dataclass(frozen=True, slots=True)
class Finding:
    level: str
    topic: str
    text: str
    remedy: str = ""

    def __str__(self) -> str:
        return f"{self.level:8} {self.topic:13} {self.text}" + (f"\n{'':22} -> {self.remedy}" if self.remedy else "")


def or_ok(findings: Iterable[Finding], topic: str, text: str) -> list[Finding]:
    return list(findings) or [Finding(OK, topic, text)]


def is_synchronised() -> bool:
    """Return whether the kernel reports a synchronised clock, whichever daemon sets it. The call changes nothing."""
    return ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES)) not in (-1, _TIME_ERROR)


def check_clock(manifest: Manifest) -> list[Finding]:
    found = list(own_clock())
    if (behind_s := manifest.create_time_ns / 1e9 - time.time()) > CLOCK_APART_S_MAX:
        text = f"is at least {behind_s:,.0f} s behind that of the machine that made the bundle"
        found.append(Finding(PROBLEM, "clock", text, _SET_CLOCK))
    return or_ok([*found, *clocks_apart(manifest.clocks)], "clock", "synchronised")


def own_clock() -> Iterator[Finding]:
    if not is_synchronised():
        yield Finding(WARNING, "clock", "is not synchronised with a time server", _SET_CLOCK)


def clocks_apart(metrics_addresses: Mapping[str, str]) -> Iterator[Finding]:
    """Compare this machine's clock with those of these hosts."""
    for host, address in metrics_addresses.items():
        if (apart_s := _apart_s(address)) > CLOCK_APART_S_MAX:
            yield Finding(PROBLEM, "clock", f"differs by {apart_s:,.0f} s from that of {host}", _SET_CLOCK)


def _apart_s(address: str) -> float:
    """Return a lower bound on the clock difference to a node, from its HTTP Date header; 0 if it does not answer."""
    before_s = time.time()
    answer = metrics_at(address)
    try:
        theirs_s = parsedate_to_datetime(answer[1] if answer else "").timestamp()
    except ValueError:
        return 0.0
    return max(before_s - theirs_s - 1, theirs_s - time.time())


def check_disk(folder: Path, reserve_mib: int) -> list[Finding]:
    try:
        found = [check_room(folder, shutil.disk_usage(folder).free, reserve_mib), check_sync(folder, _sync_ms(folder))]
    except OSError as error:
        return [Finding(PROBLEM, "disk", f"{folder}: {error.strerror}", "mount a disk with enough free space there")]
    mounts = {Path(one.mountpoint): one.fstype for one in psutil.disk_partitions(all=True)}
    kind = next((mounts[one] for one in (folder.resolve(), *folder.resolve().parents) if one in mounts), "")
    if kind in _UNFIT_FILE_SYSTEMS:
        text = f"{folder} is on {kind}, which may lose what was synced"
        found.append(Finding(WARNING, "disk", text, "mount a local disk there"))
    return found


def check_room(folder: Path | str, free_bytes: int, reserve_mib: int) -> Finding:
    text = f"{free_bytes / (1 << 30):,.1f} GiB free in {folder}"
    if free_bytes < reserve_mib << 20:
        return Finding(PROBLEM, "disk", text, f"make room: with less than {reserve_mib} MiB a node takes no payments")
    if free_bytes < ROOM_BYTES_GOOD:
        return Finding(WARNING, "disk", text, "mount a larger disk there; docs/operate/hosts/growth.md says how large")
    return Finding(OK, "disk", text)


def check_sync(folder: Path, sync_ms: float) -> Finding:
    text = f"a sync takes {sync_ms:.1f} ms"
    if sync_ms <= SYNC_MS_GOOD:
        return Finding(OK, "disk", text)
    remedy = f"each payment waits for it: give {folder} an SSD of its own, which takes under {SYNC_MS_GOOD:g} ms"
    return Finding(PROBLEM if sync_ms > SYNC_MS_MAX else WARNING, "disk", text, remedy)


def _sync_ms(folder: Path) -> float:
    times_s = []
    with tempfile.TemporaryFile(dir=folder, buffering=0) as file:
        for _ in range(_SYNCS):
            file.write(os.urandom(_SYNC_BYTES))
            start_s = time.perf_counter()
            os.fsync(file.fileno())
            times_s.append(time.perf_counter() - start_s)
    return 1_000 * statistics.median(times_s)


def check_names(manifest: Manifest) -> list[Finding]:
    found, remedy = [], "map the name to its host's address in DNS or /etc/hosts"
    for host, name in manifest.addresses.items():
        try:
            address = str(socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)[0][4][0])
        except OSError, UnicodeError:
            found.append(Finding(PROBLEM, "names", f"{name}, of {host}, does not resolve", remedy))
            continue
        if address != name and is_loopback(address):  # Debian gives a machine's own name 127.0.1.1
            found.append(Finding(PROBLEM, "names", f"{name} is {address} here, which no other host reaches", remedy))
    return or_ok(found, "names", f"all {len(manifest.addresses)} hosts have an address")


def check_port(service: Service, address: str) -> list[Finding]:
    host, number = host_and_port(address)
    try:
        family, *_, resolved = socket.getaddrinfo(host.strip("[]"), number, type=socket.SOCK_STREAM)[0]
        socket.create_server(resolved, family=family).close()
    except (OSError, UnicodeError) as error:
        if getattr(error, "errno", 0) != errno.EADDRINUSE:
            remedy = 'install the bundle of this host, or correct its `address`; behind NAT, set `listen = "0.0.0.0"`'
            return [Finding(PROBLEM, "ports", f"{service.name} cannot listen on {address}", remedy)]
        if not _is_held_by(service, number):
            remedy = f"stop it (`ss -ltnp` names it), or set another port in [settings.{service.name}.listen]"
            return [Finding(PROBLEM, "ports", f"another program listens on {address}", remedy)]
    return []


def _is_held_by(service: Service, number: int) -> bool:
    for connection in psutil.net_connections("tcp"):
        if connection.status == psutil.CONN_LISTEN and connection.laddr[1:] == (number,) and connection.pid:
            with suppress(psutil.Error):
                if psutil.Process(connection.pid).cmdline()[1:3] == ["-m", service.module]:
                    return True
    return False


def check(root: Path = ROOT) -> list[Finding]:
    """Run all checks and return the findings. Raises HostError if no bundle is installed or the user is not root."""
    manifest = installed(root)
    if manifest is None:
        raise HostError("no bundle is installed here: `kibubu host install BUNDLE`")
    if root == ROOT and os.geteuid() != 0:
        raise HostError("only root can read the files of all services")
    services = manifest.own_services()
    reserve_mib = releases.configuration_of(NODE, root).get("storage", {}).get("reserve_mib")
    reserve_mib = reserve_mib if isinstance(reserve_mib, int) else RESERVE_MIB_DEFAULT
    of_certificates = [one for service in services if service.role for one in certificate(service, manifest.host, root)]
    return [
        *check_clock(manifest),
        *(check_disk(under(root, NODE.data), reserve_mib) if NODE in services else ()),
        *check_names(manifest),
        *or_ok(_ports(services, root), "ports", "free, or in use by their services"),
        *or_ok(of_certificates, "certificates", "valid, each for its role"),
        *or_ok(files(manifest, root), "files", "as installed, and closed to other users"),
        *((*_master_key(root), *_hsm(root)) if NODE in services else ()),
        *or_ok(_program(services, root), "program", f"accepts the settings of {', '.join(manifest.services)}"),
    ]


def _ports(services: list[Service], root: Path) -> Iterator[Finding]:
    for service in services:
        config = releases.configuration_of(service, root)
        inbound = [partner.get("inbound", {}).get("listen", "") for partner in config.get("partners", {}).values()]
        for address in (*config.get("listen", {}).values(), *inbound):
            with suppress(ValueError):  # The service's own configuration check reports a bad address.
                yield from check_port(service, str(address))


def certificate(service: Service, host: str, root: Path) -> Iterator[Finding]:
    folder = under(root, service.etc)
    try:
        chain, trusted = (x509.load_pem_x509_certificates((folder / name).read_bytes()) for name in (CERT, CA))
        key = load_pem_private_key((folder / KEY).read_bytes(), None)
    except OSError, ValueError, TypeError:
        yield Finding(PROBLEM, "certificates", f"the certificates in {folder} cannot be read", _INSTALL)
        return
    if key.public_key() != chain[0].public_key():
        yield Finding(PROBLEM, "certificates", f"{folder / KEY} is not the key of {CERT}", _INSTALL)
    elif rule := broken_rule(chain, trusted, service.role, host):
        yield Finding(PROBLEM, "certificates", f"{folder / CERT} {rule}", f"if the clock is right, {_MAKE}")
    elif ends_soon(chain[0]):
        yield Finding(WARNING, "certificates", f"{folder / CERT} expires on {chain[0].not_valid_after_utc:%F}", _MAKE)
    elif all(map(ends_soon, trusted)):
        text = f"the CA certificate in {folder} expires soon"
        yield Finding(WARNING, "certificates", text, "renew it: docs/operate/hosts/keys.md")


def files(manifest: Manifest, root: Path) -> Iterator[Finding]:
    for name, expected in manifest.digests.items():
        path, service = under(root, Path(name)), service_of(Path(name))
        if not path.exists():
            yield Finding(PROBLEM, "files", f"{path} is missing", _INSTALL)
            continue
        if digest(path.read_bytes()) != expected:
            yield Finding(WARNING, "files", f"{path} was changed by hand", "make the change in the plan instead")
        if service is not None:
            yield from _closed(path, service, root)
    for service in manifest.own_services():
        if under(root, service.data).exists():
            yield from _closed(under(root, service.data), service, root)
    for path in sorted(under(root, ETC).glob("*.env")):  # The operator writes these, with the backups' passwords.
        yield from _private(path)
    for path in under(root, ETC).rglob("ca.key"):
        text = f"{path} can issue certificates for any role"
        yield Finding(PROBLEM, "files", text, "keep it only on the workstation")


def _private(path: Path) -> Iterator[Finding]:
    if (mode := stat.S_IMODE(path.stat().st_mode)) & 0o077:
        yield Finding(PROBLEM, "files", f"{path} is open to other users ({mode:04o})", f"chmod go= {path}")


def _closed(path: Path, service: Service, root: Path) -> Iterator[Finding]:
    yield from _private(path)
    if root == ROOT and (not belongs_to(path, service.user) or holds_foreign_files(path, service.user)):
        text = f"{path} is not entirely owned by {service.user}"
        yield Finding(PROBLEM, "files", text, f"chown -R {service.user}: {path}")


def _master_key(root: Path) -> Iterator[Finding]:
    name = releases.configuration_of(NODE, root).get(MASTER_KEY_SETTING)
    if not name:
        text = "the node has no master key, so personal data is not encrypted"
        yield Finding(WARNING, "keys", text, "run `kibubu host master-key`, and install this host's bundle")
        return
    path = under(root, NODE.etc / str(name))
    try:
        yield Finding(OK, "keys", f"the master key is {master_fingerprints_in(path.read_bytes())[-1]}")
    except (OSError, ValueError) as error:
        yield Finding(PROBLEM, "keys", f"the master key {path} cannot be used: {error}", _INSTALL)


def _hsm(root: Path) -> Iterator[Finding]:
    """Load the keys as the node's user, because root may reach a token that the node cannot."""
    if "hsm" not in releases.configuration_of(NODE, root):
        return
    python = under(root, PROGRAM) / "bin" / "python"
    command: list[str | Path] = [python, "-m", "node.check_keys", "--config", under(root, NODE.config_file)]
    user: dict[str, Any] = {}
    try:
        if root == ROOT:
            own = pwd.getpwnam(NODE.user)
            user = {"user": own.pw_uid, "group": own.pw_gid, "extra_groups": os.getgrouplist(NODE.user, own.pw_gid)}
        done = subprocess.run(
            command, env={"PATH": os.defpath}, cwd=ROOT, capture_output=True, text=True, timeout=HSM_ANSWER_S_MAX,
            check=False, **user,
        )  # fmt: skip
        failure = failure_of(done) if done.returncode else ""
    except (KeyError, OSError, subprocess.TimeoutExpired) as error:
        failure = str(error)
    if failure:
        yield Finding(PROBLEM, "hsm", failure, "correct this before the node next starts: docs/operate/hsm.md")
    else:
        yield Finding(OK, "hsm", "the node's user can load the keys")


def _program(services: list[Service], root: Path) -> Iterator[Finding]:
    release = under(root, PROGRAM)
    try:
        refusals, _ = releases.examine(release, services, root)
    except HostError as error:
        yield Finding(PROBLEM, "program", str(error), f"install Kibubu beside {PROGRAM}, and link that to it")
        return
    if root == ROOT and not all(path.stat().st_mode & stat.S_IXOTH for path in (release, release.parent)):
        yield Finding(PROBLEM, "program", "is not readable by the services' users", f"chmod -R a+rX {release.parent}")
    for service in services:
        extra = extras.OF_SERVICE[service.name]
        if remedy := extras.lacking(extra):
            text = f"{service.name} lacks {', '.join(extras.missing(extra))}"
            yield Finding(PROBLEM, "program", text, remedy.replace("\n  ", " "))
        elif service.name in refusals:
            yield Finding(PROBLEM, "program", refusals[service.name], f"correct it in the plan, {_MAKE}")
