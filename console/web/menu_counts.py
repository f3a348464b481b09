"""This module counts the pending work that the menu shows beside its items.

The ledger's count is cached for a few seconds and shared by the users of a role, so that most pages make no call for
it. The cache holds nothing that another console would need.
"""

from __future__ import annotations

import time
from contextlib import suppress

import sqlalchemy as sa
from kibubu.business.v1 import operations_pb2
from kibubu.business.v1.common_pb2 import Credential
from kibubu.config.v1 import config_pb2
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ListFraudReportsRequest

from console.database.tables.bank import bank_adjustments
from console.database.tables.care import account_notes, user_requests
from console.database.tables.cases import cases
from console.errors import RefusedError
from console.limits import ADJUSTMENT_DAYS_MAX, COUNT_DEADLINE_S, COUNT_FRESH_S, USER_REQUEST_DAYS
from console.navigation import READ_ONLY
from console.web.context import RequestContext
from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.console_users import ANALYST, BUSINESS, CARE, COMPLIANCE, FINANCE, OPERATIONS, secret_of
from kibubu_shared.admin.calls import UnknownCallError, method_for

_PAGES = {"fraud": "/payments"}  # by approval policy; the others are listed under /approvals


def menu_counts(ctx: RequestContext) -> dict[str, int]:
    """Return the counts by the path of their menu item. Those of the ledger are missing if it does not respond."""
    if ctx.role in ("", *READ_ONLY):
        return _in_database(ctx)
    cache, key = ctx.parts.menu_counts, f"{ctx.role} {ctx.login.member.person.key_id}"
    until_s, counts = cache.get(key, (0.0, {}))
    if until_s <= time.monotonic():
        cache[key] = time.monotonic() + COUNT_FRESH_S, counts  # so that other requests do not ask meanwhile
        counts = {}
        with suppress(KibubuError, RefusedError):
            counts = _of_business(ctx) if ctx.role == BUSINESS else _of_staff(ctx)
        cache[key] = time.monotonic() + COUNT_FRESH_S, counts
    counts = counts | _in_database(ctx)
    if ctx.role in (FINANCE, OPERATIONS) and (adjustments := _bank_adjustments(ctx)):
        counts["/approvals"] = counts.get("/approvals", 0) + adjustments
    return counts


def _bank_adjustments(ctx: RequestContext) -> int:
    since_ns, c = ctx.parts.time_ns() - ADJUSTMENT_DAYS_MAX * 86_400 * 10**9, bank_adjustments.c
    with ctx.parts.records.reading() as db:
        return db.execute(sa.select(sa.func.count()).where(c.state == "pending", c.time_ns > since_ns)).scalar_one()


def _of_staff(ctx: RequestContext) -> dict[str, int]:
    request, counts = config_pb2.ListApprovalsRequest(count_only=True), dict[str, int]()
    for policy, count in ctx.caller.leader(method_for(request), request, COUNT_DEADLINE_S).counts.items():
        path = _PAGES.get(policy, "/approvals")
        counts[path] = counts.get(path, 0) + count
    if ctx.role == ANALYST:
        reports = ListFraudReportsRequest(page_size=1)
        with suppress(UnknownCallError):
            counts["/fraud-reports"] = ctx.caller.leader(method_for(reports), reports, COUNT_DEADLINE_S).total
    return counts


def _of_business(ctx: RequestContext) -> dict[str, int]:
    credential = Credential(key_id=ctx.login.member.person.key_id, secret=secret_of(ctx.login.key))
    request = operations_pb2.ListOperationsRequest(credential=credential, only_awaiting_approval=True)
    return {"/business/pay": len(ctx.caller.leader(method_for(request), request, COUNT_DEADLINE_S).operations)}


def _in_database(ctx: RequestContext) -> dict[str, int]:
    if ctx.role == CARE:
        path, wanted = "/complaints", account_notes.c.status == "open"
    elif ctx.role == COMPLIANCE:
        path, wanted = "/compliance/cases", cases.c.status.in_(("open", "reporting"))
    elif ctx.role in (OPERATIONS, FINANCE):
        since_ns = ctx.parts.time_ns() - USER_REQUEST_DAYS * 86_400 * 10**9
        path, wanted = "/users", (user_requests.c.status == "pending") & (user_requests.c.time_ns > since_ns)
    else:
        return {}
    with ctx.parts.records.reading() as db:
        return {path: db.execute(sa.select(sa.func.count()).where(wanted)).scalar_one()}
