"""Logging in: a password and then a second factor; the first time an invitation, with which both are chosen."""

from __future__ import annotations

import hmac
import threading
from functools import partial

import pyotp
import segno
from starlette.responses import Response

from cluster.setup import people
from console.access import passkeys
from console.access.factors import Secrets
from console.access.logins import Login
from console.access.roster import Member
from console.limits import PASSWORD_CHARACTERS_MAX, PASSWORD_CHARACTERS_MIN
from console.web.languages import LANGUAGES, N_
from console.web.navigation import BY_TOKEN, EVERYBODY
from console.web.refusals import RefusedError
from console.web.routes import ANYBODY, Pages, check_own_form
from console.web.visit import LANGUAGE_COOKIE, Visit

_YEAR_S = 365 * 86_400
_DIFFERENT_LETTERS_MIN = 5
PASSWORDS_AT_ONCE_MAX = 16  # each waits for Argon2 in one of the 40 threads that all pages share
_PLACES = threading.BoundedSemaphore(PASSWORDS_AT_ONCE_MAX)
_WRONG = N_("The name or the password is wrong, or there were too many tries.")
pages = Pages()


@pages.get("/login", ANYBODY)
def login_form(visit: Visit) -> Response:
    return visit.page("access/login.html", has_sso=bool(visit.parts.config.sso_secret))


@pages.post("/login", ANYBODY, back=login_form)
def _log_in(visit: Visit) -> Response:
    if "name" not in visit.form:
        return _by_token(visit, visit.text("token"))
    member, password = visit.parts.roster.named(visit.text("name").lower()), visit.form.get("password", "")
    if not _PLACES.acquire(blocking=False):
        raise RefusedError(_WRONG, status=429)
    try:
        held = _opened(visit, member, password)
    finally:
        _PLACES.release()
    if member is None or held is None:
        raise RefusedError(_WRONG, status=401)
    if member.person.is_demo:
        return finish(visit, member, held)
    _begin(visit, member, held)
    return visit.done("/login/second")


def _opened(visit: Visit, member: Member | None, password: str) -> Secrets | None:
    """A browser in which this person has logged in before has tries of its own, so no stranger can lock them out."""
    factors, tries = visit.parts.factors, visit.parts.tries
    if member is None:
        return factors.opened_by(None, password)
    mark = visit.request.cookies.get(f"kibubu_device_{member.name}", "").encode()
    where = "own browser" if hmac.compare_digest(mark, factors.device_mark(member).encode()) else "password"
    if not tries.take(member.name, where):
        return factors.opened_by(None, password)
    if member.person.is_demo:
        held = Secrets(password) if people.hash_of(password) == member.person.invitation_hash else None
    else:
        held = factors.opened_by(member, password)
    if held is None:
        visit.parts.trail.add(member.name, member.person.role, "wrong_password")
    else:
        tries.was_right(member.name, where)
    return held


def _by_token(visit: Visit, token: str) -> Response:
    member = visit.parts.roster.with_token(token)
    if member is not None and member.is_by_token:
        return finish(visit, member, Secrets(token))
    if member is None or visit.parts.factors.has_begun(member):
        raise RefusedError(N_("Nobody has this token."), field="token", status=401)
    _begin(visit, member, Secrets(token, pyotp.random_base32())).is_invited = True
    return visit.done("/welcome")


def _begin(visit: Visit, member: Member, unfinished: Secrets | None, key: bytes = b"") -> Login:
    """Each step has a number of its own in the cookie."""
    logins, session = visit.parts.logins, visit.request.session
    logins.end(session.get("login", ""))
    visit.found = Login(member, partial(visit.parts.roster.caller_of, member, key), key, unfinished)
    session.clear()
    session["login"] = logins.begin(visit.found)
    return visit.found


def finish(visit: Visit, member: Member, held: Secrets) -> Response:
    _begin(visit, member, None, people.own_key(member.file, member.name, held.invitation))
    visit.record("logged_in")
    return visit.done("/") if member.is_by_token else with_device_mark(visit, visit.done("/"))


def with_device_mark(visit: Visit, response: Response) -> Response:
    member = visit.login.member
    response.set_cookie(
        f"kibubu_device_{member.name}", visit.parts.factors.device_mark(member), max_age=_YEAR_S, path="/login",
        secure=visit.parts.config.file.behind_tls, httponly=True, samesite="strict",
    )  # fmt: skip
    return response


