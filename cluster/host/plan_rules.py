"""Checks the rules between a plan's services, which no single service can check in its own configuration."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple
from urllib.parse import urlsplit

from cluster.host.plan import Plan
from cluster.host.plan_state import read_record
from cluster.host.services import SERVICES, HostError
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.process.addresses import is_loopback

SELF_CONTAINED_GATEWAYS = ("africastalking", "safaricom", "hubtel")  # Each request carries the whole session.
_REDIS, _DATABASE = "sessions.redis_url", "database.url"


class _Conflict(NamedTuple):
    service_name: str
    hosts: list[str]
    message: str


def check_rules(plan: Plan) -> list[str]:
    """Raise HostError if the plan's services cannot work together. Return warnings.

    Release 0.2.0 did not check these rules, and its clusters may rely on a proxy that keeps each session on one host.
    Services that such a cluster already has therefore get only a warning, so that it can still renew its certificates.
    """
    record, warnings = read_record(plan.folder), []
    is_older = plan.cluster_file.exists() and not record.has_safe_defaults
    for conflict in (*_of_edges(plan), *_of_consoles(plan), *_of_connectors(plan)):
        role = SERVICES[conflict.service_name].role
        is_known = all(tls_paths(plan.certificates, role, host).cert.exists() for host in conflict.hosts)
        if not (is_older and is_known and conflict.service_name != "connectors"):
            raise HostError(conflict.message)
        warnings.append(conflict.message)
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
            yield _Conflict(
                "edge",
                hosts,
                f"settings.edge.{_REDIS}: missing for {', '.join(lacking)}. The gateway {gateway} sends only the "
                f"latest input, so a session ends when it reaches another edge. {remedy}, or run only one edge",
            )
        elif strict := [host for host in lacking if plan.own_settings(host, "edge").get("refuse_dialled_pin")]:
            yield _Conflict(
                "edge",
                hosts,
                f"settings.edge.refuse_dialled_pin: the edge on {strict[0]} would refuse the PIN of a session that "
                f"began at another edge. {remedy}, or remove the setting",
            )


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
        yield _Conflict(
            "review",
            hosts,
            f"settings.review.{_DATABASE}: missing for {', '.join(lacking)}. With SQLite, each console would have its "
            "own logins, audit log and compliance cases. Set it to a PostgreSQL database that all consoles share "
            "(docs/operate/console-database.md), or run only one console",
        )


def _of_connectors(plan: Plan) -> Iterator[_Conflict]:
    for partner, hosts in _hosts_by_name(plan, "connectors", "partners").items():
        kinds = [plan.own_settings(host, "connectors").get(f"partners.{partner}.kind") for host in hosts]
        key = f"partners.{partner}.other_connectors"
        if len(hosts) > 1 and "fspiop" in kinds and (lacking := _lacking(plan, hosts, "connectors", key)):
            yield _Conflict(
                "connectors",
                hosts,
                f"settings.connectors.{key}: missing for {', '.join(lacking)}. A callback from {partner} can reach "
                "another connector than the one that waits for it. List the URL of every connector's inbound.listen, "
                "or run only one connector",
            )
