"""Compiles the kernels ahead of time, so that no service compiles them when it starts.

`python -m cluster.kernels` stores them in this installation. With a FOLDER it stores them there, for a wheel.
"""

from __future__ import annotations

import gc
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from kibubu_shared.process import extras

if TYPE_CHECKING:
    from kibubu_shared.process.kernel_cache import KernelCache

_INSTALLATION = Path(__file__).parents[1]


def load_all() -> list[KernelCache]:
    """Load or compile the kernels of the installed services, and return their caches."""
    gc.set_threshold(50_000)  # Frequent collections would add a seventh to the compile time.
    caches = []
    if not extras.missing("node"):
        from node.ledger import compiled as of_ledger
        from node.warm_up import warm_up

        warm_up()
        caches.append(of_ledger.cache)
    if not extras.missing("sidecar"):
        from fraud import compiled as of_fraud
        from fraud import model, serve

        serve.warm_up(model.load_model(model.SHIPPED))
        caches.append(of_fraud.cache)
    return caches


def main(root: Path = _INSTALLATION) -> int:
    try:
        for cache in load_all():
            cache.supply(root / cache.beside_sources.relative_to(_INSTALLATION))
    except OSError as error:
        print(f"the kernels could not be stored: {error}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:2])))