def _unfinished(visit: Visit, *, is_invited: bool) -> Secrets:
    login = visit.found
    if login is None or login.unfinished is None or login.is_invited != is_invited:
        raise RefusedError(N_("This took too long. Log in again."), status=403)
    if visit.request.method == "POST":
        check_own_form(visit)
    return login.unfinished


@pages.get("/login/second", ANYBODY)
def _second_form(visit: Visit) -> Response:
    held = _unfinished(visit, is_invited=False)
    return visit.page("access/second.html", has_code=bool(held.code_secret), passkey=passkeys.options_to_show(visit))


@pages.post("/login/second", ANYBODY, back=_second_form)
def _second(visit: Visit) -> Response:
    held, member, factors = _unfinished(visit, is_invited=False), visit.login.member, visit.parts.factors
    if not visit.parts.tries.take(member.name, "second factor"):
        raise RefusedError(N_("There were too many tries. Wait a quarter of an hour."), status=429)
    if visit.form.get("passkey"):
        is_right, refusal = passkeys.is_shown(visit), RefusedError(N_("This passkey was not accepted."), status=401)
    else:
        is_right = factors.use_step(member, factors.step_of(held.code_secret, visit.text("code")))
        refusal = RefusedError(N_("This code is wrong, or was used before."), field="code", status=401)
    if not is_right:
        visit.record("wrong_second_factor")
        raise refusal
    visit.parts.tries.was_right(member.name, "second factor")
    return finish(visit, member, held)


@pages.get("/welcome", ANYBODY)
def _welcome_form(visit: Visit) -> Response:
    secret = _unfinished(visit, is_invited=True).code_secret
    address = pyotp.TOTP(secret).provisioning_uri(visit.login.name, issuer_name="Kibubu")
    return visit.page(
        "access/welcome.html", secret=secret, picture=segno.make(address).svg_data_uri(scale=4, light="#fff"),
        passkey=passkeys.options_to_make(visit), has_sso=bool(visit.parts.config.sso_secret),
    )  # fmt: skip


@pages.post("/welcome", ANYBODY, back=_welcome_form)
def _welcome(visit: Visit) -> Response:
    held, member, factors = _unfinished(visit, is_invited=True), visit.login.member, visit.parts.factors
    password, passkey, step = new_password(visit), None, 0
    if visit.form.get("passkey"):
        passkey, held = passkeys.made(visit), Secrets(held.invitation)
    elif not (step := factors.step_of(held.code_secret, visit.text("code"))):
        raise RefusedError(N_("This code is wrong, or was used before."), field="code")
    sealed = factors.sealed(member, held, password)
    with visit.parts.records.open():
        if not factors.begin(member, sealed):
            raise RefusedError(N_("Nobody has this token."), status=403)
        factors.use_step(member, step)
        if passkey is not None:
            passkeys.keep(visit, passkey)
    return finish(visit, member, held)


def new_password(visit: Visit) -> str:
    password = visit.form.get("new_password", "")
    if not PASSWORD_CHARACTERS_MIN <= len(password) <= PASSWORD_CHARACTERS_MAX:
        low, high = PASSWORD_CHARACTERS_MIN, PASSWORD_CHARACTERS_MAX
        raise RefusedError(N_("A password has {low} to {high} characters."), field="new_password", low=low, high=high)
    rest = password.lower().replace("kibubu", "").replace("password", "").replace(visit.login.name, "")
    if len(set(rest)) < _DIFFERENT_LETTERS_MIN or rest in "01234567890123456789 qwertyuiopasdfghjkl abcdefghijklmnop":
        raise RefusedError(N_("This password is too easy to guess."), field="new_password")
    if password != visit.form.get("again"):
        raise RefusedError(N_("The two passwords differ."), field="again")
    return password


@pages.post("/logout", (*EVERYBODY, BY_TOKEN))
def _log_out(visit: Visit) -> Response:
    visit.parts.logins.end(visit.request.session["login"])
    visit.request.session.clear()
    return visit.done("/login")


@pages.post("/language", ANYBODY)
def _choose_language(visit: Visit) -> Response:
    page, language = visit.form.get("page", ""), visit.text("language")
    is_ours = page.startswith("/") and page[1:2].isalpha() and page.isprintable()
    response = visit.done(page if is_ours else "/")
    if language in LANGUAGES:
        response.set_cookie(LANGUAGE_COOKIE, language, max_age=_YEAR_S, httponly=True)
    return response
