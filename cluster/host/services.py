"""Defines the services that a host can run, and the locations of their program, configuration and data."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kibubu_shared.admin.layout import LayoutError

PROGRAM = Path("/opt/kibubu/current")
ETC = Path("/etc/kibubu")
DATA = Path("/var/lib/kibubu")
UNITS = Path("/etc/systemd/system")
ROOT = Path("/")


class HostError(LayoutError):
    """A plan, a bundle or a host cannot be used as it is; the message says what to do."""


@dataclass(frozen=True, slots=True)
class Service:
    name: str
    title: str
    module: str
    config_module: str
    role: str  # The role in its certificate; empty if it has no certificate.
    job: str  # Its Prometheus job.
    ports: Mapping[str, int]  # Default ports, by key in the `listen` table.
    needs: tuple[str, ...] = ()  # Settings that the operator must provide.

    @property
    def user(self) -> str:
        """Return the service's user name, which is also the name of its group and its systemd unit."""
        return f"kibubu-{self.name}"

    @property
    def etc(self) -> Path:
        return ETC / self.name

    @property
    def config_file(self) -> Path:
        return self.etc / "config.toml"

    @property
    def data(self) -> Path:
        return DATA / self.name


SERVICES = {
    service.name: service
    for service in (
        Service("node", "ledger node", "node", "node.service.config", "node", "node",
                {"api": 7111, "peer": 7112, "metrics": 7113}),
        Service("fraud", "fraud sidecar", "fraud.serve", "fraud.config", "fraud", "fraud",
                {"grpc": 7141, "metrics": 7143}),
        Service("edge", "USSD edge", "ussd_edge", "ussd_edge.config", "edge", "ussd_edge",
                {"http": 7151, "metrics": 7153}, ("gateways", "service_code")),
        Service("sms", "SMS outbox", "ussd_edge.sms", "ussd_edge.sms.config", "outbox", "sms",
                {"metrics": 7163}, ("gateway.kind",)),
        Service("review", "console", "console", "console.config", "review", "review",
                {"http": 7171, "metrics": 7173}),
        Service("api", "API edge", "api_edge", "api_edge.config", "api", "api_edge",
                {"http": 7181, "metrics": 7183}),
        Service("smpp", "SMPP bridge", "ussd_edge.smpp", "ussd_edge.smpp.config", "", "smpp",
                {"metrics": 7193}, ("edge.url", "centre.address", "centre.system_id")),
        Service("connectors", "connector", "connectors", "connectors.config", "connector", "connectors",
                {"callbacks": 7145, "metrics": 7146}, ("partners",)),
    )
}  # fmt: skip
NODE = SERVICES["node"]


def under(root: Path, path: Path) -> Path:
    """Return the location of a host's absolute path when the host's file system is the folder `root`."""
    return root / path.relative_to(ROOT)
