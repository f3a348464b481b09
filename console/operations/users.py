"""This module serves the list of console users, and stores and carries out the requests for new ones.

The operator sees all users, and a business sees its own.

A login can be somebody's second approver, so no single person may create one. One user requests it, and a user of the
operator approves. Each of them is shown half of the invitation code, so neither can use it alone.
"""

from __future__ import annotations

import shlex

import sqlalchemy as sa
from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_READ, Key, PutKeyRequest, Right
from starlette.responses import Response

from console import labels
from console.access import roster
from console.access.audit_log import Outcome
from console.access.roster import Member
from console.business.accounts import own_key
from console.database.columns import insert_new
from console.database.tables.care import user_requests
from console.errors import RefusedError, already_decided, not_found
from console.finance.floats import OUTLETS
from console.languages import N_
from console.limits import USER_REQUEST_DAYS
from console.operations.keys import active_keys, key_account_in_form, revoke
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_client.currencies import CURRENCIES
from kibubu_client.errors import InvalidRequestError
from kibubu_shared.admin.access import console_users
from kibubu_shared.admin.access.certificate_authority import CertificateError
from kibubu_shared.admin.access.console_users import AUDITOR, BUSINESS, COMPLIANCE, FINANCE, OPERATIONS, secret_of
from kibubu_shared.admin.money import plain
from kibubu_shared.admin.vocabulary import CONSOLE_KEY_PREFIX, CONSOLE_ROLES, INVITATION_DAYS, RIGHT_NAMES

REQUEST_PENDING, REQUEST_APPROVED, REQUEST_REJECTED = "pending", "approved", "rejected"
_DAY_NS, _LOCK = 86_400 * 10**9, "user requests"
_c = user_requests.c
pages = Pages()
# Only the holder of the certificate authority invites compliance officers. Otherwise two members of staff could make
# themselves a login that reads the cases, which may be about them.
_REQUESTED_ROLES = [role for role in CONSOLE_ROLES if role != COMPLIANCE]
_STAFF_ROLES = {role: labels.ROLES[role] for role in _REQUESTED_ROLES if role != BUSINESS}
_REQUEST_STATES = {
    REQUEST_PENDING: (N_("Pending approval"), "wait"),
    REQUEST_APPROVED: (N_("Approved"), "good"),
    REQUEST_REJECTED: (N_("Rejected"), "bad"),
}


def _submit_request(ctx: RequestContext, name: str, role: str, key: Key) -> str:
    """Store a request, and return the first half of its invitation code, or "" if this console cannot invite.

    `key` has the business, accounts and rights of a business user, and is empty for staff. Raises RefusedError.
    """
    if not console_users.NAME_FORM.fullmatch(name):
        raise RefusedError(N_("Enter up to 20 lowercase letters, digits and hyphens."), field="name")
    if name == ctx.login.name:
        raise RefusedError(N_("You cannot change your own login."), field="name")
    _check_name_is_free(ctx, name, role, key.business)
    code_start = secret_of(ctx.login.key, ctx.request_id) if ctx.parts.config.file.authority_dir else ""
    row = {
        "request_id": ctx.request_id, "name": name, "role": role, "business": key.business, "code_start": code_start,
        "api_key": key.SerializeToString(), "status": REQUEST_PENDING, "maker": ctx.login.name, "reason": ctx.reason,
        "time_ns": ctx.parts.time_ns(),
    }  # fmt: skip
    with ctx.parts.records.transaction(_LOCK) as db:
        others = user_requests.select().where(_is_pending(ctx), _c.name == name, _c.request_id != ctx.request_id)
        if db.execute(others).first() is not None:
            raise RefusedError(N_("A request for this name is already pending."), field="name")
        if insert_new(db, user_requests, row):
            ctx.record("requested_user", "/users", f"{name} {role} {key.business}".strip(), Outcome.PENDING)
    return code_start


