"""Checks the machine itself: its clock, disk, host name resolution and ports."""

from __future__ import annotations

import ctypes
import errno
import os
import shutil
import socket
import statistics
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from email.utils import parsedate_to_datetime
from pathlib import Path

import psutil

from cluster.host.bundle import Manifest
from cluster.host.findings import OK, PROBLEM, WARNING, Finding, or_ok
from cluster.host.releases import metrics_at
from cluster.host.services import Service
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.settings import host_and_port

CLOCK_APART_S_MAX = 2.0
SYNC_MS_GOOD = 10.0  # Each payment waits for a sync on two hosts.
SYNC_MS_MAX = 350.0  # The shortest stall after which nodes elect another leader.
ROOM_BYTES_GOOD = 40 << 30  # Enough for a month at a million payments a day.
RESERVE_MIB_DEFAULT = 512
_SYNCS, _SYNC_BYTES = 21, 4_096
_TIME_ERROR, _TIMEX_BYTES = 5, 512  # adjtimex(2)
_UNFIT_FILE_SYSTEMS = ("tmpfs", "ramfs", "nfs", "nfs4", "cifs")
_SET_CLOCK = "run chrony or systemd-timesyncd on every host: `timedatectl set-ntp true`"


def is_synchronised() -> bool:
    """Return whether the kernel reports a synchronised clock, whichever daemon sets it. The call changes nothing."""
    return ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(_TIMEX_BYTES)) not in (-1, _TIME_ERROR)


def clock(manifest: Manifest) -> list[Finding]:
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


def disk(folder: Path, reserve_mib: int) -> list[Finding]:
    try:
        found = [of_room(folder, shutil.disk_usage(folder).free, reserve_mib), of_sync(folder, _sync_ms(folder))]
    except OSError as error:
        return [Finding(PROBLEM, "disk", f"{folder}: {error.strerror}", "mount a disk with enough free space there")]
    mounts = {Path(one.mountpoint): one.fstype for one in psutil.disk_partitions(all=True)}
    kind = next((mounts[one] for one in (folder.resolve(), *folder.resolve().parents) if one in mounts), "")
    if kind in _UNFIT_FILE_SYSTEMS:
        text = f"{folder} is on {kind}, which may lose what was synced"
        found.append(Finding(WARNING, "disk", text, "mount a local disk there"))
    return found


def of_room(folder: Path | str, free_bytes: int, reserve_mib: int) -> Finding:
    text = f"{free_bytes / (1 << 30):,.1f} GiB free in {folder}"
    if free_bytes < reserve_mib << 20:
        return Finding(PROBLEM, "disk", text, f"make room: with less than {reserve_mib} MiB a node takes no payments")
    if free_bytes < ROOM_BYTES_GOOD:
        return Finding(WARNING, "disk", text, "mount a larger disk there; docs/operate/hosts/growth.md says how large")
    return Finding(OK, "disk", text)


def of_sync(folder: Path, sync_ms: float) -> Finding:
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


def names(manifest: Manifest) -> list[Finding]:
    found, remedy = [], "map the name to its host's address in DNS or /etc/hosts"
    for host, name in manifest.addresses.items():
        try:
            address = str(socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)[0][4][0])
        except (OSError, UnicodeError):
            found.append(Finding(PROBLEM, "names", f"{name}, of {host}, does not resolve", remedy))
            continue
        if address != name and is_loopback(address):  # Debian gives a machine's own name 127.0.1.1
            found.append(Finding(PROBLEM, "names", f"{name} is {address} here, which no other host reaches", remedy))
    return or_ok(found, "names", f"all {len(manifest.addresses)} hosts have an address")


def port(service: Service, address: str) -> list[Finding]:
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
