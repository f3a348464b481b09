"""Sends to and receives from other wallet providers by Mojaloop's FSPIOP, through a switch or directly."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from typing import Annotated, ClassVar

from aiohttp import web
from msgspec import Meta
from yarl import URL

from connectors.adapter import Adapter, BaseUrl, ListeningTable, MakeAdapter
from connectors.fspiop import link
from connectors.fspiop.link import VERSIONS, Link, LinkSettings
from connectors.fspiop.messages import FSP_ID_PATTERN
from connectors.fspiop.payee import Payee, routes_of
from connectors.fspiop.payer import Payer
from connectors.leader_link import LeaderLink
from connectors.provider_http import ProviderHttp
from kibubu_shared.process.addresses import is_loopback
from kibubu_shared.process.config import ConfigError
from kibubu_shared.process.settings import FilePath, host_and_port, one_of

CONNECTORS_MAX = 16
_FSP_ID_RULE = "1 to 32 letters, digits, dots, hyphens or underscores"
_FspId = Annotated[str, Meta(pattern=rf"\A{FSP_ID_PATTERN}\Z", title=_FSP_ID_RULE)]


class FspiopTable(ListeningTable, frozen=True, kw_only=True, tag="fspiop"):
    allows_plain: ClassVar[bool] = True
    fsp_id: Annotated[_FspId, "Your own FSP ID. Change it only while no transfer is pending."]
    partner_fsp_id: Annotated[_FspId, "The FSP ID of the switch or the provider at `url`."]
    signing_key_file: Annotated[FilePath, "The RSA private key that signs your messages, the same on every connector."]
    public_key_files: Annotated[
        dict[str, FilePath],
        Meta(title="a table of paths"),
        "The public keys of the partner and of each provider behind it, by FSP ID. Other sources are refused.",
    ]
    other_connectors: Annotated[
        tuple[BaseUrl, ...],
        Meta(max_length=CONNECTORS_MAX, title=f"a list of at most {CONNECTORS_MAX} URLs"),
        "The URLs of the other connectors' `inbound.listen`. They get the callbacks that this one does not expect.",
    ] = ()
    not_found_is_final: Annotated[
        bool, "Refund a transfer that the partner does not know after its expiry. Otherwise it goes to review."
    ] = False
    version: Annotated[
        str, one_of(tuple(VERSIONS.values())), "The version of your own requests. Both are always accepted."
    ] = "1.1"
    reserve: Annotated[
        str,
        one_of(("switch", "always", "never")),
        "Which incoming transfers get `RESERVED`, and are credited on `PATCH`. `switch` means those through a switch.",
    ] = "switch"
    allow_unsigned_parties: Annotated[
        bool, "Accept unsigned results of party look-ups through a switch. A direct partner never needs to sign them."
    ] = False
    verify_signatures: Annotated[
        bool, "Turn it off only for a test tool. Then `url` and `inbound.listen` must be on loopback."
    ] = True

    def load(self, key: str) -> MakeAdapter:
        settings = self.link_settings(key)
        return lambda http, leader: Fspiop(http, leader, self, settings)

    def link_settings(self, key: str) -> LinkSettings:
        """Read the keys. Raises ConfigError."""
        if not self.inbound.listen:
            raise ConfigError(f"{key}.inbound.listen: missing; FSPIOP delivers every result as a callback")
        hosts = URL(self.url).host or "", host_and_port(self.inbound.listen)[0]
        if not self.verify_signatures and not all(map(is_loopback, hosts)):
            raise ConfigError(f"{key}.verify_signatures: must be true unless url and inbound.listen are on loopback")
        files = self.public_key_files
        for fsp_id in files:
            if not re.fullmatch(FSP_ID_PATTERN, fsp_id) or fsp_id == self.fsp_id:
                raise ConfigError(f"{key}.public_key_files: {fsp_id!r} must be {_FSP_ID_RULE}, and not your own FSP ID")
        if self.partner_fsp_id not in files:
            raise ConfigError(f"{key}.public_key_files: must have the key of {self.partner_fsp_id}")
        return LinkSettings(
            url=URL(self.url),
            fsp_id=self.fsp_id,
            signing_key=link.private_key_in(self.signing_key_file, f"{key}.signing_key_file"),
            partner_fsp_id=self.partner_fsp_id,
            public_keys={one: link.public_key_in(files[one], f"{key}.public_key_files.{one}") for one in files},
            other_connectors=tuple(map(URL, self.other_connectors)),
            verifies_signatures=self.verify_signatures,
            version=self.version,
            allows_unsigned_parties=self.allow_unsigned_parties,
        )


class Fspiop(Payer, Adapter):
    deliveries = frozenset({"wallet"})
    request_bytes_max = 128 * 1_024  # An ILP packet alone may have 32 KiB.

    def __init__(
        self, http: ProviderHttp, leader: LeaderLink, table: FspiopTable, settings: LinkSettings,
        clock_ns: Callable[[], int] = time.time_ns,
    ) -> None:  # fmt: skip
        self.link = Link(http, settings, clock_ns)
        super().__init__(self.link, leader, timeout_s=table.timeout_s, is_not_found_final=table.not_found_is_final)
        self._payee = Payee(self.link, leader, reserve=table.reserve)

    async def register(self, msisdns: Sequence[str], currency: str) -> str:
        return await self._payee.register(msisdns, currency)

    def routes(self) -> Sequence[web.RouteDef]:
        return routes_of(self.link, self._payee)

    async def close(self) -> None:
        self._payee.is_closed = True
        await self.link.close()
