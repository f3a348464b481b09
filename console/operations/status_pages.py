"""This module serves the platform's status: its nodes, queues and gateways, and the overview of its payments.

The overview is the home page of operations staff. It shows volume, value, success rate and failures over time.

It also restarts nodes and transfers leadership, with the code and the checks of `kibubu restart`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import date, timedelta
from functools import partial
from pathlib import Path
from typing import Any

from kibubu.admin.v1 import admin_pb2
from kibubu.admin.v1.admin_pb2_grpc import AdminServiceStub
from kibubu.feed.v1 import feed_pb2
from starlette.responses import Response

from console.access.audit_log import Outcome
from console.errors import RefusedError
from console.index import queries
from console.index.writer import PAID
from console.jobs import Job, Work
from console.languages import N_
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import OPERATIONS
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.layout import PORT_BASE_DEFAULT, Layout
from kibubu_shared.admin.nodes import services
from kibubu_shared.admin.nodes.health import find_leader, node_status, setting_lines, wait_for_healthy_nodes
from kibubu_shared.admin.nodes.services import ClusterError
from kibubu_shared.admin.remote_layout import RemoteLayout

pages = Pages()
_ROLES = (OPERATIONS,)
_JOB = "nodes"  # a single job key, so that two users cannot stop two nodes at once
_HEALTHY_WAIT_S = 10.0
QUEUES = {
    "payments": N_("Payments"), "transfers": N_("Transfers"), "commands": N_("Changes"),
    "scoring": N_("Awaiting fraud check"), "callbacks": N_("Callbacks"), "texts": N_("SMS"),
    "held": N_("Held payments"),
}  # fmt: skip
Statuses = dict[str, admin_pb2.GetStatusResponse | None]
_SPANS = {"1": N_("24 hours"), "7": N_("7 days"), "30": N_("30 days"), "90": N_("90 days")}
_HOUR_NS, _EPOCH, _REASONS_DRAWN = 3_600 * 10**9, date(1970, 1, 1), 4
_RETURNED = (feed_pb2.PAYMENT_STATE_CANCELLED, feed_pb2.PAYMENT_STATE_EXPIRED)


def _statuses(ctx: RequestContext) -> Statuses:
    """Return each node's status by address, or None for a node that did not answer."""
    addresses = ctx.parts.config.file.nodes
    with ThreadPoolExecutor(len(addresses)) as threads:
        return dict(zip(addresses, threads.map(partial(node_status, ctx.caller), addresses), strict=True))


def _layout(ctx: RequestContext, found: Statuses) -> Layout:
    restart = ctx.parts.config.file.restart
    if restart.home is not None:
        return Layout(home=restart.home, port_base=restart.port_base)
    nodes = {status.node_id if status is not None else address: address for address, status in found.items()}
    return RemoteLayout(home=Path(), port_base=PORT_BASE_DEFAULT, nodes=nodes, sidecars=(), certificate_folder=Path())


def state_of(status: admin_pb2.GetStatusResponse | None, others: int) -> tuple[str, str]:
    if status is None:
        return N_("Not responding"), "bad"
    for is_so, words, tone in (
        (status.role == "stuck", N_("Disk stalled"), "bad"),
        (status.storage in ("low", "full"), N_("Disk full"), "bad"),
        (not status.voter, N_("Catching up"), "wait"),
        (status.role == "leader", N_("Leader"), "good"),
        (not status.leader_id, N_("No known leader"), "bad"),
        (status.peers_connected < others, N_("Peer unreachable"), "wait"),
    ):
        if is_so:
            return words, tone
    return N_("Follower"), ""


@pages.get("/nodes", _ROLES)
def _nodes(ctx: RequestContext) -> Response:
    found, restart = _statuses(ctx), ctx.parts.config.file.restart
    answered = {one.node_id: one for one in found.values() if one is not None}
    return ctx.page(
        "operations/nodes.html", found=found, state_of=partial(state_of, others=len(found) - 1), QUEUES=QUEUES,
        leader=max((one for one in answered.values() if one.role == "leader"), key=lambda one: one.term, default=None),
        committed=max((one.commit_position for one in answered.values()), default=0),
        differences=setting_lines(answered),
        reading=ctx.parts.meters.read(), job=ctx.parts.jobs.snapshot(_JOB),
        may_restart=bool(restart.home or restart.command),
    )  # fmt: skip


def _begin(ctx: RequestContext, work: Work, action: str, detail: str) -> Response:
    running = ctx.parts.jobs.find(_JOB)
    if running is not None and running.is_running:
        raise RefusedError(N_("Another restart or leadership transfer is in progress. Try again when it has finished."))
    ctx.start_recorded_job(_JOB, work, action, "/nodes", detail)
    return ctx.done("/nodes")


