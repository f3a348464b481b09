"""This module implements passkeys (WebAuthn) as the second factor.

A passkey is bound to the host name by which the browser reached the console.
"""

from __future__ import annotations

import hashlib
import ipaddress
import secrets
import sqlite3

import webauthn
from webauthn.helpers import (
    decode_credential_public_key,
    decoded_public_key_to_cryptography,
    parse_authentication_credential_json,
)
from webauthn.helpers.exceptions import WebAuthnException
from webauthn.helpers.structs import PublicKeyCredentialDescriptor
from webauthn.registration.verify_registration_response import VerifiedRegistration

from console.errors import RefusedError
from console.languages import N_
from console.limits import PASSKEYS_MAX
from console.web.context import RequestContext

_UNREADABLE = (WebAuthnException, ValueError, TypeError, LookupError, AttributeError, RecursionError)


def own(ctx: RequestContext) -> list[sqlite3.Row]:
    with ctx.parts.records.open() as db:
        return db.execute("SELECT * FROM passkeys WHERE name = ?", (ctx.login.name,)).fetchall()


def options_to_make(ctx: RequestContext) -> str:
    """Return the registration options as JSON, or "" if the console was reached by IP address, where passkeys do not
    work.
    """
    if not _site(ctx):
        return ""
    options = webauthn.generate_registration_options(
        rp_id=_site(ctx), rp_name="Kibubu", user_name=ctx.login.name, challenge=_new_challenge(ctx),
        user_id=hashlib.sha256(ctx.login.member.person.invitation_hash.encode()).digest(),
    )  # fmt: skip
    return webauthn.options_to_json(options)


def options_to_show(ctx: RequestContext) -> str:
    known = [PublicKeyCredentialDescriptor(id=row["id"]) for row in own(ctx)]
    if not known or not _site(ctx):
        return ""
    challenge = _new_challenge(ctx)
    return webauthn.options_to_json(
        webauthn.generate_authentication_options(rp_id=_site(ctx), challenge=challenge, allow_credentials=known)
    )


def made(ctx: RequestContext) -> VerifiedRegistration:
    try:
        passkey = webauthn.verify_registration_response(
            credential=ctx.form["passkey"], expected_challenge=_used_challenge(ctx), expected_rp_id=_site(ctx),
            expected_origin=origin_of(ctx),
        )  # fmt: skip
        # Registration signs nothing, so check here that the public key is usable.
        decoded_public_key_to_cryptography(decode_credential_public_key(passkey.credential_public_key))
    except _UNREADABLE as error:
        raise RefusedError(N_("This passkey was not accepted.")) from error
    return passkey


def keep(ctx: RequestContext, passkey: VerifiedRegistration) -> None:
    with ctx.parts.records.open() as db:
        if len(own(ctx)) >= PASSKEYS_MAX:
            raise RefusedError(N_("You already have {count} passkeys, which is the maximum."), count=PASSKEYS_MAX)
        row = (passkey.credential_id, ctx.login.name, passkey.credential_public_key, passkey.sign_count)
        if not db.execute("INSERT OR IGNORE INTO passkeys VALUES (?, ?, ?, ?)", row).rowcount:  # its ID is taken
            raise RefusedError(N_("This passkey was not accepted."))


def is_shown(ctx: RequestContext) -> bool:
    challenge = _used_challenge(ctx)
    try:
        shown = parse_authentication_credential_json(ctx.form["passkey"])
        row = {row["id"]: row for row in own(ctx)}[shown.raw_id]
        verified = webauthn.verify_authentication_response(
            credential=shown, expected_challenge=challenge, expected_rp_id=_site(ctx),
            expected_origin=origin_of(ctx), credential_public_key=row["public_key"],
            credential_current_sign_count=row["uses"],
        )  # fmt: skip
    except _UNREADABLE:
        return False
    with ctx.parts.records.open() as db:
        db.execute("UPDATE passkeys SET uses = ? WHERE id = ?", (verified.new_sign_count, row["id"]))
    return True


def origin_of(ctx: RequestContext) -> str:
    return f"{'https' if ctx.parts.config.file.behind_tls else 'http'}://{ctx.request.headers['host']}"


def _site(ctx: RequestContext) -> str:
    name = ctx.request.url.hostname or ""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return name
    return ""


def _new_challenge(ctx: RequestContext) -> bytes:
    ctx.login.challenge = secrets.token_bytes(32)
    return ctx.login.challenge


def _used_challenge(ctx: RequestContext) -> bytes:
    challenge = ctx.login.challenge or secrets.token_bytes(32)
    ctx.login.challenge = b""
    return challenge
