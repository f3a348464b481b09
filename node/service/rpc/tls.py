"""Mutual TLS for every port: both sides show a certificate of the operator's own authority."""

from __future__ import annotations

from pathlib import Path

import grpc

from kibubu_client.channels import TlsFiles, server_credentials


def load_server_credentials(ca: Path, cert: Path, key: Path) -> grpc.ServerCredentials:
    """Raises OSError when a file is missing."""
    return server_credentials(TlsFiles(ca, cert, key))
