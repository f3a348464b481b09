"""This module serves the login with a password and a second factor, and a user's own password and passkeys.

At the first login, an invitation lets the user choose both.
"""

from __future__ import annotations

import hmac
import threading
import unicodedata

import pyotp
import segno
from starlette.responses import Response

from console.access.factors import Secrets
from console.access.roster import Member, are_users_unconfirmed, is_disabled
from console.errors import RefusedError
from console.languages import LANGUAGES, N_
from console.limits import PASSWORD_CHARACTERS_MAX, PASSWORD_CHARACTERS_MIN
from console.login import passkeys
from console.navigation import BY_TOKEN, EVERYBODY
from console.web.context import LANGUAGE_COOKIE, RequestContext
from console.web.routes import ANYBODY, Pages, check_own_form
from kibubu_client.operator import current_operator
from kibubu_shared.admin.access import console_users

_YEAR_S = 365 * 86_400
_DIFFERENT_LETTERS_MIN = 5
_PASSWORD_SCORE_MIN = 3  # zxcvbn's score for more than 10**8 guesses
_SCORED_CHARACTERS_MAX = 32  # zxcvbn can take seconds for a longer password
# zxcvbn tries every combination of the symbols that can stand for the same letter, so it gets fewer of them.
_FEWER_SYMBOLS = str.maketrans("{[<|", "(((1")
_SCORING = threading.Lock()  # zxcvbn keeps each call's known words in a global
_UNLOCK_CODE_BYTES = 10  # too many to guess, so wrong codes need no limit
# Each password waits for Argon2 in one of the 40 threads that all pages share.
PASSWORDS_AT_ONCE_MAX, OWN_BROWSER_PASSWORDS_AT_ONCE_MAX = 16, 8
_PLACES = threading.BoundedSemaphore(PASSWORDS_AT_ONCE_MAX)
_OWN_BROWSER_PLACES = threading.BoundedSemaphore(OWN_BROWSER_PASSWORDS_AT_ONCE_MAX)
_WRONG = N_("Wrong name or password, or too many attempts.")
_TIMED_OUT = N_("The login timed out. Log in again.")
pages = Pages()


@pages.get("/login", ANYBODY)
def login_form(ctx: RequestContext) -> Response:
    return ctx.page("access/login.html", has_sso=bool(ctx.parts.config.sso_secret))


@pages.post("/login", ANYBODY, back=login_form)
def _log_in(ctx: RequestContext) -> Response:
    require_confirmed_users(ctx)
    if "name" not in ctx.form:
        return _by_token(ctx, "".join(ctx.text("token").split()))  # an invitation may come in two halves
    member, password = ctx.parts.roster.named(ctx.text("name").lower()), ctx.form.get("password", "")
    mark = ctx.parts.factors.device_mark(member) if member is not None else ""
    is_own_browser = member is not None and (_is_own_browser(ctx, member, mark) or _has_unlock_code(ctx, mark))
    places = _OWN_BROWSER_PLACES if is_own_browser else _PLACES
    if not places.acquire(blocking=False):
        raise RefusedError(_WRONG, status=429)
    try:
        held = _check_password(ctx, member, password, "own browser" if is_own_browser else "password")
    finally:
        places.release()
    if member is None or held is None or is_disabled(ctx.parts.records, member):
        raise RefusedError(_WRONG, status=401)
    if member.person.is_demo:
        return finish(ctx, member, held)
    with ctx.parts.records.transaction("logins"):
        if ctx.parts.factors.device_mark(member) != mark:  # the password was changed while it was being checked
            raise RefusedError(_WRONG, status=401)
        _begin(ctx, member, held)
    return ctx.done("/login/second")


def require_confirmed_users(ctx: RequestContext) -> None:
    if are_users_unconfirmed(ctx.parts.records):
        raise RefusedError(N_("The console was restored. An administrator must confirm its users first."), status=403)


