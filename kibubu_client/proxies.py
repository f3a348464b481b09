"""Keeps traffic within the cluster away from web proxies.

gRPC and urllib follow `https_proxy` and related variables by default. A host sets those to reach outside
providers, and its proxy usually cannot reach the cluster.
"""

from __future__ import annotations

import os
from typing import Any

USE_PROXY = "KIBUBU_USE_PROXY"


def uses_proxy() -> bool:
    """Return whether the operator wants traffic within the cluster to follow the proxy variables as well."""
    return os.environ.get(USE_PROXY) == "1"


def open_cluster_url(url: str, data: bytes | None = None, *, timeout_s: float) -> Any:
    """Open a URL inside the cluster like `urllib.request.urlopen`, bypassing web proxies unless they are enabled."""
    from urllib.error import HTTPError
    from urllib.request import ProxyHandler, build_opener  # slow to import, and gRPC clients do not need it

    try:
        return build_opener(ProxyHandler(None if uses_proxy() else {})).open(url, data, timeout_s)
    except HTTPError as error:
        error.close()  # The error holds the open connection.
        raise
