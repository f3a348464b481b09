"""Single sign-on by OpenID Connect, with the authorisation code and PKCE. The provider says who somebody is, never what
they may do: a person is tied to the provider's subject once, with their invitation."""

from __future__ import annotations

import logging
from typing import Any

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from console.access.factors import Secrets
from console.access.login_pages import finish, login_form
from console.access.passkeys import origin_of
from console.parts import Parts
from console.web import guards
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.visit import Visit

_log = logging.getLogger("kibubu.console")


def routes(parts: Parts) -> list[Route]:
    if not parts.config.sso_secret:
        return []
    from authlib.integrations.starlette_client import OAuth  # slow to import
    from httpx2 import create_ssl_context

    settings = parts.config.file.sso
    trusted = create_ssl_context()  # once: reading the authorities would hold up every page at each sign-on
    provider: Any = OAuth().register(
        "sso", client_id=settings.client_id, client_secret=parts.config.sso_secret,
        server_metadata_url=f"{settings.issuer.rstrip('/')}/.well-known/openid-configuration",
        client_kwargs={"scope": "openid", "code_challenge_method": "S256", "timeout": 10, "verify": trusted},
    )  # fmt: skip

    async def step(request: Request) -> Response:
        visit = Visit(parts, request)
        try:
            guards.admit(request, parts.config.host_names)
            if request.url.path == "/sso":
                away: Response = await provider.authorize_redirect(request, f"{origin_of(visit)}/sso/back")
                return away
            of_this_issuer = {"iss": {"essential": True, "values": [settings.issuer, settings.issuer.rstrip("/")]}}
            claims = (await provider.authorize_access_token(request, claims_options=of_this_issuer))["userinfo"]
            return await run_in_threadpool(_signed_on, visit, f"{claims['iss']} {claims['sub']}")
        except RefusedError as error:
            visit.problem, status = visit.say(error.sentence), error.status
        except Exception as error:  # whatever the provider, the network or the address has done wrong
            _log.warning("single sign-on has failed: %s", type(error).__name__)
            visit.problem, status = visit.say(N_("Single sign-on did not succeed. Try again.")), 401
        response = login_form(visit)
        response.status_code = status
        return response

    return [Route("/sso", step), Route("/sso/back", step)]


def _signed_on(visit: Visit, subject: str) -> Response:
    roster, factors = visit.parts.roster, visit.parts.factors
    member = roster.named(name := factors.named_by(subject))
    held = factors.opened_for_subject(member) if member is not None else None
    invited = visit.parts.logins.find(visit.request.session.get("login", ""))
    if invited is not None and invited.is_invited and invited.unfinished and roster.still_has(invited.member):
        if held is None:
            factors.forget(name)  # of somebody who was removed
        member, held = invited.member, Secrets(invited.unfinished.invitation)
        if not factors.begin(member, factors.sealed(member, held, None), subject):
            raise RefusedError(N_("This sign-on belongs to another login."), status=403)
    if member is None or held is None:
        raise RefusedError(N_("This sign-on has no login yet. Begin with your invitation."), status=403)
    return finish(visit, member, held)