def _is_own_browser(ctx: RequestContext, member: Member, mark: str) -> bool:
    """Return whether the user has logged in with this browser before.

    Such a browser is counted separately at every limit, so that a stranger cannot lock the user out of it.
    """
    return hmac.compare_digest(ctx.request.cookies.get(f"kibubu_device_{member.name}", "").encode(), mark.encode())


def _unlock_code(mark: str) -> str:
    """Return the code with which a new browser shares the password attempts of the user's own browsers."""
    return bytes.fromhex(mark)[:_UNLOCK_CODE_BYTES].hex(" ", 2)


def _has_unlock_code(ctx: RequestContext, mark: str) -> bool:
    typed, right = ("".join(code.lower().split()).encode() for code in (ctx.text("unlock_code"), _unlock_code(mark)))
    return hmac.compare_digest(typed, right)


def _check_password(ctx: RequestContext, member: Member | None, password: str, where: str) -> Secrets | None:
    """Check a password, and return the secrets that it decrypts. The attempt is counted under `where`."""
    factors, tries = ctx.parts.factors, ctx.parts.tries
    if member is None or not tries.take(member.name, where):
        return factors.opened_by(None, password)
    if member.person.is_demo:
        held = Secrets(password) if console_users.hash_of(password) == member.person.invitation_hash else None
    else:
        held = factors.opened_by(member, password)
    if held is None:
        ctx.parts.audit_log.add(member.name, member.person.role, "wrong_password")
    else:
        tries.was_right(member.name, where)
    return held


def _by_token(ctx: RequestContext, token: str) -> Response:
    member = ctx.parts.roster.with_token(token)
    if member is not None and member.is_by_token:
        return finish(ctx, member, Secrets(token))
    if member is None or ctx.parts.factors.has_begun(member):
        raise RefusedError(N_("Invalid invitation or token."), field="token", status=401)
    if member.person.invitation_has_expired(ctx.parts.time_ns()):
        raise RefusedError(N_("This invitation has expired. Ask for a new one."), field="token", status=401)
    _begin(ctx, member, Secrets(token, pyotp.random_base32()), is_invited=True)
    return ctx.done("/welcome")


def _begin(
    ctx: RequestContext, member: Member, unfinished: Secrets | None, key: bytes = b"", *, is_invited: bool = False
) -> None:
    """Start the next stage of a login under a new session ID."""
    if is_disabled(ctx.parts.records, member):
        raise RefusedError(N_("The user is disabled."), status=403)
    logins, session = ctx.parts.logins, ctx.request.session
    logins.end(session.get("login", ""))
    ctx.found = logins.begin(member, key=key, unfinished=unfinished, is_invited=is_invited)
    session.clear()
    session["login"] = ctx.found.session


def finish(ctx: RequestContext, member: Member, held: Secrets) -> Response:
    _begin(ctx, member, None, console_users.own_key(member.file, member.name, held.invitation))
    ctx.record("logged_in")
    return ctx.done("/") if member.is_by_token else with_device_mark(ctx, ctx.done("/"))


def with_device_mark(ctx: RequestContext, response: Response) -> Response:
    member = ctx.login.member
    response.set_cookie(
        f"kibubu_device_{member.name}", ctx.parts.factors.device_mark(member), max_age=_YEAR_S, path="/login",
        secure=ctx.parts.config.file.behind_tls, httponly=True, samesite="strict",
    )  # fmt: skip
    return response


def _unfinished(ctx: RequestContext, *, is_invited: bool) -> Secrets:
    login = ctx.found
    if login is None or login.unfinished is None or login.is_invited != is_invited:
        raise RefusedError(_TIMED_OUT, status=403)
    if ctx.request.method == "POST":
        check_own_form(ctx)
    return login.unfinished


@pages.get("/login/second", ANYBODY)
def _second_form(ctx: RequestContext) -> Response:
    held = _unfinished(ctx, is_invited=False)
    return ctx.page("access/second.html", has_code=bool(held.code_secret), passkey=passkeys.options_to_show(ctx))


