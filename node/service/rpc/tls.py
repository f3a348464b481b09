"""Loads the credentials for mutual TLS, in which both sides present a certificate from the operator's own CA."""

from __future__ import annotations

from pathlib import Path

import grpc

from kibubu_client.channels import TlsFiles, server_credentials


def load_server_credentials(ca: Path, cert: Path, key: Path) -> grpc.ServerCredentials:
    """Return the server's mutual TLS credentials. Raise OSError if a file is missing."""
    return server_credentials(TlsFiles(ca, cert, key))