@pages.post("/nodes/restart", _ROLES, back=_nodes)
def _restart(ctx: RequestContext) -> Response:
    layout, command = _layout(ctx, _statuses(ctx)), ctx.parts.config.file.restart.command
    nodes = [ctx.choice("node", layout.node_ids)] if ctx.text("node") else list(layout.node_ids)
    remark = N_("Nodes restart one at a time, and only while all nodes are healthy. Payments continue.")
    ctx.confirm(N_("Restart?"), [(N_("Nodes"), ", ".join(nodes))], "/nodes", remark=remark)

    def work(caller: Caller, job: Job) -> None:
        services.rolling_restart(layout, caller, nodes, job.lines.append, command)

    return _begin(ctx, work, "restarted", ", ".join(nodes))


@pages.post("/nodes/hand-over", _ROLES, back=_nodes)
def _hand_over(ctx: RequestContext) -> Response:
    layout = _layout(ctx, _statuses(ctx))
    node = ctx.choice("node", layout.node_ids)
    return _begin(ctx, partial(_lead_to, layout, node), "handed_over", node)


def _lead_to(layout: Layout, node: str, caller: Caller, job: Job) -> None:
    if ailments := wait_for_healthy_nodes(layout, caller, _HEALTHY_WAIT_S, job.lines.append):
        raise ClusterError(f"{'; '.join(map(str, ailments))} (leadership was not transferred)")
    if (leader := find_leader(caller, layout)) != node:
        request = admin_pb2.TransferLeadershipRequest(target_node_id=node)
        address = layout.api_address(leader or node)
        if not caller.one(address, lambda channel: AdminServiceStub(channel).TransferLeadership, request).transferred:
            raise ClusterError(f"{node} did not become the leader in time")
    job.lines.append(f"{node} is now the leader")


@pages.post("/nodes/index", _ROLES, back=_nodes)
def _rebuild_index(ctx: RequestContext) -> Response:
    remark = N_("Until the rebuild finishes, you can search by receipt or number, but not by name or amount.")
    ctx.confirm(N_("Rebuild the search index?"), [], "/nodes", remark=remark)
    ctx.parts.index.request_rebuild()
    ctx.record("restarted", "/nodes", "search index", Outcome.PENDING)
    return ctx.done("/nodes", N_("The search index is being rebuilt."))


@dataclass(slots=True)
class OverviewActivity:
    """The payments that began in one period and have ended. Those on hold count once they end."""

    label: str = ""
    paid: int = 0
    paid_minor: int = 0
    returned: int = 0
    failures: Counter[int] = field(default_factory=Counter)  # by status

    @property
    def failed(self) -> int:
        return self.failures.total()

    @property
    def success_percent(self) -> float | None:
        ended = self.paid + self.returned + self.failed
        return 100 * self.paid / ended if ended else None

    def add(self, row: Mapping[Any, Any]) -> None:
        if row["state"] in PAID:
            self.paid += row["payments"]
            self.paid_minor += row["amount_minor"]
        elif row["state"] in _RETURNED:
            self.returned += row["payments"]
        elif row["state"] == feed_pb2.PAYMENT_STATE_REFUSED:
            self.failures[row["status"]] += row["payments"]


def summed(
    labels: Mapping[int, str], rows: Iterable[Mapping[Any, Any]]
) -> tuple[list[OverviewActivity], OverviewActivity]:
    """Return the activity of each labelled period, including the empty ones, and the total."""
    periods, total = {period: OverviewActivity(label) for period, label in labels.items()}, OverviewActivity()
    for row in rows:
        periods[row["period"]].add(row)
        total.add(row)
    return [*periods.values()], total


@pages.get("/overview", (OPERATIONS,))
def _overview(ctx: RequestContext) -> Response:
    span, currency, today = ctx.text("days") if ctx.text("days") in _SPANS else "1", ctx.currency, ctx.today
    if span == "1":
        now = ctx.parts.time_ns() // _HOUR_NS
        labels = {hour: f"{currency.clock.local(hour * _HOUR_NS):%H:%M}" for hour in range(now - 23, now + 1)}
        first = currency.clock.date_of(min(labels) * _HOUR_NS)
    else:
        first = today - timedelta(days=int(span) - 1)
        labels = {(first - _EPOCH).days + n: str(first + timedelta(days=n)) for n in range(int(span))}
    with ctx.parts.index.reading() as db:
        by = ("period", "state", "status")
        rows = queries.activity(db, currency.number, min(labels), max(labels), by=by, daily=span != "1")
    periods, total = summed(labels, rows)
    return ctx.page(
        "operations/overview.html", periods=periods, total=total, span=span, SPANS=_SPANS, first=first,
        drawn=[status for status, _ in total.failures.most_common(_REASONS_DRAWN)],
    )  # fmt: skip
