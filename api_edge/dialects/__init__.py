"""Discovers the API dialects.

A dialect is a provider's HTTP API, in a subpackage that exports DIALECT (api_edge/dialect_interface.py).
"""

from __future__ import annotations

import importlib
import pkgutil

from api_edge.dialect_interface import Dialect


def discover() -> dict[str, Dialect]:
    """Import all dialects and return them by name.

    Raises ValueError if a subpackage exports no dialect of its own name.
    """
    found = {}
    for name in sorted(module.name for module in pkgutil.iter_modules(__path__) if module.ispkg):
        dialect = getattr(importlib.import_module(f"{__name__}.{name}"), "DIALECT", None)
        if not isinstance(dialect, Dialect) or dialect.name != name:
            raise ValueError(f"{__name__}.{name}: must export DIALECT, a Dialect with the name {name!r}")
        found[name] = dialect
    return found
