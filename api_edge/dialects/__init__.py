"""A folder for each dialect, whose package exports DIALECT (api_edge/seam.py). They are found, not listed."""

from __future__ import annotations

import importlib
import pkgutil

from api_edge.seam import Dialect


def discover() -> dict[str, Dialect]:
    """By name. Raises ValueError for a folder that holds no dialect of its own name."""
    found = {}
    for name in sorted(module.name for module in pkgutil.iter_modules(__path__) if module.ispkg):
        dialect = getattr(importlib.import_module(f"{__name__}.{name}"), "DIALECT", None)
        if not isinstance(dialect, Dialect) or dialect.name != name:
            raise ValueError(f"{__name__}.{name}: must export DIALECT, a Dialect with the name {name!r}")
        found[name] = dialect
    return found
