"""A person's own password and passkeys; and the trail, which operations reads."""

from __future__ import annotations

from starlette.responses import Response

from cluster.setup.people import OPERATIONS
from console.access import passkeys
from console.access.factors import Secrets
from console.access.login_pages import new_password, with_device_mark
from console.web.languages import N_
from console.web.navigation import EVERYBODY
from console.web.refusals import RefusedError
from console.web.routes import Pages
from console.web.visit import Visit

pages = Pages()


@pages.get("/me", EVERYBODY)
def _me(visit: Visit) -> Response:
    return visit.page(
        "access/me.html", has_password=visit.parts.factors.has_password(visit.login.member),
        passkeys=len(passkeys.own(visit)), passkey=passkeys.options_to_make(visit),
    )  # fmt: skip


@pages.post("/me/password", EVERYBODY, back=_me)
def _change_password(visit: Visit) -> Response:
    password = new_password(visit)
    visit.parts.factors.change_password(visit.login.member, _proved(visit, "password"), password)
    visit.parts.logins.end_others(visit.login)
    visit.record("changed_password")
    return with_device_mark(visit, visit.done("/me", N_("Your password is changed.")))


@pages.post("/me/passkey", EVERYBODY, back=_me)
def _add_passkey(visit: Visit) -> Response:
    _proved(visit, "proof")
    passkeys.keep(visit, passkeys.made(visit))
    visit.record("added_passkey")
    return visit.done("/me", N_("The passkey is added."))


def _proved(visit: Visit, field: str) -> Secrets:
    """Whoever finds a desk left alone must not make the login their own."""
    member, tries = visit.login.member, visit.parts.tries
    may_try = tries.take(member.name, "at the desk")
    held = visit.parts.factors.opened_by(member, visit.form.get(field, "")) if may_try else None
    if held is None:
        if may_try:
            visit.record("wrong_password")
        raise RefusedError(N_("The password is wrong, or there were too many tries."), field=field)
    tries.was_right(member.name, "at the desk")
    return held


@pages.get("/trail", (OPERATIONS,))
def _trail(visit: Visit) -> Response:
    person, before = visit.text("person").lower(), visit.number("before", high=1 << 62) if visit.text("before") else 0
    entries = visit.parts.trail.newest(person=person, before=before)
    visit.record("looked", "/trail", person)
    return visit.page("access/trail.html", entries=entries, person=person)
