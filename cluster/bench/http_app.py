"""The real USSD edge as an ASGI application for any server, without a ledger: the main menu gets a fixed profile.

KIBUBU_BENCH_CERTIFICATES names a folder with a certificate of the edge.
"""

from __future__ import annotations

import os
from pathlib import Path

from kibubu.payments.v1 import payments_pb2
from prometheus_client import CollectorRegistry

from cluster.setup.certificates import tls_paths
from cluster.setup.config_files import CURRENCY, SERVICE_CODE
from kibubu_client import Client, TlsFiles
from ussd_edge.app import EdgeSettings, GatewaySettings, UssdApp
from ussd_edge.sessions import KEY_BYTES
from ussd_edge.store import EmbeddedStore

CERTIFICATES_VARIABLE = "KIBUBU_BENCH_CERTIFICATES"


class _NoLedger(Client):
    async def profile(self, msisdn: str, currency: str, *, deadline_s: float | None = None) -> payments_pb2.Profile:
        return payments_pb2.Profile(has_account=True)

    async def returnable(
        self, msisdn: str, currency: str, as_of_ns: int = 0, *, with_received: bool = False
    ) -> list[payments_pb2.Returnable]:
        return []


def _client() -> Client:
    paths = tls_paths(Path(os.environ[CERTIFICATES_VARIABLE]), "edge", "edge")
    return _NoLedger(["127.0.0.1:1"], TlsFiles(paths.ca, paths.cert, paths.key))


_STEPS_MAX = 1_000_000  # one handset sends as fast as it can, and must not be rate-limited
_settings = EdgeSettings(
    CURRENCY,
    SERVICE_CODE,
    {"africastalking": GatewaySettings(steps_per_second_max=_STEPS_MAX)},
    session_key=bytes(KEY_BYTES),
    handset_steps_per_minute_max=60 * _STEPS_MAX,
)
app = UssdApp(_client, EmbeddedStore, _settings, CollectorRegistry())
