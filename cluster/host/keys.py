"""Compares, adds and rotates a cluster's keys, and reads from their metrics which keys the running processes use."""

from __future__ import annotations

import re
import secrets
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from cluster.host.certificate_signing import read_certificates
from cluster.host.plan import Plan
from cluster.host.plan_state import read_record
from cluster.host.services import HostError
from kibubu_client.certificates import NODE, authority_id, signers_of
from kibubu_shared.admin.access.certificate_authority import folder_lock, trusted
from kibubu_shared.admin.access.certificates import PIN_KEY_BYTES, tls_paths
from kibubu_shared.admin.access.key_wrapping import KeyFolder
from kibubu_shared.admin.layout import Layout
from kibubu_shared.process.key_formats import (
    MASTER_KEY_BYTES,
    MASTER_KEY_METRIC,
    PIN_KEY_METRIC,
    ROTATING_METRIC,
    KeyKind,
    fingerprint_of,
    master_fingerprints_in,
    pin_fingerprints_in,
)

ANSWER_S_MAX, ANSWER_BYTES_MAX = 10.0, 16 << 20
_POLL_S = 0.3


@dataclass(frozen=True, slots=True)
class KeysInUse:
    """The CAs, PIN keys and master key that a running process reports in its metrics.

    The files on a host prove nothing, because a process may have refused to load them.
    """

    host: str
    service: str
    role: str
    failure: str = ""  # Why the process could not be examined.
    # For each trusted CA: whether it signed this certificate.
    authorities: dict[str, bool] = field(default_factory=dict)
    pin_keys: dict[str, bool] = field(default_factory=dict)  # For each PIN key held: whether it is in force.
    refused_settings: tuple[str, ...] = ()  # The settings whose files it refused to load.
    callers: tuple[tuple[str, str], ...] = ()  # Each caller's ID and CA.
    master_key: str = ""  # The fingerprint of a node's newest master key, if it has one.
    is_master_key_rotating: bool | None = None  # None if the process cannot rotate a master key.

    def __str__(self) -> str:
        return f"{self.service} on {self.host}"

    @property
    def signers(self) -> set[str]:
        return {authority for authority, has_signed in self.authorities.items() if has_signed}

    @property
    def trouble(self) -> str:
        if self.refused_settings:
            return f"has refused its files of {', '.join(self.refused_settings)}; its log says why"
        return self.failure


def read_keys_in_use(plan: Plan, without: Collection[str] = ()) -> list[KeysInUse]:
    """Return the keys in use by every process that has a certificate, except on the hosts in `without`."""
    processes = [(host, one.name, one.role) for host, one in plan.processes() if one.role and host not in without]
    with ThreadPoolExecutor(len(processes) or 1) as threads:
        return list(threads.map(lambda one: _of_process(plan, *one), processes))


def require_keys_in_use(find_obstacles: Callable[[], list[str]], wait_s: float, advice: str) -> None:
    """Wait until there are no obstacles, or raise HostError after `wait_s`. Processes take a second to reload files."""
    end_s = time.monotonic() + wait_s
    while obstacles := find_obstacles():
        if time.monotonic() >= end_s:
            raise HostError("\n  ".join([advice, *obstacles]))
        time.sleep(_POLL_S)


def _nodes(plan: Plan) -> list[KeysInUse]:
    return [one for one in read_keys_in_use(plan) if one.role == NODE]


def _require_of_nodes(plan: Plan, obstacle: Callable[[KeysInUse], str], wait_s: float, advice: str) -> None:
    require_keys_in_use(lambda: [f"{one} {why}" for one in _nodes(plan) if (why := obstacle(one))], wait_s, advice)


def metrics_at(address: str) -> str:
    with closing(HTTPConnection(address, timeout=ANSWER_S_MAX)) as connection:
        connection.request("GET", "/metrics")
        return connection.getresponse().read(ANSWER_BYTES_MAX).decode(errors="replace")


