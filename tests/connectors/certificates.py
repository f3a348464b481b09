"""Certificates for mutual TLS between a connector and a partner, from a CA of their own."""

from __future__ import annotations

from pathlib import Path

from connectors.adapter import InboundTls, OutboundTls
from kibubu_shared.admin.access.certificates import ensure_certificates, tls_paths


def client(folder: Path, name: str = "partner") -> OutboundTls:
    ensure_certificates(folder, [("connector", name)])
    paths = tls_paths(folder, "connector", name)
    return OutboundTls(paths.ca, paths.cert, paths.key)


def server(folder: Path, client_name: str = "partner") -> InboundTls:
    ensure_certificates(folder, [("node", "server")])
    paths = tls_paths(folder, "node", "server")
    return InboundTls("127.0.0.1:0", paths.cert, paths.key, paths.ca, (f"connector/{client_name}",))
