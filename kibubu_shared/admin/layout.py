"""Defines the ports, folders and processes of one local cluster.

Several clusters can run on one machine, so nothing here is global: a `Layout` derives everything from a home folder and
a port base.
"""

from __future__ import annotations

import atexit
import contextlib
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

PROJECT_ROOT = Path(__file__).resolve().parents[2]
HOME_VARIABLE = "KIBUBU_HOME"
CLUSTER_VARIABLE = "KIBUBU_CLUSTER"
PORT_BASE_VARIABLE = "KIBUBU_PORT_BASE"
PORT_BASE_DEFAULT = 7100
PORTS_PER_CLUSTER = 100
CLUSTER_ID = "kibubu-dev"
NODE_IDS = ("n1", "n2", "n3")
FRAUD = "fraud"
EDGE = "edge"
SMS = "sms"
REVIEW = "review"  # The console. Its service, certificate and metrics keep the name they had in release 0.1.0.
API = "api"
CONNECTORS = "connectors"
SIMULATOR = "simulator"  # It plays the outside partners of a demo.
PROMETHEUS = "prometheus"
GRAFANA = "grafana"  # Optional, so it is not in `Layout.services`.
LOOPBACK = "127.0.0.1"
OPERATOR = "operator"  # The role of staff certificates, and the default person.
CURRENCY = "KES"
_MODULES = {
    FRAUD: "fraud.serve", EDGE: "ussd_edge", SMS: "ussd_edge.sms", REVIEW: "console", API: "api_edge",
    CONNECTORS: "connectors", SIMULATOR: "connectors.simulator",
}  # fmt: skip
_METRICS_OFFSETS = {FRAUD: 43, EDGE: 53, SMS: 63, REVIEW: 73, API: 83, CONNECTORS: 46, SIMULATOR: 48}
# The free port search stays below the range that the kernel gives to outgoing connections.
_FREE_PORT_LOW, _FREE_PORT_HIGH = 12_000, 30_000
_FREE_PORT_TRIES_MAX, _CLAIMS_MAX = 200, 4
_claims: list[Any] = []  # Sockets that reserve port ranges.
atexit.register(lambda: [claim.close() for claim in _claims])


class LayoutError(Exception):
    """The environment names a folder or a port base that cannot be used."""


