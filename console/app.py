"""This module builds the console's Starlette application.

No token, password or cookie ever appears in a URL or a log.
"""

from __future__ import annotations

import asyncio
import hmac
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.datastructures import MutableHeaders
from starlette.middleware import Middleware
from starlette.middleware.gzip import GZipMiddleware
from starlette.middleware.sessions import SessionMiddleware
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from console import approvals, audit, overdrafts, payments, rails
from console.access.audit_log import keep_anchoring
from console.business import callbacks, payouts
from console.business import statements as business_statements
from console.care import accounts, payment_pages, search, statements
from console.compliance.cases import case_pages
from console.compliance.cases.alerts import SANCTIONS
from console.compliance.cases.evidence import VIEWS
from console.compliance.goaml import report_pages as goaml_pages
from console.compliance.monitoring import threshold_pages
from console.compliance.returns import incidents, return_pages
from console.compliance.sanctions import officer_pages
from console.compliance_supervisor import keep_worker_running
from console.erasure import Erasures
from console.errors import not_found
from console.finance import books, floats, interest_pages, reconciliation_pages, setting_pages, statement_import, trust
from console.fraud import findings, held
from console.index.follower import Follower
from console.limits import LOGIN_S
from console.login import login_pages, sso
from console.navigation import BY_TOKEN, EVERYBODY, MENUS
from console.operations import batches, keys, outlets, status_pages, uploads, users
from console.state import AppState
from console.web import guards
from console.web.context import RequestContext
from console.web.routes import ANYBODY, PageRoute, Pages
from console.web.templates import STATIC
from kibubu_client.leader import LeaderCaller

_MODULES = (  # A route of `uploads` overlaps one of `batches`, and must come first.
    login_pages, search, payment_pages, accounts, held, approvals, books, trust, floats, reconciliation_pages,
    return_pages, incidents, interest_pages, setting_pages, status_pages, uploads, batches, keys, outlets, payouts,
    callbacks, business_statements, rails, overdrafts, statements, findings, payments, users, audit, statement_import,
    case_pages, goaml_pages, threshold_pages, officer_pages,
)  # fmt: skip
VIEWS[SANCTIONS] = officer_pages.VIEW
_MEDIA_TYPES = {"css": "text/css", "js": "text/javascript"}
pages = Pages()


@pages.get("/healthz", ANYBODY)
def _health(ctx: RequestContext) -> Response:
    """Answer "ok" if the database can be read, so that a load balancer avoids a console that has lost it."""
    ctx.parts.audit_log.head()
    return PlainTextResponse("ok")


@pages.get("/static/{name}", ANYBODY)
def _static(ctx: RequestContext) -> Response:
    """Serve a static file. Its URL contains its version, so a browser may cache it permanently."""
    if (name := ctx.in_path("name")) not in STATIC:
        raise not_found()
    kept = {"cache-control": "max-age=31536000, immutable"}
    return Response(STATIC[name], media_type=_MEDIA_TYPES[name.rpartition(".")[2]], headers=kept)


@pages.get("/", (*EVERYBODY, BY_TOKEN))
def _home(ctx: RequestContext) -> Response:
    first = MENUS[ctx.login.menu][0][0]
    return held.queue(ctx) if first == "/payments" else ctx.done(first)


def _no_such_page(ctx: RequestContext) -> Response:
    raise not_found()


ROUTES = (
    *pages.page_routes,
    *(page_route for module in _MODULES for page_route in module.pages.page_routes),
    PageRoute("*", "/{other:path}", (*EVERYBODY, BY_TOKEN), _no_such_page),
)


def application(parts: AppState, *, follows: bool = True) -> Starlette:
    """Return the application. If `follows` is true, it updates the search index, reads the fraud labels, anchors
    the audit log, and runs the compliance worker.
    """
    config = parts.config

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        leader = LeaderCaller(config.file.nodes, config.tls)
        tasks = [asyncio.create_task(parts.calibration.run(leader))] if follows else []
        if follows and parts.index.exists:
            follower = Follower(
                parts.index, leader, retention_months=config.file.database.retention_months,
                apply_erasures=Erasures(parts.records, parts.index, parts.time_ns).apply,
            )  # fmt: skip
            tasks += map(asyncio.create_task, (follower.run(), keep_anchoring(parts.audit_log, leader)))
            tasks.append(asyncio.create_task(keep_worker_running(config.path, config.file.compliance.start_delay_s)))
        try:
            yield
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await leader.close()
            parts.close()

    # Consoles on one host share their cookies, so the name has the port, or else identifies the shared database.
    cookie_key, database_id = (
        hmac.new(parts.records.secret, use, "sha256").hexdigest() for use in (b"cookie", b"name")
    )
    cookie_suffix = database_id[:8] if parts.records.is_postgres else config.http_address[1]
    sessions = Middleware(
        SessionMiddleware,
        secret_key=cookie_key,
        session_cookie=f"kibubu_review_{cookie_suffix}",
        max_age=int(LOGIN_S),
        same_site="lax" if config.sso_secret else "strict",  # the identity provider redirects from its own site
        https_only=config.file.behind_tls,
    )
    return Starlette(
        routes=[*sso.routes(parts), *(page_route.route(parts) for page_route in ROUTES)],
        middleware=[Middleware(_Headers, parts), Middleware(GZipMiddleware, compresslevel=5), sessions],
        lifespan=lifespan,
    )


class _Headers:
    def __init__(self, app: ASGIApp, parts: AppState) -> None:
        self._app, self._answers = app, parts.answers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in guards.RESPONSE_HEADERS.items():
                    headers.setdefault(name, value)
                self._answers.labels(str(message["status"])).inc()
            await send(message)

        await self._app(scope, receive, with_headers)