@pages.post("/login/second", ANYBODY, back=_second_form)
def _second(ctx: RequestContext) -> Response:
    held, member, factors = _unfinished(ctx, is_invited=False), ctx.login.member, ctx.parts.factors
    _check_second_factor(ctx, held, is_own_browser=_is_own_browser(ctx, member, factors.device_mark(member)))
    with ctx.parts.records.transaction("logins"):
        if ctx.parts.logins.find(ctx.login.session) is None:  # a new password has ended it during this request
            raise RefusedError(_TIMED_OUT, status=403)
        return finish(ctx, member, held)


def _check_second_factor(ctx: RequestContext, held: Secrets, *, is_own_browser: bool) -> bytes | None:
    """Check the form's passkey or TOTP code, and return the ID of the passkey, if any. Raises RefusedError."""
    member, factors = ctx.login.member, ctx.parts.factors
    passkey_id: bytes | None = None
    where = "second factor in own browser" if is_own_browser else "second factor"
    if not ctx.parts.tries.take(member.name, where):
        raise RefusedError(N_("Too many attempts. Try again in 15 minutes."), status=429)
    if ctx.form.get("passkey"):
        passkey_id = passkeys.verified_id(ctx)
        is_right, refusal = passkey_id is not None, RefusedError(N_("This passkey was not accepted."), status=401)
    else:
        is_right = factors.use_step(member, factors.step_of(held.code_secret, ctx.text("code")))
        refusal = RefusedError(N_("This code is wrong or has already been used."), field="code", status=401)
    if not is_right:
        ctx.record("wrong_second_factor")
        raise refusal
    ctx.parts.tries.was_right(member.name, where)
    return passkey_id


@pages.get("/welcome", ANYBODY)
def _welcome_form(ctx: RequestContext) -> Response:
    secret = _unfinished(ctx, is_invited=True).code_secret
    address = pyotp.TOTP(secret).provisioning_uri(ctx.login.name, issuer_name=current_operator().brand)
    return ctx.page(
        "access/welcome.html", secret=secret, picture=segno.make(address).svg_data_uri(scale=4, light="#fff"),
        passkey=passkeys.options_to_make(ctx), has_sso=bool(ctx.parts.config.sso_secret),
    )  # fmt: skip


@pages.post("/welcome", ANYBODY, back=_welcome_form)
def _welcome(ctx: RequestContext) -> Response:
    held, member, factors = _unfinished(ctx, is_invited=True), ctx.login.member, ctx.parts.factors
    password, passkey, step = new_password(ctx), None, 0
    if ctx.form.get("passkey"):
        passkey, held = passkeys.made(ctx), Secrets(held.invitation)
    elif not (step := factors.step_of(held.code_secret, ctx.text("code"))):
        raise RefusedError(N_("This code is wrong or has already been used."), field="code")
    sealed = factors.sealed(member, held, password)
    with ctx.parts.records.transaction("factors"):
        if not factors.begin(member, sealed):
            raise RefusedError(N_("Invalid invitation or token."), status=403)
        factors.use_step(member, step)
        if passkey is not None:
            passkeys.keep(ctx, passkey)
    return finish(ctx, member, held)


def new_password(ctx: RequestContext) -> str:
    password = ctx.form.get("new_password", "")
    if not PASSWORD_CHARACTERS_MIN <= len(password) <= PASSWORD_CHARACTERS_MAX:
        low, high = PASSWORD_CHARACTERS_MIN, PASSWORD_CHARACTERS_MAX
        raise RefusedError(
            N_("A password must have {low} to {high} characters."), field="new_password", low=low, high=high
        )
    if _is_guessable(password, ctx.login.name):
        raise RefusedError(N_("This password is too easy to guess."), field="new_password")
    if password != ctx.form.get("again"):
        raise RefusedError(N_("The passwords do not match."), field="again")
    return password


