"""Who may call as a gateway: by its address, its certificate, its shared secret, an HMAC over what it sends; all that
are configured must fit."""

from __future__ import annotations

import hashlib
import hmac
from dataclasses import dataclass, field
from enum import Enum

from msgspec.structs import replace

from kibubu_process.addresses import Network, is_within
from ussd_edge.gateways.seam import Gateway, HttpCall
from ussd_edge.https import ClientIdentity, is_proved

SIGNATURE_HEADER = b"x-kibubu-signature"


class Refusal(Enum):
    """The value tells the operator which setting refused a call. The caller is not told."""

    ADDRESS = "allow refused a call from another address"
    PROXY = (
        "allow refused a call that came through a proxy; if the proxy is yours, name its address in trusted_proxies, "
        "so that the caller's own address counts"
    )
    CERTIFICATE = "client_ca_file refused a call without a certificate that it issued to client_name"
    SECRET = (
        "secret_file refused a call without the secret; give a provider that sends no header of ours the callback "
        "/ussd/NAME/SECRET"
    )
    SIGNATURE = "hmac_key_file refused a call without the right X-Kibubu-Signature"


class ForbiddenError(Exception):
    def __init__(self, refusal: Refusal) -> None:
        super().__init__(refusal.value)
        self.refusal = refusal


@dataclass(frozen=True, slots=True)
class Access:
    """What is empty or None is not asked for."""

    secret: bytes = field(default=b"", repr=False)
    hmac_key: bytes = field(default=b"", repr=False)
    networks: tuple[Network, ...] | None = None
    client: ClientIdentity | None = None


def admitted(access: Access, gateway: Gateway, call: HttpCall) -> HttpCall:
    """The call, without the secret in its path. Raises ForbiddenError."""
    if access.networks is not None and not is_within(access.networks, call.address):
        raise ForbiddenError(Refusal.PROXY if b"x-forwarded-for" in call.headers else Refusal.ADDRESS)
    if access.client is not None and not is_proved(access.client, call.certificate):
        raise ForbiddenError(Refusal.CERTIFICATE)
    if access.hmac_key and not hmac.compare_digest(
        signature(access.hmac_key, gateway.name, call), call.headers.get(SIGNATURE_HEADER, b"").lower()
    ):
        raise ForbiddenError(Refusal.SIGNATURE)
    return _without_secret(access.secret, gateway, call) if access.secret else call


def _without_secret(secret: bytes, gateway: Gateway, call: HttpCall) -> HttpCall:
    path, prefix = call.path.encode(), b"/%s/" % secret
    if hmac.compare_digest((path + b"/")[: len(prefix)], prefix):
        return replace(call, path=path[len(prefix) - 1 :].decode())
    if not hmac.compare_digest(secret, gateway.presented(call)):
        raise ForbiddenError(Refusal.SECRET)
    return call


def signature(key: bytes, gateway_name: str, call: HttpCall) -> bytes:
    """Hex HMAC-SHA256 over method, path, query and body, each on a line of its own; the path is /ussd/NAME..."""
    path = f"/ussd/{gateway_name}{call.path}"
    signed = b"\n".join((call.method.encode(), path.encode(), call.query, call.body))
    return hmac.new(key, signed, hashlib.sha256).hexdigest().encode()
