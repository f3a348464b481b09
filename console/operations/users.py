"""This module serves the list of console users: all of them for the operator, and its own for a business."""

from __future__ import annotations

from kibubu.business.v1.keys_pb2 import RIGHT_APPROVE, RIGHT_READ, Key, KeyAccount, Right
from starlette.responses import Response

from console import labels
from console.access import disabled_users
from console.access.roster import Member
from console.business.accounts import own_key
from console.care.search import currencies_in_use
from console.errors import RefusedError, not_found
from console.finance.floats import OUTLETS, outlet_in_form
from console.languages import N_
from console.operations import user_requests
from console.web import paging
from console.web.context import RequestContext
from console.web.routes import Pages
from kibubu_shared.admin.access.console_users import AUDITOR, BUSINESS, COMPLIANCE, FINANCE, OPERATIONS
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES

pages = Pages()
# Only the holder of the certificate authority invites compliance officers. Otherwise two members of staff could make
# themselves a login that reads the cases, which may be about them.
_REQUESTED_ROLES = [role for role in CONSOLE_ROLES if role != COMPLIANCE]
_STAFF_ROLES = {role: labels.ROLES[role] for role in _REQUESTED_ROLES if role != BUSINESS}
_REQUEST_STATES = {
    user_requests.PENDING: (N_("Pending approval"), "wait"),
    user_requests.APPROVED: (N_("Approved"), "good"),
    user_requests.REJECTED: (N_("Rejected"), "bad"),
}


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
        requests=paging.by_offset(ctx, user_requests.recent(ctx, own.business if own else ""), "requests"),
        here=_here(ctx), may_change=ctx.role == OPERATIONS or (own is not None and RIGHT_APPROVE in own.rights),
        STAFF_ROLES=_STAFF_ROLES, REQUEST_STATES=_REQUEST_STATES, kinds=OUTLETS, currencies=currencies_in_use(ctx),
        key_of=Key.FromString, may_approve=user_requests.may_approve, command_for=user_requests.command_for,
    )  # fmt: skip


def _state(ctx: RequestContext, member: Member) -> tuple[str, str]:
    if disabled_users.is_disabled(ctx.parts.records, member):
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
        business, kind = ctx.needed("business", 32).lower(), ctx.choice("kind", OUTLETS)
        outlet_in_form(ctx, kind)
        account = KeyAccount(kind=kind, number=ctx.text("number").replace(" ", ""), currency=ctx.currency.letters)
        key = Key(business=business, accounts=[account], rights=sorted(rights))
    if not (code_start := user_requests.submit(ctx, ctx.needed("name").lower(), role, key)):
        return ctx.done(_here(ctx), N_("The request is pending approval."))
    notice = N_("The request is pending approval. Give the new user this first half of the invitation code:")
    return ctx.done(_here(ctx), notice, secret=code_start)


@pages.post("/users/requests/{id}", (OPERATIONS, FINANCE), back=_users)
@pages.post("/business/users/requests/{id}", (BUSINESS,), back=_users)
def _decide(ctx: RequestContext) -> Response:
    if ctx.choice("decision", ("approve", "refuse")) == "refuse":
        user_requests.reject(ctx, ctx.id_in_path())
        return ctx.done(_here(ctx), N_("The request was rejected."))
    request = user_requests.approve(ctx, ctx.id_in_path())
    if not request["code_start"]:
        notice = N_("The request is approved. The holder of the certificate authority must now run:")
        return ctx.done(_here(ctx), notice, secret=user_requests.command_for(request))
    notice = N_("Give {name} this second half of the invitation code. Do not send it through the requester:")
    return ctx.done(_here(ctx), notice, secret=user_requests.code_end(ctx, request), name=request["name"])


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
    if member.person.key_id and not user_requests.revoke_key(ctx, member.person) and ctx.role == BUSINESS:
        raise RefusedError(N_("This user has more rights than you, or has no access now. Contact the operator."))
    with ctx.parts.records.transaction():
        disabled_users.disable(ctx.parts.records, member)
        ctx.record("disabled_user", "/users", f"{member.name} {ctx.reason}".strip())
    return ctx.done(_here(ctx), N_("The user is disabled."))
