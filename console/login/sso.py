"""This module implements single sign-on with OpenID Connect, using the authorisation code flow and PKCE. The provider
authenticates users, and never decides their permissions. A user is linked to the provider's subject once, with their
invitation.

The provider's own session outlives a logout from the console. Each sign-on therefore requests a fresh login, and checks
the ID token for it, because whoever sits at the browser can remove the request's parameters.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from typing import Any

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from console.access.factors import Secrets
from console.config import Sso
from console.errors import RefusedError
from console.languages import N_
from console.limits import SSO_CLOCK_SKEW_S, SSO_MAX_AGE_S, UNFINISHED_LOGIN_S
from console.login.login_pages import finish, login_form, require_confirmed_users
from console.login.passkeys import origin_of
from console.state import AppState
from console.web import guards
from console.web.context import RequestContext

_ASKED_AT = "sso_asked_s"  # the session key for when the browser was sent to the provider
_ERROR_CODE_CHARACTERS_MAX = 60
_log = logging.getLogger("kibubu.console")


class _Assurance:
    """The console's requirements for a login at the provider, and the check that the ID token meets them."""

    def __init__(self, settings: Sso) -> None:
        self._settings = settings
        self._requires_auth_time = settings.require_auth_time
        self.parameters = {"prompt": "login", "max_age": str(SSO_MAX_AGE_S)}
        if settings.acr_values:
            self.parameters["acr_values"] = " ".join(settings.acr_values)
        if not settings.require_auth_time:
            _log.warning("sso.require_auth_time is off: an old session at the provider may be enough to sign on")
        if not (settings.acr_values or settings.amr_values):
            _log.warning("neither sso.acr_values nor sso.amr_values is set: a second factor is not checked")

    def check(self, claims: Mapping[str, Any], asked_s: float) -> None:
        """Raise RefusedError unless the claims prove a fresh login with the required factors."""
        # Once a provider has sent auth_time, always require it.
        self._requires_auth_time |= "auth_time" in claims
        if lack := self._lack_in(claims, max(asked_s, time.time() - UNFINISHED_LOGIN_S)):
            _log.warning("single sign-on was refused: %s", lack)
            raise RefusedError(N_("The provider did not confirm a new login with the required factors."), status=401)

    def _lack_in(self, claims: Mapping[str, Any], asked_s: float) -> str:
        settings, auth_time, methods = self._settings, claims.get("auth_time"), claims.get("amr")
        if self._requires_auth_time:
            if not isinstance(auth_time, int | float):
                return "the token has no auth_time"
            if auth_time < asked_s - SSO_MAX_AGE_S - SSO_CLOCK_SKEW_S:
                return f"the person logged in at the provider {asked_s - auth_time:.0f} s before this sign-on began"
        if settings.acr_values and claims.get("acr") not in settings.acr_values:
            return f"the token's acr is {claims.get('acr')!r}, which is not in sso.acr_values"
        has_method = isinstance(methods, list) and any(one in methods for one in settings.amr_values)
        if settings.amr_values and not has_method:
            return f"the token's amr is {methods!r}, which has none of sso.amr_values"
        return ""


def routes(parts: AppState) -> list[Route]:
    if not parts.config.sso_secret:
        return []
    from authlib.integrations.starlette_client import OAuth  # slow to import
    from httpx2 import create_ssl_context

    settings = parts.config.file.sso
    assurance = _Assurance(settings)
    trusted = create_ssl_context()  # created once, because loading the certificate authorities would delay all pages
    provider: Any = OAuth().register(
        "sso", client_id=settings.client_id, client_secret=parts.config.sso_secret,
        server_metadata_url=f"{settings.issuer.rstrip('/')}/.well-known/openid-configuration",
        client_kwargs={"scope": "openid", "code_challenge_method": "S256", "timeout": 10, "verify": trusted},
    )  # fmt: skip

    async def step(request: Request) -> Response:
        ctx = RequestContext(parts, request)
        try:
            guards.admit(request, parts.config.host_names)
            if request.url.path == "/sso":
                request.session[_ASKED_AT] = int(time.time())
                back = f"{origin_of(ctx)}/sso/back"
                away: Response = await provider.authorize_redirect(request, back, **assurance.parameters)
                return away
            of_this_issuer = {"iss": {"essential": True, "values": [settings.issuer, settings.issuer.rstrip("/")]}}
            claims = (await provider.authorize_access_token(request, claims_options=of_this_issuer))["userinfo"]
            assurance.check(claims, request.session.get(_ASKED_AT, time.time()))
            return await run_in_threadpool(_signed_on, ctx, f"{claims['iss']} {claims['sub']}")
        except RefusedError as error:
            ctx.problem, status = ctx.say(error.sentence), error.status
        except Exception as error:  # any failure of the provider, the network or the URL
            _log.warning("single sign-on failed: %s", _describe(error))
            ctx.problem, status = ctx.say(N_("Single sign-on failed. Try again.")), 401
        response = login_form(ctx)
        response.status_code = status
        return response

    return [Route("/sso", step), Route("/sso/back", step)]


def _describe(error: Exception) -> str:
    """Return the error's type and its OAuth error code, if any.

    The description is left out, because it may quote a token.
    """
    code = getattr(error, "error", None)
    return type(error).__name__ + (f" {code[:_ERROR_CODE_CHARACTERS_MAX]!r}" if isinstance(code, str) else "")


def _signed_on(ctx: RequestContext, subject: str) -> Response:
    require_confirmed_users(ctx)
    roster, factors = ctx.parts.roster, ctx.parts.factors
    member = roster.named(name := factors.named_by(subject))
    held = factors.opened_for_subject(member) if member is not None else None
    invited = ctx.parts.logins.find(ctx.request.session.get("login", ""))
    if invited is not None and invited.is_invited and invited.unfinished:
        if held is None:
            factors.forget(name)  # the subject's previous user was removed
        member, held = invited.member, Secrets(invited.unfinished.invitation)
        if not factors.begin(member, factors.sealed(member, held, None), subject):
            raise RefusedError(N_("This single sign-on identity is linked to another login."), status=403)
    if member is None or held is None:
        raise RefusedError(
            N_("This single sign-on identity is not linked to a login. Use your invitation first."), status=403
        )
    return finish(ctx, member, held)
