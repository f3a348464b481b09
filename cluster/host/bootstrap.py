"""Implements `kibubu host begin` and `replace`, which bring new hosts into service and revoke a lost host's access.

Every node must first issue a ticket, which only a node without a ledger does (node/servicers/admin.py). The
tickets are saved before any is used, so an interrupted initialisation can be resumed.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from kibubu.admin.v1 import admin_pb2, admin_pb2_grpc
from kibubu.config.v1 import config_pb2
from msgspec.structs import replace

from cluster.host.plan import OWN, Plan, profile_of_cluster
from cluster.host.plan_state import RECORD, read_record, write_record
from cluster.host.services import HostError
from cluster.operations import credentials, documents
from cluster.operations.profiles import apply_profile
from cluster.setup import initial_data
from kibubu_client.errors import KibubuError
from kibubu_client.operator import current_operator
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import Caller, ask_leader
from kibubu_shared.admin.ids import fixed_id
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.nodes.health import node_status, node_statuses, wait_for_healthy_nodes, wait_healthy
from kibubu_shared.admin.progress import Say

HEALTHY_TIMEOUT_S = 60.0
SECOND_APPROVER = b'transfers = ["issue", "other"]\n'


def begin(layout: Layout, caller: Caller, wait_s: float, say: Say) -> None:
    """Initialise a new cluster, or resume an interrupted initialisation. Raises HostError, KibubuError or SeedError."""
    record = read_record(layout.home)
    if record.has_begun:
        raise HostError(
            f"this cluster is already initialised, according to {layout.home / RECORD}. A replaced node "
            "joins by itself; if all nodes are lost, restore a backup (docs/operate/hosts/backups.md)"
        )
    if profile := profile_of_cluster(layout):
        profile.check_place(current_operator().country, layout.currency)  # The bundles were made for these.
    _wait_for_all(layout, caller, wait_s)
    has_elected = any(status and status.term for status in node_statuses(layout, caller).values())
    if not (record.tickets and has_elected):
        record.tickets = {node_id: _ticket_of(layout, caller, node_id) for node_id in layout.node_ids}
        write_record(layout.home, record)
    for node_id, ticket in record.tickets.items():
        with suppress(KibubuError):  # A node restarted meanwhile joins the others. Other problems are reported below.
            _call(layout, caller, node_id, ticket)
    if left := wait_for_healthy_nodes(layout, caller, HEALTHY_TIMEOUT_S, say):
        raise HostError(f"{'; '.join(map(str, left))}; run the same command again to continue")
    if not initial_data.has_system_accounts(caller, layout.currency):
        say(str(documents.change_fraud_mode(caller, documents.WATCH, layout.person).text))
        say(_require_second_approver(caller, layout.person))
    if profile:
        apply_profile(profile, caller, say)
    initial_data.seed_currency(caller, layout.currency)
    write_record(layout.home, replace(record, tickets={}, has_begun=True))


def _require_second_approver(caller: Caller, author: str) -> str:
    """Enable maker-checker for manual transfers.

    Issuing is included, because one operator could otherwise give a customer's account an overdraft and then debit it.
    """
    request = config_pb2.PutDocumentRequest(
        request_id=fixed_id("second approver"), kind="two_persons", body=SECOND_APPROVER, author=author,
        replaces_version=0,
    )  # fmt: skip
    ask_leader(caller, request)
    return "manual transfers and new API keys need a second approver (the document two_persons)"


def _wait_for_all(layout: Layout, caller: Caller, wait_s: float) -> None:
    def answers(node_id: str) -> bool:
        status = node_status(caller, layout.api_address(node_id))
        return status is not None and status.node_id == node_id

    if silent := wait_healthy({one: partial(answers, one) for one in layout.node_ids}, wait_s, lambda name: False):
        raise HostError(
            f"no answer from {', '.join(silent)}, which may have a ledger, so nothing was initialised: "
            "see `kibubu host check` and `journalctl -u kibubu-node` there"
        )


def _ticket_of(layout: Layout, caller: Caller, node_id: str) -> bytes:
    if ticket := _call(layout, caller, node_id, b"").ticket:
        return ticket
    raise HostError(
        f"{node_id} has a ledger, so this cluster is already initialised; a node without one joins by itself"
    )


def _call(layout: Layout, caller: Caller, node_id: str, ticket: bytes) -> admin_pb2.BeginResponse:
    request = admin_pb2.BeginRequest(node_ids=layout.node_ids, ticket=ticket)
    return caller.one(layout.api_address(node_id), lambda c: admin_pb2_grpc.AdminServiceStub(c).Begin, request)


def refuse_unless_lost(plan: Plan, caller: Caller, host: str) -> None:
    """Raise HostError if the host is unknown or its node still answers.

    Revoking a healthy host's certificates while another host is lost would stop all payments.
    """
    if host not in plan.file.hosts:
        raise HostError(f"HOST: must be one of {', '.join(plan.file.hosts)}, is {host!r}")
    if host in plan.hosts_of("node") and node_status(caller, plan.address(host, "node", "api")) is not None:
        raise HostError(f"the node of {host} answers, so it is not lost; to replace it anyway, stop it first")


def revoke_all(plan: Plan, caller: Caller, host: str, person: str, say: Say) -> None:
    """Revoke all certificates of a host.

    The plan's own CA reissues them now; for an external CA, `make` writes requests.
    """
    for service in plan.services_of(host):
        paths = tls_paths(plan.certificates, service.role, host)
        if not paths.cert.exists():
            continue
        since = credentials.revocation_cutoff(paths)
        say(credentials.revoke_certificate(caller, f"{service.role}/{host}", since, person))
        if plan.file.authority == OWN:
            credentials.replace_certificate(paths, service.role, host)
        else:
            paths.key.unlink(missing_ok=True)
            paths.cert.unlink()
