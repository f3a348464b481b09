"""Reads and checks the plan: the one file that lists a cluster's hosts, their services and the operator's settings."""

from __future__ import annotations

import difflib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any
from urllib.parse import urlsplit

from msgspec import Meta, field

from cluster.host.plan_state import read_record
from cluster.host.services import SERVICES, HostError, Service
from cluster.host.settings import Values, flattened, is_within, setting_for, settings_of
from cluster.profile.files import profile_of_home
from cluster.profile.reading import Profile, read_profile
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.layout import OPERATOR, Layout
from kibubu_shared.admin.remote_layout import Name, RemoteLayout
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError, Table, reading
from kibubu_shared.process.settings import IS_CURRENCY, CustomerCare, Text, host_and_port, one_of

OWN, EXTERNAL = "own", "external"
ALL = "all"  # Used instead of a service's name, for settings of all services.
NODE_COUNTS = (3, 5)
_FROM_THE_PLAN = (
    "node_id", "cluster_id", "data_dir", "peers", "nodes", "tls", "pin.key_file", "sessions.key_file", "analysts_file",
    "people_file", "authority_dir", "book_file", "standby", "master_key_file",
)  # fmt: skip
_SHARED = ("currency", "service_code", "customer_care")  # Keys of both a plan and a profile.
_PROFILE_DEFAULTS = ("mask_payer_numbers", "vouchers.needs_number")  # Only a plan can turn these off.
_INBOUND = ".inbound.listen"  # Ends the key of a listener that a connector has for one partner.
_FOR_DEVELOPMENT = ("development", "sandbox")
_Machine = Annotated[
    str, Meta(pattern=r"\A[A-Za-z0-9][A-Za-z0-9._-]{0,252}\Z", title="a DNS name or an IPv4 address, without a port")
]
_Settings = Annotated[dict[str, dict[str, Any]], Meta(title="a table for each service")]
SELF_CONTAINED_GATEWAYS = ("africastalking", "safaricom", "hubtel")  # Each request carries the whole session.
_Conflict = tuple[list[str], str]  # The hosts concerned, and the message.
_REDIS, _DATABASE = "sessions.redis_url", "database.url"


class Host(Table, frozen=True, forbid_unknown_fields=True):
    address: _Machine
    services: Annotated[
        tuple[Annotated[str, one_of(SERVICES)], ...], Meta(min_length=1, title="a list of services, at least one")
    ]
    listen: _Machine = ""
    settings: _Settings = field(default_factory=dict)