def _is_guessable(password: str, name: str) -> bool:
    from zxcvbn import zxcvbn  # loads its word lists

    password, brand = unicodedata.normalize("NFKC", password), current_operator().brand.lower()
    rest, known_words = password.lower(), [brand, brand.replace(" ", ""), "kibubu", "password", name]
    for word in known_words:
        rest = rest.replace(word, "")
    with _SCORING:
        score: int = zxcvbn(password[:_SCORED_CHARACTERS_MAX].translate(_FEWER_SYMBOLS), known_words)["score"]
    is_sequence = rest in "01234567890123456789 qwertyuiopasdfghjkl abcdefghijklmnop"
    return score < _PASSWORD_SCORE_MIN or len(set(rest)) < _DIFFERENT_LETTERS_MIN or is_sequence


@pages.post("/logout", (*EVERYBODY, BY_TOKEN))
def _log_out(ctx: RequestContext) -> Response:
    ctx.parts.logins.end(ctx.login.session)
    ctx.record("logged_out")
    ctx.request.session.clear()
    return ctx.done("/login")


@pages.post("/language", ANYBODY)
def _choose_language(ctx: RequestContext) -> Response:
    page, language = ctx.form.get("page", ""), ctx.text("language")
    is_ours = page.startswith("/") and page[1:2].isalpha() and page.isprintable()
    response = ctx.done(page if is_ours else "/")
    if language in LANGUAGES:
        response.set_cookie(LANGUAGE_COOKIE, language, max_age=_YEAR_S, httponly=True)
    return response


@pages.get("/me", EVERYBODY)
def _me(ctx: RequestContext) -> Response:
    return ctx.page(
        "access/me.html", has_password=ctx.parts.factors.has_password(ctx.login.member),
        passkeys=len(passkeys.own(ctx)), passkey=passkeys.options_to_make(ctx),
    )  # fmt: skip


@pages.post("/me/password", EVERYBODY, back=_me)
def _change_password(ctx: RequestContext) -> Response:
    password = new_password(ctx)
    ctx.parts.factors.change_password(ctx.login.member, _check_password_again(ctx, "password"), password)
    _end_other_sessions(ctx)
    ctx.record("changed_password")
    return with_device_mark(ctx, ctx.done("/me", N_("Your password was changed.")))


@pages.post("/me/passkey", EVERYBODY, back=_me)
def _add_passkey(ctx: RequestContext) -> Response:
    _check_password_again(ctx, "proof")
    passkeys.keep(ctx, passkeys.made(ctx))
    ctx.record("added_passkey")
    return ctx.done("/me", N_("The passkey was added."))


@pages.get("/me/passkey/remove", EVERYBODY)
def _removal_form(ctx: RequestContext) -> Response:
    return ctx.page("access/remove_passkeys.html", passkey=passkeys.options_to_show(ctx))


@pages.post("/me/passkey/remove", EVERYBODY, back=_removal_form)
def _remove_passkeys(ctx: RequestContext) -> Response:
    """Remove every passkey but the one that confirms the form, so that the user keeps a factor that works."""
    held = _check_password_again(ctx, "password")
    passkeys.remove_others(ctx, _check_second_factor(ctx, held, is_own_browser=True))
    _end_other_sessions(ctx)
    ctx.record("removed_passkeys")
    return ctx.done("/me", N_("The passkeys were removed."))


@pages.post("/me/unlock-code", EVERYBODY, back=_me)
def _show_unlock_code(ctx: RequestContext) -> Response:
    mark = ctx.parts.factors.device_mark(ctx.login.member)  # first, or an old password could get a new password's code
    _check_password_again(ctx, "unlock_proof")
    return ctx.done("/me", N_("Unlock code"), secret=_unlock_code(mark))


def _end_other_sessions(ctx: RequestContext) -> None:
    ctx.parts.logins.end_others(ctx.login)
    ctx.request.session["login"] = ctx.login.session


def _check_password_again(ctx: RequestContext, field: str) -> Secrets:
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
