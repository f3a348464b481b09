"""This module routes requests to pages, and counts the pending work that each page's menu shows.

A page is a function of a RequestContext, and declares the roles that may open it, so that no guard can be forgotten.
Likewise, a page that writes no entry to the audit log, or that fails, gets one here.
"""

from __future__ import annotations

import hmac
import logging
import time
import traceback
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import sqlalchemy as sa
from kibubu.business.v1 import operations_pb2
from kibubu.config.v1 import config_pb2
from kibubu.fraud_reports.v1.fraud_reports_pb2 import ListFraudReportsRequest
from sqlalchemy.exc import SQLAlchemyError
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from console.access.audit_log import Outcome
from console.database.tables.bank import bank_adjustments
from console.database.tables.care import account_notes, user_requests
from console.database.tables.compliance import cases
from console.errors import RefusedError
from console.languages import N_
from console.limits import ADJUSTMENT_DAYS_MAX, COUNT_DEADLINE_S, COUNT_FRESH_S, NOTE_BYTES_MAX, USER_REQUEST_DAYS
from console.navigation import READ_ONLY
from console.state import AppState
from console.web import guards
from console.web.context import ConfirmationRequiredError, RequestContext
from kibubu_client import reason
from kibubu_client.errors import KibubuError, NotAppliedError, UnknownOutcomeError
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.console_users import ANALYST, BUSINESS, CARE, COMPLIANCE, FINANCE, OPERATIONS
from kibubu_shared.admin.calls import UnknownCallError, method_for
from kibubu_shared.tables.problems import TableError

_COUNTED_PAGES = {"fraud": "/payments"}  # by approval policy; the others are listed under /approvals
Page = Callable[[RequestContext], Response]
ANYBODY = None
_ALL_METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]
_EXPECTED = (RefusedError, KibubuError, TableError, console_users.ConsoleUserError, SQLAlchemyError)
_UNKNOWN = N_("The ledger did not respond in time, so the outcome is unknown. The request may have been applied.")
_INTERNAL = N_("The console had an internal error. Check whether your change was applied before you try again.")
_STORAGE_FAILED = N_(
    "The console could not read or write its database or a file. Check whether your change was applied "
    "before you try again. The console's log has the details."
)
_MAY_BE_DONE = "may_be_done"  # marks a form that was sent before with an unknown outcome
_FRAMES_LOGGED = 8
_log = logging.getLogger("kibubu.console")


def menu_counts(ctx: RequestContext) -> dict[str, int]:
    """Return the counts by the path of their menu item. Those of the ledger are missing if it does not respond.

    The ledger's count is cached for a few seconds and shared by the users of a role, so that most pages make no call
    for it. The cache holds nothing that another console would need.
    """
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
    if ctx.role in (FINANCE, OPERATIONS) and (adjustments := _count(ctx, _is_pending_adjustment(ctx))):
        counts["/approvals"] = counts.get("/approvals", 0) + adjustments
    return counts


def _is_pending_adjustment(ctx: RequestContext) -> sa.ColumnElement[bool]:
    since_ns = ctx.parts.time_ns() - ADJUSTMENT_DAYS_MAX * 86_400 * 10**9
    return (bank_adjustments.c.state == "pending") & (bank_adjustments.c.time_ns > since_ns)


def _count(ctx: RequestContext, wanted: sa.ColumnElement[bool]) -> int:
    return int(ctx.parts.records.scalar(sa.select(sa.func.count()).where(wanted)))


def _of_staff(ctx: RequestContext) -> dict[str, int]:
    request, counts = config_pb2.ListApprovalsRequest(count_only=True), dict[str, int]()
    for policy, count in ctx.caller.leader(method_for(request), request, COUNT_DEADLINE_S).counts.items():
        path = _COUNTED_PAGES.get(policy, "/approvals")
        counts[path] = counts.get(path, 0) + count
    if ctx.role == ANALYST:
        reports = ListFraudReportsRequest(page_size=1)
        with suppress(UnknownCallError):
            counts["/fraud-reports"] = ctx.caller.leader(method_for(reports), reports, COUNT_DEADLINE_S).total
    return counts


def _of_business(ctx: RequestContext) -> dict[str, int]:
    request = operations_pb2.ListOperationsRequest(credential=ctx.credential, only_awaiting_approval=True)
    return {"/business/pay": len(ctx.caller.leader(method_for(request), request, COUNT_DEADLINE_S).operations)}