class PlanFile(Table, frozen=True, forbid_unknown_fields=True):
    cluster_id: Text
    staff: Annotated[tuple[Name, ...], Meta(min_length=1, title="a list of names, at least one")]
    hosts: Annotated[
        dict[Name, Host], Meta(title="tables named [hosts.NAME], with 1 to 20 lowercase letters, digits and -")
    ]
    profile: Annotated[str, Meta(pattern=r"\A\w[\w.-]*\Z", title="the name of a file beside the plan")] = ""
    currency: Annotated[str, IS_CURRENCY] = ""
    service_code: str = ""
    customer_care: CustomerCare = ""
    authority: Annotated[str, one_of((OWN, EXTERNAL))] = OWN
    settings: _Settings = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Plan:
    folder: Path  # Holds the plan and everything generated from it, laid out like a local cluster's home.
    file: PlanFile
    profile: Profile | None = None

    @property
    def currency(self) -> str:
        return self.profile.operator.currency if self.profile else self.file.currency

    @property
    def certificates(self) -> Path:
        return self.folder / "certificates"

    @property
    def pin_key_file(self) -> Path:
        return self.folder / "keys" / "pin.key"

    @property
    def master_key_file(self) -> Path:
        return self.folder / "keys" / "master.key"

    @property
    def lost_master_key_file(self) -> Path:
        """Return the file in which the operator declares a master key lost, by writing its fingerprint."""
        return self.folder / "keys" / "master.key.replaces-lost"

    @property
    def session_key_file(self) -> Path:
        return self.folder / "keys" / "session.key"

    @property
    def cluster_file(self) -> Path:
        return self.folder / "cluster.toml"

    def bundle_file(self, host: str) -> Path:
        return self.folder / "bundles" / f"{host}.tar"

    def services_of(self, host: str) -> list[Service]:
        return [service for name, service in SERVICES.items() if name in self.file.hosts[host].services]

    def hosts_of(self, service_name: str) -> list[str]:
        return [name for name, host in self.file.hosts.items() if service_name in host.services]

    def processes(self) -> list[tuple[str, Service]]:
        return [(host, service) for host in self.file.hosts for service in self.services_of(host)]

    @property
    def certified(self) -> list[tuple[str, str]]:
        """Return the role and name of every certificate that the plan needs."""
        of_hosts = [(service.role, host) for host, service in self.processes() if service.role]
        return [*of_hosts, *((OPERATOR, person) for person in dict.fromkeys(self.file.staff))]

    def own_settings(self, host: str, service_name: str) -> Values:
        """Return the operator's settings for a service on a host. More specific tables override general ones."""
        values: Values = {}
        for tables in (self.file.settings, self.file.hosts[host].settings):
            values |= flattened(tables.get(ALL, {})) | flattened(tables.get(service_name, {}))
        return values

    def profile_settings(self, service_name: str) -> Values:
        """The menu stays one value, because the names of its groups need not be bare TOML keys."""
        values = self.profile.settings(service_name) if self.profile else {}
        menu = {"menu": values.pop("menu")} if "menu" in values else {}
        return flattened(values) | menu

    def address(self, host: str, service_name: str, listener: str) -> str:
        """Return the address at which other machines reach one listener of a service."""
        own = self.own_settings(host, service_name).get(f"listen.{listener}")
        port = host_and_port(own)[1] if own else SERVICES[service_name].ports[listener]
        return f"{self.file.hosts[host].address}:{port}"

    def listeners(self, host: str, service: Service) -> dict[str, str]:
        """Return the addresses of all of a service's listeners, by name."""
        addresses = {listener: self.address(host, service.name, listener) for listener in service.ports}
        for key, value in self.own_settings(host, service.name).items():
            if key.endswith(_INBOUND):
                addresses[key] = f"{self.file.hosts[host].address}:{host_and_port(value)[1]}"
        return addresses

    def lowest_port(self, host: str, service: Service) -> int:
        return min(host_and_port(address)[1] for address in self.listeners(host, service).values())


def read_plan(path: Path) -> Plan:
    """Read and validate a plan file. Raises HostError."""
    try:
        with reading(path, PlanFile) as file:
            if not (file.profile or file.currency):
                raise ConfigError("profile: missing; name the file that `kibubu init` wrote, or set `currency`")
            folder = path.absolute().parent
            plan = Plan(folder, file, read_profile(folder / file.profile) if file.profile else None)
            _check_settings(file.settings, "settings")
            for name, host in file.hosts.items():
                _check_settings(host.settings, f"hosts.{name}.settings")
            _check_hosts(plan)
            if plan.profile:
                _check_agreement(plan)
            return plan
    except ConfigError as error:
        raise HostError(str(error)) from error


def profile_of_cluster(layout: Layout) -> Profile | None:
    """Return the profile that a cluster's file names, or that a local cluster runs. Raises ProfileError."""
    if isinstance(layout, RemoteLayout):
        return read_profile(layout.profile) if layout.profile else None
    return profile_of_home(layout)


def _check_agreement(plan: Plan) -> None:
    """Refuse a value that contradicts the profile, because production would then differ from `kibubu up`."""
    file = plan.file
    given = [("", "edge", {key: value for key in _SHARED if (value := getattr(file, key))})]
    places = {"settings": file.settings} | {f"hosts.{name}.settings": one.settings for name, one in file.hosts.items()}
    for place, tables in places.items():
        for name, table in tables.items():
            given += [(f"{place}.{name}.", one, flattened(table)) for one in (SERVICES if name == ALL else (name,))]
    for place, service_name, values in given:
        wanted = {"currency": plan.currency} | plan.profile_settings(service_name)
        wanted["brand"] = wanted["operator.brand"]
        if wanted.get("languages"):
            wanted["default_language"] = wanted["languages"][0]
        for key, value in values.items():
            is_of_profile = key in wanted or key.startswith(("operator.", "menu."))
            if is_of_profile and key not in _PROFILE_DEFAULTS and value != wanted.get(key):
                raise ConfigError(f"{place}{key}: {value!r} contradicts {file.profile}; remove it from the plan")


