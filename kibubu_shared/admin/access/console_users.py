"""Stores the console's users with their roles and certificates, and the analysts who log in with a token alone.

Nodes identify a user by certificate and do not trust the console to say who is acting. Each private key is encrypted
with its owner's invitation code, which is shown once and not stored. The owner gives the code to the console, which
encrypts it with their password.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import re
import secrets
from pathlib import Path

import msgspec
from cryptography.hazmat.primitives import serialization

from kibubu_shared.admin.access.certificate_authority import folder_lock, write_atomically
from kibubu_shared.admin.access.certificates import TlsPaths, issue_with_password
from kibubu_shared.admin.vocabulary import CONSOLE_ROLES

CARE, ANALYST, FINANCE, OPERATIONS, BUSINESS, AUDITOR, COMPLIANCE = CONSOLE_ROLES
PEOPLE_MAX = 100_000
ANALYSTS_MAX = 1_000
TOKEN_BYTES = 32
NAME_FORM = re.compile(r"[a-z0-9][a-z0-9-]{0,19}", re.ASCII)  # A name must fit into a verdict record in the ledger.


class ConsoleUserError(Exception):
    """A console user cannot be read, added or removed. The message names the rule that was broken."""


class ConsoleUser(msgspec.Struct, frozen=True, omit_defaults=True):
    role: str
    invitation_hash: str  # A token is 32 random bytes, so a plain hash is enough.
    business: str = ""
    key_id: str = ""  # For a business's user: the API key that defines their accounts and rights.
    is_demo: bool = False  # A demo user's invitation is the password, and no second factor is required.
    invitation_expire_time_ns: int = 0  # 0 if it never expires, as those of release 0.2.0

    def invitation_has_expired(self, now_ns: int) -> bool:
        return 0 < self.invitation_expire_time_ns <= now_ns


def read_people(path: Path) -> dict[str, ConsoleUser]:
    """Return the users by name; empty if the file does not exist. Raises ConsoleUserError."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=dict[str, ConsoleUser])
    except FileNotFoundError:
        return {}
    except (OSError, msgspec.DecodeError) as error:
        raise ConsoleUserError(f"{path}: {error}") from error


def new_token() -> str:
    return secrets.token_urlsafe(TOKEN_BYTES)


def hash_of(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


def check_name(name: str) -> None:
    if not NAME_FORM.fullmatch(name):
        raise ConsoleUserError(f"NAME: must be 1 to 20 lowercase letters, digits and -, is {name!r}")


def add(path: Path, certificates: Path, name: str, person: ConsoleUser, token: str) -> None:
    """Add a user, replacing any user of the same name. Raises ConsoleUserError or CertificateError."""
    check_name(name)
    with folder_lock(path.parent):
        people = read_people(path)
        if name not in people and len(people) >= PEOPLE_MAX:
            raise ConsoleUserError(f"NAME: there are {PEOPLE_MAX:,} people already")
        issue_with_password(certificates, folder_of(path), person.role, name, token)
        _write(path, people | {name: person})


def remove(path: Path, name: str) -> None:
    """Remove a user and their certificate. Raises ConsoleUserError."""
    check_name(name)  # The name becomes part of a path, and other keys are stored nearby.
    with folder_lock(path.parent):
        _write(path, {other: person for other, person in read_people(path).items() if other != name})
        remove_certificate(path, name)


def remove_certificate(path: Path, name: str) -> None:
    for kind in ("crt", "key"):
        (folder_of(path) / f"{name}.{kind}").unlink(missing_ok=True)


def folder_of(path: Path) -> Path:
    """Return the folder that holds the certificates of the users in this file."""
    return path.with_suffix("")


def own_tls(path: Path, ca: Path, name: str) -> TlsPaths:
    return TlsPaths(ca, folder_of(path) / f"{name}.crt", folder_of(path) / f"{name}.key")


def own_key(path: Path, name: str, token: str) -> bytes:
    """Return a user's decrypted private key as PEM; empty if it is missing or was encrypted with another token."""
    try:
        sealed = (folder_of(path) / f"{name}.key").read_bytes()
        key = serialization.load_pem_private_key(sealed, token.encode())
    except OSError, ValueError, TypeError:
        return b""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def secret_of(key: bytes, purpose: bytes = b"own API key") -> str:
    """Derive a secret from a user's private key.

    The user never sees that key, so the secret can be used only through the console, after its second factor.
    """
    return hmac.new(key, purpose, "sha256").hexdigest()[:32]


def _write(path: Path, people: dict[str, ConsoleUser]) -> None:
    write_atomically(path, msgspec.json.format(msgspec.json.encode(people)), 0o600)


def read_analysts(path: Path) -> dict[str, str]:
    """Return each analyst's token hash by name; empty if the file does not exist. Raises ConsoleUserError.

    These analysts log in with a token alone, as in release 0.1.0, and can see only held payments.
    """
    try:
        table = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        raise ConsoleUserError(f"{path}: {error}") from error
    if not isinstance(table, dict) or not all(isinstance(one, str) and len(one) == 64 for one in table.values()):
        raise ConsoleUserError(f"{path}: must be an object of names and SHA-256 hashes")
    return table


def new_analyst_token(path: Path, name: str) -> str:
    """Create and return a token for this analyst, replacing any earlier token. Raises ConsoleUserError."""
    check_name(name)
    with folder_lock(path.parent):  # Without the lock, this could restore an analyst whom another command is removing.
        analysts, token = read_analysts(path), new_token()
        if name not in analysts and len(analysts) >= ANALYSTS_MAX:
            raise ConsoleUserError(f"NAME: there are {ANALYSTS_MAX} analysts already")
        _write_analysts(path, analysts | {name: hash_of(token)})
    return token


def remove_analyst(path: Path, name: str) -> None:
    """Remove an analyst's token and certificate. Raises ConsoleUserError if there is no such analyst."""
    with folder_lock(path.parent):
        analysts = read_analysts(path)
        if analysts.pop(name, None) is None:
            raise ConsoleUserError(f"NAME: there is no analyst {name!r}")
        _write_analysts(path, analysts)
        remove_certificate(path, name)


def _write_analysts(path: Path, analysts: dict[str, str]) -> None:
    write_atomically(path, json.dumps(analysts, indent=1).encode(), 0o600)
