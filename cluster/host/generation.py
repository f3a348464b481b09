"""Implements `kibubu host make`, which creates keys, certificates, bundles and staff folders. It is idempotent."""

from __future__ import annotations

import secrets
import time
import tomllib
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import tomli_w
from msgspec.structs import replace

from cluster.host import certificate_signing
from cluster.host.bundle import Bundle, Manifest, digests_of, pack, unpack
from cluster.host.ca_rotation import is_under_way
from cluster.host.keys import master_key_of, require_hsm_settings
from cluster.host.plan import OWN, Plan, check_rules
from cluster.host.plan_state import PlanState, put, read_record, write_record
from cluster.host.service_files import PRIVILEGED_PORT_MAX, configuration, files_of, monitoring_files, system_files
from cluster.host.services import HostError
from cluster.profile.files import check_profile
from kibubu_shared.admin.access import certificates
from kibubu_shared.admin.access.certificate_authority import folder_lock
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths
from kibubu_shared.admin.access.key_wrapping import KeyFolder
from kibubu_shared.admin.layout import OPERATOR
from kibubu_shared.admin.remote_layout import read_cluster_file
from kibubu_shared.process.config import ConfigError


@dataclass(slots=True)
class GeneratedFiles:
    written: list[Path] = field(default_factory=list)
    requests: list[Path] = field(default_factory=list)  # Signing requests for the operator's own CA.
    unplanned: list[str] = field(default_factory=list)  # The ROLE/NAME of certificates that are no longer in the plan.
    warnings: list[str] = field(default_factory=list)


def make(plan: Plan, *, is_new: bool = False) -> GeneratedFiles:
    """Generate all files of a plan. `is_new` allows creating the CA, the PIN key and the master key.

    Raises HostError, CertificateError or OSError.
    """
    warnings = _check_profile(plan)
    for host, service in plan.processes():
        configuration(plan, host, service)  # Find mistakes in the plan before anything is written.
    warnings += check_rules(plan)
    with folder_lock(plan.folder):
        record, made = _ensure_keys(plan, is_new=is_new), GeneratedFiles(unplanned=_unplanned(plan), warnings=warnings)
        if plan.file.authority == OWN:
            ensure_certificates(plan.certificates, _to_issue(plan))
        else:
            made.requests = certificate_signing.write_requests(plan)
        if all(tls_paths(plan.certificates, *one).cert.exists() for one in plan.certified):
            files = {plan.bundle_file(host): _bundle_of(plan, host, record) for host in plan.file.hosts}
            made.written = [path for path, content in (files | _of_staff(plan)).items() if put(path, content)]
            made.written += [path for path, content in monitoring_files(plan).items() if put(path, content, 0o644)]
    return made


def _check_profile(plan: Plan) -> list[str]:
    """Raise HostError if the profile is invalid, or would move a cluster to another country. Return warnings."""
    has_begun, warnings = read_record(plan.folder).has_begun and plan.cluster_file.exists(), list[str]()
    before = tomllib.loads(plan.cluster_file.read_text(encoding="utf-8")) if has_begun else {}
    if plan.profile is None:
        if "profile" in before:
            raise HostError("profile: missing, and the cluster would lose its brand, country and menu without it")
        return []
    try:
        plan.profile.check_place(before.get("operator", {}).get("country", ""), before.get("currency", ""))
        check_profile(plan.profile, warnings.append)
    except ConfigError as error:
        raise HostError(str(error)) from error
    if before and "profile" not in before and plan.profile_settings("edge")["menu_numbering"] == "standard":
        warnings.append('the profile changes the keys that customers know, unless it sets menu_numbering = "classic"')
    return warnings


def _to_issue(plan: Plan) -> list[tuple[str, str]]:
    """Return the certificates to issue or renew.

    During a CA rotation, only missing ones: its steps replace the others.
    """
    if not is_under_way(plan):
        return plan.certified
    return [one for one in plan.certified if not tls_paths(plan.certificates, *one).cert.exists()]


