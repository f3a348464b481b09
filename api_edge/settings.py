"""Defines the settings that apply to all requests of one edge."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from api_edge.callback_addresses import AddressRules
from api_edge.sandbox.sandbox import Sandbox
from kibubu_shared.process.addresses import Network

PUSH_EXPIRE_S_DEFAULT = 60


@dataclass(frozen=True, slots=True)
class EdgeSettings:
    callbacks: AddressRules = field(default_factory=AddressRules)
    is_sandbox: bool = False
    sandbox: Sandbox | None = None
    trusted_proxies: tuple[Network, ...] = ()
    prefixes: Mapping[str, Sequence[str]] = field(default_factory=dict)  # additional path prefixes, by dialect
    push_expire_s: int = PUSH_EXPIRE_S_DEFAULT