def _in_database(ctx: RequestContext) -> dict[str, int]:
    if ctx.role == CARE:
        return {"/complaints": _count(ctx, account_notes.c.status == "open")}
    if ctx.role == COMPLIANCE:
        return {"/compliance/cases": _count(ctx, cases.c.status.in_(("open", "reporting")))}
    if ctx.role in (OPERATIONS, FINANCE):
        since_ns = ctx.parts.time_ns() - USER_REQUEST_DAYS * 86_400 * 10**9
        return {"/users": _count(ctx, (user_requests.c.status == "pending") & (user_requests.c.time_ns > since_ns))}
    return {}


@dataclass(frozen=True, slots=True)
class PageRoute:
    method: str
    path: str
    roles: Collection[str] | None
    page: Page
    back: Page | None = None  # shows the form again, with the error
    takes_file: bool = False
    file_scale: int = 1  # multiplies the usual limit of an upload

    def route(self, parts: AppState) -> Route:
        async def endpoint(request: Request) -> Response:
            ctx = RequestContext(parts, request)
            try:
                guards.admit(request, parts.config.host_names)
                if not await self._may_proceed(ctx):
                    return RedirectResponse("/login", 303)
            except _EXPECTED as error:
                return await run_in_threadpool(self._finish, ctx, partial(_refuse, ctx, error))
            return await run_in_threadpool(self._finish, ctx, partial(self._answer, ctx))

        return Route(self.path, endpoint, methods=_ALL_METHODS if self.method == "*" else [self.method])

    async def _may_proceed(self, ctx: RequestContext) -> bool:
        """Check the session and the role, and read the form. Returns False if the user must log in first."""
        if not await self._has_login(ctx):
            return False
        if self.roles is not None and not ctx.login.may_enter(self.roles):
            raise RefusedError(N_("Your role does not have access to this page."), status=403)
        if ctx.request.method != "POST":
            return True
        ctx.form, ctx.upload = await guards.read_form(
            ctx.request, takes_file=self.takes_file, file_scale=self.file_scale
        )
        if self.roles is not ANYBODY:
            check_own_form(ctx)
        return await self._has_login(ctx)  # again, because the sender can delay a form until the session has ended

    async def _has_login(self, ctx: RequestContext) -> bool:
        """Look up the session, and return whether it is finished or the page needs none."""
        if session := ctx.request.session.get("login", ""):
            ctx.found = await run_in_threadpool(ctx.parts.logins.find, session, is_use=not ctx.is_refresh)
        return self.roles is ANYBODY or bool(ctx.role)

    def _finish(self, ctx: RequestContext, respond: Callable[[], Response]) -> Response:
        """Return the response, once the audit log and the session are up to date."""
        try:
            response = respond()
            if ctx.role and self.roles is not ANYBODY:
                _complete_audit_log(ctx, response.status_code)
            if ctx.found is not None:
                ctx.parts.logins.save_notice(ctx.found)
        except ConfirmationRequiredError as asked:
            return asked.page
        except SQLAlchemyError as error:
            return _refuse(ctx, error)
        return response

    def _answer(self, ctx: RequestContext) -> Response:
        try:
            if ctx.request.method == "GET" and self.roles is not ANYBODY and not ctx.is_refresh:
                ctx.menu_counts = menu_counts(ctx)
            with reason(ctx.reason):
                response = self.page(ctx)
            if ctx.request.method == "POST" and ctx.role:
                ctx.parts.menu_counts.clear()
            return response
        except ConfirmationRequiredError:
            raise
        except _EXPECTED as error:
            status = _note(ctx, error)
            is_unknown = isinstance(error, UnknownOutcomeError)
            is_ledger_away = is_unknown or isinstance(error, NotAppliedError)
        except Exception as error:
            if ctx.role == COMPLIANCE:
                _log_secretly(ctx, error)
            else:
                _log.exception("a page failed: %s %s", self.method, self.path)
            ctx.problem = ctx.say(_INTERNAL)
            return _error_page(ctx, 500)
        if is_ledger_away and ctx.form:  # offer the same form with the same ID, which the ledger applies only once
            if is_unknown or _MAY_BE_DONE in ctx.form:
                ctx.form[_MAY_BE_DONE], ctx.problem = "", ctx.say(_UNKNOWN)
            response = ctx.page("again.html", fields=ctx.form, can_repeat=ctx.upload is None)
        elif self.back is None or status in (403, 404):
            return _error_page(ctx, status)
        else:
            try:
                response = self.back(ctx)
            except _EXPECTED:
                return _error_page(ctx, status)
        response.status_code = status
        return response