def _of_process(plan: Plan, host: str, service: str, role: str) -> KeysInUse:
    address = plan.address(host, service, "metrics")
    try:
        text = metrics_at(address)
    except (OSError, HTTPException) as error:
        return KeysInUse(host, service, role, f"does not answer at {address}: {error}")
    authorities = {labels["authority"]: is_set for labels, is_set in _samples(text, "kibubu_authority_info")}
    rotating = re.search(rf"^{ROTATING_METRIC} ([01])", text, re.MULTILINE)
    return KeysInUse(
        host, service, role, "" if authorities else "runs an older release: upgrade it", authorities,
        {labels["key"]: is_set for labels, is_set in _samples(text, PIN_KEY_METRIC)},
        tuple(labels["setting"] for labels, is_set in _samples(text, "kibubu_file_refused") if is_set),
        tuple((labels["caller"], labels["authority"]) for labels, _ in _samples(text, "kibubu_caller_info")),
        next((labels["key"] for labels, _ in _samples(text, MASTER_KEY_METRIC)), ""),
        rotating[1] == "1" if rotating else None,
    )  # fmt: skip


def _samples(text: str, metric: str) -> Iterator[tuple[dict[str, str], bool]]:
    for labels, value in re.findall(rf"^{metric}{{(.*)}} ([01])", text, re.MULTILINE):
        yield dict(re.findall(r'(\w+)="([^"]*)"', labels)), value == "1"


def described(one: KeysInUse) -> str:
    if one.failure:
        return f"{one}: {one.failure}"
    parts = [f"trusts {', '.join(one.authorities)}", f"signed by {', '.join(sorted(one.signers)) or 'none of them'}"]
    if one.pin_keys:
        parts.append("PIN keys " + ", ".join(key + " (in force)" * is_used for key, is_used in one.pin_keys.items()))
    if one.master_key:
        parts.append(f"master key {one.master_key}" + " (rotating)" * bool(one.is_master_key_rotating))
    return f"{one}: {'; '.join(filter(None, [*parts, one.trouble]))}"


def differences(plan: Plan) -> list[str]:
    """Return a line for each process that does not use the plan folder's CAs, PIN key and master key."""
    newest, master = _newest_pin_key(plan), _master_keys_of(plan)
    found = (
        (one, one.trouble or _of_authority(plan, one) or _of_pin_key(one, newest) or _of_master_key(one, master))
        for one in read_keys_in_use(plan)
    )
    return [f"{one} {difference}" for one, difference in found if difference]


def add_pin_key(plan: Plan, wait_s: float) -> str:
    """Add a new PIN key and return its fingerprint. Raises LayoutError.

    The nodes must be using the folder's newest key. An outdated copy of the folder would lack a key, and a node given
    its bundle would not start again.
    """
    with folder_lock(plan.pin_key_file.parent):
        newest = _newest_pin_key(plan)
        advice = "no new PIN key was made: first every node must use this folder's PIN key"
        _require_of_nodes(plan, lambda one: one.trouble or _of_pin_key(one, newest), wait_s, advice)
        return _append_key(plan.folder, KeyKind.PIN)


def master_key_of(plan: Plan) -> str:
    """Return the fingerprint of the plan's newest master key, or "" if the plan has never had one.

    Raises HostError if the key has been lost, damaged or replaced since the last `kibubu host make`.
    """
    return next(reversed(_master_keys_of(plan)), "")


def _master_keys_of(plan: Plan) -> tuple[str, ...]:
    path, recorded = plan.master_key_file, read_record(plan.folder).master_key
    try:
        found = master_fingerprints_in(path.read_bytes()) if path.exists() else ()
    except ValueError as error:
        raise HostError(f"{path} {error}") from error
    lost = plan.lost_master_key_file.read_text(encoding="utf-8").strip() if plan.lost_master_key_file.exists() else ""
    if recorded and recorded not in found and not (found and lost == recorded):
        raise HostError(
            f"{path} {f'holds the key {found[-1]}' if found else 'is missing'}, but this cluster's master key is "
            f"{recorded}, and no other key can decrypt its personal data. Restore the file from your copy of this "
            "folder, or from /etc/kibubu/node/master.key on a node. If no copy is left, see docs/operate/hosts/keys.md"
        )
    return found


