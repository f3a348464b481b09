"""The routes of the analysts' page, a Starlette application. No token or cookie is ever in an address or a log."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from kibubu.review.v1 import review_pb2, review_pb2_grpc
from prometheus_client import CollectorRegistry, Counter
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.requests import Request
from starlette.responses import HTMLResponse, PlainTextResponse, RedirectResponse, Response
from starlette.routing import Route

from fraud.review_page import guards, pages
from fraud.review_page.analysts import AnalystError, own_key, own_tls, read_analysts, whose
from fraud.review_page.calibration import CalibrationWatch
from fraud.review_page.config import PageConfig
from fraud.review_page.logins import COOKIE, LOGIN_S, Login, Logins, is_own_form
from kibubu_client import KibubuError
from kibubu_client.leader import LeaderCaller
from kibubu_process.cookies import cookie_in

QUEUE_SIZE = 100
LEDGER_DEADLINE_S = 15.0  # a leader that is just being elected is waited for
_log = logging.getLogger("kibubu.review")
_CSS = (Path(__file__).parent / "page.css").read_bytes()
_WITHOUT_LOGIN = ("/healthz", "/page.css", "/login")
_VERDICTS = {name: verdict for verdict, name in pages.VERDICTS.items()}


class ReviewApp(Starlette):
    def __init__(
        self, config: PageConfig, registry: CollectorRegistry, *, time_ns: Callable[[], int] = time.time_ns
    ) -> None:
        super().__init__(
            routes=[
                Route("/healthz", _health, methods=guards.METHODS),
                Route("/page.css", _style_sheet, methods=guards.METHODS),
                Route("/login", _login_form),
                Route("/login", self._log_in, methods=["POST"]),
                Route("/logout", self._log_out, methods=["POST"]),
                Route("/", self._queue),
                Route("/payments/{id:path}", self._payment, methods=guards.METHODS),
                Route("/{other:path}", _no_such_page, methods=guards.METHODS),
            ],
            middleware=[Middleware(BaseHTTPMiddleware, dispatch=self._guarded)],
            exception_handlers={HTTPException: _error_page, KibubuError: _error_page},
            lifespan=self._connected,
        )
        self._config = config
        self._time_ns = time_ns
        self._logins = Logins()
        self._cookie = f"{COOKIE}_{config.http_address[1]}"  # pages of several clusters on one host share their cookies
        self._leader: LeaderCaller | None = None
        self._calibration = CalibrationWatch()
        registry.register(self._calibration)
        self._answers = Counter("kibubu_review_answers", "Answers of the review page", ["status"], registry=registry)
        self._verdicts = Counter("kibubu_review_verdicts", "Verdicts given here", ["verdict"], registry=registry)

    @asynccontextmanager
    async def _connected(self, _: Starlette) -> AsyncIterator[None]:
        self._leader = LeaderCaller(self._config.nodes, self._config.tls)
        watch = asyncio.create_task(self._calibration.run(self._leader))
        try:
            yield
        finally:
            watch.cancel()
            await self._leader.close()

    async def _guarded(self, request: Request, route: RequestResponseEndpoint) -> Response:
        """Around every route, so that a new one cannot forget a guard. Routes find `form` and `login` in the state."""
        request.state.login = None
        try:
            request.state.form = await guards.admit(request, self._config.host_names)
            may_enter = request.scope["path"] in _WITHOUT_LOGIN or self._authenticate(request)
            response = await route(request) if may_enter else RedirectResponse("/login", 303)
        except HTTPException as error:
            response = await _error_page(request, error)
        response.headers.update(guards.RESPONSE_HEADERS)
        self._answers.labels(str(response.status_code)).inc()
        return response

    def _authenticate(self, request: Request) -> bool:
        """Whether somebody is logged in. Raises HTTPException for a form without that login's token."""
        self._logins.keep_only(self._analysts())
        login = request.state.login = self._logins.find(cookie_in(request.headers.raw, self._cookie))
        if login is None:
            return False
        if request.method == "POST" and not is_own_form(login, request.state.form.get("form_token", "")):
            raise HTTPException(403, "This form is not of this login. Load the page again.")
        return True

    def _analysts(self) -> dict[str, str]:
        try:
            return read_analysts(self._config.analysts_file)
        except AnalystError as error:
            raise HTTPException(500, "The file of analysts cannot be read.") from error

    async def _log_in(self, request: Request) -> Response:
        token, analysts = request.state.form.get("token", "").strip(), self._analysts()
        name = whose(analysts, token)
        if not name:
            return HTMLResponse(pages.login_form("Nobody has this token."), 401)
        value = self._logins.begin(name, analysts[name], own_key(self._config.analysts_file, name, token))
        response = RedirectResponse("/", 303)
        response.set_cookie(
            self._cookie, value, max_age=int(LOGIN_S), secure=self._config.behind_tls, httponly=True, samesite="strict"
        )
        return response

    async def _log_out(self, request: Request) -> Response:
        self._logins.end(cookie_in(request.headers.raw, self._cookie))
        response = RedirectResponse("/login", 303)
        response.delete_cookie(self._cookie)
        return response

    async def _queue(self, request: Request) -> Response:
        held = await self._call("ListHeldPayments", review_pb2.ListHeldPaymentsRequest(page_size=QUEUE_SIZE))
        return HTMLResponse(pages.queue(request.state.login, held.payments, held.waiting_total, self._time_ns()))

    async def _payment(self, request: Request) -> Response:
        payment_id, login = _payment_id(request.path_params["id"]), request.state.login
        message = await self._decide(payment_id, request.state.form, login) if request.method == "POST" else ""
        details = await self._call("GetHeldPayment", review_pb2.GetHeldPaymentRequest(payment_id=payment_id))
        if not details.found:
            raise HTTPException(404, "No held payment has this id.")
        return HTMLResponse(pages.payment(login, details, message))

    async def _decide(self, payment_id: bytes, form: dict[str, str], login: Login) -> str:
        """The outcome in a sentence. The analyst is the one who is logged in, whatever the form says: the node knows
        them by their own certificate."""
        verdict, comment = _VERDICTS.get(form.get("verdict", "")), form.get("comment", "").strip()
        if verdict is None:
            raise HTTPException(400, "The verdict must be release or refuse.")
        if len(comment.encode()) > pages.COMMENT_BYTES_MAX:
            raise HTTPException(400, f"The comment must have at most {pages.COMMENT_BYTES_MAX} bytes.")
        request = review_pb2.DecideHeldPaymentRequest(
            payment_id=payment_id, verdict=verdict, analyst=login.analyst, comment=comment
        )
        response = await self._call_as(login, "DecideHeldPayment", request)
        if response.status:
            return "It was decided before; nothing was changed."
        self._verdicts.labels(pages.VERDICTS[verdict]).inc()
        if response.analysts_missing:
            return "Your opinion is recorded; another analyst must agree."
        return f"Done: it is {pages.STATES.get(response.state, '?')}."

    async def _call_as(self, login: Login, method: str, request: Any) -> Any:
        if not login.key:
            raise HTTPException(403, "You have no certificate that fits your token. Ask for a new token.")
        tls = own_tls(self._config.analysts_file, self._config.tls.ca, login.analyst)
        caller = LeaderCaller(self._config.nodes, tls, key=login.key)
        try:
            return await caller.call(review_pb2_grpc.ReviewServiceStub, method, request, LEDGER_DEADLINE_S)
        finally:
            await caller.close()

    async def _call(self, method: str, request: Any) -> Any:
        assert self._leader is not None
        return await self._leader.call(review_pb2_grpc.ReviewServiceStub, method, request, LEDGER_DEADLINE_S)


async def _health(_: Request) -> Response:
    return PlainTextResponse("ok")


async def _style_sheet(_: Request) -> Response:
    return Response(_CSS, media_type="text/css")


async def _login_form(_: Request) -> Response:
    return HTMLResponse(pages.login_form(""))


async def _no_such_page(_: Request) -> Response:
    raise HTTPException(404, "There is no such page.")


async def _error_page(request: Request, error: Exception) -> Response:
    if isinstance(error, HTTPException):
        status, message = error.status_code, error.detail
    else:
        _log.warning("the ledger did not answer: %s: %s", type(error).__name__, error)
        status, message = 503, f"{error} Nothing is lost: look again before you decide again."
    return HTMLResponse(pages.error(status, message, request.state.login), status)


def _payment_id(text: str) -> bytes:
    try:
        raw = bytes.fromhex(text)
    except ValueError:
        raw = b""
    if len(raw) != 16:
        raise HTTPException(404, "No held payment has this id.")
    return raw
