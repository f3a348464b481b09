"""How fraud's kernels are compiled; functions of the ledger are compiled into them."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import numpy.typing as npt

from kibubu_process.kernel_cache import KernelCache
from node.ledger import compiled

SOURCES = [*sorted(Path(__file__).parent.rglob("*.py")), *compiled.SOURCES]

njit = KernelCache(SOURCES).njit(nogil=True, error_model="numpy")


def as_received(values: npt.NDArray[np.float32]) -> npt.NDArray[np.float32]:
    """Contiguous and read-only, as a request's rows are. Numba compiles a kernel anew for an array that is otherwise,
    and a payment would wait for it."""
    view = np.require(values, np.float32, ["C", "A"]).view()
    view.flags.writeable = False
    return view
