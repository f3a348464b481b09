"""A page is a function of a Visit, and says which roles may have it: so none can forget a guard."""

from __future__ import annotations

import hmac
import logging
import sqlite3
from collections.abc import Callable, Collection
from dataclasses import dataclass

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from cluster.calls import CallError, NotAppliedError, UnknownOutcomeError
from cluster.setup.people import PeopleError
from console.parts import Parts
from console.web import guards
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.visit import AsksFirstError, Visit
from kibubu_client import reason
from kibubu_tables.problems import TableError

Page = Callable[[Visit], Response]
ANYBODY = None
_ALL_METHODS = ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"]
_EXPECTED = (RefusedError, CallError, TableError, PeopleError, sqlite3.Error)
_UNKNOWN = N_("The ledger did not answer in time. It may or may not have been done.")
_MAY_BE_DONE = "may_be_done"  # a field of a form that was sent before, with an unknown outcome
_log = logging.getLogger("kibubu.console")


@dataclass(frozen=True, slots=True)
class Door:
    method: str
    path: str
    roles: Collection[str] | None
    page: Page
    back: Page | None = None  # shows the form again, with what is wrong
    takes_file: bool = False

    def route(self, parts: Parts) -> Route:
        async def endpoint(request: Request) -> Response:
            visit = Visit(parts, request)
            try:
                guards.admit(request, parts.config.host_names)
                _recognise(visit)
                if self.roles is not ANYBODY and not visit.role:
                    return RedirectResponse("/login", 303)
                await self._check(visit)
            except _EXPECTED as error:
                return _error_page(visit, _note(visit, error))
            return await run_in_threadpool(self._answer, visit)

        return Route(self.path, endpoint, methods=_ALL_METHODS if self.method == "*" else [self.method])

    async def _check(self, visit: Visit) -> None:
        if self.roles is not None and not visit.login.may_enter(self.roles):
            raise RefusedError(N_("Your role does not include this page."), status=403)
        if visit.request.method == "POST":
            visit.form, visit.upload = await guards.read_form(visit.request, takes_file=self.takes_file)
            if self.roles is not ANYBODY:
                check_own_form(visit)

    def _answer(self, visit: Visit) -> Response:
        try:
            with reason(visit.reason):
                return self.page(visit)
        except AsksFirstError as asked:
            return asked.page
        except _EXPECTED as error:
            status = _note(visit, error)
            is_unknown = isinstance(error, UnknownOutcomeError)
            is_ledger_away = is_unknown or isinstance(error, NotAppliedError)
        except Exception:
            _log.exception("a page has failed: %s %s", self.method, self.path)
            visit.problem = visit.say(N_("The console has a fault here. Check before you try again."))
            return _error_page(visit, 500)
        if is_ledger_away and visit.form:  # the same form with the same id, which the ledger takes only once
            if is_unknown or _MAY_BE_DONE in visit.form:
                visit.form[_MAY_BE_DONE], visit.problem = "", visit.say(_UNKNOWN)
            response = visit.page("again.html", fields=visit.form, can_repeat=visit.upload is None)
        elif self.back is None or status in (403, 404):
            return _error_page(visit, status)
        else:
            try:
                response = self.back(visit)
            except _EXPECTED:
                return _error_page(visit, status)
        response.status_code = status
        return response


class Pages:
    def __init__(self) -> None:
        self.doors: list[Door] = []

    def get(self, path: str, roles: Collection[str] | None, *, back: Page | None = None) -> Callable[[Page], Page]:
        return lambda page: self._add(Door("GET", path, roles, page, back))

    def post(
        self, path: str, roles: Collection[str] | None, *, back: Page | None = None, takes_file: bool = False
    ) -> Callable[[Page], Page]:
        return lambda page: self._add(Door("POST", path, roles, page, back, takes_file))

    def _add(self, door: Door) -> Page:
        self.doors.append(door)
        return door.page


def check_own_form(visit: Visit) -> None:
    if not hmac.compare_digest(visit.login.form_token.encode(), visit.form.get("form_token", "").encode()):
        raise RefusedError(N_("This form is not of this login. Load the page again."), status=403)


def _recognise(visit: Visit) -> None:
    """A login ends when its person is removed, or invited anew."""
    logins, session = visit.parts.logins, visit.request.session.get("login", "")
    login = logins.find(session, is_use=not visit.is_refresh)
    if login is not None and not visit.parts.roster.still_has(login.member):
        logins.end(session)
    else:
        visit.found = login


def _note(visit: Visit, error: Exception) -> int:
    """Puts the problem into words, and returns the HTTP status."""
    if isinstance(error, RefusedError):
        visit.problem, visit.problem_field = visit.say(error.sentence), error.field
        return error.status
    if isinstance(error, TableError):
        visit.problem, visit.problem_field = str(error), "file"
        return 400
    if isinstance(error, CallError) and not isinstance(error, NotAppliedError | UnknownOutcomeError):
        rule = str(error).removeprefix("invalid argument: ")
        visit.problem = visit.say(N_("The ledger has refused it: {rule}."), rule=rule)
        return 400
    _log.warning("a page has failed: %s: %s", type(error).__name__, error)
    if isinstance(error, UnknownOutcomeError):
        visit.problem = visit.say(_UNKNOWN)
    elif isinstance(error, NotAppliedError):
        visit.problem = visit.say(N_("The ledger does not answer. Nothing was changed."))
    else:
        visit.problem = visit.say(N_("The console cannot use one of its files. Its log says which."))
        return 500
    return 503


def _error_page(visit: Visit, status: int) -> Response:
    response = visit.page("error.html", status=status)
    response.status_code = status
    return response