def _ensure_keys(plan: Plan, *, is_new: bool) -> PlanState:
    record, nodes = read_record(plan.folder), sorted(plan.hosts_of("node"))
    if record.has_begun and record.nodes and (record.cluster_id, record.nodes) != (plan.file.cluster_id, nodes):
        raise HostError(
            f"cluster_id, hosts: the cluster was initialised as {record.cluster_id} with the nodes "
            f"{', '.join(record.nodes)}, and neither can change; a node that moves keeps its name and "
            "gets another address"
        )
    is_first = not record.origin and not plan.cluster_file.exists()
    needed = [plan.pin_key_file, *([plan.certificates / "ca.crt"] if plan.file.authority == OWN else [])]
    missing = [path for path in needed if not path.exists()]
    if missing and not (is_new and is_first):
        raise HostError(
            f"{missing[0]} is missing, and the cluster cannot work with a new one: restore it from your "
            f"copy of this folder{'. For a cluster that does not exist yet, pass --new' * is_first}"
        )
    if is_new and is_first:
        certificates.ensure_master_key(plan.master_key_file)
    record = replace(record, master_key=master_key_of(plan))
    certificates.ensure_pin_key(plan.pin_key_file)
    keys = KeyFolder(plan.folder)
    if any(keys.label(kind) for kind in keys.kinds):
        require_hsm_settings(plan)
    certificates.ensure_session_key(plan.session_key_file)
    certificates.ensure_index_key(plan.pin_key_file.parent)
    if plan.file.authority == OWN:
        ensure_certificates(plan.certificates, [])
    record = replace(record, origin=record.origin or secrets.token_hex(8), cluster_id=plan.file.cluster_id, nodes=nodes)
    if is_new and is_first:
        record = replace(record, has_safe_defaults=True, uses_connectors=True)
    write_record(plan.folder, record)
    return record


def _unplanned(plan: Plan) -> list[str]:
    """Return the certificates that are in the previous cluster file but not in the plan, so each is reported only
    once.
    """
    if not plan.cluster_file.exists():
        return []
    before = read_cluster_file(plan.cluster_file).certified
    return [f"{role}/{name}" for role, name in before if (role, name) not in plan.certified]


def _bundle_of(plan: Plan, host: str, record: PlanState) -> bytes:
    services = plan.services_of(host)
    privileged = [one for one in services if plan.lowest_port(host, one) <= PRIVILEGED_PORT_MAX]
    files = {path: text.encode() for path, text in system_files(services, privileged).items()}
    for service in services:
        files |= {service.etc / name: content for name, content in files_of(plan, host, service).items()}
    manifest = Manifest(
        version=1,
        cluster_id=plan.file.cluster_id,
        origin=record.origin,
        host=host,
        addresses={name: one.address for name, one in plan.file.hosts.items()},
        clocks={node: plan.address(node, "node", "metrics") for node in plan.hosts_of("node") if node != host},
        services=[service.name for service in services],
        digests=digests_of(files),
    )
    with suppress(FileNotFoundError, HostError):
        before = plan.bundle_file(host).read_bytes()
        if replace(unpack(before).manifest, create_time_ns=0) == manifest:
            return before
    return pack(Bundle(replace(manifest, create_time_ns=time.time_ns()), files))


def _of_staff(plan: Plan) -> dict[Path, bytes]:
    """Return the cluster file and each staff member's folder, which holds no other person's key."""
    certified = [f"{role}/{name}" for role, name in plan.certified]
    files = {plan.cluster_file: _cluster_file(plan, plan.file.staff[0], plan.certificates.name, certified)}
    for person in plan.file.staff:
        folder, tls = plan.folder / "staff" / person, tls_paths(plan.certificates, OPERATOR, person)
        files |= {folder / path.name: path.read_bytes() for path in (tls.ca, tls.cert, tls.key)}
        files[folder / plan.cluster_file.name] = _cluster_file(plan, person, ".", [])
        if plan.profile:
            files[folder / plan.file.profile] = plan.profile.text.encode()
    return files


def _cluster_file(plan: Plan, person: str, certificates: str, certified: list[str]) -> bytes:
    content: dict[str, object] = {
        "currency": plan.currency,
        "person": person,
        "certificates": certificates,
        "sidecars": [plan.address(host, "fraud", "grpc") for host in plan.hosts_of("fraud")],
        "certified": certified,
        "nodes": {host: plan.address(host, "node", "api") for host in plan.hosts_of("node")},
    }
    if plan.profile:
        content |= {"profile": plan.file.profile, "operator": plan.profile.operator.table()}
    return f"# For `kibubu --cluster FILE`; made by `kibubu host make`.\n{tomli_w.dumps(content)}".encode()
