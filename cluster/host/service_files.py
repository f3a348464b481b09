"""Generates each service's folder in /etc/kibubu: its configuration, and only the secrets that it needs."""

from __future__ import annotations

from pathlib import Path

from cluster.host import models
from cluster.host.plan import Plan
from cluster.host.plan_state import read_record
from cluster.host.services import HostError, Service
from cluster.host.settings import Values, explained, is_within, setting_for
from kibubu_shared.admin.access.certificates import INDEX_KEY, tls_paths
from kibubu_shared.admin.layout import LOOPBACK

PIN_KEY, MASTER_KEY, CA, CERT, KEY = "pin.key", "master.key", "ca.crt", "tls.crt", "tls.key"
_SESSION_KEY, _ANALYSTS, _PEOPLE = "session.key", "analysts.json", "people.json"


def files_of(plan: Plan, host: str, service: Service) -> dict[str, bytes]:
    """Return the contents of a service's files, by their names in its folder."""
    return configuration(plan, host, service) | {
        name: path.read_bytes() for name, path in _sources(plan, host, service).items()
    }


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
            return {"model_dir": models.place_of(models.in_use(plan.folder))}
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
        {
            "node_id": peer,
            "peer_address": plan.address(peer, "node", "peer"),
            "api_address": plan.address(peer, "node", "api"),
        }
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
            sources |= models.for_bundles(plan.folder)
        case "review":
            keys = plan.pin_key_file.parent
            sources[INDEX_KEY] = keys / INDEX_KEY
            logins = [
                path for form in ("analysts/[!.]*", _ANALYSTS, "people/[!.]*", _PEOPLE) for path in keys.glob(form)
            ]
            sources |= {str(path.relative_to(keys)): path for path in sorted(logins)}
    return sources