def _check_name_is_free(ctx: RequestContext, name: str, role: str, business: str) -> None:
    """An existing user may be invited again, which resets the login, but never with another role or business."""
    member = ctx.parts.roster.named(name)
    if member is not None and (member.person.role, member.person.business) != (role, business):
        raise RefusedError(N_("This name belongs to another user."), field="name")


def _is_recent(ctx: RequestContext) -> sa.ColumnElement[bool]:
    return _c.time_ns > ctx.parts.time_ns() - USER_REQUEST_DAYS * _DAY_NS


def _is_pending(ctx: RequestContext) -> sa.ColumnElement[bool]:
    return (_c.status == REQUEST_PENDING) & _is_recent(ctx)


def _recent_requests(ctx: RequestContext, business: str) -> list[sa.RowMapping]:
    """Return the requests that could still be pending, with the pending ones first. An empty `business` means all."""
    query = user_requests.select().where(_is_recent(ctx)).order_by(_c.status != REQUEST_PENDING, _c.time_ns.desc())
    return ctx.parts.records.mappings(query.where(_c.business == business) if business else query)


def may_approve(ctx: RequestContext, request: sa.RowMapping) -> bool:
    """Only operations staff can submit the API key that a business user needs."""
    roles = (OPERATIONS,) if request["role"] == BUSINESS else (OPERATIONS, FINANCE)
    return ctx.role in roles and ctx.login.name not in (request["maker"], request["name"])


def _pending_request(ctx: RequestContext, db: sa.Connection, request_id: bytes) -> sa.RowMapping:
    own = user_requests.select().where(_c.request_id == request_id)
    if (request := db.execute(own.where(_is_pending(ctx))).mappings().first()) is not None:
        return request
    if db.execute(own).first() is None:
        raise not_found()
    raise already_decided()


def _reject_request(ctx: RequestContext, request_id: bytes) -> None:
    """Reject a request, or cancel the user's own. Raises RefusedError."""
    with ctx.parts.records.transaction(_LOCK) as db:
        request = _pending_request(ctx, db, request_id)
        if request["maker"] != ctx.login.name:
            if ctx.role == BUSINESS:
                raise not_found()
            ctx.require_reason()
        _record_decision(ctx, db, request, REQUEST_REJECTED)


def _approve_request(ctx: RequestContext, request_id: bytes) -> sa.RowMapping:
    """Approve a request and, if this console has the certificate authority, invite the user.

    The request stays pending until the last step, and every step can be repeated. Raises RefusedError and KibubuError.
    """
    with ctx.parts.records.transaction(_LOCK) as db:
        request = _pending_request(ctx, db, request_id)
        if not may_approve(ctx, request):
            raise RefusedError(N_("Another person must approve this request."), status=403)
        _check_name_is_free(ctx, request["name"], request["role"], request["business"])
        if not (request["code_start"] and request["role"] == BUSINESS):
            if request["code_start"]:
                _invite(ctx, request, "")
            _record_decision(ctx, db, request, REQUEST_APPROVED)
            return request
    _invite_to_business(ctx, request)  # outside the transaction, because it calls the ledger
    with ctx.parts.records.transaction(_LOCK) as db:
        _record_decision(ctx, db, request, REQUEST_APPROVED)
    return request


def _code_end(ctx: RequestContext, request: sa.RowMapping) -> str:
    """Return the approver's half of the invitation code."""
    return secret_of(ctx.login.key, request["request_id"])


def _invite(ctx: RequestContext, request: sa.RowMapping, key_id: str) -> bytes:
    """Add the user unless an earlier attempt did, and return the user's private key."""
    config, name, code = ctx.parts.config.file, request["name"], request["code_start"] + _code_end(ctx, request)
    if config.people_file is None or config.authority_dir is None:
        raise console_users.ConsoleUserError("authority_dir: every console needs this setting if one has it")
    member = ctx.parts.roster.named(name)
    if member is None or member.person.invitation_hash != console_users.hash_of(code):
        person = console_users.ConsoleUser(
            request["role"], console_users.hash_of(code), request["business"], key_id,
            invitation_expire_time_ns=ctx.parts.time_ns() + INVITATION_DAYS * _DAY_NS,
        )  # fmt: skip
        try:
            console_users.add(config.people_file, config.authority_dir, name, person, code)
        except (CertificateError, OSError) as error:
            raise console_users.ConsoleUserError(str(error)) from error
    return console_users.own_key(config.people_file, name, code)