def _check_hosts(plan: Plan) -> None:
    if (count := len(plan.hosts_of("node"))) not in NODE_COUNTS:
        raise ConfigError(f"hosts: 3 or 5 must run a node, not {count}")
    if OPERATOR in plan.file.staff[1:]:
        raise ConfigError(f"staff: {OPERATOR!r} stands for the first of them, so it can only be the first")
    owners: dict[str, str] = {}
    for host, service in plan.processes():
        for listener, given in plan.listeners(host, service).items():
            address, owner = given.lower(), f"{service.name}'s {listener} on {host}"
            if owners.setdefault(address, owner) != owner:
                raise ConfigError(f"hosts.{host}.address: {address} is both {owners[address]} and {owner}")


def _check_settings(tables: dict[str, dict[str, Any]], place: str) -> None:
    for name, table in tables.items():
        if name not in (ALL, *SERVICES):
            raise ConfigError(f"{place}.{name}: unknown; there are {ALL}, {', '.join(SERVICES)}")
        for key, value in flattened(table).items():
            for service_name in SERVICES if name == ALL else (name,):
                if rule := _broken_rule(service_name, key, value):
                    raise ConfigError(f"{place}.{name}.{key}: {rule}")


def _broken_rule(service_name: str, key: str, value: Any) -> str:
    """Return the rule that a setting breaks, or "". Most values are validated later, by `kibubu host check`."""
    if any(is_within(key, table) for table in _FROM_THE_PLAN):
        return "is derived from the plan, and cannot be set"
    is_unguarded = (key.endswith(".open") and value) or (key.endswith(".verify_signatures") and not value)
    is_unsafe = is_unguarded or (key, value) == ("airtime.provider", "simulated")
    if is_unsafe or any(is_within(key, table) for table in _FOR_DEVELOPMENT):
        return "is for development only, and not allowed with real money"
    if (setting := setting_for(service_name, key)) is None:
        similar = difflib.get_close_matches(key, [one.key for one in settings_of(service_name)], 1)
        return f"is not a setting of {service_name}" + "".join(f"; there is {one}" for one in similar)
    if setting.rule == "a table" or (setting.is_path and not isinstance(value, str)):
        return f"must be {setting.rule}"
    if is_within(key, "listen") or key.endswith(_INBOUND):
        try:
            host_and_port(str(value))
        except ValueError:
            return f"must be host:port, is {value!r}"
    return ""


def check_rules(plan: Plan) -> list[str]:
    """Raise HostError if the plan's services cannot work together. Return warnings.

    Release 0.2.0 did not check these rules, and its clusters may rely on a proxy that keeps each session on one host.
    Services that such a cluster already has therefore get only a warning, so that it can still renew its certificates.
    """
    is_older = not read_record(plan.folder).has_safe_defaults and plan.cluster_file.exists()
    warnings = []
    for service_name, conflicts in (("edge", [*_of_edges(plan)]), ("review", [*_of_consoles(plan)])):
        role = SERVICES[service_name].role
        for hosts, message in conflicts:
            if not (is_older and all(tls_paths(plan.certificates, role, host).cert.exists() for host in hosts)):
                raise HostError(message)
            warnings.append(message)
    _check_connectors(plan)
    return [*warnings, *_unshared(plan, "edge", _REDIS), *_unshared(plan, "review", _DATABASE)]


def _unshared(plan: Plan, service_name: str, key: str) -> Iterator[str]:
    """Warn if the hosts of a service seem to use different servers. Each may be a proxy to one server, though."""
    servers = {}
    for host in plan.hosts_of(service_name):
        if text := plan.own_settings(host, service_name).get(key):
            try:
                url = urlsplit(str(text))
                name = url.hostname
            except ValueError:
                raise HostError(f"settings.{service_name}.{key}: must be a URL") from None  # It may hold a password.
            address = plan.file.hosts[host].address
            is_own = (not name or is_loopback(name)) and not is_loopback(address)
            servers[host] = (address if is_own else "", url.netloc.rpartition("@")[2].lower(), url.path)
    if len(set(servers.values())) > 1:
        yield (
            f"settings.{service_name}.{key}: {', '.join(servers)} name different servers, or each names its own "
            "machine. They work together only if all reach the same database"
        )


