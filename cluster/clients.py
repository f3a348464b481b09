"""Creates the public Python client with an operator's certificate, for the change feed and the load generators."""

from __future__ import annotations

from kibubu_client import Client, TlsFiles
from kibubu_shared.admin.calls import operator_tls
from kibubu_shared.admin.layout import Layout


def operator_client(layout: Layout, *, deadline_s: float = 10.0, address: str = "") -> Client:
    """Return a client of the layout's nodes, or of the server at `address` if given. Needs a running event loop."""
    paths = operator_tls(layout)
    return Client(
        [address] if address else layout.api_addresses, TlsFiles(paths.ca, paths.cert, paths.key), deadline_s=deadline_s
    )
