"""This module serves a user's own password and passkey settings."""

from __future__ import annotations

from starlette.responses import Response

from console.access.factors import Secrets
from console.errors import RefusedError
from console.languages import N_
from console.login import passkeys
from console.login.login_pages import new_password, with_device_mark
from console.navigation import EVERYBODY
from console.web.context import RequestContext
from console.web.routes import Pages

pages = Pages()


@pages.get("/me", EVERYBODY)
def _me(ctx: RequestContext) -> Response:
    return ctx.page(
        "access/me.html", has_password=ctx.parts.factors.has_password(ctx.login.member),
        passkeys=len(passkeys.own(ctx)), passkey=passkeys.options_to_make(ctx),
    )  # fmt: skip


@pages.post("/me/password", EVERYBODY, back=_me)
def _change_password(ctx: RequestContext) -> Response:
    password = new_password(ctx)
    ctx.parts.factors.change_password(ctx.login.member, _proved(ctx, "password"), password)
    ctx.parts.logins.end_others(ctx.login)
    ctx.request.session["login"] = ctx.login.session
    ctx.record("changed_password")
    return with_device_mark(ctx, ctx.done("/me", N_("Your password was changed.")))


@pages.post("/me/passkey", EVERYBODY, back=_me)
def _add_passkey(ctx: RequestContext) -> Response:
    _proved(ctx, "proof")
    passkeys.keep(ctx, passkeys.made(ctx))
    ctx.record("added_passkey")
    return ctx.done("/me", N_("The passkey was added."))


def _proved(ctx: RequestContext, field: str) -> Secrets:
    """Check the password again, so that somebody at an unattended desk cannot take over the login."""
    member, tries = ctx.login.member, ctx.parts.tries
    may_try = tries.take(member.name, "at the desk")
    held = ctx.parts.factors.opened_by(member, ctx.form.get(field, "")) if may_try else None
    if held is None:
        if may_try:
            ctx.record("wrong_password")
        raise RefusedError(N_("Wrong password, or too many attempts."), field=field)
    tries.was_right(member.name, "at the desk")
    return held
