"""This module implements passkeys (WebAuthn) as the second factor.

A passkey is bound to the host name by which the browser reached the console.
"""

from __future__ import annotations

import hashlib
import ipaddress

import sqlalchemy as sa
import webauthn
from webauthn import helpers
from webauthn.helpers.exceptions import WebAuthnException
from webauthn.helpers.structs import PublicKeyCredentialDescriptor
from webauthn.registration.verify_registration_response import VerifiedRegistration

from console.database.columns import insert_new
from console.database.tables.access import passkeys
from console.errors import RefusedError
from console.languages import N_
from console.limits import PASSKEYS_MAX
from console.web.context import RequestContext
from kibubu_client.operator import current_operator

_UNREADABLE = (WebAuthnException, ValueError, TypeError, LookupError, AttributeError, RecursionError)


def own(ctx: RequestContext) -> list[sa.RowMapping]:
    return ctx.parts.records.mappings(passkeys.select().where(passkeys.c.name == ctx.login.name))


def options_to_make(ctx: RequestContext) -> str:
    """Return the registration options as JSON, or "" if the console was reached by IP address, where passkeys do not
    work.
    """
    if not _site(ctx):
        return ""
    options = webauthn.generate_registration_options(
        rp_id=_site(ctx), rp_name=current_operator().brand, user_name=ctx.login.name,
        challenge=ctx.parts.logins.new_challenge(ctx.login),
        user_id=hashlib.sha256(ctx.login.member.person.invitation_hash.encode()).digest(),
    )  # fmt: skip
    return webauthn.options_to_json(options)


def options_to_show(ctx: RequestContext) -> str:
    known = [PublicKeyCredentialDescriptor(id=row["id"]) for row in own(ctx)]
    if not known or not _site(ctx):
        return ""
    challenge = ctx.parts.logins.new_challenge(ctx.login)
    return webauthn.options_to_json(
        webauthn.generate_authentication_options(rp_id=_site(ctx), challenge=challenge, allow_credentials=known)
    )


def made(ctx: RequestContext) -> VerifiedRegistration:
    try:
        passkey = webauthn.verify_registration_response(
            credential=ctx.form["passkey"], expected_challenge=ctx.parts.logins.take_challenge(ctx.login),
            expected_rp_id=_site(ctx), expected_origin=origin_of(ctx),
        )  # fmt: skip
        # Registration signs nothing, so check here that the public key is usable.
        helpers.decoded_public_key_to_cryptography(helpers.decode_credential_public_key(passkey.credential_public_key))
    except _UNREADABLE as error:
        raise RefusedError(N_("This passkey was not accepted.")) from error
    return passkey


def keep(ctx: RequestContext, passkey: VerifiedRegistration) -> None:
    with ctx.parts.records.transaction("factors") as db:
        if len(own(ctx)) >= PASSKEYS_MAX:
            raise RefusedError(N_("You already have {count} passkeys, which is the maximum."), count=PASSKEYS_MAX)
        row = {"id": passkey.credential_id, "name": ctx.login.name, "public_key": passkey.credential_public_key}
        if not insert_new(db, passkeys, row | {"uses": passkey.sign_count}):  # its ID is taken
            raise RefusedError(N_("This passkey was not accepted."))


def remove_others(ctx: RequestContext, kept_id: bytes | None) -> None:
    """Remove the user's passkeys except `kept_id`, or all of them for None."""
    with ctx.parts.records.transaction("factors") as db:
        ids = {row["id"] for row in own(ctx)}
        if kept_id is not None and kept_id not in ids:  # another session has just removed it
            raise RefusedError(N_("This passkey was not accepted."))
        db.execute(passkeys.delete().where(passkeys.c.id.in_(ids - {kept_id})))


def verified_id(ctx: RequestContext) -> bytes | None:
    """Return the ID of the user's passkey that signed the session's challenge, or None."""
    challenge = ctx.parts.logins.take_challenge(ctx.login)
    try:
        shown = helpers.parse_authentication_credential_json(ctx.form["passkey"])
        row = {row["id"]: row for row in own(ctx)}[shown.raw_id]
        verified = webauthn.verify_authentication_response(
            credential=shown, expected_challenge=challenge, expected_rp_id=_site(ctx),
            expected_origin=origin_of(ctx), credential_public_key=row["public_key"],
            credential_current_sign_count=row["uses"],
        )  # fmt: skip
    except _UNREADABLE:
        return None
    ctx.parts.records.write(passkeys.update().where(passkeys.c.id == row["id"]).values(uses=verified.new_sign_count))
    return shown.raw_id


def origin_of(ctx: RequestContext) -> str:
    return f"{'https' if ctx.parts.config.file.behind_tls else 'http'}://{ctx.request.headers['host']}"


def _site(ctx: RequestContext) -> str:
    name = ctx.request.url.hostname or ""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return name
    return ""
