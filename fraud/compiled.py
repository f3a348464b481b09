"""Provides the Numba decorator for this package's kernels.

Their cache also depends on the ledger code that they inline.
"""

from __future__ import annotations

from pathlib import Path

import numpy as np
import numpy.typing as npt

from kibubu_shared.process.kernel_cache import KernelCache
from node.ledger import compiled

# No kernel uses fraud/recovery, so trying other defences there compiles nothing.
_OWN = [path for path in sorted(Path(__file__).parent.rglob("*.py")) if path.parent.name != "recovery"]
SOURCES = [*_OWN, *compiled.SOURCES]

cache = KernelCache(SOURCES)
njit = cache.njit(nogil=True, error_model="numpy")


def as_received(values: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Return a contiguous, read-only float32 view, which is the array type of a request's rows.

    For any other array type, Numba would compile the kernel again while a payment waits.
    """
    view = np.require(values, np.float32, ["C", "A"]).view()
    view.flags.writeable = False
    return view
