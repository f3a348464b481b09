"""Reads from their metrics which CAs, PIN keys and master key the running processes use.

The files on a host prove nothing, because a process may have refused to load them.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException

from cluster.host.plan import Plan
from cluster.host.services import HostError
from kibubu_shared.process.master_key_file import MASTER_KEY_METRIC, ROTATING_METRIC
from kibubu_shared.process.pin_key_file import PIN_KEY_METRIC

ANSWER_S_MAX, ANSWER_BYTES_MAX = 10.0, 16 << 20
_POLL_S = 0.3


@dataclass(frozen=True, slots=True)
class KeysInUse:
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


def require(find_obstacles: Callable[[], list[str]], wait_s: float, advice: str) -> None:
    """Wait until there are no obstacles, or raise HostError after `wait_s`. Processes take a second to reload files."""
    end_s = time.monotonic() + wait_s
    while obstacles := find_obstacles():
        if time.monotonic() >= end_s:
            raise HostError("\n  ".join([advice, *obstacles]))
        time.sleep(_POLL_S)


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
