"""Who may use the page: a file of names and the SHA-256 of each one's token. A token is 32 random bytes, so a plain
hash is enough; the token itself is shown once, when it is made, and kept nowhere.

Nodes do not take the page's word for who decides: each analyst has a certificate, beside that file, whose key is sealed
with the token. So the page can speak for those alone who are logged in.
"""

from __future__ import annotations

import hashlib
import hmac
import json
import os
import re
import secrets
from pathlib import Path

from cryptography.hazmat.primitives import serialization

from kibubu_client import TlsFiles

TOKEN_BYTES = 32
NAME_BYTES_MAX = 20  # what fits into a verdict in the ledger
ANALYSTS_MAX = 1_000
_NAME = re.compile(rf"[a-z0-9][a-z0-9-]{{0,{NAME_BYTES_MAX - 1}}}", re.ASCII)  # what a certificate can hold


class AnalystError(Exception):
    """The message names the rule."""


def read_analysts(path: Path) -> dict[str, str]:
    """Name to hash, empty where there is no file yet. Raises AnalystError."""
    try:
        table = json.loads(path.read_text(encoding="utf-8"))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError) as error:
        raise AnalystError(f"{path}: {error}") from error
    if not isinstance(table, dict) or not all(isinstance(one, str) and len(one) == 64 for one in table.values()):
        raise AnalystError(f"{path}: must be an object of names and SHA-256 hashes")
    return table


def new_token(path: Path, name: str) -> str:
    """A token for this analyst; an older one ends. Raises AnalystError."""
    if not _NAME.fullmatch(name):
        raise AnalystError(f"NAME: must be 1 to {NAME_BYTES_MAX} small letters, digits and -, is {name!r}")
    analysts, token = read_analysts(path), secrets.token_urlsafe(TOKEN_BYTES)
    if name not in analysts and len(analysts) >= ANALYSTS_MAX:
        raise AnalystError(f"NAME: there are {ANALYSTS_MAX} analysts already")
    analysts[name] = _hash(token)
    _write(path, analysts)
    return token


def remove_analyst(path: Path, name: str) -> None:
    """Raises AnalystError when there is no such analyst."""
    analysts = read_analysts(path)
    if analysts.pop(name, None) is None:
        raise AnalystError(f"NAME: there is no analyst {name!r}")
    _write(path, analysts)
    for kind in ("crt", "key"):
        (folder_of(path) / f"{name}.{kind}").unlink(missing_ok=True)


def whose(analysts: dict[str, str], token: str) -> str:
    """The name, "" = nobody's. Every hash is compared, so that the time taken gives nothing away."""
    hashed, found = _hash(token), ""
    for name, known in analysts.items():
        if hmac.compare_digest(hashed, known):
            found = name
    return found


def folder_of(path: Path) -> Path:
    """Where the certificates of the file's analysts are."""
    return path.with_suffix("")


def own_key(path: Path, name: str, token: str) -> bytes:
    """The analyst's private key as PEM; empty where none was made, or it was made for another token."""
    try:
        sealed = (folder_of(path) / f"{name}.key").read_bytes()
        key = serialization.load_pem_private_key(sealed, token.encode())
    except (OSError, ValueError, TypeError):
        return b""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def own_tls(path: Path, ca: Path, name: str) -> TlsFiles:
    own = folder_of(path)
    return TlsFiles(ca, own / f"{name}.crt", own / f"{name}.key")


def _hash(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


def _write(path: Path, analysts: dict[str, str]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    partial = path.with_name(path.name + ".partial")
    descriptor = os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
    with os.fdopen(descriptor, "w", encoding="utf-8") as file:
        json.dump(analysts, file, indent=1)
    partial.replace(path)