def _lacking(plan: Plan, hosts: list[str], service_name: str, key: str) -> list[str]:
    return [host for host in hosts if not plan.own_settings(host, service_name).get(key)]


def _hosts_by_name(plan: Plan, service_name: str, table: str) -> dict[str, list[str]]:
    """Return the hosts that have each subtable of a table, such as each gateway of `gateways`."""
    hosts: dict[str, list[str]] = {}
    for host in plan.hosts_of(service_name):
        keys = [key for key in plan.own_settings(host, service_name) if key.startswith(f"{table}.")]
        for name in dict.fromkeys(key.split(".")[1] for key in keys):
            hosts.setdefault(name, []).append(host)
    return hosts


def _of_edges(plan: Plan) -> Iterator[_Conflict]:
    remedy = f"Set settings.edge.{_REDIS} to a Redis that all edges share"
    for host in _lacking(plan, plan.hosts_of("edge"), "edge", _REDIS):
        if plan.own_settings(host, "edge").get("workers", 1) != 1:
            raise HostError(f"settings.edge.workers: the workers on {host} have no common session store. {remedy}")
    for gateway, hosts in _hosts_by_name(plan, "edge", "gateways").items():
        if len(hosts) == 1 or not (lacking := _lacking(plan, hosts, "edge", _REDIS)):
            continue
        if gateway not in SELF_CONTAINED_GATEWAYS and not (gateway == "smpp" and _bridges_keep_to_one_edge(plan)):
            message = (
                f"settings.edge.{_REDIS}: missing for {', '.join(lacking)}. The gateway {gateway} sends only the "
                f"latest input, so a session ends when it reaches another edge. {remedy}, or run only one edge"
            )
            yield hosts, message
        elif strict := [host for host in lacking if plan.own_settings(host, "edge").get("refuse_dialled_pin")]:
            message = (
                f"settings.edge.refuse_dialled_pin: the edge on {strict[0]} would refuse the PIN of a session that "
                f"began at another edge. {remedy}, or remove the setting"
            )
            yield hosts, message


def _bridges_keep_to_one_edge(plan: Plan) -> bool:
    """Return whether every SMPP bridge calls an edge directly, and not through a load balancer."""
    edges = {plan.file.hosts[host].address.lower() for host in plan.hosts_of("edge")}
    try:
        called = [urlsplit(str(plan.own_settings(host, "smpp")["edge.url"])).hostname for host in plan.hosts_of("smpp")]
    except ValueError as error:
        raise HostError(f"settings.smpp.edge.url: must be a URL ({error})") from error
    return bool(called) and all(name and (name in edges or is_loopback(name)) for name in called)


def _of_consoles(plan: Plan) -> Iterator[_Conflict]:
    hosts = plan.hosts_of("review")
    if len(hosts) > 1 and (lacking := _lacking(plan, hosts, "review", _DATABASE)):
        message = (
            f"settings.review.{_DATABASE}: missing for {', '.join(lacking)}. With SQLite, each console would have its "
            "own logins, audit log and compliance cases. Set it to a PostgreSQL database that all consoles share "
            "(docs/operate/console-database.md), or run only one console"
        )
        yield hosts, message


def _check_connectors(plan: Plan) -> None:
    for partner, hosts in _hosts_by_name(plan, "connectors", "partners").items():
        kinds = [plan.own_settings(host, "connectors").get(f"partners.{partner}.kind") for host in hosts]
        key = f"partners.{partner}.other_connectors"
        if len(hosts) > 1 and "fspiop" in kinds and (lacking := _lacking(plan, hosts, "connectors", key)):
            raise HostError(
                f"settings.connectors.{key}: missing for {', '.join(lacking)}. A callback from {partner} can reach "
                "another connector than the one that waits for it. List the URL of every connector's inbound.listen, "
                "or run only one connector"
            )
