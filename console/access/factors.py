"""This module stores the users' authentication factors.

Neither a password nor its hash is stored. A key derived from the password with Argon2id encrypts the user's TOTP secret
and invitation, and the invitation decrypts the user's private key. With single sign-on there is no password, and the
console's own secret encrypts the invitation.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import threading
import unicodedata
from collections.abc import Callable

import msgspec
import pyotp
import sqlalchemy as sa
from argon2.low_level import hash_secret_raw
from argon2.profiles import RFC_9106_LOW_MEMORY
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from console.access.roster import Member
from console.database.columns import upsert
from console.database.tables.access import factors, passkeys
from console.records import Records

_SALT_BYTES, _NONCE_BYTES, _STEP_S = 16, 12, 30
_STRETCHING = threading.Semaphore(2)  # each Argon2 derivation takes 64 MB


class Secrets(msgspec.Struct, frozen=True):
    invitation: str
    code_secret: str = ""  # empty if the second factor is a passkey


class Factors:
    def __init__(self, records: Records, time_ns: Callable[[], int]) -> None:
        self._records, self._time_ns = records, time_ns

    def has_begun(self, member: Member) -> bool:
        """Return whether the user's invitation has been used."""
        return self._row(member) is not None

    def has_password(self, member: Member) -> bool:
        return (row := self._row(member)) is not None and row["subject"] is None

    def sealed(self, member: Member, held: Secrets, password: str | None) -> tuple[bytes, bytes]:
        """Return a new salt and the encrypted secrets. For single sign-on, pass None as `password`."""
        salt = secrets.token_bytes(_SALT_BYTES)
        key = self._own_key(salt) if password is None else _stretched(password, salt)
        return salt, encrypted(key, held, member.name.encode())

    def begin(self, member: Member, sealed: tuple[bytes, bytes], subject: str | None = None) -> bool:
        """Store a new user's factors, replacing those of any earlier invitation.

        Returns False if this invitation has been used, or if the single sign-on subject belongs to another user.
        """
        with self._records.transaction("factors") as db:
            if self.has_begun(member) or self.named_by(subject) not in ("", member.name):
                return False
            db.execute(passkeys.delete().where(passkeys.c.name == member.name))
            row = {"name": member.name, "invitation_hash": member.person.invitation_hash, "subject": subject}
            upsert(db, factors, row | {"salt": sealed[0], "sealed": sealed[1], "code_step": 0})
        return True

    def forget(self, name: str) -> None:
        self._records.write(factors.delete().where(factors.c.name == name), "factors")

    def change_password(self, member: Member, held: Secrets, password: str) -> None:
        salt, sealed = self.sealed(member, held, password)
        self._records.write(factors.update().where(_of(member)).values(salt=salt, sealed=sealed), "factors")

    def opened_by(self, member: Member | None, password: str) -> Secrets | None:
        """Return the secrets that the password decrypts, or None. It takes equally long for an unknown user."""
        row = self._row(member) if member is not None else None
        key = _stretched(password, row["salt"] if row is not None else bytes(_SALT_BYTES))
        return _opened(key, member, row["sealed"]) if member is not None and row is not None else None

    def named_by(self, subject: str | None) -> str:
        if subject is None:
            return ""
        return self._records.scalar(sa.select(factors.c.name).where(factors.c.subject == subject)) or ""

    def opened_for_subject(self, member: Member) -> Secrets | None:
        row = self._row(member)
        return _opened(self._own_key(row["salt"]), member, row["sealed"]) if row is not None else None

    def step_of(self, code_secret: str, code: str) -> int:
        """Return the 30-second TOTP step that the code belongs to, if it is the current or an adjacent one, and
        otherwise 0.
        """
        if not code_secret:
            return 0
        now, codes, typed = self._time_ns() // 10**9 // _STEP_S, pyotp.TOTP(code_secret), "".join(code.split())
        steps = (now - 1, now, now + 1)
        return next((one for one in steps if pyotp.utils.strings_equal(codes.generate_otp(one), typed)), 0)

    def use_step(self, member: Member, step: int) -> bool:
        """Mark a TOTP step as used, and return whether it was unused.

        A code works only once, in case somebody saw it.
        """
        unused = factors.update().where(factors.c.name == member.name, factors.c.code_step < step)
        return self._records.write(unused.values(code_step=step)) == 1

    def device_mark(self, member: Member) -> str:
        """Return the cookie value which proves that this user has logged in with this browser.

        A new password invalidates it, or somebody who knew the old password could use up the attempts of the owner's
        browser.
        """
        salt = row["salt"] if (row := self._row(member)) is not None else b""
        marked = f"device {member.person.invitation_hash}".encode() + salt
        return hmac.new(self._records.secret, marked, "sha256").hexdigest()

    def _own_key(self, salt: bytes) -> bytes:
        return hashlib.blake2b(salt, key=self._records.secret, digest_size=32).digest()

    def _row(self, member: Member) -> sa.RowMapping | None:
        return next(iter(self._records.mappings(factors.select().where(_of(member)))), None)


def _of(member: Member) -> sa.ColumnElement[bool]:
    return (factors.c.name == member.name) & (factors.c.invitation_hash == member.person.invitation_hash)


def _stretched(password: str, salt: bytes) -> bytes:
    cost, typed = RFC_9106_LOW_MEMORY, unicodedata.normalize("NFKC", password).encode()
    with _STRETCHING:
        return hash_secret_raw(typed, salt, cost.time_cost, cost.memory_cost, cost.parallelism, 32, cost.type)


def _opened(key: bytes, member: Member, sealed: bytes) -> Secrets | None:
    try:
        return msgspec.json.decode(decrypted(key, sealed, member.name.encode()), type=Secrets)
    except InvalidTag:
        return None


def encrypted(key: bytes, content: object, associated: bytes | None = None) -> bytes:
    """Return a random nonce, followed by the content's JSON encrypted with AES-GCM."""
    nonce = secrets.token_bytes(_NONCE_BYTES)
    return nonce + AESGCM(key).encrypt(nonce, msgspec.json.encode(content), associated)


def decrypted(key: bytes, sealed: bytes, associated: bytes | None = None) -> bytes:
    """Return the JSON that `encrypted` has sealed. Raises InvalidTag."""
    return AESGCM(key).decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], associated)