@dataclass(frozen=True, slots=True)
class Launch:
    """Special settings for starting a process, such as a network namespace or a preloaded library."""

    prefix: tuple[str, ...] = ()  # A wrapper command. It must exec the process, so that the PID is the node's.
    environment: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Layout:
    home: Path
    port_base: int
    python: str = sys.executable
    fraud_model_dir: Path = PROJECT_ROOT / "fraud" / "model"
    hosts: Mapping[str, str] = field(default_factory=dict)  # The addresses of processes that do not use loopback.
    launches: Mapping[str, Launch] = field(default_factory=dict)
    callback_hosts: tuple[str, ...] = (LOOPBACK,)  # The hosts that the API edge may call; empty allows any.
    currency: str = CURRENCY
    person: str = OPERATOR
    certified: tuple[tuple[str, str], ...] = ()  # The role and name of each certificate of a remote cluster.

    @property
    def is_local(self) -> bool:
        """Return whether `kibubu up` starts this cluster's processes. See remote_layout.py for other clusters."""
        return True

    @property
    def node_ids(self) -> tuple[str, ...]:
        return NODE_IDS

    @property
    def services(self) -> tuple[str, ...]:
        """Return the services in start order."""
        airtime = (SIMULATOR, CONNECTORS) if self.has_simulator else ()
        return (FRAUD, *NODE_IDS, EDGE, SMS, REVIEW, API, *airtime, PROMETHEUS)

    @property
    def has_simulator(self) -> bool:
        """Return whether this cluster has a connector and the simulator of outside partners."""
        return self.simulator_secret_file.exists()

    @property
    def is_new(self) -> bool:
        return not any(self.data_dir(node_id).exists() for node_id in NODE_IDS)

    @property
    def profile_link(self) -> Path:
        """Return the path of the link to the operator profile, which exists if this cluster runs one."""
        return self.home / "profile-in-use"

    def _node_port(self, node_id: str, offset: int) -> int:
        if node_id not in NODE_IDS:
            raise LayoutError(f"there is no node {node_id!r}; the nodes are {', '.join(NODE_IDS)}")
        return self.port_base + 10 * (NODE_IDS.index(node_id) + 1) + offset

    def _address(self, name: str, port: int) -> str:
        return f"{self.hosts.get(name, LOOPBACK)}:{port}"

    def api_address(self, node_id: str) -> str:
        return self._address(node_id, self._node_port(node_id, 1))

    def peer_address(self, node_id: str) -> str:
        return self._address(node_id, self._node_port(node_id, 2))

    def metrics_address(self, name: str) -> str:
        offset = _METRICS_OFFSETS.get(name)
        return self._address(name, self.port_base + offset if offset else self._node_port(name, 3))

    @property
    def api_addresses(self) -> tuple[str, ...]:
        return tuple(self.api_address(node_id) for node_id in self.node_ids)

    @property
    def own_fraud_model(self) -> Path:
        """Return the path of the link to the operator's own fraud model, which exists once one has been promoted."""
        return self.home / "models" / "in-use"

    @property
    def fraud_address(self) -> str:
        return self._address(FRAUD, self.port_base + 41)

    @property
    def fraud_addresses(self) -> tuple[str, ...]:
        return (self.fraud_address,)

    @property
    def edge_address(self) -> str:
        return self._address(EDGE, self.port_base + 51)

    @property
    def review_address(self) -> str:
        """Return the console's address. It is always on loopback, because it serves plain HTTP."""
        return f"{LOOPBACK}:{self.port_base + 71}"

    @property
    def api_edge_address(self) -> str:
        """Return the API edge's address. It is always on loopback, because it serves plain HTTP."""
        return f"{LOOPBACK}:{self.port_base + 81}"

    @property
    def connector_address(self) -> str:
        """Return the address at which the connector takes the providers' callbacks."""
        return f"{LOOPBACK}:{self.port_base + 45}"

    @property
    def switch_inbound_address(self) -> str:
        return f"{LOOPBACK}:{self.port_base + 44}"

    @property
    def bank_inbound_address(self) -> str:
        return f"{LOOPBACK}:{self.port_base + 49}"

    @property
    def simulator_address(self) -> str:
        return f"{LOOPBACK}:{self.port_base + 47}"

    @property
    def listener_port(self) -> int:
        """Return the default port of `kibubu api listen`."""
        return self.port_base + 85

    @property
    def prometheus_address(self) -> str:
        return f"{LOOPBACK}:{self.port_base + 90}"

    @property
    def grafana_address(self) -> str:
        return f"{LOOPBACK}:{self.port_base + 91}"

    @property
    def ports(self) -> tuple[int, ...]:
        from kibubu_shared.process.settings import host_and_port  # too slow to import for `kibubu --help`

        names = [*NODE_IDS, FRAUD, EDGE, SMS, REVIEW, API, PROMETHEUS]
        if self.has_simulator:
            names += CONNECTORS, SIMULATOR
        return tuple(host_and_port(address)[1] for name in names for address in self.addresses(name))

    def addresses(self, name: str) -> tuple[str, ...]:
        """Return the addresses at which a service listens, its main one first."""
        if name in NODE_IDS:
            return self.api_address(name), self.peer_address(name), self.metrics_address(name)
        own = {
            FRAUD: [self.fraud_address],
            EDGE: [self.edge_address],
            SMS: [],
            REVIEW: [self.review_address],
            API: [self.api_edge_address],
            CONNECTORS: [self.connector_address, self.switch_inbound_address, self.bank_inbound_address],
            SIMULATOR: [self.simulator_address],
        }
        return (*own[name], self.metrics_address(name)) if name in own else (self.prometheus_address,)

    @property
    def certificates(self) -> Path:
        return self.home / "certificates"

    @property
    def pin_key_file(self) -> Path:
        return self.home / "keys" / "pin.key"

    @property
    def master_key_file(self) -> Path:
        return self.home / "keys" / "master.key"

    @property
    def session_key_file(self) -> Path:
        return self.home / "keys" / "session.key"

    @property
    def simulator_secret_file(self) -> Path:
        return self.home / "keys" / "simulator.secret"

    @property
    def analysts_file(self) -> Path:
        """Return the file of analysts who log in to the console with a token alone."""
        return self.home / "keys" / "analysts.json"

    @property
    def people_file(self) -> Path:
        return self.home / "keys" / "people.json"

    @property
    def demo_password_file(self) -> Path:
        return self.home / "keys" / "demo-password"

    @property
    def console_url(self) -> str:
        """Return the console's URL. It uses a host name, because passkeys do not work with an IP address."""
        return f"http://{self.review_address.replace(LOOPBACK, 'localhost')}/"

    @property
    def sms_file(self) -> Path:
        """Return the file that receives the SMS messages which a real cluster would send to phones."""
        return self.data_dir(SMS) / "texts.jsonl"

    def config_file(self, name: str) -> Path:
        return self.home / "config" / ("prometheus.yml" if name == PROMETHEUS else f"{name}.toml")

    def data_dir(self, name: str) -> Path:
        return self.home / "data" / name

    def log_file(self, name: str) -> Path:
        return self.home / "logs" / f"{name}.log"

    def pid_file(self, name: str) -> Path:
        return self.home / "run" / f"{name}.json"

    def launch(self, name: str) -> Launch:
        return self.launches.get(name, Launch())

    def command(self, name: str) -> list[str]:
        """Return the command line that starts this process. This does not cover Prometheus."""
        module = _MODULES.get(name, "node")
        return [*self.launch(name).prefix, self.python, "-m", module, "--config", str(self.config_file(name))]


def needs_local_processes() -> LayoutError:
    return LayoutError(
        "this command works on the processes and folders of a local cluster, but --cluster or "
        f"{CLUSTER_VARIABLE} names one on other machines; use systemctl on those machines "
        "(docs/operate/hosts/install.md)"
    )


def _is_free(port: int) -> bool:
    import socket

    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
    return True


def free_port_base() -> int:
    """Return a port base whose ports are all free, for tests and temporary clusters.

    The last port of the range stays bound, so that no other process picks the range while the cluster starts or
    restarts.
    """
    import random
    import socket

    for _ in range(_FREE_PORT_TRIES_MAX):
        base = random.randrange(_FREE_PORT_LOW, _FREE_PORT_HIGH, PORTS_PER_CLUSTER)
        if all(_is_free(port) for port in Layout(home=Path(), port_base=base).ports):
            with contextlib.suppress(OSError):
                _claims.append(socket.create_server((LOOPBACK, base + PORTS_PER_CLUSTER - 1)))
                if len(_claims) > _CLAIMS_MAX:
                    _claims.pop(0).close()
                return base
    raise LayoutError("found no free range of ports")