def _invite_to_business(ctx: RequestContext, request: sa.RowMapping) -> None:
    """Invite the user, and submit the user's API key, which needs its own approval."""
    key, former = Key.FromString(request["api_key"]), ctx.parts.roster.named(request["name"])
    key.key_id = CONSOLE_KEY_PREFIX + secret_of(ctx.login.key, b"key ID" + request["request_id"])[:16]
    key.holder = request["name"]
    if former is not None and former.person.key_id != key.key_id:
        _revoke_key(ctx, former.person)
    secret = secret_of(_invite(ctx, request, key.key_id))
    try:
        proposal_id = ctx.ask(PutKeyRequest(key=key, secret=secret)).proposal_id
    except InvalidRequestError:
        console_users.remove(ctx.login.member.file, request["name"])
        raise
    ctx.record("proposed", f"/proposals/{proposal_id}", request["reason"])


def _revoke_key(ctx: RequestContext, person: console_users.ConsoleUser) -> bool:
    """Revoke a business user's API key. Return False if it is not among the keys that the caller may manage."""
    key = next((one for one in active_keys(ctx, person.business) if one.key_id == person.key_id), None)
    if key is not None:
        revoke(ctx, key)
    return key is not None


def _record_decision(ctx: RequestContext, db: sa.Connection, request: sa.RowMapping, status: str) -> None:
    own = user_requests.update().where(_c.request_id == request["request_id"])
    db.execute(own.values(status=status, checker=ctx.login.name, code_start=""))
    detail = f"{request['name']} {request['role']} {request['business']}".strip() + f"; {ctx.reason}" * bool(ctx.reason)
    ctx.record("approved" if status == REQUEST_APPROVED else "refused", "/users", detail)


def command_for(request: sa.RowMapping) -> str:
    """Return the command with which the holder of the certificate authority carries out an approved request."""
    key = Key.FromString(request["api_key"])
    words = ["kibubu console invite", request["name"], "--role", request["role"]]
    if key.business:
        words += ["--business", shlex.quote(key.business)]
        words += [f"--account {shlex.quote(f'{one.kind}:{one.number}/{one.currency}')}" for one in key.accounts]
        words += [f"--right {RIGHT_NAMES[right - 1]}" for right in key.rights]
        limits = sorted(key.daily_max_minor.items())
        words += [f"--daily-max {plain(minor, CURRENCIES[letters])}/{letters}" for letters, minor in limits]
    return " ".join(words)


def _here(ctx: RequestContext) -> str:
    return "/business/users" if ctx.role == BUSINESS else "/users"


@pages.get("/users", (OPERATIONS, FINANCE, AUDITOR))
@pages.get("/business/users", (BUSINESS,))
def _users(ctx: RequestContext) -> Response:
    own, typed = own_key(ctx) if ctx.role == BUSINESS else None, ctx.text("find").lower()
    members = (
        one for one in ctx.parts.roster.members()
        if (own is None or one.person.business == own.business)
        and (typed in one.name or typed in (one.person.role, one.person.business))
    )  # fmt: skip
    page = paging.by_offset(ctx, sorted(members, key=lambda one: (one.person.business, one.name)))
    return ctx.page(
        "operations/users.html", users=page, states={one.name: _state(ctx, one) for one in page.rows}, own=own,
        requests=paging.by_offset(ctx, _recent_requests(ctx, own.business if own else ""), "requests"),
        here=_here(ctx), may_change=ctx.role == OPERATIONS or (own is not None and RIGHT_APPROVE in own.rights),
        STAFF_ROLES=_STAFF_ROLES, REQUEST_STATES=_REQUEST_STATES, kinds=OUTLETS,
        key_of=Key.FromString, may_approve=may_approve, command_for=command_for,
    )  # fmt: skip


