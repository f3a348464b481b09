"""Implements `kibubu host replace`, which revokes a lost host's certificates so that its disk is useless to a
finder.
"""

from __future__ import annotations

from cluster.host.plan import OWN, Plan
from cluster.host.services import HostError
from cluster.operations import revoked_certificates
from kibubu_shared.admin.access.certificates import tls_paths
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.nodes.health import node_status
from kibubu_shared.admin.progress import Say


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
        since = revoked_certificates.revocation_cutoff(paths)
        say(revoked_certificates.revoke(caller, f"{service.role}/{host}", since, person))
        if plan.file.authority == OWN:
            revoked_certificates.replace(paths, service.role, host)
        else:
            paths.key.unlink(missing_ok=True)
            paths.cert.unlink()