class Pages:
    def __init__(self) -> None:
        self.page_routes: list[PageRoute] = []

    def get(self, path: str, roles: Collection[str] | None, *, back: Page | None = None) -> Callable[[Page], Page]:
        return lambda page: self._add(PageRoute("GET", path, roles, page, back))

    def post(
        self, path: str, roles: Collection[str] | None, *, back: Page | None = None, takes_file: bool = False,
        file_scale: int = 1,
    ) -> Callable[[Page], Page]:  # fmt: skip
        return lambda page: self._add(PageRoute("POST", path, roles, page, back, takes_file, file_scale))

    def _add(self, page_route: PageRoute) -> Page:
        self.page_routes.append(page_route)
        return page_route.page


def check_own_form(ctx: RequestContext) -> None:
    if not hmac.compare_digest(ctx.login.form_token.encode(), ctx.form.get("form_token", "").encode()):
        raise RefusedError(
            N_("This form belongs to another session. Nothing was changed. Reload the page."), status=403
        )


def _complete_audit_log(ctx: RequestContext, status: int) -> None:
    """Record a request that its page has not recorded, a form that failed, or a request that was denied."""
    is_form, path = ctx.request.method == "POST", ctx.request.url.path[:NOTE_BYTES_MAX]
    if status < 400:
        if ctx.recorded is None and (is_form or (status == 200 and not ctx.is_view_recorded)):
            ctx.record("submitted" if is_form else "looked", path)
    elif (is_form or status == 403) and ctx.recorded not in (Outcome.FAILED, Outcome.DENIED):
        may_be_done = status == 500 or ctx.problem == ctx.say(_UNKNOWN)
        outcome = Outcome.DENIED if status == 403 else Outcome.UNKNOWN if may_be_done else Outcome.FAILED
        ctx.record("submitted" if is_form else "asked_for", path, ctx.problem[:NOTE_BYTES_MAX], outcome)


def _refuse(ctx: RequestContext, error: Exception) -> Response:
    return _error_page(ctx, _note(ctx, error))


def _note(ctx: RequestContext, error: Exception) -> int:
    """Store the error's message for the page, and return the HTTP status."""
    if isinstance(error, RefusedError):
        ctx.problem, ctx.problem_field = ctx.say(error.sentence), error.field
        return error.status
    if isinstance(error, TableError):
        ctx.problem, ctx.problem_field = str(error), "file"
        return 400
    if isinstance(error, KibubuError) and not isinstance(error, NotAppliedError | UnknownOutcomeError):
        rule = str(error).removeprefix("invalid argument: ")
        ctx.problem = ctx.say(N_("The ledger rejected the request: {rule}."), rule=rule)
        return 400
    if ctx.role == COMPLIANCE:
        _log_secretly(ctx, error)
    else:
        _log.warning("a page failed: %s: %s", type(error).__name__, error)
    if isinstance(error, UnknownOutcomeError):
        ctx.problem = ctx.say(_UNKNOWN)
    elif isinstance(error, NotAppliedError):
        ctx.problem = ctx.say(N_("The ledger is not available. Nothing was changed. Try again in a moment."))
    else:
        ctx.problem = ctx.say(_STORAGE_FAILED)
        return 500
    return 503


def _log_secretly(ctx: RequestContext, error: Exception) -> None:
    """Log a failure of a compliance officer's page. Only the compliance log says where, which could reveal a case."""
    name = type(error).__name__
    _log.log(logging.WARNING if isinstance(error, _EXPECTED) else logging.ERROR, "a page failed: %s", name)
    frames = traceback.extract_tb(error.__traceback__)[-_FRAMES_LOGGED:]
    where = ", ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames)
    with suppress(SQLAlchemyError):
        ctx.record("asked_for", ctx.request.url.path[:NOTE_BYTES_MAX], f"{name}: {where}", Outcome.UNKNOWN)


def _error_page(ctx: RequestContext, status: int) -> Response:
    response = ctx.page("error.html", status=status)
    response.status_code = status
    return response