def _state(ctx: RequestContext, member: Member) -> tuple[str, str]:
    if roster.is_disabled(ctx.parts.records, member):
        return N_("Disabled"), "bad"
    if member.person.is_demo or ctx.parts.factors.has_begun(member):
        return N_("Active"), "good"
    if member.person.invitation_has_expired(ctx.parts.time_ns()):
        return N_("Invitation expired"), ""
    return N_("Invited"), "wait"


def _managing_key(ctx: RequestContext) -> Key:
    own = own_key(ctx)
    if RIGHT_APPROVE not in own.rights:
        raise RefusedError(N_("Your role does not have access to this page."), status=403)
    return own


@pages.post("/users", (OPERATIONS,), back=_users)
@pages.post("/business/users", (BUSINESS,), back=_users)
def _request(ctx: RequestContext) -> Response:
    role, key = BUSINESS, Key()
    rights = {RIGHT_READ, *(right for right in Right.values() if right and ctx.text(f"right-{right}"))}
    if ctx.role == BUSINESS:  # The new user gets no more than the maker has.
        own = _managing_key(ctx)
        granted = sorted(rights & set(own.rights))
        key = Key(business=own.business, accounts=own.accounts, rights=granted, daily_max_minor=own.daily_max_minor)
    elif (role := ctx.choice("role", _REQUESTED_ROLES)) == BUSINESS:
        business = ctx.needed("business", 32).lower()
        key = Key(business=business, accounts=[key_account_in_form(ctx)], rights=sorted(rights))
    if not (code_start := _submit_request(ctx, ctx.needed("name").lower(), role, key)):
        return ctx.done(_here(ctx), N_("The request is pending approval."))
    notice = N_("The request is pending approval. Give the new user this first half of the invitation code:")
    return ctx.done(_here(ctx), notice, secret=code_start)


@pages.post("/users/requests/{id}", (OPERATIONS, FINANCE), back=_users)
@pages.post("/business/users/requests/{id}", (BUSINESS,), back=_users)
def _decide(ctx: RequestContext) -> Response:
    if ctx.choice("decision", ("approve", "refuse")) == "refuse":
        _reject_request(ctx, ctx.id_in_path())
        return ctx.done(_here(ctx), N_("The request was rejected."))
    request = _approve_request(ctx, ctx.id_in_path())
    if not request["code_start"]:
        notice = N_("The request is approved. The holder of the certificate authority must now run:")
        return ctx.done(_here(ctx), notice, secret=command_for(request))
    notice = N_("Give {name} this second half of the invitation code. Do not send it through the requester:")
    return ctx.done(_here(ctx), notice, secret=_code_end(ctx, request), name=request["name"])


@pages.post("/users/disable", (OPERATIONS,), back=_users)
@pages.post("/business/users/disable", (BUSINESS,), back=_users)
def _disable(ctx: RequestContext) -> Response:
    member = ctx.parts.roster.named(ctx.text("user"))
    if member is None or (ctx.role == BUSINESS and member.person.business != _managing_key(ctx).business):
        raise not_found()
    if member.name == ctx.login.name:
        raise RefusedError(N_("You cannot change your own login."))
    remark = N_("The user is logged out at once, and needs a new invitation to log in again.")
    ctx.confirm(N_("Disable this user?"), [(N_("Name"), member.name)], _here(ctx), remark=remark, asks_reason=True)
    if member.person.key_id and not _revoke_key(ctx, member.person) and ctx.role == BUSINESS:
        raise RefusedError(N_("This user has more rights than you, or has no access now. Contact the operator."))
    with ctx.parts.records.transaction():
        roster.disable_user(ctx.parts.records, member)
        ctx.record("disabled_user", "/users", f"{member.name} {ctx.reason}".strip())
    return ctx.done(_here(ctx), N_("The user is disabled."))
