"""Implements `kibubu certificate revoke`, which adds a name to the ledger's document of revoked certificates."""

from __future__ import annotations

import datetime
import re
import secrets
import tomllib

from cryptography import x509
from kibubu.config.v1 import config_pb2, config_pb2_grpc

from kibubu_client.errors import KibubuError
from kibubu_shared.admin.access.certificates import TRUST_DOMAIN, TlsPaths, renew
from kibubu_shared.admin.calls import Caller
from kibubu_shared.admin.vocabulary import COMMAND_DONE

KIND, KEY = "refused_certificates", "all"
NAME_FORM = re.compile(r"[a-z]+/[^/\s\"\\]{1,64}", re.ASCII)
_TRIES_MAX = 5  # Somebody else may change the document at the same time.


def revocation_cutoff(paths: TlsPaths) -> datetime.datetime:
    """Return the second after the current certificate's start of validity, or now if there is no certificate."""
    try:
        newest = x509.load_pem_x509_certificate(paths.cert.read_bytes()).not_valid_before_utc
    except FileNotFoundError:
        return datetime.datetime.now(datetime.UTC).replace(microsecond=0)
    return newest + datetime.timedelta(seconds=1)


def replace(paths: TlsPaths, role: str, name: str) -> datetime.datetime:
    """Issue a replacement certificate, and return the cut-off time that revokes the old one but not the new one."""
    earliest = revocation_cutoff(paths)
    renew(paths, role, name, earliest)
    return earliest


def revocations(caller: Caller) -> dict[str, datetime.datetime]:
    """Return each revoked ROLE/NAME with the time from which its certificates are valid again. Raises KibubuError."""
    refused = tomllib.loads(_document(caller).document.body.decode())
    return {uri.removeprefix(f"spiffe://{TRUST_DOMAIN}/"): since for uri, since in refused.items()}


def _document(caller: Caller) -> config_pb2.GetDocumentResponse:
    request = config_pb2.GetDocumentRequest(kind=KIND, key=KEY)
    found: config_pb2.GetDocumentResponse = caller.leader(
        lambda channel: config_pb2_grpc.ConfigServiceStub(channel).GetDocument, request
    )
    return found


def revoke(caller: Caller, name: str, since: datetime.datetime, author: str) -> str:
    """Revoke every certificate of `name` (ROLE/NAME) that became valid before `since`. Raises KibubuError."""
    for _ in range(_TRIES_MAX):
        found = _document(caller)
        refused = tomllib.loads(found.document.body.decode())
        uri = f"spiffe://{TRUST_DOMAIN}/{name}"
        refused[uri] = max(since, refused.get(uri, since))
        body = "".join(f'"{one}" = {time.isoformat()}\n' for one, time in refused.items()).encode()
        request = config_pb2.PutDocumentRequest(
            request_id=secrets.token_bytes(16), kind=KIND, key=KEY, body=body, author=author,
            replaces_version=found.document.version,
        )  # fmt: skip
        answer = caller.leader(lambda channel: config_pb2_grpc.ConfigServiceStub(channel).PutDocument, request)
        if answer.status in COMMAND_DONE:
            return f"{name}: certificates that became valid before {refused[uri]:%Y-%m-%d %H:%M:%S} UTC are refused"
    raise KibubuError(
        f"{answer.status_name}: the list of revoked certificates kept changing, so nothing was revoked; try again"
    )
