"""Passkeys (WebAuthn) as the second factor. One belongs to the host name by which the browser called the console."""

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

from console.limits import PASSKEYS_MAX
from console.web.languages import N_
from console.web.refusals import RefusedError
from console.web.visit import Visit

_UNREADABLE = (WebAuthnException, ValueError, TypeError, LookupError, AttributeError, RecursionError)


def own(visit: Visit) -> list[sqlite3.Row]:
    with visit.parts.records.open() as db:
        return db.execute("SELECT * FROM passkeys WHERE name = ?", (visit.login.name,)).fetchall()


def options_to_make(visit: Visit) -> str:
    """JSON for the browser; empty where the console was called by an address, for which there are no passkeys."""
    if not _site(visit):
        return ""
    options = webauthn.generate_registration_options(
        rp_id=_site(visit), rp_name="Kibubu", user_name=visit.login.name, challenge=_new_challenge(visit),
        user_id=hashlib.sha256(visit.login.member.person.invitation_hash.encode()).digest(),
    )  # fmt: skip
    return webauthn.options_to_json(options)


def options_to_show(visit: Visit) -> str:
    known = [PublicKeyCredentialDescriptor(id=row["id"]) for row in own(visit)]
    if not known or not _site(visit):
        return ""
    challenge = _new_challenge(visit)
    return webauthn.options_to_json(
        webauthn.generate_authentication_options(rp_id=_site(visit), challenge=challenge, allow_credentials=known)
    )


def made(visit: Visit) -> VerifiedRegistration:
    try:
        passkey = webauthn.verify_registration_response(
            credential=visit.form["passkey"], expected_challenge=_used_challenge(visit), expected_rp_id=_site(visit),
            expected_origin=origin_of(visit),
        )  # fmt: skip
        # Making one signs nothing, so a key that can never be shown would pass.
        decoded_public_key_to_cryptography(decode_credential_public_key(passkey.credential_public_key))
    except _UNREADABLE as error:
        raise RefusedError(N_("This passkey was not accepted.")) from error
    return passkey


def keep(visit: Visit, passkey: VerifiedRegistration) -> None:
    with visit.parts.records.open() as db:
        if len(own(visit)) >= PASSKEYS_MAX:
            raise RefusedError(N_("You have {count} passkeys already."), count=PASSKEYS_MAX)
        row = (passkey.credential_id, visit.login.name, passkey.credential_public_key, passkey.sign_count)
        if not db.execute("INSERT OR IGNORE INTO passkeys VALUES (?, ?, ?, ?)", row).rowcount:  # its id is taken
            raise RefusedError(N_("This passkey was not accepted."))


def is_shown(visit: Visit) -> bool:
    challenge = _used_challenge(visit)
    try:
        shown = parse_authentication_credential_json(visit.form["passkey"])
        row = {row["id"]: row for row in own(visit)}[shown.raw_id]
        verified = webauthn.verify_authentication_response(
            credential=shown, expected_challenge=challenge, expected_rp_id=_site(visit),
            expected_origin=origin_of(visit), credential_public_key=row["public_key"],
            credential_current_sign_count=row["uses"],
        )  # fmt: skip
    except _UNREADABLE:
        return False
    with visit.parts.records.open() as db:
        db.execute("UPDATE passkeys SET uses = ? WHERE id = ?", (verified.new_sign_count, row["id"]))
    return True


def origin_of(visit: Visit) -> str:
    return f"{'https' if visit.parts.config.file.behind_tls else 'http'}://{visit.request.headers['host']}"


def _site(visit: Visit) -> str:
    name = visit.request.url.hostname or ""
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return name
    return ""


def _new_challenge(visit: Visit) -> bytes:
    visit.login.challenge = secrets.token_bytes(32)
    return visit.login.challenge


def _used_challenge(visit: Visit) -> bytes:
    challenge = visit.login.challenge or secrets.token_bytes(32)
    visit.login.challenge = b""
    return challenge