def add_master_key(plan: Plan, wait_s: float) -> str:
    """Create the master key unless the plan has one, and return its fingerprint. Raises LayoutError.

    Every node must be running without a master key. Otherwise this folder may be a copy from before the key was made.
    """
    with folder_lock(plan.master_key_file.parent):
        if not master_key_of(plan):
            advice = "no master key was created: every node must be running, and have none yet"
            _require_of_nodes(plan, lambda one: one.failure or _of_master_key(one, ()), wait_s, advice)
            _append_key(plan.folder, KeyKind.MASTER)
        return master_key_of(plan)


def rotate_master_key(plan: Plan, wait_s: float) -> str:
    """Add a new master key and return its fingerprint. Raises LayoutError.

    If a node still lacks the folder's newest key, no key is added, so that an interrupted command can be repeated.
    """
    with folder_lock(plan.master_key_file.parent):
        if not (held := _master_keys_of(plan)):
            raise HostError("PLAN: has no master key to rotate; create one with `kibubu host master-key`")

        def obstacle(one: KeysInUse) -> str:
            is_old = one.is_master_key_rotating is None
            return one.failure or ("runs an older release: upgrade it" if is_old else _of_master_key(one, held))

        if any(one.master_key in held[:-1] for one in _nodes(plan)):
            return held[-1]
        advice = "no new master key was made: first every node must use this folder's master key"
        _require_of_nodes(plan, obstacle, wait_s, advice)
        return _append_key(plan.folder, KeyKind.MASTER)


def rotate_local_master_key(layout: Layout) -> str:
    """Add a new master key to a local cluster, and return its fingerprint. Raises LayoutError."""
    if not layout.master_key_file.exists():
        raise HostError(f"{layout.master_key_file} is missing, so there is no master key to rotate")
    with folder_lock(layout.master_key_file.parent):
        return _append_key(layout.home, KeyKind.MASTER)


def _append_key(folder: Path, kind: KeyKind) -> str:
    key = secrets.token_bytes(PIN_KEY_BYTES if kind is KeyKind.PIN else MASTER_KEY_BYTES)
    KeyFolder(folder).add(kind, key)
    return fingerprint_of(key)


def require_hsm_settings(plan: Plan) -> None:
    """Raise HostError unless the plan tells every node how to reach the HSM."""
    for host in plan.hosts_of("node"):
        for key in ("hsm.module", "hsm.token", "hsm.pin_file"):
            if key not in plan.own_settings(host, "node"):
                raise HostError(f"settings.node.{key}: missing, and the node of {host} needs it to unwrap the keys")


def _of_master_key(one: KeysInUse, held: tuple[str, ...]) -> str:
    fingerprint = held[-1] if held else ""
    if one.role != NODE or one.master_key == fingerprint:
        return f"has not finished the rotation to the master key {fingerprint}" if one.is_master_key_rotating else ""
    if one.master_key not in ("", *held):
        return f"has the master key {one.master_key}, which this folder lacks: use the newest copy of the folder"
    return f"lacks the master key {fingerprint}: install its bundle and restart it"


def _of_authority(plan: Plan, one: KeysInUse) -> str:
    authorities = trusted(plan.certificates)
    signers = signers_of(read_certificates(tls_paths(plan.certificates, one.role, one.host).cert), authorities)
    signer_ids = set(map(authority_id, signers))
    is_same = set(one.authorities) == set(map(authority_id, authorities)) and one.signers == signer_ids
    return "" if is_same else "trusts other CAs than this folder: install its bundle"


def _of_pin_key(one: KeysInUse, newest: str) -> str:
    if one.role != NODE:
        return ""
    if newest not in one.pin_keys:
        return f"lacks the PIN key {newest}: install its bundle"
    if list(one.pin_keys)[-1] != newest:
        return "has a newer PIN key than this folder, which is an old copy"
    if not one.pin_keys[newest]:
        return f"has the PIN key {newest}, which is used once all nodes are running and have it"
    return ""


def _newest_pin_key(plan: Plan) -> str:
    try:
        return pin_fingerprints_in(plan.pin_key_file.read_bytes())[-1]
    except ValueError as error:
        raise HostError(f"{plan.pin_key_file} {error}") from error
