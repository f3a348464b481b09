"""Decides whether a command is about the production host that it runs on, or about a cluster."""

from __future__ import annotations

import os

from kibubu_shared.admin.layout import CLUSTER_VARIABLE, HOME_VARIABLE


def is_on_host() -> bool:
    """Return whether this machine has a host's bundle installed, and no option or variable names a cluster."""
    from cluster.host import bundle, services  # too slow to import for `kibubu --help`

    is_named = os.environ.get(CLUSTER_VARIABLE) or os.environ.get(HOME_VARIABLE)
    return not is_named and services.under(services.ROOT, bundle.MANIFEST).exists()
